package e2e

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/consensus/amend"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/workload"
)

// TestReadmission_WithLaggingMirror: region d misses the last certificate of c, which then loses its disk. The restored
// voter is a stranger to d, so d needs the proof of another region.
func TestReadmission_WithLaggingMirror(t *testing.T) {
	t.Parallel()
	f := BootstrapFederation(t, Options{Name: "fed", Voters: 1}, "a", "b", "c", "d")
	a, b, c, d := f[0], f[1], f[2], f[3]
	agent := c.Agent("planner", &workload.Record{}, c.Voters...)

	// Without b, the first certificate needs the vote of d.
	b.Voters[0].Stop()
	awaitFinality(t, agent, workload.OpenStep("c", "with-d"), Patience, nil)
	d.Voters[0].Stop()
	b.Voters[0].Start("--join", a.Voters[0].Ready.Address)
	awaitFinality(t, agent, workload.OpenStep("c", "without-d"), Patience, nil)

	backup, restored := filepath.Join(c.Dir, "backup"), filepath.Join(c.Dir, "c-2")
	c.MustBizra("ledger", "backup", "--node", c.Voters[0].Ready.HTTP, "--out", backup, "--federation", c.Document)
	c.Voters[0].Kill()
	d.Voters[0].Start("--join", a.Voters[0].Ready.Address)
	b.Voters[0].AwaitReady()
	d.Voters[0].AwaitReady()

	survivor := c.Add(restored)
	flags := []string{"--yes", "--backup", backup, "--federation", c.Document, "--timeout", "1s"}
	recoveryDrill{t, c, survivor, flags}.mustSucceed()

	// The request reaches only a. The others see the document once a has approved it.
	survivor.Start("--join", a.Voters[0].Ready.Address)
	readmit(t, survivor, 2, operatorOf(a), operatorOf(b), operatorOf(d))
	reopen(c, survivor)
	agent.Client = clientOf(t, []*Node{survivor})
	awaitFinality(t, agent, workload.OpenStep("c", "readmitted"), Patience, nil)
}

// TestReadmission_RejectsForkedHistory: region d writes another history from an old disk while nobody listens, and asks
// to keep that. All operators approve.
func TestReadmission_RejectsForkedHistory(t *testing.T) {
	t.Parallel()
	f := BootstrapFederation(t, Options{Name: "fed", Voters: 1}, "a", "b", "c", "d")
	honest, d, liar := f[:3], f[3], f[3].Voters[0]
	agent := d.Agent("planner", &workload.Record{}, liar)

	liar.Stop()
	if _, said, code := Run(t, "", "cp", "-a", liar.DataDir, liar.DataDir+"-old"); code != 0 {
		t.Fatal(said)
	}
	liar.Start("--join", f[0].Voters[0].Ready.Address)
	liar.AwaitReady()
	awaitFinality(t, agent, workload.OpenStep("d", "embarrassing"), Patience, nil)

	for _, r := range f {
		r.Voters[0].Stop()
	}
	move(t, liar.DataDir, liar.DataDir+"-true")
	move(t, liar.DataDir+"-old", liar.DataDir)
	liar.Start()
	liar.AwaitReady()
	for i := range 5 {
		mustAck(t, agent, workload.OpenStep("d", fmt.Sprint("invented", i)))
	}
	request := readmissionKeepingAll(t, d, liar)
	liar.Stop()

	for _, r := range honest {
		r.Voters[0].Start()
	}
	for _, r := range honest {
		r.Voters[0].AwaitReady()
	}
	sendAs(t, liar, request, f[0].Voters[0])
	approveDigest(t, d, awaitProposal(t, f[0].Voters[0]), operatorOf(f[0]), operatorOf(f[1]), operatorOf(f[2]))

	// At least two of the three have cosigned the true ledger.
	Await(t, "two regions to refuse the document", func(context.Context) error {
		refusing := 0
		for _, r := range honest {
			shown, _, _ := r.Bizra("federation", "show", "--node", r.Voters[0].Ready.HTTP)
			if strings.Contains(strings.Join(strings.Fields(shown), " "), "there is no proof yet") {
				refusing++
			}
		}
		if refusing < 2 {
			return fmt.Errorf("%d regions refuse it", refusing)
		}
		return nil
	})

	// The refused document blocks no other one.
	adoptDocument(t, d, removalFlags("d"), operatorOf(f[0]), operatorOf(f[1]), operatorOf(f[2]))
}

// readmissionKeepingAll returns the request with which a running voter's region keeps its whole ledger.
func readmissionKeepingAll(t *testing.T, r *Region, voter *Node) *federation.Readmission {
	t.Helper()
	status, err := voter.Status(t.Context())
	check.NoError(t, err)
	operator, err := pci.LoadKey(r.Operator)
	check.NoError(t, err)

	doc := readDocument(t, r.Document)
	listed, _ := doc.Region(r.Name)
	request := &federation.Readmission{
		Region:    r.Name,
		Keeps:     federation.LedgerPrefix{Entries: status.Ledger.Size},
		LogKey:    fsmtest.Key("new log key").Public(),
		CosignKey: fsmtest.Key("new cosign key").Public(),
		Voter:     listed.Voters[0],
	}
	pci.DecodeHex(request.Keeps.Root[:], status.Ledger.Root)
	check.NoError(t, doc.SignReadmission(request, time.Now().UnixMilli(), operator))
	return request
}

// sendAs sends a request with the node key of a stopped voter.
func sendAs(t *testing.T, from *Node, request *federation.Readmission, to *Node) {
	t.Helper()
	dataDir, err := datadir.Open(from.DataDir)
	check.NoError(t, err)
	host, err := p2p.NewHost(p2p.Config{Key: dataDir.NodeKey})
	check.NoError(t, err)
	defer host.Close()

	target, err := p2p.ParseAddress(to.Ready.Address)
	check.NoError(t, err)
	check.NoError(t, p2p.Connect(t.Context(), host, target))
	check.NoError(t, amend.SendRequest(t.Context(), host, target.ID, request))
}

func bootstrapFourRegions(t *testing.T) (a, b, c, d *Region) {
	f := BootstrapFederation(t, Options{Name: "fed", Voters: 1}, "a", "b", "c", "d")
	for _, r := range f {
		awaitRegions(t, r, "follows the others", func(other wire.RegionStatus) bool { return other.Following })
	}
	return f[0], f[1], f[2], f[3]
}

// awaitMirrored waits until each region has mirrored the entry of a receipt, and has voted for it or seen its
// certificate. Waiting for the certificate is not enough, because only a quorum of the regions must sign it.
func awaitMirrored(t *testing.T, receipt *outcome.Receipt, regions ...*Region) {
	t.Helper()
	for _, r := range regions {
		awaitRegions(t, r, "has mirrored the entry", func(other wire.RegionStatus) bool {
			return other.Region != receipt.Region || min(other.Size, max(other.Voted, other.Attested)) > *receipt.Index
		})
	}
}

// forceVotes makes each region vote for a checkpoint that covers the entry of a receipt. A region skips a checkpoint
// that already has a certificate, so the agent keeps adding entries, which cause new checkpoints.
func forceVotes(t *testing.T, agent *workload.Agent, receipt *outcome.Receipt, regions ...*Region) {
	t.Helper()
	hasVote := func(origin wire.RegionStatus) bool {
		return origin.Region == receipt.Region && origin.Voted > *receipt.Index
	}

	added := 0
	for _, r := range regions {
		Await(t, "wait until "+r.Name+" has voted for the entry", func(ctx context.Context) error {
			status, err := r.Voters[0].Status(ctx)
			if err != nil || slices.ContainsFunc(status.Regions, hasVote) {
				return err
			}

			added++
			awaitFinality(t, agent, workload.OpenStep(receipt.Region, fmt.Sprint("vote-", added)), Patience, nil)
			return errors.New("no vote yet")
		})
	}
}

// awaitRegions waits until a condition holds for what a region's first voter knows about each other region.
func awaitRegions(t *testing.T, r *Region, what string, holds func(wire.RegionStatus) bool) {
	t.Helper()
	Await(t, "wait until "+r.Name+" "+what, func(ctx context.Context) error {
		status, err := r.Voters[0].Status(ctx)
		if err != nil {
			return err
		}
		fails := func(other wire.RegionStatus) bool { return !holds(other) }
		return errUnless(len(status.Regions) > 0 && !slices.ContainsFunc(status.Regions, fails))
	})
}

// backUp backs up a region's first voter, and returns the directory.
func backUp(r *Region) (dir string) {
	dir = filepath.Join(r.Dir, "backup-"+r.Name)
	r.MustBizra("ledger", "backup", "--node", r.Voters[0].Ready.HTTP, "--out", dir, "--federation", r.Document)
	return dir
}

// joinFlags returns --join for the first voter of each region.
func joinFlags(regions ...*Region) (flags []string) {
	for _, r := range regions {
		flags = append(flags, "--join", r.Voters[0].Ready.Address)
	}
	return flags
}

// restoreFrom recovers a region from a backup in a new data directory, and returns its stopped node and all output.
func restoreFrom(t *testing.T, r *Region, backup string, flags ...string) (restored *Node, said string) {
	t.Helper()
	restored = r.Add(filepath.Join(r.Dir, fmt.Sprint(r.Name, "-restored-", len(r.others))))
	flags = append(flags, "--yes", "--backup", backup, "--federation", r.Document)

	out, said, code := recoveryDrill{t, r, restored, flags}.run()
	if code != 0 {
		t.Fatalf("recover ended with %d: %s%s", code, said, out)
	}
	return restored, said + out
}

// Region d is Byzantine, and runs unmodified programs. It asks for a readmission that loses nothing, gets two
// approvals, and then resumes its old ledger. Much later, it adds the third approval itself.
func TestReadmission_DropsOnlyApprovedLoss(t *testing.T) {
	t.Parallel()
	a, b, c, d := bootstrapFourRegions(t)
	agent := d.Agent("payer", &workload.Record{}, d.Voters...)
	awaitFinality(t, agent, workload.OpenStep("d", "first"), Patience, nil)

	backup := backUp(d)
	d.Voters[0].Stop()
	restored, _ := restoreFrom(t, d, backup, append(joinFlags(a, b), "--timeout", "1s")...)
	restored.Start(joinFlags(a, b)...)
	digest := awaitProposal(t, a.Voters[0])
	approveDigest(t, d, digest, operatorOf(a), operatorOf(b))

	restored.Stop()
	d.Voters[0].Start(joinFlags(a, b)...)
	d.Voters[0].AwaitReady()
	paid := filepath.Join(d.Dir, "paid.json")
	receipt := mustAck(t, agent, workload.OpenStep("d", "paid")).Receipt
	d.MustBizra("bundle", receipt.Digest, "--wait", "attested", "--out", paid, "--node", d.Voters[0].Ready.HTTP)

	forceVotes(t, agent, &receipt, a, b, c) // a region that has not voted for the entry would lose nothing
	approveDigest(t, d, digest, operatorOf(d))

	for _, r := range []*Region{a, b, c} {
		Await(t, "wait until "+r.Name+" refuses the readmission", func(context.Context) error {
			shown, _, _ := r.Bizra("federation", "show", "--node", r.Voters[0].Ready.HTTP)
			return errUnless(strings.Contains(strings.Join(strings.Fields(shown), " "), "have not accepted that loss"))
		})
	}

	// Operators who see the loss can accept it.
	d.Voters[0].Stop()
	if _, said, _ := a.Bizra("federation", "approve", digest, "--operator-key", a.Operator, "--node", a.Voters[0].Ready.HTTP); !strings.Contains(said, "--yes --drops-up-to ") {
		t.Errorf("without a terminal, approve said %q, want the limit for the rerun", said)
	}
	for _, r := range []*Region{a, b, c} {
		_, said, code := r.Bizra("federation", "approve", digest, "--yes", "--operator-key", r.Operator, "--node", r.Voters[0].Ready.HTTP)
		if code != 0 || !strings.Contains(said, "accepts the LOSS of") {
			t.Fatalf("approve in %s ended with %d and said %q, want the loss", r.Name, code, said)
		}
	}
	awaitVersion(t, a.Voters[0], 2)

	// The bundle of the dropped entry now says so.
	document := filepath.Join(a.Voters[0].DataDir, datadir.FileDocument)
	if out := d.MustBizra("verify", paid, "--federation", document, "--allow-earlier"); !strings.Contains(out, "is NOT among them") {
		t.Errorf("verify prints %q, want it to report the readmission", out)
	}
	if _, said, code := d.Bizra("verify", paid, "--federation", document); code != 9 || !strings.Contains(said, "is NOT among them") {
		t.Errorf("without --allow-earlier, verify ended with %d and said %q, want the readmission", code, said)
	}

	// A bundle of a later entry reports the readmission too, even under the old document.
	restored.Start(joinFlags(a, b)...)
	awaitVersion(t, restored, 2)
	reopen(d, restored)
	agent.Client = clientOf(t, []*Node{restored})
	other := filepath.Join(d.Dir, "other.json")
	receipt = mustAck(t, agent, workload.OpenStep("d", "other")).Receipt
	d.MustBizra("bundle", receipt.Digest, "--wait", "attested", "--out", other, "--node", restored.Ready.HTTP)
	if out := d.MustBizra("verify", other, "--federation", d.Document); !strings.Contains(out, "was readmitted in version 2") {
		t.Errorf("verify prints %q, want it to report the readmission", out)
	}
}

// TestReadmission_LostRegionContinuesLedger: one of three regions loses its only disk. It is restored from a backup.
// After the others have adopted new keys for it, it reopens and continues its ledger, and certificates contain its
// vote.
func TestReadmission_LostRegionContinuesLedger(t *testing.T) {
	t.Parallel()
	f := BootstrapFederation(t, Options{Name: "fed", Voters: 1}, "a", "b", "c")
	a := f[0]
	b := f[1]
	c := f[2]
	var record workload.Record
	agent := c.Agent("planner", &record, c.Voters...)
	awaitFinality(t, agent, workload.OpenStep("c", "before"), Patience, nil)
	dir, dataDir := filepath.Join(c.Dir, "backup"), filepath.Join(c.Dir, "c-2")
	c.MustBizra("ledger", "backup", "--node", c.Voters[0].Ready.HTTP, "--out", dir, "--federation", c.Document)
	before := record.Acked()
	mustAck(t, agent, workload.OpenStep("c", "not-in-the-backup"))

	began := time.Now()
	c.Voters[0].Kill()
	if err := os.RemoveAll(c.Voters[0].DataDir); err != nil {
		t.Fatal(err)
	}
	survivor := c.Add(dataDir)
	recoveryDrill{t, c, survivor, []string{"--yes", "--backup", dir, "--federation", c.Document, "--timeout", "1s"}}.mustSucceed()
	survivor.Start("--join", a.Voters[0].Ready.Address, "--join", b.Voters[0].Ready.Address)
	survivor.AwaitReady()
	logRecoveryTime(t, "A region of a federation is restored from a backup, and serves its operators", time.Since(began))

	_, said, code := c.Bizra("region", "reopen", "--yes", "--operator-key", c.Operator, "--node", survivor.Ready.HTTP)
	if code != 1 || !strings.Contains(said, "until it has been readmitted") {
		t.Errorf("before the readmission, reopen ended with %d and said %q, want a refusal", code, said)
	}

	began = time.Now()
	readmit(t, survivor, 2, operatorOf(a), operatorOf(b))
	reopen(c, survivor)
	agent.Client = clientOf(t, []*Node{survivor})
	next := filepath.Join(dataDir, "federation.json")
	awaitFinality(t, agent, workload.OpenStep("c", "readmitted"), Patience, nil)
	awaitFinality(t, a.Agent("buyer", &workload.Record{}, a.Voters...), workload.OpenStep("a", "with-c"), Patience, nil)
	logRecoveryTime(t, "The other regions readmit it, and it continues its ledger", time.Since(began))
	checkGeneration(t, c, survivor, next, before[0], record.Acked()[record.Len()-1])
	c.MustBizra("ledger", "audit", "--node", survivor.Ready.HTTP, "--federation", next, "--progress-dir", filepath.Join(c.Dir, "audit"))
}
