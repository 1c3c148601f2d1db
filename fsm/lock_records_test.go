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

func TestCheck_DetectsImpossibleLocks(t *testing.T) {
	fed := fsmtest.New(4, 1)
	o := NewOrigin(t, fed, 20, 20, "")
	fork := NewOrigin(t, fed, 20, 5, "'")
	early := func(c *checkpoint.Checkpoint) { c.TimeMillis = Start }
	var tooMany [][]byte
	for size := range int64(attestation.LockVotesMax + 1) {
		tooMany = append(tooMany, o.Checkpoint(size+1))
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
		{"a vote for another origin", "c", [][]byte{o.Checkpoint(10)}, fsm.ErrDiverged},
		{"a repeated vote", "b", [][]byte{o.Checkpoint(10), o.Checkpoint(10)}, fsm.ErrDiverged},
		{"a log time that goes back", "b", [][]byte{o.Checkpoint(9), o.Checkpoint(10, early)}, fsm.ErrDiverged},
		{"a vote beyond its head", "b", [][]byte{o.Checkpoint(11)}, fsm.ErrDiverged},
		{"a vote for another root", "b", [][]byte{fork.Checkpoint(10)}, fsm.ErrDiverged},
	} {
		record, err := cbor.Marshal(attestation.Lock{Head: o.Head(10), Votes: c.votes})
		if err != nil {
			t.Fatal(err)
		}
		r := New(t, fed)
		if err := r.Store.Commit([]store.Write{{Key: []byte("V" + c.origin), Value: append([]byte{1}, record...)}}); err != nil {
			t.Fatal(err)
		}

		if err := fsm.Check(t.Context(), r.Store, fsm.Config{Region: "a"}, NoProgress); !errors.Is(err, c.want) {
			t.Errorf("Check of a lock with %s: %v, want %v", c.name, err, c.want)
		}
	}
}

func TestProveConsistent_NeedsBothHeadsInLedger(t *testing.T) {
	r := New(t, fsmtest.New(4, 1))
	ours := checkpoint.HeadOf(r.AppendAndSeal("s").Checkpoint())
	forked := checkpoint.TreeHead{Size: 1, Root: [32]byte{1}}
	for _, heads := range [][2]checkpoint.TreeHead{{ours, forked}, {forked, ours}} {
		if _, err := r.View().ProveConsistent(heads[0], heads[1]); !errors.Is(err, fsm.ErrOtherRoot) {
			t.Errorf("ProveConsistent(%v): %v, want ErrOtherRoot", heads, err)
		}
	}
}

func TestLockReport_IsCompleteOnlyAfterFinishedHandover(t *testing.T) {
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

func TestLockReport_HasLocksAndOwnSeal(t *testing.T) {
	r, ours, _ := newRigLockedAt20(t)
	seal := r.AppendAndSeal("s")
	r.ApplyDecision(r.Fed.Next(fsmtest.Stricter))
	wantDueLocks(t, r.Machine, fmt.Sprintf(`"a":%q,"b":%q`, checkpoint.HeadOf(seal.Checkpoint()), ours.Head(20)))

	if _, err := r.View().DueReport(1); err == nil {
		t.Error("DueReport(1) succeeds under version 2, want an error")
	}
}

func TestLockReport_ListsLatestEarlierHandovers(t *testing.T) {
	r := New(t, fsmtest.New(4, 1))
	change := func() {
		r.ApplyDecision(r.Fed.Next(func(d *federation.Document) { d.Constitution.Limits.MemoriesPerOwner++ }))
	}
	report := func() attestation.LockReport {
		text := check.Must(r.View().Attestation().ReportText(r.Fed.Document))
		return check.Must(attestation.ParseReport(r.Fed.Document.Version, text))
	}

	// The region finishes the handover to version 2 except for b, and misses the one to version 3.
	change()
	r.ApplyAttestation(fsm.EncodeTakeLocks(2, nil, "b"), "")
	change()
	change()
	if got := report(); !got.Finished(1, "b") || got.Finished(2, "b") || !got.Finished(2, "c") || got.CompleteFor("c") {
		t.Errorf("under version 4, the report is %+v", got)
	}

	for range 2 * attestation.PastHandoversMax {
		r.ApplyAttestation(fsm.EncodeTakeLocks(r.Fed.Document.Version, nil), "")
		change()
	}
	if got := report(); got.Finished(1, "b") || !got.Finished(got.Version-attestation.PastHandoversMax, "b") {
		t.Errorf("after many changes, the report is %+v, want only the latest handovers", got)
	}

	tooMany := `{"earlier":[` + strings.Repeat(`{},`, attestation.PastHandoversMax) + `{}]}`
	if _, err := attestation.ParseReport(2, []byte(tooMany)); err == nil {
		t.Error("a report with too many handovers was accepted")
	}
	r.MustPassFsck()
}

func TestLockReport_HasKeptEntriesOfReadmittedRegion(t *testing.T) {
	r := New(t, fsmtest.New(4, 1))
	kept := checkpoint.HeadOf(r.AppendAndSeal("kept").Checkpoint())
	r.AppendAndSeal("later")
	cosign := fsmtest.Key("new cosign key")
	next := r.Fed.Next(func(d *federation.Document) {
		a := &d.Regions[0]
		a.Generation = d.Version
		a.LogKey = fsmtest.Key("new log key").Public()
		a.CosignKey = cosign.Public()
		a.Keeps = federation.LedgerPrefix{Entries: kept.Size, Root: kept.Root}
	})
	if !r.ApplyPrepare(next, 1, nil) || r.Lock("a").FrozenUnder != 0 {
		t.Fatalf("the lock on itself is %+v, want the region to prepare its readmission without one", r.Lock("a"))
	}

	r.ApplyDecision(next)
	next.Cosign["a"] = cosign
	r.ApplyAttestation(fsm.EncodeTakeLocks(2, nil), "")
	r.ApplyDecision(next.Next(fsmtest.Stricter))

	text := check.Must(r.View().Attestation().ReportText(r.Fed.Document))
	if got := check.Must(attestation.ParseReport(3, text)).Locks; len(got) != 1 || got["a"] != kept {
		t.Errorf("the report has the locks %v, want only %v", got, kept)
	}
}

// NewMirror returns a machine that can replay the region's ledger, and the entries of that ledger.
func (r *Rig) NewMirror() (*fsm.Machine, [][]byte) {
	r.T.Helper()
	v := r.View()
	document := func(digest [32]byte) ([]byte, bool) {
		text, err := v.Documents().Text(digest)
		return text, err == nil
	}

	mirror, err1 := fsm.Open(store.NewMemory(), fsm.Config{Region: "a", Document: document})
	entries, err2 := v.Ledger().Entries(0, r.Size(), 1<<20)
	if err := errors.Join(err1, err2); err != nil {
		r.T.Fatal(err)
	}
	r.T.Cleanup(func() { _ = mirror.Close() })
	return mirror, entries
}

func TestLockReport_IsEmptyAfterReplay(t *testing.T) {
	r, ours, _ := newRigLockedAt20(t)
	seal := r.AppendAndSeal("s")
	if !r.ApplyDecision(readmissionDocument(r, ours.Head(20))) {
		t.Fatal("the readmission was not adopted")
	}

	mirror, entries := r.NewMirror()
	before, after := entries[:seal.Size], entries[seal.Size:]
	if err := errors.Join(mirror.ApplyEntries(before), mirror.ApplySeal(seal), mirror.ApplyEntries(after)); err != nil {
		t.Fatal(err)
	}
	wantDueLocks(t, mirror, "")
}

func TestConfirm_LeavesOtherOriginsPending(t *testing.T) {
	r, ours, _ := newRigLockedAt20(t)
	r.ApplyDecision(r.Fed.Next(fsmtest.Stricter))
	r.ApplyAttestation(fsm.EncodeTakeLocks(2, nil, "b", "c"), "")
	r.SubmitExpect(pci.Success, confirmProof(r, ours.Head(20), ours.Head(20)))

	if got, err := r.View().Attestation().PendingOrigins(); err != nil || !slices.Equal(got, []string{"c"}) {
		t.Errorf("after a confirmation for region b, %q are pending (%v), want only c", got, err)
	}
}
