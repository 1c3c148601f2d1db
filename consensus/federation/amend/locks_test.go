package amend

import (
	"errors"
	"fmt"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/checkpoint"
	"github.com/bizra/bizra/fsm/federation"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/test/kit/testregion"
)

// note returns a checkpoint of region b that a region has signed. The first byte of the root says which fork it belongs
// to.
func note(t *testing.T, fed *fsmtest.Federation, signer string, size int64, fork byte) []byte {
	t.Helper()
	c := &checkpoint.Checkpoint{
		Origin:         fed.Document.Origin("b"),
		Size:           size,
		Root:           [32]byte{fork},
		Document:       1,
		DocumentDigest: fed.Document.Digest(),
	}

	signed, err := checkpoint.Sign(c, fed.LogKeys[signer])
	if err != nil {
		t.Fatal(err)
	}
	return signed
}

// mirrorOf returns the function inCopy for a mirror that has the first size entries of a fork.
func mirrorOf(fork byte, size int64) func(*checkpoint.Checkpoint) bool {
	return func(c *checkpoint.Checkpoint) bool { return c.Root[0] == fork && c.Size <= size }
}

func handoverWith(fed *fsmtest.Federation, reports ...fsm.LockReport) *handover {
	h := newHandover(fed.Document, fed.Next(fsmtest.Stricter).Document)
	for _, r := range reports {
		r.Version = h.doc.Version
		h.add(r)
	}
	return h
}

func TestLocksOnAnOrigin(t *testing.T) {
	fed := fsmtest.New(4, 1)
	locks := func(sizes ...int64) fsm.LockReport {
		r := fsm.LockReport{Complete: true}
		for _, size := range sizes {
			r.Notes = append(r.Notes, note(t, fed, "b", size, 1))
		}
		return r
	}

	pending := func(r fsm.LockReport) fsm.LockReport { r.Pending = []string{"b"}; return r }
	invented, replayed := locks(), locks()
	for size := range int64(200) {
		invented.Notes = append(invented.Notes, note(t, fed, "d", 100+size, 1))
		replayed.Notes = append(replayed.Notes, note(t, fed, "b", 100+size, 1))
	}

	for _, c := range []struct {
		name    string
		copied  int64
		reports []fsm.LockReport
		want    []int64 // nil if the origin stays pending
	}{
		{
			"the largest in the mirror covers the others", 9,
			[]fsm.LockReport{locks(1, 2, 3), locks(9), locks(7, 8)},
			[]int64{9},
		},
		{"at the limit", 1, []fsm.LockReport{locks(1), locks(2, 3), locks(3, 4)}, []int64{1, 2, 3, 4}},
		{"above the limit", 1, []fsm.LockReport{locks(1), locks(2, 3), locks(4, 5)}, nil},
		{"a liar invents checkpoints", 9, []fsm.LockReport{invented, locks(7), locks(9)}, []int64{9}},
		{
			"a liar replays checkpoints that the mirror lacks", 7,
			[]fsm.LockReport{replayed, locks(7), locks(8), locks(9)},
			[]int64{7, 8, 9},
		},
		{"the quorum needs that liar", 7, []fsm.LockReport{replayed, locks(7), locks(9)}, nil},
		{"and the mirror has caught up", 999, []fsm.LockReport{replayed, locks(7), locks(9)}, []int64{104}},
		{"a liar calls the origin pending", 9, []fsm.LockReport{pending(locks()), locks(7), locks(9)}, []int64{9}},
		{
			"only one report has the older locks", 9,
			[]fsm.LockReport{pending(locks(8)), pending(locks(7)), locks(9)},
			nil,
		},
	} {
		notes, ok := handoverWith(fed, c.reports...).locksOn("b", mirrorOf(1, c.copied))
		if ok != (c.want != nil) || !slices.EqualFunc(notes, locks(c.want...).Notes, slices.Equal) {
			t.Errorf("%s: finished: %v, with the locks %s; want the sizes %d", c.name, ok, notes, c.want)
		}
	}
}

// TestCertifiedLockIsNeverLeftOut: whatever Byzantine regions report and whichever fork the mirror has, the selection
// covers a checkpoint that a quorum voted for, or the origin stays pending.
func TestCertifiedLockIsNeverLeftOut(t *testing.T) {
	const regions, certified = 10, 6
	fed := fsmtest.New(regions, 1)
	var all [][]byte
	for size := range int64(8) {
		all = append(all, note(t, fed, "b", 1+size, 1), note(t, fed, "b", 1+size, 2))
	}

	outcomes := map[bool]int{}
	rapid.Check(t, func(rt *rapid.T) {
		reports := make([]fsm.LockReport, regions)
		for i := range reports {
			reports[i] = fsm.LockReport{
				Complete: true,
				Notes:    rapid.SliceOfN(rapid.SampledFrom(all), 0, 3).Draw(rt, "locks"),
			}
			if i < federation.Quorum(regions)-federation.FaultsTolerated(regions) { // the honest regions of the quorum
				reports[i].Notes = append(reports[i].Notes, note(t, fed, "b", rapid.Int64Range(certified, 8).Draw(rt, "voted"), 1))
			}
		}

		known := rapid.Permutation(reports).Draw(rt, "order")[:rapid.IntRange(7, regions).Draw(rt, "known")]
		notes, ok := handoverWith(fed, known...).locksOn("b", mirrorOf(rapid.ByteRange(1, 2).Draw(rt, "fork"), rapid.Int64Range(0, 8).Draw(rt, "copied")))
		covered := slices.ContainsFunc(notes, func(note []byte) bool {
			c, err := fsm.UnverifiedCheckpoint(note)
			return err == nil && c.Root[0] == 1 && c.Size >= certified
		})
		outcomes[ok]++
		if ok && !covered || len(notes) > fsm.LocksTakenMax {
			rt.Fatalf("took over %s, want at most %d locks that cover %d entries of fork 1",
				notes, fsm.LocksTakenMax, certified)
		}
	})

	t.Logf("finished %d times, pending %d times", outcomes[true], outcomes[false])
	if outcomes[true] == 0 {
		t.Error("the handover never finished, so nothing was checked")
	}
}

// TestQuorumOfReports checks the numbers in the proof for every size of federation and every kind of change: the honest
// regions that stay are enough, and any reports that are enough include an honest voter of each certificate.
func TestQuorumOfReports(t *testing.T) {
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
			if !h.enough(c.stay-c.liars, honestCommits) {
				t.Errorf("%d regions, %s: the reports of the honest regions that stay are not enough", n, c.name)
			}
			if withoutVote := n - federation.Quorum(n); h.enough(withoutVote+c.liars, n) {
				t.Errorf("%d regions, %s: the reports of the liars and of those that did not vote are enough",
					n, c.name)
			}
			if h.enough(n, c.liars) {
				t.Errorf("%d regions, %s: it is enough that the liars call their reports complete", n, c.name)
			}
		}
	}
}

// TestStepInVain: a refused step is not proposed again at once, because it may contain a document of a megabyte.
func TestStepInVain(t *testing.T) {
	c, adopt := &Driver{}, &fsm.DocumentStep{Step: fsm.StepAdopt, Version: 2, Round: 1}
	if c.repeatsLast(adopt) {
		t.Error("the first attempt counts as one in vain")
	}
	c.lastStep = stepName(adopt)
	if c.repeatsLast(&fsm.DocumentStep{Step: fsm.StepAdopt, Version: 3, Round: 1}) || !c.repeatsLast(adopt) || c.repeatsLast(adopt) {
		t.Error("want one pause before the same step, and none before another")
	}
}

// TestAncientLocksDoNotStopAnOrigin: slow or lying regions report more pruned checkpoints than there are places.
func TestAncientLocksDoNotStopAnOrigin(t *testing.T) {
	mirror := testregion.NewForgetful(t, "b")
	reports := make([]fsm.LockReport, 3)
	for i := range reports {
		reports[i].Complete = true
		for range 2 {
			reports[i].Notes = append(reports[i].Notes, fsm.CertifiedNote(mirror.Certify(mirror.CertifiedDay(1))))
		}
	}
	want := fsm.CertifiedNote(mirror.Certify(mirror.OutliveHashes()))

	ledgers := Ledgers{Region: "a", Read: func(_ string, read func(*fsm.View) error) error {
		return fsm.WithView(mirror.Machine, read)
	}}
	notes, pending := ledgers.selectLocks(handoverWith(mirror.Fed, reports...), []string{"b"})
	if len(pending) > 0 || len(notes) != 1 || !slices.Equal(notes[0], want) {
		t.Errorf("pending: %v, taken over: %s; want only the certified %s", pending, notes, want)
	}

	if err := ledgers.CheckKept("b", federation.Kept{Entries: 3}); !errors.Is(err, fsm.ErrPruned) {
		t.Errorf("a document that keeps a prefix which nobody can compare: %v, want ErrPruned", err)
	}
}
