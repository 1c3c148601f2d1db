package amend

import (
	"errors"
	"fmt"
	"testing"

	"pgregory.net/rapid"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/attestation"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/merkle"
	"github.com/bizra/bizra/test/kit/testregion"
)

// headOn returns a tree head whose root says which fork it belongs to.
func headOn(fork byte, size int64) checkpoint.TreeHead {
	if size == 0 {
		return checkpoint.TreeHead{}
	}
	return checkpoint.TreeHead{Size: size, Root: [32]byte{fork}}
}

// onLedgerOf returns the function onLedger for a mirror that has the first size entries of a fork.
func onLedgerOf(fork byte, size int64) func(checkpoint.TreeHead) bool {
	return func(h checkpoint.TreeHead) bool { return h.Root[0] == fork && h.Size <= size }
}

// reportOf returns a complete report with a lock on region b.
func reportOf(lock checkpoint.TreeHead) attestation.LockReport {
	return attestation.LockReport{Complete: true, Locks: map[string]checkpoint.TreeHead{"b": lock}}
}

func handoverWith(fed *fsmtest.Federation, reports ...attestation.LockReport) *handover {
	h := newHandover(fed.Document, fed.Next(fsmtest.Stricter).Document)
	for _, r := range reports {
		r.Version = h.doc.Version
		h.addReport(r)
	}
	return h
}

func TestLargestLock(t *testing.T) {
	fed := fsmtest.New(4, 1)
	at := func(size int64) attestation.LockReport { return reportOf(headOn(1, size)) }
	forked := reportOf(headOn(2, 8))
	pending := func(r attestation.LockReport) attestation.LockReport { r.Pending = []string{"b"}; return r }

	const staysPending = -1
	for _, c := range []struct {
		name           string
		lock, mirrored int64
		reports        []attestation.LockReport
		want           int64
	}{
		{"the largest extends the others", 2, 9, []attestation.LockReport{at(2), at(9), at(7)}, 9},
		{"the lock never goes back", 8, 9, []attestation.LockReport{at(2), at(0), at(7)}, 8},
		{"nobody has voted", 0, 0, []attestation.LockReport{at(0), at(0), at(0)}, 0},
		{"equal locks need no mirror", 7, 0, []attestation.LockReport{at(7), at(7), at(0)}, 7},
		{"the mirror lags", 2, 8, []attestation.LockReport{at(2), at(9), at(7)}, staysPending},
		{"a liar reports a fork", 2, 9, []attestation.LockReport{forked, at(2), at(5), at(7)}, 7},
		{"the quorum needs that liar", 2, 9, []attestation.LockReport{forked, at(2), at(7)}, staysPending},
		{"a liar calls the origin pending", 7, 9, []attestation.LockReport{pending(at(0)), at(7), at(9)}, 9},
		{"the origin has missed a handover", 7, 9, []attestation.LockReport{pending(at(8)), {Region: "b"}, at(9)}, 9},
		{"only one report is complete", 7, 9, []attestation.LockReport{pending(at(8)), pending(at(7)), at(9)}, staysPending},
	} {
		got, ok := handoverWith(fed, c.reports...).largestLock("b", headOn(1, c.lock), onLedgerOf(1, c.mirrored))
		if ok != (c.want != staysPending) || ok && got != headOn(1, c.want) {
			t.Errorf("%s: finished: %v, with a lock on %d entries; want %d", c.name, ok, got.Size, c.want)
		}
	}
}

func TestLargestLock_NeedsMoreCompleteReportsForRetiredKeys(t *testing.T) {
	fed := fsmtest.New(5, 1)
	key := fsmtest.Key("new").Public()
	for _, c := range []struct {
		name   string
		change func(*federation.Document)
		needed int
	}{
		{"the same keys", fsmtest.Stricter, 2},
		{"a replaced region", func(d *federation.Document) { d.Regions[4].Generation = d.Version }, 2},
		{"a removed region", func(d *federation.Document) { d.RemoveRegion("e") }, 3},
		{"new keys", func(d *federation.Document) { d.SetKeys(&d.Regions[0], key, key) }, 3},
	} {
		next := fed.Document.Next()
		c.change(next)
		h := newHandover(fed.Document, next)
		h.reports = make([]attestation.LockReport, 4)

		for i := range h.reports {
			h.reports[i] = attestation.LockReport{Region: h.reporters[i], Complete: true}
			if _, ok := h.largestLock("b", checkpoint.TreeHead{}, nil); ok != (i+1 >= c.needed) {
				t.Errorf("%s, %d complete reports: finished: %t, want that from %d on", c.name, i+1, ok, c.needed)
			}
		}
	}
}

func TestHandover_ReliesOnOneEarlierHandover(t *testing.T) {
	first := fsmtest.New(4, 1)
	second := first.Next(fsmtest.Stricter)
	third := second.Next(fsmtest.OpenRegistration)

	// Region d is readmitted in version 4, and has forgotten its locks.
	fourth := third.Next(func(d *federation.Document) { d.Regions[3].Generation = d.Version })
	fifth := fourth.Next(fsmtest.Unlimited)

	finished := func(version int64, pending ...string) []attestation.PastHandover {
		return []attestation.PastHandover{{Version: version, Pending: pending}}
	}
	for _, c := range []struct {
		name    string
		earlier map[string][]attestation.PastHandover // by reporter; b is the origin
		want    bool
	}{
		{"two regions and the origin", map[string][]attestation.PastHandover{"a": finished(2), "b": nil, "c": finished(2)}, true},
		{"one region and the origin", map[string][]attestation.PastHandover{"a": finished(2), "b": nil, "c": nil}, false},
		{"different handovers", map[string][]attestation.PastHandover{"a": finished(2), "b": nil, "c": finished(3)}, false},
		{"the origin was pending", map[string][]attestation.PastHandover{"a": finished(2), "b": nil, "c": finished(2, "b")}, false},
		{"a region that has not stayed", map[string][]attestation.PastHandover{"a": finished(2), "b": nil, "d": finished(2)}, false},
	} {
		h := newHandover(fourth.Document, fifth.Document)
		h.olderDocuments = []*federation.Document{third.Document, second.Document, first.Document}
		for region, earlier := range c.earlier {
			h.addReport(attestation.LockReport{Region: region, Version: h.doc.Version, Earlier: earlier})
		}

		if _, ok := h.largestLock("b", checkpoint.TreeHead{}, onLedgerOf(1, 10)); ok != c.want {
			t.Errorf("%s: the handover finishes: %t, want %t", c.name, ok, c.want)
		}
	}
}

func TestLockByCertificate_NeedsActiveVersion(t *testing.T) {
	origin := testregion.New(t, fsmtest.New(4, 1), "b")
	unsigned := origin.Seal()
	origin.Apply(fsm.EncodeCertify(unsigned.Number, origin.Certify(unsigned)))

	got, ok := lockByCertificate(origin.View(), origin.Document(), checkpoint.TreeHead{})
	if want := checkpoint.HeadOf(unsigned.Checkpoint()); !ok || got != want {
		t.Errorf("under the certificate's version, the lock is %v (%t), want %v", got, ok, want)
	}

	// The next version has the same keys, so the light client accepts the certificate.
	if _, ok := lockByCertificate(origin.View(), origin.Fed.Next(fsmtest.Stricter).Document, checkpoint.TreeHead{}); ok {
		t.Error("a certificate of an earlier version ends the handover")
	}
}

func TestLockByCertificate_RejectsBadSignature(t *testing.T) {
	for _, isForged := range []bool{false, true} {
		origin := testregion.New(t, fsmtest.New(4, 1), "b")
		unsigned := origin.Seal()
		note := origin.Certify(unsigned)
		if isForged {
			copy(note[len(note)-20:], "AAAAAAAA") // in the last cosignature
		}
		origin.Apply(fsm.EncodeCertify(unsigned.Number, note))

		got, ok := lockByCertificate(origin.View(), origin.Document(), checkpoint.TreeHead{})
		if ok == isForged || (got.Size == 0) != isForged {
			t.Errorf("forged: %t; the lock is %v (%t)", isForged, got, ok)
		}
	}
}

func TestLargestLock_NeedsTwoCompleteReportsForFourthRegion(t *testing.T) {
	three := fsmtest.New(3, 1).Document
	four := three.Next()
	four.Regions = append(four.Regions, federation.Region{Name: "d", Generation: four.Version})

	h := newHandover(three, four)
	for _, both := range []bool{false, true} {
		h.reports = []attestation.LockReport{{Complete: true}, {Complete: both}}
		if _, ok := h.largestLock("b", checkpoint.TreeHead{}, nil); ok != both {
			t.Errorf("both reports are complete: %t, but the handover has finished: %t", both, ok)
		}
	}
}

func TestProvesBootstrap_RequiresEmptyReport(t *testing.T) {
	for _, locked := range []bool{false, true} {
		r := testregion.New(t, fsmtest.New(4, 1, fsmtest.Later(2)), "a")
		if provesBootstrap(r.View(), 2) {
			t.Error("an unsigned first entry counts as a proof")
		}
		if locked {
			r.Apply(fsm.EncodeAdvanceLock(2, attestation.LockMove{Origin: "b", To: headOn(1, 5)}))
		}

		digest, err := r.View().NextLockReportDigest(2)
		signed := federation.Endorsement{Region: "a", Signature: fsmtest.Sign(r.Fed.Cosign["a"], r.Document().ReportText(digest))}
		step := &entry.DocumentStep{Step: entry.StepReport, Version: 2, Report: digest, Endorsements: []federation.Endorsement{signed}}
		r.Apply(fsm.EncodeDocumentStep(r.Now, step, nil))

		if got := provesBootstrap(r.View(), 2); err != nil || got == locked {
			t.Errorf("a report with a lock: %t; it counts as a proof: %t (%v)", locked, got, err)
		}
	}
}

// TestLargestLock_AlwaysCoversCertifiedCheckpoint: whatever Byzantine regions report and whichever fork the mirror has,
// the selection covers a checkpoint that a quorum voted for, or the origin stays pending.
func TestLargestLock_AlwaysCoversCertifiedCheckpoint(t *testing.T) {
	const regions, certified = 10, 6
	fed := fsmtest.New(regions, 1)
	outcomes := map[bool]int{}
	rapid.Check(t, func(rt *rapid.T) {
		anyFork, anySize := rapid.ByteRange(1, 2), rapid.Int64Range(0, 8)
		reports := make([]attestation.LockReport, regions)
		for i := range reports {
			reports[i] = reportOf(headOn(anyFork.Draw(rt, "fork"), anySize.Draw(rt, "size")))
			if honestSigner := i < federation.Quorum(regions)-federation.FaultsTolerated(regions); honestSigner {
				reports[i] = reportOf(headOn(1, rapid.Int64Range(certified, 8).Draw(rt, "voted")))
			}
		}

		known := rapid.Permutation(reports).Draw(rt, "order")[:rapid.IntRange(7, regions).Draw(rt, "known")]
		mirror := onLedgerOf(anyFork.Draw(rt, "mirrored fork"), rapid.Int64Range(5, 9).Draw(rt, "mirrored"))
		lock, ok := handoverWith(fed, known...).largestLock("b", checkpoint.TreeHead{}, mirror)
		outcomes[ok]++
		if covered := lock.Root[0] == 1 && lock.Size >= certified; ok && !covered {
			rt.Fatalf("took over %v, want a lock that extends %d entries of fork 1", lock, certified)
		}
	})

	t.Logf("finished %d times, pending %d times", outcomes[true], outcomes[false])
	if outcomes[true] == 0 {
		t.Error("the handover never finished, so nothing was checked")
	}
}

// TestHandover_ReportQuorumIsSafeAndReachable checks the numbers in the proof permanentlyy size of federation and every
// kind of change: the honest regions that stay are enough, and any reports that are enough include an honest voter of
// each certificate.
func TestHandover_ReportQuorumIsSafeAndReachable(t *testing.T) {
	document := func(n int) *federation.Document {
		d := &federation.Document{Regions: make([]federation.Region, n)}
		for i := range d.Regions {
			d.Regions[i].Name = fmt.Sprintf("r%03d", i)
		}
		return d
	}
	for n := 3; n <= federation.RegionsMax; n++ {
		f, replaced := federation.FaultsTolerated(n), document(n)
		replaced.Regions[0].Generation = 2
		for _, c := range []struct {
			name        string
			next        *federation.Document
			stay, liars int // liars is the most among the regions that stay
		}{
			{"all stay", document(n), n, f},
			{"one joins", document(n + 1), n, f},
			{"one leaves", document(n - 1), n - 1, federation.FaultsTolerated(n - 1)},
			{"a faulty one is replaced", replaced, n - 1, max(0, f-1)},
		} {
			h := newHandover(document(n), c.next)
			honestCommits := federation.DecisionQuorum(n) - c.liars - (n - c.stay) // their reports are complete
			if !h.hasEnoughReports(c.stay-c.liars, honestCommits) {
				t.Errorf("%d regions, %s: the reports of the honest regions that stay are not enough", n, c.name)
			}
			if withoutVote := n - federation.Quorum(n); h.hasEnoughReports(withoutVote+c.liars, n) {
				t.Errorf("%d regions, %s: the reports of the liars and of those that did not vote are enough",
					n, c.name)
			}
			if h.hasEnoughReports(n, c.liars) {
				t.Errorf("%d regions, %s: it is enough that the liars call their reports complete", n, c.name)
			}
		}
	}
}

// TestSelectLock_IgnoresUnprovableReports: such a report neither counts nor stops the origin.
func TestSelectLock_IgnoresUnprovableReports(t *testing.T) {
	mirror := testregion.NewShortHistory(t, "b")
	ancient := checkpoint.HeadOf(mirror.CertifyNextDay(1).Checkpoint())
	latest := checkpoint.HeadOf(mirror.PruneAllHashes().Checkpoint())

	opens := map[string]any{"region": "b", "session": "unsealed"}
	mirror.Accept(mirror.Fed.Agent("late", mirror.Now).Sign(action.SessionOpen, opens, ""))
	root, err := mirror.View().Ledger().Root(mirror.Machine.Size())
	if err != nil {
		t.Fatal(err)
	}
	unsealed := checkpoint.TreeHead{Size: mirror.Machine.Size(), Root: root}

	own := testregion.New(t, mirror.Fed, "a")
	ledgers := Ledgers{Region: "a", Read: func(region string, read func(*fsm.View) error) error {
		return fsm.WithView(map[string]*fsm.Machine{"a": own.Machine, "b": mirror.Machine}[region], read)
	}}

	honest := reportOf(latest)
	for name, head := range map[string]checkpoint.TreeHead{"ancient": ancient, "unsealed": unsealed} {
		h := handoverWith(mirror.Fed, reportOf(head), honest, honest)
		if move, ok := ledgers.selectLock(h, "b", checkpoint.TreeHead{}); ok {
			t.Errorf("a report of an %s lock completes the quorum, with a move to %v", name, move.To)
		}

		h = handoverWith(mirror.Fed, reportOf(head), honest, honest, honest)
		if move, ok := ledgers.selectLock(h, "b", checkpoint.TreeHead{}); !ok || move.To != latest {
			t.Errorf("with a report of an %s lock: finished: %v, at %v; want %v", name, ok, move.To, latest)
		}
	}

	if move, ok := ledgers.selectLock(handoverWith(mirror.Fed, honest, honest, honest), "b", ancient); ok {
		t.Errorf("the region's own ancient lock moves to %v without a proof", move.To)
	}

	own.Apply(fsm.EncodeAdvanceLock(1, attestation.LockMove{Origin: "b", To: latest}))
	kept := federation.LedgerPrefix{Entries: ancient.Size, Root: ancient.Root}
	if _, err := ledgers.ProveKept("b", kept); !errors.Is(err, merkle.ErrPruned) {
		t.Errorf("a document that keeps a prefix which nobody can compare: %v, want ErrPruned", err)
	}
}

func TestHandover_Needs2fCompleteReportsForReplacement(t *testing.T) {
	for regions, needed := range map[int]int{3: 1, 4: 2, 7: 4, 10: 6} {
		before := &federation.Document{Version: 1, Regions: make([]federation.Region, regions)}
		next := &federation.Document{Version: 2, Regions: make([]federation.Region, regions)}
		next.Regions[0].Generation = next.Version

		h := &handover{before: before, doc: next, reporters: make([]string, regions-1)}
		if h.hasSoundReport(needed-1) || !h.hasSoundReport(needed) {
			t.Errorf("replacing one of %d regions does not need exactly %d complete reports", regions, needed)
		}
	}
}

func TestSelectLocks_IgnoresReportsForNewGeneration(t *testing.T) {
	own := testregion.New(t, fsmtest.New(4, 1), "a")
	ledgers := Ledgers{Region: "a", Read: func(region string, read func(*fsm.View) error) error {
		if region != "a" {
			return fsm.ErrNotFound
		}
		return fsm.WithView(own.Machine, read)
	}}

	for generation, wantPending := range map[int64]int{0: 1, 2: 0} {
		next := own.Document().Next()
		next.Regions[1].Generation = generation
		h := newHandover(own.Document(), next)
		h.reports = []attestation.LockReport{reportOf(checkpoint.TreeHead{}), reportOf(checkpoint.TreeHead{}), reportOf(headOn(1, 5))}

		moves, pending, err := ledgers.selectLocks(h, []string{"b"})
		if err != nil || len(moves) > 0 || len(pending) != wantPending {
			t.Errorf("an unproven lock on generation %d: moves %v, pending %q (%v); want no move and %d pending",
				generation, moves, pending, err, wantPending)
		}
	}
}

func TestSealedSize_IgnoresOtherGeneration(t *testing.T) {
	mirror := testregion.New(t, fsmtest.New(4, 1), "b")
	unsigned := mirror.Seal()
	for origin, want := range map[string]int64{unsigned.OriginLine: unsigned.Size, unsigned.OriginLine + "/2": 0} {
		if got, err := sealedSize(mirror.View(), origin); err != nil || got != want {
			t.Errorf("sealedSize(%q) = %d, %v; want %d", origin, got, err, want)
		}
	}
}
