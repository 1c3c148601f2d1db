package sim

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/consensus/attest"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/sim/internal/world"
	"github.com/bizra/bizra/test/kit/check"
)

// holdsForHonestVoters reports whether holds returns true for each voter of the honest regions, given its information
// about a region.
func (w *testbed) holdsForHonestVoters(about string, holds func(st attest.RegionStatus, following wire.RegionStatus) bool) bool {
	for _, n := range w.All() {
		if !n.Votes || n.IsByzantine() || n.Region == about || n.Running() == nil {
			continue
		}

		st, err := n.Running().Status()
		if err != nil {
			return false
		}

		rs := attestationStatus(n).Regions
		i := slices.IndexFunc(rs, func(r attest.RegionStatus) bool { return r.Region == about })
		j := slices.IndexFunc(st.Regions, func(r wire.RegionStatus) bool { return r.Region == about })
		if i < 0 || j < 0 || !holds(rs[i], st.Regions[j]) {
			return false
		}
	}
	return true
}

// broadcastFrom sends messages from a Byzantine region to the voters of all other regions.
func broadcastFrom(t *testing.T, l *byzantineRegion, messages ...[]byte) {
	t.Helper()
	for _, r := range l.world.Regions() {
		if r == l.Region {
			continue
		}
		if _, err := l.Tell(t.Context(), r, messages...); err != nil {
			t.Fatal(err)
		}
	}
}

func wantLied(t *testing.T, l *byzantineRegion) {
	t.Helper()
	if l.Lies.Load() == 0 {
		t.Fatal("the region has not lied")
	}
}

// A region that signs two checkpoints of the same size gets no more votes and gives none. The others stop mirroring its
// ledger.
func TestByzantineOrigin_IsExcludedAfterEquivocation(t *testing.T) {
	withOwnLedgers(t, fewerVotersInFirstTier, func(t *testing.T, w *testbed) {
		w.awaitAttested(t, 20*time.Second, "d", w.mustSubmit(t, "d", 2))
		d := w.makeByzantine("d")
		checkpoints := w.mustReadCheckpoints(t, "d")
		other := *checkpoints[len(checkpoints)-1].Checkpoint()
		other.State[7] ^= 1
		message, err := d.Checkpoint(&other)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := d.Tell(t.Context(), "a", message); err != nil { // a passes the evidence on
			t.Fatal(err)
		}

		wantLied(t, d)
		w.waitFor(t, 30*time.Second, "evidence with every voter, and no more mirroring", func() bool {
			return w.holdsForHonestVoters("d", func(st attest.RegionStatus, f wire.RegionStatus) bool {
				return st.Evidence && strings.Contains(f.Reason, "conflicting statements")
			})
		})

		if w.Auditor.Alarms(attest.AlarmEvidence, "d") == 0 {
			t.Fatal("no node raised an alarm")
		}

		last := w.mustSubmit(t, "d", 2)
		w.sleepAndAudit(t, 30*time.Second)
		if w.isAttested("d", last) {
			t.Fatal("a region in evidence was attested")
		}

		w.wantRegionsAttested(t, "a", "b", "c")
		w.setIsolated(true, "c")
		last = w.mustSubmit(t, "a", 1)
		w.sleepAndAudit(t, 30*time.Second)
		if w.isAttested("a", last) {
			t.Fatal("a region in evidence voted")
		}
	})
}

// A region that starts its ledger again gets no certificates for the new one.
func TestByzantineOrigin_CannotCertifyRewrittenLedger(t *testing.T) {
	withOwnLedgers(t, fewerVotersInFirstTier, func(t *testing.T, w *testbed) {
		w.awaitAttested(t, 20*time.Second, "d", w.mustSubmit(t, "d", 5))
		before := w.Auditor.Certified("d")
		w.makeByzantine("d")
		for _, n := range w.Voters("d") {
			if err := n.Stop(); err != nil {
				t.Fatal(err)
			}
		}

		for _, n := range w.Voters("d") {
			for _, step := range []error{n.Wipe(), n.MarkBootstrap()} {
				if step != nil {
					t.Fatalf("wipe and bootstrap the node: %v", step)
				}
			}
			if err := n.Start(t.Context()); err != nil {
				t.Fatal(err)
			}
		}

		w.waitFor(t, 30*time.Second, "the region to be bootstrapped again", func() bool {
			ok, err := w.runningNodesReady()
			return ok && err == nil
		})
		for range 10 {
			w.mustSubmit(t, "d", 3)
			w.sleepAndAudit(t, 5*time.Second)
		}

		if size := w.mustReadCheckpoints(t, "d"); size[len(size)-1].Size <= 2 {
			t.Fatal("the region did not seal its other ledger")
		}
		if w.Auditor.Certified("d") != before {
			t.Fatal("a rewritten ledger was attested")
		}

		w.waitFor(t, time.Minute, "every voter to refuse the new ledger and keep the old copy", func() bool {
			return w.holdsForHonestVoters("d", func(st attest.RegionStatus, f wire.RegionStatus) bool {
				return (st.Evidence || st.Diverged != "" && strings.HasPrefix(f.Blamed, "rewritten")) && f.Rebuilt == 0
			})
		})

		w.wantHonestRegionsAttested(t)
	})
}

// A region presents a refused entry as accepted.
func TestByzantineOrigin_CannotCertifyDeniedEntryAsAccepted(t *testing.T) {
	withOwnLedgers(t, fewerVotersInFirstTier, func(t *testing.T, w *testbed) {
		w.awaitAttested(t, 20*time.Second, "d", w.mustSubmit(t, "d", 2))
		before := w.Auditor.Certified("d")
		d := w.makeByzantine("d")
		if err := d.Replace(`"code":6`, `"code":0`); err != nil {
			t.Fatal(err)
		}

		o, err := w.OpenSession(t.Context(), w.Leader("d"), "unfit", func(p *pci.Draft) { p.IhsanScore = 0.5 })
		if err != nil || o.Reject != nil || o.Receipt.Code != pci.RejectIhsanBelowMin || !o.Receipt.HasEntry {
			t.Fatalf("the gates did not refuse it: %v %+v", err, o)
		}

		w.waitFor(t, 30*time.Second, "every voter to refuse it", func() bool {
			return w.holdsForHonestVoters("d", func(st attest.RegionStatus, f wire.RegionStatus) bool {
				return strings.HasPrefix(f.Blamed, "outcome") && st.Diverged != ""
			})
		})

		wantLied(t, d)
		w.mustSubmit(t, "d", 1)
		w.sleepAndAudit(t, 30*time.Second)
		if w.Auditor.Certified("d") != before {
			t.Fatal("an entry that the gates refuse was attested as accepted")
		}
		w.wantHonestRegionsAttested(t)
	})
}

// Other regions wait until their clocks are within ten seconds of the entries of a region whose clock is fast. They do
// not refuse them.
func TestByzantineOrigin_FutureTimestampsOnlyDelayAttestation(t *testing.T) {
	withOwnLedgers(t, fewerVotersInFirstTier, func(t *testing.T, w *testbed) {
		w.awaitAttested(t, 20*time.Second, "d", w.mustSubmit(t, "d", 2))
		d := w.makeByzantine("d")
		const ahead = 40 * time.Second
		d.ChangeTimes(func(millis int64) int64 { return millis + ahead.Milliseconds() })
		last := w.mustSubmit(t, "d", 1)
		wantLied(t, d)
		d.ChangeTimes(nil)
		w.waitFor(t, 10*time.Second, "every mirror to wait", func() bool {
			return w.holdsForHonestVoters("d", func(_ attest.RegionStatus, f wire.RegionStatus) bool {
				return f.EarlyUntil != ""
			})
		})

		took := w.awaitAttested(t, time.Minute, "d", last)
		if took < ahead-15*time.Second {
			t.Fatalf("what was stamped %v ahead was attested after %v", ahead, took)
		}
		if !w.holdsForHonestVoters("d", func(st attest.RegionStatus, f wire.RegionStatus) bool {
			return !st.Evidence && st.Refused == "" && st.Diverged == "" && f.Blamed == ""
		}) {
			t.Fatal("a region was blamed for its fast clock")
		}

		w.wantHonestRegionsAttested(t)
	})
}

// Log time must not go back.
func TestByzantineOrigin_CannotCertifyDecreasingTimestamps(t *testing.T) {
	withOwnLedgers(t, fewerVotersInFirstTier, func(t *testing.T, w *testbed) {
		w.awaitAttested(t, 20*time.Second, "d", w.mustSubmit(t, "d", 2))
		before := w.Auditor.Certified("d")
		d := w.makeByzantine("d")
		day := fmt.Sprint(time.Now().UnixMilli())[:5] // an hour and more
		if err := d.Replace(`"time":`+day, `"time":`+day[:4]+string(day[4]-1)); err != nil {
			t.Fatal(err)
		}

		w.mustSubmit(t, "d", 2)
		w.waitFor(t, 30*time.Second, "every voter to refuse it", func() bool {
			return w.holdsForHonestVoters("d", func(st attest.RegionStatus, f wire.RegionStatus) bool {
				return strings.HasPrefix(f.Blamed, "time") || strings.HasPrefix(st.Diverged, "time")
			})
		})

		wantLied(t, d)
		w.sleepAndAudit(t, 20*time.Second)
		if w.Auditor.Certified("d") != before {
			t.Fatal("a ledger whose time goes back was attested")
		}
		w.wantHonestRegionsAttested(t)
	})
}

// One of seven regions signs an invented checkpoint, and another one cosigns everything. Two votes certify nothing.
func TestByzantineCosigner_CannotCertifyInventedCheckpoint(t *testing.T) {
	check.E2E(t)

	withOwnLedgers(t, func(c *world.Config) { c.Regions = 7 }, func(t *testing.T, w *testbed) {
		w.awaitAttested(t, 20*time.Second, "f", w.mustSubmit(t, "f", 2))
		before := w.Auditor.Certified("f")
		f, g := w.makeByzantine("f"), w.makeByzantine("g")
		checkpoints := w.mustReadCheckpoints(t, "f")
		false1 := *checkpoints[len(checkpoints)-1].Checkpoint()
		false1.Size += 5
		false1.Root[3] ^= 1
		message, err := f.Checkpoint(&false1)
		if err != nil {
			t.Fatal(err)
		}

		line, err := certificate.Cosign(false1.Body(), "g", w.Fed.Cosign["g"], time.Now().Unix())
		if err != nil {
			t.Fatal(err)
		}

		note, err := checkpoint.Sign(&false1, w.Fed.LogKeys["f"])
		if err != nil {
			t.Fatal(err)
		}

		half := g.encodeMessage(attest.KindCertificate, append(slices.Clone(note), line...))
		for range 5 {
			broadcastFrom(t, f, message)
			broadcastFrom(t, g, attest.EncodeCosignature(w.Fed.Document.Version, "g", false1.Body(), line), half)
			w.sleepAndAudit(t, 5*time.Second)
		}

		wantLied(t, f)
		wantLied(t, g)
		if got := w.Auditor.Certified("f"); got == false1.Size || got < before {
			t.Fatalf("attested: %d entries", got)
		}
		w.wantHonestRegionsAttested(t)
	})
}

// Replayed messages change nothing, and receivers write no Raft entries for them.
func TestByzantineCosigner_ReplayedMessagesHaveNoEffect(t *testing.T) {
	check.E2E(t)

	withOwnLedgers(t, nil, func(t *testing.T, w *testbed) {
		for range 4 {
			for _, r := range w.Regions() {
				w.awaitAttested(t, 20*time.Second, r, w.mustSubmit(t, r, 1))
			}
		}

		d := w.makeByzantine("d")
		var old [][]byte
		for _, s := range w.mustReadCheckpoints(t, "d") {
			message, err := d.Checkpoint(s.Checkpoint())
			if err != nil {
				t.Fatal(err)
			}
			old = append(old, message)
		}

		for _, r := range []string{"a", "b", "c"} {
			for _, s := range w.mustReadCheckpoints(t, r) {
				line, err := certificate.Cosign(s.Body(), "d", w.Fed.Cosign["d"], s.TimeMillis/1000)
				if err != nil {
					t.Fatal(err)
				}
				old = append(old, attest.EncodeCosignature(w.Fed.Document.Version, "d", s.Body(), line))
				if cert, ok := w.Auditor.Certificate(r, s.Size); ok {
					old = append(old, d.encodeMessage(attest.KindCertificate, cert.Note))
				}
			}
		}

		w.sleepAndAudit(t, 5*time.Second)
		before := w.Leader("a").Running().RaftStatus().LastIndex
		for range 20 {
			for part := range slices.Chunk(old, toldMessagesMax) {
				broadcastFrom(t, d, part...)
				w.sleepAndAudit(t, time.Second)
			}
		}

		wantLied(t, d)
		if grown := w.Leader("a").Running().RaftStatus().LastIndex - before; grown > 2 {
			t.Fatalf("%d replayed messages, 20 times, made %d Raft entries", len(old), grown)
		}

		w.wantHonestRegionsAttested(t)
		w.awaitAttested(t, 20*time.Second, "d", w.mustSubmit(t, "d", 1))
	})
}
