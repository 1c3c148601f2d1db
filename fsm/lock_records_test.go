package fsm_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/fxamacker/cbor/v2"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/attestation"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/test/kit/check"
)

func TestCheckFindsImpossibleLocks(t *testing.T) {
	fed := fsmtest.New(4, 1)
	o := newOrigin(t, fed, 20, 20, "")
	fork := newOrigin(t, fed, 20, 5, "'")
	early := func(c *checkpoint.Checkpoint) { c.TimeMillis = start }
	var tooMany [][]byte
	for size := range int64(attestation.LockVotesMax + 1) {
		tooMany = append(tooMany, o.at(size+1))
	}

	for _, c := range []struct {
		name, origin string
		votes        [][]byte
		want         error
	}{
		{"as many votes as allowed", "b", tooMany[1:], nil},
		{"one vote more", "b", tooMany, fsm.ErrDiverged},
		{"the region itself as its origin", "a", nil, fsm.ErrDiverged},
		{"an unknown origin", "z", nil, fsm.ErrDiverged},
		{"a vote for another origin", "c", [][]byte{o.at(10)}, fsm.ErrDiverged},
		{"a repeated vote", "b", [][]byte{o.at(10), o.at(10)}, fsm.ErrDiverged},
		{"a log time that goes back", "b", [][]byte{o.at(9), o.at(10, early)}, fsm.ErrDiverged},
		{"a vote beyond its head", "b", [][]byte{o.at(11)}, fsm.ErrDiverged},
		{"a vote for another root", "b", [][]byte{fork.at(10)}, fsm.ErrDiverged},
	} {
		record, err := cbor.Marshal(attestation.Lock{Head: o.head(10), Votes: c.votes})
		if err != nil {
			t.Fatal(err)
		}
		r := newRig(t, fed)
		if err := r.st.Commit([]store.Write{{Key: []byte("V" + c.origin), Value: append([]byte{1}, record...)}}); err != nil {
			t.Fatal(err)
		}

		if err := fsm.Check(t.Context(), r.st, fsm.Config{Region: "a"}, quiet); !errors.Is(err, c.want) {
			t.Errorf("Check of a lock with %s: %v, want %v", c.name, err, c.want)
		}
	}
}

func TestConsistencyProofNeedsBothHeadsInTheLedger(t *testing.T) {
	r := newRig(t, fsmtest.New(4, 1))
	ours := checkpoint.HeadOf(r.seal("s").Checkpoint())
	forked := checkpoint.TreeHead{Size: 1, Root: [32]byte{1}}
	for _, heads := range [][2]checkpoint.TreeHead{{ours, forked}, {forked, ours}} {
		if _, err := r.view().ProveConsistent(heads[0], heads[1]); !errors.Is(err, fsm.ErrOtherRoot) {
			t.Errorf("ProveConsistent(%v): %v, want ErrOtherRoot", heads, err)
		}
	}
}

func TestReportIsCompleteOnlyAfterAFinishedHandover(t *testing.T) {
	for _, c := range []struct {
		report attestation.LockReport
		want   bool
	}{
		{attestation.LockReport{Complete: true, Pending: []string{"c"}}, true},
		{attestation.LockReport{Complete: true, Pending: []string{"b"}}, false},
		{attestation.LockReport{}, false},
	} {
		if got := c.report.CompleteFor("b"); got != c.want {
			t.Errorf("%+v is complete for region b: %t, want %t", c.report, got, c.want)
		}
	}
}

func wantDueLocks(t *testing.T, m *fsm.Machine, locks string) {
	t.Helper()
	want := `{"complete":true,"locks":{` + locks + `},"pending":[]}`
	got, err := fsm.Query(m, func(v *fsm.View) ([32]byte, error) { return v.DueReport(m.ActiveDocument().Version) })
	if err != nil || got != federation.DigestOf([]byte(want)) {
		t.Errorf("DueReport = %x, %v; want the digest of %s", got, err, want)
	}
}

func TestReportHasTheLocksAndTheOwnSeal(t *testing.T) {
	r, ours, _ := lockedAt20(t)
	seal := r.seal("s")
	r.decided(r.fed.Next(fsmtest.Stricter))
	wantDueLocks(t, r.m, fmt.Sprintf(`"a":%q,"b":%q`, checkpoint.HeadOf(seal.Checkpoint()), ours.head(20)))

	if _, err := r.view().DueReport(1); err == nil {
		t.Error("DueReport(1) succeeds under version 2, want an error")
	}
}

func TestReport_ListsTheLatestEarlierHandovers(t *testing.T) {
	r := newRig(t, fsmtest.New(4, 1))
	change := func() {
		r.decided(r.fed.Next(func(d *federation.Document) { d.Constitution.Limits.MemoriesPerOwner++ }))
	}
	report := func() attestation.LockReport {
		text := check.Must(r.view().Attestation().ReportText(r.fed.Document))
		return check.Must(attestation.ParseReport(r.fed.Document.Version, text))
	}

	// The region finishes the handover to version 2 except for b, and misses the one to version 3.
	change()
	r.attest(fsm.EncodeTakeLocks(2, nil, "b"), "")
	change()
	change()
	if got := report(); !got.Finished(1, "b") || got.Finished(2, "b") || !got.Finished(2, "c") || got.CompleteFor("c") {
		t.Errorf("under version 4, the report is %+v", got)
	}

	for range 2 * attestation.PastHandoversMax {
		r.attest(fsm.EncodeTakeLocks(r.fed.Document.Version, nil), "")
		change()
	}
	if got := report(); got.Finished(1, "b") || !got.Finished(got.Version-attestation.PastHandoversMax, "b") {
		t.Errorf("after many changes, the report is %+v, want only the latest handovers", got)
	}

	tooMany := `{"earlier":[` + strings.Repeat(`{},`, attestation.PastHandoversMax) + `{}]}`
	if _, err := attestation.ParseReport(2, []byte(tooMany)); err == nil {
		t.Error("a report with too many handovers was accepted")
	}
	r.checked()
}

func TestReadmittedRegionReportsItsKeptEntriesUntilItSeals(t *testing.T) {
	r := newRig(t, fsmtest.New(4, 1))
	kept := checkpoint.HeadOf(r.seal("kept").Checkpoint())
	r.seal("later")
	cosign := fsmtest.Key("new cosign key")
	next := r.fed.Next(func(d *federation.Document) {
		a := &d.Regions[0]
		a.Generation = d.Version
		a.LogKey = fsmtest.Key("new log key").Public()
		a.CosignKey = cosign.Public()
		a.Keeps = federation.LedgerPrefix{Entries: kept.Size, Root: kept.Root}
	})
	if !r.prepares(next, 1, nil) || r.lock("a").FrozenUnder != 0 {
		t.Fatalf("the lock on itself is %+v, want the region to prepare its readmission without one", r.lock("a"))
	}

	r.decided(next)
	next.Cosign["a"] = cosign
	r.attest(fsm.EncodeTakeLocks(2, nil), "")
	r.decided(next.Next(fsmtest.Stricter))

	text := check.Must(r.view().Attestation().ReportText(r.fed.Document))
	if got := check.Must(attestation.ParseReport(3, text)).Locks; len(got) != 1 || got["a"] != kept {
		t.Errorf("the report has the locks %v, want only %v", got, kept)
	}
}

// emptyMirror returns a machine that can replay the region's ledger, and the entries of that ledger.
func (r *rig) emptyMirror() (*fsm.Machine, [][]byte) {
	r.t.Helper()
	v := r.view()
	document := func(digest [32]byte) ([]byte, bool) {
		text, err := v.Documents().Text(digest)
		return text, err == nil
	}

	mirror, err1 := fsm.Open(store.NewMemory(), fsm.Config{Region: "a", Document: document})
	entries, err2 := v.Ledger().Entries(0, r.size(), 1<<20)
	if err := errors.Join(err1, err2); err != nil {
		r.t.Fatal(err)
	}
	r.t.Cleanup(func() { _ = mirror.Close() })
	return mirror, entries
}

func TestReplayLeavesNoLocksToReport(t *testing.T) {
	r, ours, _ := lockedAt20(t)
	seal := r.seal("s")
	if !r.decided(r.readmission(ours.head(20))) {
		t.Fatal("the readmission was not adopted")
	}

	mirror, entries := r.emptyMirror()
	before, after := entries[:seal.Size], entries[seal.Size:]
	if err := errors.Join(mirror.ApplyEntries(before), mirror.ApplySeal(seal), mirror.ApplyEntries(after)); err != nil {
		t.Fatal(err)
	}
	wantDueLocks(t, mirror, "")
}

func TestConfirmationLeavesOtherOriginsPending(t *testing.T) {
	r, ours, _ := lockedAt20(t)
	r.decided(r.fed.Next(fsmtest.Stricter))
	r.attest(fsm.EncodeTakeLocks(2, nil, "b", "c"), "")
	r.want(pci.Success, r.confirms(ours.head(20), ours.head(20)))

	if got, err := r.view().Attestation().PendingOrigins(); err != nil || !slices.Equal(got, []string{"c"}) {
		t.Errorf("after a confirmation for region b, %q are pending (%v), want only c", got, err)
	}
}
