package attestation_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/attestation"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/internal/fsmrig"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/merkle"
	"github.com/bizra/bizra/test/kit/check"
)

// TestHandover_BindsJoiningRegionToLocks: a new region votes only after it has taken over the locks of the others, and
// only for checkpoints that extend them.
func TestHandover_BindsJoiningRegionToLocks(t *testing.T) {
	fed := fsmtest.New(4, 3, fsmtest.Later(2), func(d *federation.Document) { d.Regions[0].Generation = 2 })
	o, fork := fsmrig.NewOrigin(t, fed, 40, 40, ""), fsmrig.NewOrigin(t, fed, 40, 5, "'")

	r := fsmrig.New(t, fed)
	r.ApplyAttestation(fsm.EncodeVote("b", 2, o.Checkpoint(20), nil), attestation.RefusedLocks)
	r.ApplyAttestation(fsm.EncodeTakeLocks(1, nil), attestation.RefusedDocument)
	r.ApplyAttestation(fsm.EncodeTakeLocks(2, []attestation.LockMove{o.LockMove(0, 10)}), "")
	wantLock(r, o.Head(10))

	if again := r.ApplyAttestation(fsm.EncodeTakeLocks(2, []attestation.LockMove{o.LockMove(10, 12)}), ""); !again.Repeated {
		t.Errorf("a second handover: %+v, want a repetition", again)
	}
	r.ApplyAttestation(fsm.EncodeVote("b", 2, o.Checkpoint(20), nil), attestation.RefusedConsistency)
	r.ApplyAttestation(fsm.EncodeVote("b", 2, fork.Checkpoint(20), fork.ConsistencyPath(10, 20)), attestation.RefusedConsistency)
	r.ApplyAttestation(fsm.EncodeVote("b", 2, fork.Checkpoint(10), nil), attestation.RefusedOther)
	r.ApplyAttestation(fsm.EncodeVote("b", 2, o.Checkpoint(9), nil), attestation.RefusedSmaller)
	wantLock(r, o.Head(10))

	r.ApplyAttestation(fsm.EncodeVote("b", 2, o.Checkpoint(10), nil), "")
	r.ApplyAttestation(fsm.EncodeVote("b", 2, o.Checkpoint(20), o.ConsistencyPath(10, 20)), "")
	wantLock(r, o.Head(20))
}

// TestHandover_NeedsConsistencyProof: an origin whose move lacks a consistency proof stays pending. Other origins are
// not affected.
func TestHandover_NeedsConsistencyProof(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(4, 3))
	o, fork := fsmrig.NewOrigin(t, r.Fed, 40, 40, ""), fsmrig.NewOrigin(t, r.Fed, 40, 5, "'")
	r.ApplyAttestation(fsm.EncodeVote("b", 1, o.Checkpoint(10), nil), "")
	r.ApplyDecision(r.Fed.Next(fsmtest.Stricter))
	o.Fed = r.Fed

	for _, move := range []attestation.LockMove{fork.LockMove(10, 20), o.LockMove(0, 20), o.LockMove(9, 9), fork.LockMove(10, 10)} {
		r.ApplyAttestation(fsm.EncodeTakeLocks(2, []attestation.LockMove{move}, "c"), "")
		r.ApplyAttestation(fsm.EncodeVote("b", 2, o.Checkpoint(20), o.ConsistencyPath(10, 20)), attestation.RefusedLocks)
		wantLock(r, o.Head(10))
	}
	r.ApplyAttestation(fsm.EncodeVote("d", 2, o.CheckpointBy("d", 20), nil), "")

	r.ApplyAttestation(fsm.EncodeTakeLocks(2, []attestation.LockMove{o.LockMove(10, 15)}, "c", "d"), "") // d is finished, and stays so
	r.ApplyAttestation(fsm.EncodeVote("b", 2, o.Checkpoint(20), o.ConsistencyPath(15, 20)), "")
	r.ApplyAttestation(fsm.EncodeVote("c", 2, o.CheckpointBy("c", 20), nil), attestation.RefusedLocks)
	r.ApplyAttestation(fsm.EncodeVote("d", 2, o.CheckpointBy("d", 30), o.ConsistencyPath(20, 30)), "")

	r.ApplyAttestation(fsm.EncodeTakeLocks(2, nil), "")
	r.ApplyAttestation(fsm.EncodeVote("c", 2, o.CheckpointBy("c", 20), nil), "")
	r.MustPassFsck()
}

// TestHandover_MustPrecedeCommit: the next handover relies on complete reports from the regions that committed.
func TestHandover_MustPrecedeCommit(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(4, 1, fsmtest.Later(2)))
	vote := federation.Vote{Version: 3, Round: 1, Digest: [32]byte{1}}
	tryCommit := func() bool {
		size := r.Size()
		r.Apply(fsm.EncodeDocumentStep(r.Now, &entry.DocumentStep{
			Step: entry.StepCommit, Version: 3, Round: 1, Digest: vote.Digest,
			Endorsements: fsmrig.Endorse(r.Fed, vote, "b", "c", "d"),
		}, nil))
		return r.Size() > size
	}
	if tryCommit() {
		t.Error("the region commits before it has taken over the locks")
	}

	r.ApplyAttestation(fsm.EncodeTakeLocks(2, nil, "b"), "")
	if !tryCommit() {
		t.Error("the region does not commit while an origin is pending")
	}
	r.MustPassFsck() // replay accepts the commit, although it knows nothing of the handover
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

// wantDueLocks checks that the report which a machine would sign next is complete, and has exactly these locks, in
// JSON.
func wantDueLocks(t *testing.T, m *fsm.Machine, locks string) {
	t.Helper()
	want := `{"complete":true,"locks":{` + locks + `},"pending":[]}`
	got, err := fsm.Query(m, func(v *fsm.View) ([32]byte, error) { return v.NextLockReportDigest(m.ActiveDocument().Version) })
	if err != nil || got != federation.DigestOf([]byte(want)) {
		t.Errorf("DueReport = %x, %v; want the digest of %s", got, err, want)
	}
}

func TestLockReport_HasLocksAndOwnCheckpoint(t *testing.T) {
	r, ours, _ := newRigLockedAt20(t)
	unsigned := r.AppendAndSeal("s")
	r.ApplyDecision(r.Fed.Next(fsmtest.Stricter))
	wantDueLocks(t, r.Machine, fmt.Sprintf(`"a":%q,"b":%q`, checkpoint.HeadOf(unsigned.Checkpoint()), ours.Head(20)))

	if _, err := r.View().NextLockReportDigest(1); err == nil {
		t.Error("DueReport(1) succeeds under version 2, want an error")
	}
}

func TestLockReport_ListsLatestEarlierHandovers(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(4, 1))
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
	r := fsmrig.New(t, fsmtest.New(4, 1))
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

func TestLockReport_IsEmptyAfterReplay(t *testing.T) {
	r, ours, _ := newRigLockedAt20(t)
	unsigned := r.AppendAndSeal("s")
	if !r.ApplyDecision(readmissionDocument(r, ours.Head(20))) {
		t.Fatal("the readmission was not adopted")
	}

	mirror, entries := r.NewMirror()
	before, after := entries[:unsigned.Size], entries[unsigned.Size:]
	if err := errors.Join(mirror.ApplyEntries(before), mirror.ApplyCheckpoint(unsigned), mirror.ApplyEntries(after)); err != nil {
		t.Fatal(err)
	}
	wantDueLocks(t, mirror, "")
}

// TestParseReport_EnforcesLimits: the longest honest report can be sent like a document, and is accepted. A report with
// more parts is rejected.
func TestParseReport_EnforcesLimits(t *testing.T) {
	longest := checkpoint.TreeHead{Size: merkle.SizeMax}.String()
	for _, c := range []struct {
		name           string
		locks, pending int
		head           string
		ok             bool
	}{
		{"at all limits", federation.RegionsMax, federation.RegionsMax, longest, true},
		{"one lock more", federation.RegionsMax + 1, 0, longest, false},
		{"one origin more", 0, federation.RegionsMax + 1, longest, false},
		{"a negative size", 1, 0, "-" + longest, false},
	} {
		locks := map[string]string{}
		for i := range c.locks {
			locks[fmt.Sprintf("%063d", i)] = c.head
		}
		text, err := json.Marshal(map[string]any{"locks": locks, "pending": make([]string, c.pending)})
		if err != nil {
			t.Fatal(err)
		}

		_, err = attestation.ParseReport(2, text)
		if (err == nil) != c.ok || len(text) > federation.DocumentBytesMax {
			t.Errorf("%s: a report of %d bytes: %v, want accepted: %v", c.name, len(text), err, c.ok)
		}
	}
}
