package follow

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/test/kit/check"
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
	for name, c := range map[string]struct {
		before, now, aside, free int64 // before is the size at an earlier check with enough room, or 0
		want                     bool
	}{
		"at its quota":                {now: 1000, free: 1000},
		"above its quota":             {now: 1001, free: 1000, want: true},
		"at its quota with a copy":    {now: 500, aside: 500, free: 1000},
		"above its quota with a copy": {now: 500, aside: 501, free: 1000, want: true},
		"large, but has not grown":    {before: 2000, now: 2000, free: 1000},
		"has grown by a quarter":      {before: 2000, now: 2250, free: 1000},
		"has grown by more":           {before: 2000, now: 2251, free: 1000, want: true},
		"has started over":            {before: 2000, now: 251, aside: 2000, free: 1000, want: true},
	} {
		dir := t.TempDir()
		isPaused := func(size, aside, free int64) bool {
			size -= dirBytes(filepath.Join(dir, fileSizeWithinQuota))
			check.NoError(t, os.WriteFile(filepath.Join(dir, "1"), make([]byte, size), 0o600))
			return PauseReason("a", dir, aside, noState{}, func() (int64, error) { return free, nil }) != ""
		}

		isPaused(c.before, 0, 1<<20)
		if got := isPaused(c.now, c.aside, c.free); got != c.want {
			t.Errorf("%s: paused is %v, want %v", name, got, c.want)
		}
	}
}

// TestPauseReason_PausesMirrorThatGrew lets a small mirror fill a disk on which the largest one grows slowly.
func TestPauseReason_PausesMirrorThatGrew(t *testing.T) {
	const capacity = 2400
	dir := t.TempDir()
	sizes := map[string]int{"honest": 1000, "liar": 10}
	freeBytes := func() (int64, error) { return int64(capacity - sizes["honest"] - sizes["liar"]), nil }

	growUnlessPaused := func(region string, bytes int) (paused bool) {
		mirror := filepath.Join(dir, region)
		check.NoError(t, os.MkdirAll(mirror, 0o700))
		check.NoError(t, os.WriteFile(filepath.Join(mirror, "1"), make([]byte, sizes[region]), 0o600))

		paused = PauseReason(region, mirror, 0, noState{}, freeBytes) != ""
		if !paused {
			sizes[region] += bytes
		}
		return paused
	}

	for range 50 {
		growUnlessPaused("liar", 50)
		if growUnlessPaused("honest", 1) {
			t.Fatalf("the honest mirror is paused at the sizes %v", sizes)
		}
	}
	if !growUnlessPaused("liar", 0) {
		t.Errorf("the liar's mirror is not paused at the sizes %v", sizes)
	}

	// Once the honest mirror has grown too, it must not fill the disk either.
	for range 100 {
		growUnlessPaused("honest", 10)
	}
	if free, _ := freeBytes(); free < capacity/10 {
		t.Errorf("only %d of %d bytes are free at the sizes %v", free, capacity, sizes)
	}
}
