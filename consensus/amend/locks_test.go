package amend_test

import (
	"log/slog"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/bizra/bizra/consensus/amend"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/attestation"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/test/kit/testregion"
)

// TestHandover_NeverUnlocksForkOfCertifiedLedger: region b signs two ledgers. With the Byzantine regions c and d, the
// votes of g, h, i and j certify the one. Five regions report five checkpoints of the other. The other ledger must get
// no vote, however many changes follow.
func TestHandover_NeverUnlocksForkOfCertifiedLedger(t *testing.T) {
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

	c.changeDocument(func(d *federation.Document) { // b returns with a new ledger
		b := &d.Regions[1]
		b.Generation, b.LogKey, b.CosignKey = d.Version, fsmtest.Key("returns").Public(), fsmtest.Key("votes again").Public()
	})
	if pending, err := c.regions["a"].View().Attestation().PendingOrigins(); err != nil || len(pending) > 0 {
		t.Errorf("after region b was replaced, %q are pending, %v", pending, err)
	}
}

// TestHandover_IncludesVotesAfterCommit: a region votes under the old document until it adopts the new one. The
// Byzantine region b gets such votes from c, d and e, which certify its ledger. Then e leaves, and region a must take
// over the lock without it.
func TestHandover_IncludesVotesAfterCommit(t *testing.T) {
	c := newCluster(t, 5)
	certified, other := c.growOrigin(19), fsmtest.Fork(40, 5, "'")
	next := c.approve(removeFifthRegion)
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
	c.mustAdopt(next)
	certified = c.growOrigin(30)
	c.regions["b"].Seal() // after its report, which would have the checkpoint too
	c.settle()
	if refusal := c.vote("a", other, 30); refusal != attestation.RefusedConsistency {
		t.Errorf("region a votes for a ledger that contradicts a certificate: refusal %q, want %q",
			refusal, attestation.RefusedConsistency)
	}
	c.mustVote("a", certified, 30)
}

// TestHandover_IgnoresReportForgedByFormerVoter: the document lists the bootstrap voters of region c permanently, so
// region a may get its mirror from one that was stolen and removed long ago. The thief has none of the region's present
// keys, and appends a report without locks.
func TestHandover_IgnoresReportForgedByFormerVoter(t *testing.T) {
	c := newCluster(t, 4)
	certified, other := c.growOrigin(19), fsmtest.Fork(40, 5, "'")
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
	certified = c.growOrigin(30)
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

// TestHandover_KeepsHonestOriginPendingOnlyWhileMirrorLags: the regions voted for many different checkpoints of an
// honest origin, and region a has no mirror of its ledger.
func TestHandover_KeepsHonestOriginPendingOnlyWhileMirrorLags(t *testing.T) {
	c := newCluster(t, 10)
	b, operator := c.regions["b"], c.fed.Operator("b", testregion.GenesisMillis)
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
	}

	clear(c.noMirror)
	c.settle()
	c.mustVote("a", b.View().Ledger(), b.Machine.Size())
}

// TestHandover_IncludesOwnCheckpointOfOrigin: the initial region of a federation signs its first certificates alone, so no
// other region has a lock on them.
func TestHandover_IncludesOwnCheckpointOfOrigin(t *testing.T) {
	c := newCluster(t, 4)
	c.growOrigin(10)
	sealed := checkpoint.HeadOf(c.regions["b"].Seal().Checkpoint())

	c.regions["d"].offline = true // so that a needs the report of b
	c.changeThreshold(0.96)
	if lock, err := c.regions["a"].View().Attestation().Lock("b"); err != nil || lock.Head != sealed {
		t.Errorf("the lock on region b is %v, %v; want its seal %v", lock.Head, err, sealed)
	}
}

// TestHandover_IgnoresReportsForLaterVersions: region a was offline while the others removed region b and deleted their
// locks on it. While a catches up, it passes versions that still have b. It must not conclude from the latest reports
// that nobody has voted for b.
func TestHandover_IgnoresReportsForLaterVersions(t *testing.T) {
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
	c.changeDocument(func(d *federation.Document) { d.Regions = slices.Delete(d.Regions, 1, 2) })
	c.changeThreshold(0.98)
	latest := c.fed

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
	a.adoptsUpTo, c.fed = 0, latest
	c.mustAdopt(latest)
}

// TestHandover_SkippedAfterBootstrapAtLaterVersion: the operators amended the document before they started any region,
// so no ledger has the previous version.
func TestHandover_SkippedAfterBootstrapAtLaterVersion(t *testing.T) {
	for _, tc := range []struct {
		name       string
		generation int64    // of region d
		silent     []string // regions that never start
		want       attestation.Refusal
	}{
		{"all regions start", 0, nil, ""},
		{"one region never starts", 0, []string{"d"}, ""},
		{"the amendment added a region", 2, nil, ""},
		{"the silent regions may have voted before", 0, []string{"c", "d"}, attestation.RefusedLocks},
	} {
		c := newCluster(t, 4, fsmtest.Later(2), func(d *federation.Document) {
			d.Regions[3].Generation = tc.generation
		})
		for _, name := range tc.silent {
			c.regions[name].offline, c.noMirror[[2]string{"a", name}] = true, true
		}
		c.settle()
		if refusal := c.vote("a", fsmtest.Fork(40, 40, ""), 19); refusal != tc.want {
			t.Errorf("%s: the first vote of region a has the refusal %q, want %q", tc.name, refusal, tc.want)
		}
	}
}

// The regions c and d are lost after they have voted for a document, and before they have reported their locks.
func TestHandover_FinishesAfterRestart(t *testing.T) {
	c := newCluster(t, 4, withRecoveryKeys)
	ours := c.growOrigin(30)
	c.mustVote("a", ours, 20)

	next := c.approve(fsmtest.Stricter)
	c.regions["c"].adoptsUpTo, c.regions["d"].adoptsUpTo = 1, 1
	c.settle()
	c.regions["c"].offline, c.regions["d"].offline = true, true
	c.fed = next
	if refusal := c.vote("a", ours, 25); refusal != attestation.RefusedLocks {
		t.Fatalf("before the restart, a vote has the refusal %q, want %q", refusal, attestation.RefusedLocks)
	}

	c.restart("c", "d")
	if refusal := c.vote("a", fsmtest.Fork(40, 5, "'"), 30); refusal != attestation.RefusedConsistency {
		t.Errorf("a vote for a fork has the refusal %q, want %q", refusal, attestation.RefusedConsistency)
	}
	c.mustVote("a", ours, 30)
	c.changeThreshold(0.97)
}

// TestHandover_ToleratesWithheldReportDuringRemoval: the Byzantine region d shows the decision, but never
// reports. The honest region e is slow, and nobody follows its ledger once it is removed. The three honest regions that
// stay must manage alone.
func TestHandover_ToleratesWithheldReportDuringRemoval(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 5)
		next := forgeRemovalDecision(t, c)
		c.settle()
		<-time.After(time.Hour) // in virtual time: the result must not depend on a timeout
		c.mustAdopt(next)
		c.mustVote("a", fsmtest.Fork(40, 40, ""), 19)
		c.changeThreshold(0.96)
	})
}

// Otherwise the region could never vote on another document.
func TestHandover_FinishesWithAllOriginsPending(t *testing.T) {
	c := newCluster(t, 4)
	for name, region := range c.regions {
		ownFork := checkpoint.TreeHead{Size: 1, Root: [32]byte{name[0]}}
		for origin := range c.regions {
			region.Apply(fsm.EncodeAdvanceLock(1, attestation.LockMove{Origin: origin, To: ownFork}))
		}
	}
	c.changeDocument(fsmtest.Stricter)

	want := []string{"b", "c", "d"}
	if got, err := c.regions["a"].View().Attestation().PendingOrigins(); err != nil || !slices.Equal(got, want) {
		t.Errorf("after a handover of contradicting locks, %q are pending (%v), want %q", got, err, want)
	}
}

func TestHandover_NeedsNoReportsIfOneRegionStays(t *testing.T) {
	a := newCluster(t, 2).regions["a"]
	a.Adopt(func(d *federation.Document) {
		b := &d.Regions[1]
		b.Generation = d.Version
		b.LogKey = fsmtest.Key("new log key").Public()
		b.CosignKey = fsmtest.Key("new cosign key").Public()
	})
	a.driver.Poll(t.Context(), a)

	if taken, err := a.View().Attestation().HandoverDoneFor("b"); err != nil || !taken || a.commands != 1 {
		t.Errorf("after %d commands, region a may vote for the new region b: %t (%v); want true after one",
			a.commands, taken, err)
	}
}

func TestHandover_ProposesNoReportWithStolenKeys(t *testing.T) {
	a := newCluster(t, 4).regions["a"]
	a.Adopt(fsmtest.Stricter)
	note := func(root byte) []byte { return checkpoint.OriginNote(a.Fed.Certificate("a", 1, [32]byte{root}, a.Now)) }
	evidence, err := checkpoint.Contradiction(note(1), note(2)).Marshal()
	if err != nil {
		t.Fatal(err)
	}
	a.Apply(fsm.EncodeEvidence("a", evidence))

	a.driver.Poll(t.Context(), a)
	if a.commands != 0 {
		t.Errorf("with evidence against itself, the region proposed %d commands, want none", a.commands)
	}
}
