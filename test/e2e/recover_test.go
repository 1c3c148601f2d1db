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

// TestRegionIsRecovered: two of three disks are lost, and the third voter was down when the last proofs were
// acknowledged. The region continues with this voter's disk and a member's ledger. No acknowledged proof is lost, and
// old signatures stay valid. The old voters cannot do harm if their disks reappear.
func TestRegionIsRecovered(t *testing.T) {
	t.Parallel()
	r := bootstrapRegion(t)
	var record workload.Record
	survivor, lost := r.Voters[0], r.Voters[1:]
	member := join(t, r, survivor, "reader")
	agent := r.Agent("agent", &record, lost...)
	for i := range 10 {
		mustAck(t, agent, workload.OpenStep(r.Name, fmt.Sprintf("before-%d", i)))
	}
	bundle, old := filepath.Join(r.Dir, "before.json"), filepath.Join(r.Dir, "federation-1.json")
	r.MustBizra("bundle", fmt.Sprintf("%x", record.Acked()[3].Envelope.Digest()), "--wait", "attested", "--out", bundle, "--node", survivor.Ready.HTTP)
	copyFile(t, filepath.Join(survivor.Home, "federation.json"), old)

	recovers := recoveryDrill{t, r, survivor, []string{"--join", member.Ready.Address, "--yes"}}
	recovers.refused("a node is already running in this data directory")
	survivor.Stop()
	for i := range 5 {
		mustAck(t, agent, workload.OpenStep(r.Name, fmt.Sprintf("without-it-%d", i)))
	}
	awaitEqual(t, append([]*Node{member}, lost...))
	recovers.refused("nothing is lost")
	survivor.Start()
	awaitEqual(t, r.Voters)
	survivor.Stop()

	began := time.Now()
	for _, v := range lost {
		v.Kill()
		move(t, v.Home, v.Home+"-found-later")
	}
	asks, stranger := recovers, recovers
	asks.flags = asks.flags[:2]
	if _, said, code := asks.run(); code != 2 || !strings.Contains(said, "may be lost") {
		t.Errorf("without --yes, recover ended with %d and said %q, want a preview", code, said)
	}
	stranger.flags = append(slices.Clip(stranger.flags), "--operator-key", filepath.Join(survivor.Home, "node.key"))
	stranger.refused("is not an operator of region a")
	recovers.done()
	recovers.done() // changes nothing
	survivor.Start()
	reopen(r, survivor)
	agent.Client = clientOf(t, []*Node{survivor})
	mustAck(t, agent, workload.OpenStep(r.Name, "alone"))
	recovered(t, "A region that lost two of three disks continues with the last one", time.Since(began))
	awaitEqual(t, []*Node{survivor, member})

	voters := []*Node{survivor, addVoter(t, r, survivor, "a-4"), addVoter(t, r, survivor, "a-5")}
	agent.Client = clientOf(t, voters)
	mustAck(t, agent, workload.OpenStep(r.Name, "after"))
	oldVotersStop(t, lost)
	mustAck(t, agent, workload.OpenStep(r.Name, "unconfused"))
	checkVoters(t, voters, record.Acked())

	r.MustBizra("verify", bundle, "--federation", old)
	now := filepath.Join(survivor.Home, "federation.json")
	checkGeneration(t, r, survivor, now, record.Acked()[3], record.Acked()[record.Len()-1])
	r.MustBizra("ledger", "audit", "--node", survivor.Ready.HTTP, "--federation", now, "--progress-dir", filepath.Join(r.Dir, "audit"))
	checkDisks(t, r, voters, record.Acked())

	// Recover again, this time from a voter that was added.
	recoveryDrill{t, r, voters[1], []string{"--yes"}}.done()
	voters[1].Start()
	reopen(r, voters[1])
	agent.Client = clientOf(t, voters[1:2])
	mustAck(t, agent, workload.OpenStep(r.Name, "third-generation"))
}

// A recovery copies no unattested entries from peers. It names a node that has more, and the operator recovers there.
func TestRecovery_NamesAReplicaThatIsAhead(t *testing.T) {
	t.Parallel()
	r := bootstrapRegion(t)
	behind, lost := r.Voters[0], r.Voters[1:]
	replica := join(t, r, behind, "reader")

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

	recoveryDrill{t, r, replica, []string{"--backup", backup, "--yes"}}.done()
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
	return c.r.Bizra(append([]string{"region", "recover", "--data-dir", c.voter.Home, "--operator-key", c.r.Operator}, c.flags...)...)
}

func (c recoveryDrill) refused(why string) {
	c.t.Helper()
	if _, said, code := c.run(); code != 1 || !strings.Contains(said, why) {
		c.t.Errorf("recover ended with %d and said %q, want %q", code, said, why)
	}
}

func (c recoveryDrill) done() {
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

// join adds a member.
func join(t *testing.T, r *Region, to *Node, name string) *Node {
	t.Helper()
	home := filepath.Join(r.Dir, name)
	r.JoinHome(home, to, r.Operator)
	n := r.Add(home)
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

// oldVotersStop starts voters of the previous generation. They have a majority without the others, and must find out
// that they are outdated.
func oldVotersStop(t *testing.T, old []*Node) {
	t.Helper()
	for _, v := range old {
		move(t, v.Home+"-found-later", v.Home)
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

// TestLostRegionContinuesItsLedger: one of three regions loses its only disk. It is restored from a backup. After the
// others have adopted new keys for it, it reopens and continues its ledger, and certificates contain its vote.
func TestLostRegionContinuesItsLedger(t *testing.T) {
	t.Parallel()
	f := BootstrapFederation(t, Options{Name: "fed", Voters: 1}, "a", "b", "c")
	a := f[0]
	b := f[1]
	c := f[2]
	var record workload.Record
	agent := c.Agent("planner", &record, c.Voters...)
	awaitFinality(t, agent, workload.OpenStep("c", "before"), Patience, nil)
	dir, home := filepath.Join(c.Dir, "backup"), filepath.Join(c.Dir, "c-2")
	c.MustBizra("ledger", "backup", "--node", c.Voters[0].Ready.HTTP, "--out", dir, "--federation", c.Document)
	before := record.Acked()
	mustAck(t, agent, workload.OpenStep("c", "not-in-the-backup"))

	began := time.Now()
	c.Voters[0].Kill()
	if err := os.RemoveAll(c.Voters[0].Home); err != nil {
		t.Fatal(err)
	}
	survivor := c.Add(home)
	recoveryDrill{t, c, survivor, []string{"--yes", "--backup", dir, "--federation", c.Document, "--timeout", "1s"}}.done()
	survivor.Start("--join", a.Voters[0].Ready.Address, "--join", b.Voters[0].Ready.Address)
	survivor.AwaitReady()
	recovered(t, "A region of a federation is restored from a backup, and serves its operators", time.Since(began))

	_, said, code := c.Bizra("region", "reopen", "--yes", "--operator-key", c.Operator, "--node", survivor.Ready.HTTP)
	if code != 1 || !strings.Contains(said, "until it has been readmitted") {
		t.Errorf("before the readmission, reopen ended with %d and said %q, want a refusal", code, said)
	}

	began = time.Now()
	readmit(t, survivor, 2, operatorOf(a), operatorOf(b))
	reopen(c, survivor)
	agent.Client = clientOf(t, []*Node{survivor})
	next := filepath.Join(home, "federation.json")
	awaitFinality(t, agent, workload.OpenStep("c", "readmitted"), Patience, nil)
	awaitFinality(t, a.Agent("buyer", &workload.Record{}, a.Voters...), workload.OpenStep("a", "with-c"), Patience, nil)
	recovered(t, "The other regions readmit it, and it continues its ledger", time.Since(began))
	checkGeneration(t, c, survivor, next, before[0], record.Acked()[record.Len()-1])
	c.MustBizra("ledger", "audit", "--node", survivor.Ready.HTTP, "--federation", next, "--progress-dir", filepath.Join(c.Dir, "audit"))
}
