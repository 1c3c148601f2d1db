package amend_test

import (
	"fmt"
	"log/slog"
	"slices"
	"testing"

	"github.com/bizra/bizra/consensus/amend"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/attestation"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/ledger"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/test/kit/testregion"
)

// vote proposes a vote of a region for a checkpoint of region b, with the best proofs that the ledger can give.
func (c *cluster) vote(region string, of ledger.View, size int64) attestation.Refusal {
	c.t.Helper()
	doc := c.fed.Document
	root, err1 := of.Root(size)
	note, err2 := checkpoint.Sign(&checkpoint.Checkpoint{
		Origin: doc.Origin("b"), Size: size, Root: root, TimeMillis: testregion.Start,
		Document: doc.Version, DocumentDigest: doc.Digest(),
	}, c.fed.LogKeys["b"])
	if err1 != nil || err2 != nil {
		c.t.Fatal(err1, err2)
	}

	l := c.regions[region]
	lock, err := l.View().Attestation().Lock("b")
	if err != nil {
		c.t.Fatal(err)
	}

	proof, _ := of.ConsistencyProof(lock.Head.Size, size) // if there is none, the vote is refused
	return l.Apply(fsm.EncodeVote("b", doc.Version, note, proof)).Attested.Refusal
}

// grow adds entries to the ledger of region b until it has at least size, and returns it.
func (c *cluster) grow(size int64) ledger.View {
	c.t.Helper()
	b := c.regions["b"]
	b.Now += 600_000 // a new sender repeats the nonces of the last one
	operator := c.fed.Operator("b", b.Now)
	operator.Follow(b.Machine.ActiveDocument())
	for b.Machine.Size() < size {
		b.Accept(operator.Register("b", c.fed.Agent(fmt.Sprint("agent-", b.Machine.Size()), b.Now)))
	}
	return b.View().Ledger()
}

func (c *cluster) mustVote(region string, of ledger.View, size int64) {
	c.t.Helper()
	if refusal := c.vote(region, of, size); refusal != "" {
		c.t.Fatalf("region %s votes for %d entries of region b: refused (%s)", region, size, refusal)
	}
}

// TestForkBeforeAChange: region b signs two ledgers. With the Byzantine regions c and d, the votes of g, h, i and j
// certify the one. Five regions report five checkpoints of the other. The other
// ledger must get no vote, however many changes follow.
func TestForkBeforeAChange(t *testing.T) {
	c := newCluster(t, 10)
	certified, other := fsmtest.Fork(40, 40, ""), fsmtest.Fork(40, 5, "'")
	for _, name := range []string{"g", "h", "i", "j"} {
		c.mustVote(name, certified, 19)
	}

	for i, name := range []string{"a", "c", "d", "e", "f"} {
		c.mustVote(name, other, 11+int64(i))
	}

	for _, least := range []float64{0.96, 0.97, 0.98} {
		c.changeThreshold(least)
		for _, name := range []string{"a", "e", "f", "g"} {
			if c.vote(name, other, 30) == "" {
				t.Fatalf("under version %d, region %s votes for a ledger that contradicts a certificate",
					c.fed.Document.Version, name)
			}
		}
	}

	c.change(func(d *federation.Document) { // b returns with a new ledger
		b := &d.Regions[1]
		b.Generation, b.LogKey, b.CosignKey = d.Version, fsmtest.Key("returns").Public(), fsmtest.Key("votes again").Public()
	})
	if pending, err := c.regions["a"].View().Attestation().PendingOrigins(); err != nil || len(pending) > 0 {
		t.Errorf("after region b was replaced, %q are pending, %v", pending, err)
	}
}

// TestVoteAfterTheCommitIsHandedOver: a region votes under the old document until it adopts the new one. The Byzantine
// region b gets such votes from c, d and e, which certify its ledger. Then e leaves, and region a must take over the
// lock without it.
func TestVoteAfterTheCommitIsHandedOver(t *testing.T) {
	c := newCluster(t, 5)
	certified, other := c.grow(19), fsmtest.Fork(40, 5, "'")
	next := c.approve(removeFifth)
	for _, l := range c.regions {
		l.adoptsUpTo = 1
	}

	c.settle()
	for _, name := range []string{"c", "d", "e"} {
		if choice, err := c.regions[name].View().Documents().Choice(); err != nil || len(choice.Committed.Signature) == 0 {
			t.Fatalf("region %s has not signed a commit: %v", name, err)
		}
		c.mustVote(name, certified, 19)
	}

	for _, l := range c.regions {
		l.adoptsUpTo = 0
	}

	c.noMirror[[2]string{"a", "d"}] = true // so a has no more reports than it needs
	c.adopt(next)
	certified = c.grow(30)
	c.regions["b"].Seal() // after its report, which would have the seal too
	c.settle()
	if refusal := c.vote("a", other, 30); refusal != attestation.RefusedConsistency {
		t.Errorf("region a votes for a ledger that contradicts a certificate: refusal %q, want %q",
			refusal, attestation.RefusedConsistency)
	}
	c.mustVote("a", certified, 30)
}

// TestFormerVoterCannotForgeAReport: the document lists the bootstrap voters of region c for ever, so region a may get
// its mirror from one that was stolen and removed long ago. The thief has none of the region's present keys, and
// appends a report without locks.
func TestFormerVoterCannotForgeAReport(t *testing.T) {
	c := newCluster(t, 4)
	certified, other := c.grow(19), fsmtest.Fork(40, 5, "'")
	c.mustVote("c", certified, 19)
	c.mustVote("d", certified, 19)
	thief := &leader{Region: testregion.New(t, c.fed, "c")}
	thief.driver = &amend.Driver{
		Ledgers: c.regions["c"].driver.Ledgers, Log: slog.New(slog.DiscardHandler),
		CosignKey: func() (pci.Signer, error) { return fsmtest.Key("former cosign key"), nil },
	}
	a := c.regions["a"]
	a.offline = true
	c.changeThreshold(0.96)
	certified = c.grow(30)
	c.regions["b"].Seal()

	for _, l := range []*leader{thief, a} {
		ledgers := &l.driver.Ledgers
		read := ledgers.Read
		ledgers.Read = func(region string, f func(*fsm.View) error) error {
			if region == "c" {
				return fsm.WithView(thief.Machine, f)
			}
			return read(region, f)
		}
	}
	c.noMirror[[2]string{"a", "d"}] = true
	for _, l := range []*leader{thief, thief, a, a, a} { // adopt, report, take over
		l.driver.Poll(t.Context(), l)
	}
	if got := thief.Machine.ActiveDocument().Version; got != 2 {
		t.Fatalf("the thief's ledger has version %d, want 2", got)
	}
	if c.vote("a", other, 30) == "" {
		t.Fatal("region a votes for a ledger that contradicts a certificate")
	}
	clear(c.noMirror)
	a.driver.Poll(t.Context(), a)
	c.mustVote("a", certified, 30)
}

// TestHonestOriginIsPendingOnlyWhileTheMirrorLags: the regions voted for many different checkpoints of an honest
// origin, and region a has no mirror of its ledger.
func TestHonestOriginIsPendingOnlyWhileTheMirrorLags(t *testing.T) {
	c := newCluster(t, 10)
	b, operator := c.regions["b"], c.fed.Operator("b", testregion.Start)
	for _, name := range []string{"a", "c", "d", "e", "f", "g", "h", "i", "j"} {
		b.Accept(operator.Register("b", c.fed.Agent("agent-"+name, b.Now)))
		c.mustVote(name, b.View().Ledger(), b.Machine.Size())
	}

	b.Seal()
	c.noMirror[[2]string{"a", "b"}] = true
	for _, least := range []float64{0.96, 0.97} {
		c.changeThreshold(least)
		if refusal := c.vote("a", b.View().Ledger(), b.Machine.Size()); refusal != attestation.RefusedLocks {
			t.Fatalf("without a mirror, region a votes for region b: refusal %q, want %q", refusal, attestation.RefusedLocks)
		}
		c.mustVote("c", b.View().Ledger(), b.Machine.Size())
		if got := c.regions["a"].driver.Pending(); got != 1 {
			t.Errorf("without a mirror, region a counts %d pending origins, want 1", got)
		}
	}

	clear(c.noMirror)
	c.settle()
	c.mustVote("a", b.View().Ledger(), b.Machine.Size())
	if got := c.regions["a"].driver.Pending(); got != 0 {
		t.Errorf("with a mirror, region a counts %d pending origins, want 0", got)
	}
}

// TestOriginHandsOverItsOwnSeal: a founder signs its first certificates alone, so no other region has a lock on them.
func TestOriginHandsOverItsOwnSeal(t *testing.T) {
	c := newCluster(t, 4)
	c.grow(10)
	sealed := checkpoint.HeadOf(c.regions["b"].Seal().Checkpoint())

	c.regions["d"].offline = true // so that a needs the report of b
	c.changeThreshold(0.96)
	if lock, err := c.regions["a"].View().Attestation().Lock("b"); err != nil || lock.Head != sealed {
		t.Errorf("the lock on region b is %v, %v; want its seal %v", lock.Head, err, sealed)
	}
}

// TestDriversReadmitOnlyTheLockedLedger: the regions have voted for different checkpoints, smaller and larger than what
// region b keeps.
func TestDriversReadmitOnlyTheLockedLedger(t *testing.T) {
	for _, tc := range []struct {
		truthful  bool
		dropsUpTo int64
		want      bool
	}{{true, 30, true}, {true, 29, false}, {false, 30, false}} {
		c := newCluster(t, 4)
		c.dropsUpTo = tc.dropsUpTo
		ours := c.grow(30)
		kept := ours
		if !tc.truthful {
			kept = fsmtest.Fork(40, 5, "'")
		}

		c.mustVote("a", ours, 10)
		c.mustVote("c", ours, 20)
		c.mustVote("d", ours, 30)
		root, err := kept.Root(20)
		if err != nil {
			t.Fatal(err)
		}

		c.regions["b"].offline = true
		c.noMirror[[2]string{"a", "b"}] = true // it needs the proof of another region
		c.approve(func(d *federation.Document) {
			b := &d.Regions[1]
			b.Generation = d.Version
			b.LogKey, b.CosignKey = fsmtest.Key("returns").Public(), fsmtest.Key("votes again").Public()
			b.Keeps = federation.LedgerPrefix{Entries: 20, Root: root}
		})
		c.settle()

		if adopted := c.regions["a"].Machine.ActiveDocument().Version == 2; adopted != tc.want {
			t.Errorf("%+v: the document was adopted: %v", tc, adopted)
		}
	}
}

// TestReportsFromLaterDocuments: region a was offline while the others removed region b and deleted their locks on it.
// While a catches up, it passes versions that still have b. It must not conclude from the newest reports that nobody
// has voted for b.
func TestReportsFromLaterDocuments(t *testing.T) {
	c := newCluster(t, 5)
	certified, other := fsmtest.Fork(40, 40, ""), fsmtest.Fork(40, 5, "'")
	for _, name := range []string{"c", "d", "e"} {
		c.mustVote(name, certified, 19)
	}
	a := c.regions["a"]
	a.offline = true
	c.changeThreshold(0.96)
	c.changeThreshold(0.97)
	third := c.fed
	c.change(func(d *federation.Document) { d.Regions = slices.Delete(d.Regions, 1, 2) })
	c.changeThreshold(0.98)
	newest := c.fed

	a.offline, a.adoptsUpTo = false, third.Document.Version
	for range 5 {
		a.driver.Poll(t.Context(), a)
	}
	c.fed = third
	if got := a.Machine.ActiveDocument().Version; got != third.Document.Version {
		t.Fatalf("region a has version %d, want %d", got, third.Document.Version)
	}
	if c.vote("a", other, 30) == "" {
		t.Error("region a votes for a ledger that contradicts a certificate")
	}
	a.adoptsUpTo, c.fed = 0, newest
	c.adopt(newest)
}

func (c *cluster) changeThreshold(least float64) {
	c.t.Helper()
	c.change(func(d *federation.Document) { d.Constitution.Thresholds.IhsanMin = least })
}
