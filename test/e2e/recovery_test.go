package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/test/kit/workload"
)

// TestRecovery_AfterQuorumLoss: two of three disks are lost, and the third voter was down when the last proofs were
// acknowledged. The region continues with this voter's disk and a read replica's ledger. No acknowledged proof is lost,
// and old signatures stay valid. The old voters cannot do harm if their disks reappear.
func TestRecovery_AfterQuorumLoss(t *testing.T) {
	t.Parallel()
	r := bootstrapRegion(t)
	var record workload.Record
	survivor, lost := r.Voters[0], r.Voters[1:]
	replica := addReadReplica(t, r, survivor, "reader")
	agent := r.Agent("agent", &record, lost...)
	for i := range 10 {
		mustAck(t, agent, workload.OpenStep(r.Name, fmt.Sprintf("before-%d", i)))
	}
	bundle, old := filepath.Join(r.Dir, "before.json"), filepath.Join(r.Dir, "federation-1.json")
	r.MustBizra("bundle", fmt.Sprintf("%x", record.Acked()[3].Envelope.Digest()), "--wait", "attested", "--out", bundle, "--node", survivor.Ready.HTTP)
	copyFile(t, filepath.Join(survivor.DataDir, "federation.json"), old)

	recovers := recoveryDrill{t, r, survivor, []string{"--join", replica.Ready.Address, "--yes"}}
	recovers.expectRefused("a node is already running in this data directory")
	survivor.Stop()
	for i := range 5 {
		mustAck(t, agent, workload.OpenStep(r.Name, fmt.Sprintf("without-it-%d", i)))
	}
	awaitEqual(t, append([]*Node{replica}, lost...))
	recovers.expectRefused("nothing is lost")
	survivor.Start()
	awaitEqual(t, r.Voters)
	survivor.Stop()

	began := time.Now()
	for _, v := range lost {
		v.Kill()
		move(t, v.DataDir, v.DataDir+"-found-later")
	}
	asks, stranger := recovers, recovers
	asks.flags = asks.flags[:2]
	if _, said, code := asks.run(); code != 2 || !strings.Contains(said, "may be lost") {
		t.Errorf("without --yes, recover ended with %d and said %q, want a preview", code, said)
	}
	stranger.flags = append(slices.Clip(stranger.flags), "--operator-key", filepath.Join(survivor.DataDir, "node.key"))
	stranger.expectRefused("is not an operator of region a")
	recovers.mustSucceed()
	recovers.mustSucceed() // changes nothing
	survivor.Start()
	reopen(r, survivor)
	agent.Client = clientOf(t, []*Node{survivor})
	mustAck(t, agent, workload.OpenStep(r.Name, "alone"))
	logRecoveryTime(t, "A region that lost two of three disks continues with the last one", time.Since(began))
	awaitEqual(t, []*Node{survivor, replica})

	voters := []*Node{survivor, addVoter(t, r, survivor, "a-4"), addVoter(t, r, survivor, "a-5")}
	agent.Client = clientOf(t, voters)
	mustAck(t, agent, workload.OpenStep(r.Name, "after"))
	checkOldVotersStop(t, lost)
	mustAck(t, agent, workload.OpenStep(r.Name, "unconfused"))
	checkVoters(t, voters, record.Acked())

	r.MustBizra("verify", bundle, "--federation", old)
	now := filepath.Join(survivor.DataDir, "federation.json")
	checkGeneration(t, r, survivor, now, record.Acked()[3], record.Acked()[record.Len()-1])
	r.MustBizra("ledger", "audit", "--node", survivor.Ready.HTTP, "--federation", now, "--progress-dir", filepath.Join(r.Dir, "audit"))
	checkDisks(t, r, voters, record.Acked())

	// Recover again, this time from a voter that was added.
	recoveryDrill{t, r, voters[1], []string{"--yes"}}.mustSucceed()
	voters[1].Start()
	reopen(r, voters[1])
	agent.Client = clientOf(t, voters[1:2])
	mustAck(t, agent, workload.OpenStep(r.Name, "third-generation"))
}

// A recovery copies no unattested entries from peers. It names a node that has more, and the operator recovers there.
func TestRecovery_NamesReplicaThatIsAhead(t *testing.T) {
	t.Parallel()
	r := bootstrapRegion(t)
	behind, lost := r.Voters[0], r.Voters[1:]
	replica := addReadReplica(t, r, behind, "reader")

	var record workload.Record
	agent := r.Agent("agent", &record, lost...)
	mustAck(t, agent, workload.OpenStep(r.Name, "before"))
	r.MustBizra("bundle", fmt.Sprintf("%x", record.Acked()[0].Envelope.Digest()), "--wait", "attested", "--node", behind.Ready.HTTP)
	behind.Stop()
	mustAck(t, agent, workload.OpenStep(r.Name, "without-it"))
	awaitEqual(t, append([]*Node{replica}, lost...))
	for _, v := range lost {
		v.Kill()
	}

	_, said, code := recoveryDrill{t, r, behind, []string{"--join", replica.Ready.Address}}.run()
	if code != 2 || !strings.Contains(said, "WARNING: reader") {
		t.Fatalf("recover ended with %d and said %q, want a preview that names the replica", code, said)
	}

	// Only the voter has attachments.
	backup := filepath.Join(r.Dir, "backup")
	behind.Start()
	if out, said, code := r.Bizra("ledger", "backup", "--node", behind.Socket(), "--out", backup); code != 5 {
		t.Fatalf("without a leader, the backup ended with %d, want 5: %s%s", code, out, said)
	}
	behind.Stop()
	replica.Stop()

	recoveryDrill{t, r, replica, []string{"--backup", backup, "--yes"}}.mustSucceed()
	replica.Start()
	reopen(r, replica)
	checkVoters(t, []*Node{replica}, record.Acked())
}

// checkGeneration verifies bundles of old and new proofs. Their certificates are now signed with the keys of the second
// generation.
func checkGeneration(t *testing.T, r *Region, of *Node, document string, proofs ...workload.Acked) {
	t.Helper()
	for i, a := range proofs {
		path := filepath.Join(r.Dir, fmt.Sprintf("after-%d.json", i))
		r.MustBizra("bundle", fmt.Sprintf("%x", a.Envelope.Digest()), "--wait", "attested", "--out", path, "--node", of.Ready.HTTP)
		if said := r.MustBizra("verify", path, "--federation", document, "--json"); !strings.Contains(said, "/"+r.Name+"/2") {
			t.Errorf("verify does not name the generation: %q", said)
		}
	}
}

// recoveryDrill runs `bizra region recover` on a voter.
type recoveryDrill struct {
	t     *testing.T
	r     *Region
	voter *Node
	flags []string
}

func (c recoveryDrill) run() (out, said string, code int) {
	return c.r.Bizra(append([]string{"region", "recover", "--data-dir", c.voter.DataDir, "--operator-key", c.r.Operator}, c.flags...)...)
}

func (c recoveryDrill) expectRefused(why string) {
	c.t.Helper()
	if _, said, code := c.run(); code != 1 || !strings.Contains(said, why) {
		c.t.Errorf("recover ended with %d and said %q, want %q", code, said, why)
	}
}

func (c recoveryDrill) mustSucceed() {
	c.t.Helper()
	out, said, code := c.run()
	if want := "its only voter is " + c.voter.Name; code != 0 || !strings.Contains(out, want) {
		c.t.Fatalf("recover ended with %d and said %q, want %q", code, out+said, want)
	}
}

// reopen waits until the voter of a recovered region is ready, and lets it serve everybody.
func reopen(r *Region, voter *Node) {
	r.t.Helper()
	voter.AwaitReady()
	r.MustBizra("region", "reopen", "--yes", "--operator-key", r.Operator, "--node", voter.Ready.HTTP)
}

// readmit lets operators approve the request of a recovered voter, and waits until that uses the new document.
func readmit(t *testing.T, survivor *Node, version int64, operators ...operator) {
	t.Helper()
	approveDigest(t, survivor.r, awaitProposal(t, operators[0].node), operators...)
	awaitVersion(t, survivor, version)
}

// addReadReplica adds a read replica.
func addReadReplica(t *testing.T, r *Region, to *Node, name string) *Node {
	t.Helper()
	dataDir := filepath.Join(r.Dir, name)
	r.CreateReplicaDataDir(dataDir, to, r.Operator)
	n := r.Add(dataDir)
	n.Start("--join", to.Ready.Address)
	n.AwaitReady()
	return n
}

func addVoter(t *testing.T, r *Region, to *Node, name string) *Node {
	t.Helper()
	n, says, code := r.AcceptVoter(to, r.Operator, name)
	if code != 0 {
		t.Fatalf("add voter %s: exit code %d\n%s", name, code, says)
	}
	n.AwaitReady()
	return n
}

// checkOldVotersStop starts voters of the previous generation. They have a majority without the others, and must find
// out that they are outdated.
func checkOldVotersStop(t *testing.T, old []*Node) {
	t.Helper()
	for _, v := range old {
		move(t, v.DataDir+"-found-later", v.DataDir)
		v.StartUnready()
	}
	for _, v := range old {
		if code := v.AwaitExit(); code != rejectedExit || !strings.Contains(v.Log(), "the region was recovered without this voter") {
			t.Errorf("%s ended with %d: %s", v.Name, code, v.Log()[max(0, len(v.Log())-1000):])
		}
	}
}

func move(t *testing.T, from, to string) {
	t.Helper()
	if err := os.Rename(from, to); err != nil {
		t.Fatal(err)
	}
}

func copyFile(t *testing.T, from, to string) {
	t.Helper()
	b, err := os.ReadFile(from)
	if err == nil {
		err = os.WriteFile(to, b, 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
}
