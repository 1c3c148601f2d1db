package follow

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/test/kit/testregion"
)

// TestEntriesToKeep_CountsEarlierVotesInLaggingMirror: the mirror does not have the region's last vote yet. It has
// earlier votes, perhaps as its last entry.
func TestEntriesToKeep_CountsEarlierVotesInLaggingMirror(t *testing.T) {
	fed := fsmtest.New(2, 1)
	a, b := testregion.New(t, fed, "a"), testregion.New(t, fed, "b")
	vote := func(s *entry.Seal, from int64) {
		t.Helper()
		note, err := checkpoint.Sign(s.Checkpoint(), fed.LogKeys["b"])
		if err != nil {
			t.Fatal(err)
		}

		proof, err := b.View().Ledger().ConsistencyProof(from, s.Size)
		if err != nil {
			t.Fatal(err)
		}
		if res := a.Apply(fsm.EncodeVote("b", 1, note, proof)).Attested; !res.Accepted() {
			t.Fatalf("vote for b = %+v, want it accepted", res)
		}
	}

	toKeep := func(v *fsm.View) (int64, error) {
		return EntriesToKeep("b", v, nil, func(read func(*fsm.View) error) error {
			return fsm.WithView(a.Machine, read)
		})
	}

	first := b.Seal()
	lags := b.View()
	if keep, err := toKeep(lags); err != nil || keep != 0 {
		t.Errorf("nothing was voted for: kept %v, %v", keep, err)
	}

	vote(first, 0)
	b.Session("alice", "s1")
	last := b.Seal()
	vote(last, first.Size)
	for _, c := range []struct {
		name string
		v    *fsm.View
		want int64
	}{{"up to date", b.View(), last.Size}, {"behind", lags, first.Size}} {
		if keep, err := toKeep(c.v); err != nil || keep != c.want {
			t.Errorf("a mirror that is %s: kept %v, %v", c.name, keep, err)
		}
	}

	other := testregion.New(t, fed, "b")
	other.Session("bob", "s2")
	if keep, err := toKeep(other.View()); err != nil || keep != first.Size {
		t.Errorf("another ledger that shares only the first vote: kept %v, %v; want %d", keep, err, first.Size)
	}
}

// TestPauseReason_EnforcesDiskQuota checks when the ledger of another region is no longer mirrored.
func TestPauseReason_EnforcesDiskQuota(t *testing.T) {
	free := int64(200)
	aside := map[string]int64{}
	dir := t.TempDir()
	for region, bytes := range map[string]int{"large": 150, "small": 50} {
		if err := errors.Join(os.MkdirAll(filepath.Join(dir, region), 0o700), os.WriteFile(filepath.Join(dir, region, "1"), make([]byte, bytes), 0o600)); err != nil {
			t.Fatal(err)
		}
	}

	stopped := func() (regions []string) {
		for _, region := range []string{"large", "small"} {
			freeBytes := func() (int64, error) { return free, nil }
			if PauseReason(region, filepath.Join(dir, region), aside[region], noState{}, freeBytes) != "" {
				regions = append(regions, region)
			}
		}
		return regions
	}
	if got := stopped(); got != nil {
		t.Errorf("with enough room, the mirrors of %v stop", got)
	}

	free = 100
	if got := stopped(); !slices.Equal(got, []string{"large"}) {
		t.Errorf("the mirrors of %v stop, want that of the region that takes too much", got)
	}

	aside["small"] = 50
	if got := stopped(); !slices.Equal(got, []string{"large"}) {
		t.Errorf("with a region exactly at its quota, the mirrors of %v stop, want only the large one", got)
	}

	aside["small"]++
	if got := stopped(); !slices.Equal(got, []string{"large", "small"}) {
		t.Errorf("with one more byte set aside, the mirrors of %v stop, want both", got)
	}
}
