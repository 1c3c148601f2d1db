package follow

import (
	"os"
	"path/filepath"
	"strconv"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/snapshot"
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
	vote := func(s *entry.UnsignedCheckpoint, from int64) {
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
		dir := filepath.Join(t.TempDir(), "a")
		isPaused := func(size, aside, free int64) bool {
			writeZeros(t, dir, size)
			return PauseReason("a", dir, 4, aside, noState{}, func() (int64, error) { return free, nil }) != ""
		}

		if c.before > 0 {
			isPaused(c.before, 0, c.before)
			isPaused(c.before, 0, c.free)
		}
		if got := isPaused(c.now, c.aside, c.free); got != c.want {
			t.Errorf("%s: paused is %v, want %v", name, got, c.want)
		}
	}
}

// The honest mirror has used most of its allowance when the liar starts to write.
func TestPauseReason_IgnoresPastGrowthWhenOthersWrite(t *testing.T) {
	disk := newMirrorDisk(t, 200_000)
	disk.grow("honest", 99_000)
	for range 16 {
		disk.grow("honest", 1000)
	}

	for disk.grow("liar", 1000) {
		if !disk.grow("honest", 10) {
			t.Fatalf("the honest mirror is paused before the liar's, at the sizes %v", disk.sizes)
		}
	}
	if !disk.grow("honest", 10) {
		t.Errorf("the honest mirror is paused with the liar's, at the sizes %v", disk.sizes)
	}
}

func TestPauseReason_LeavesSpaceWhenAllMirrorsGrow(t *testing.T) {
	disk := newMirrorDisk(t, 100_000)
	disk.regions = 10
	for range 40 {
		for region := range disk.regions - 1 {
			disk.grow(strconv.Itoa(region), 300)
		}
	}

	if free, _ := disk.freeBytes(); free <= 0 || free > 10_000 {
		t.Errorf("%d bytes are free at the sizes %v, want some, and at most a tenth", free, disk.sizes)
	}
}

func TestPauseReason_CountsSnapshots(t *testing.T) {
	disk := newMirrorDisk(t, 1000)
	writeZeros(t, snapshot.PathOf(filepath.Join(disk.dir, "a")), 1001)

	if disk.grow("a", 0) {
		t.Error("a mirror whose snapshots exceed the free space is not paused")
	}
}

func TestPauseReason_KeepsLimitWhenStoreIsReplaced(t *testing.T) {
	disk := newMirrorDisk(t, 2000)
	disk.grow("a", 990)
	disk.grow("a", 100)
	check.NoError(t, os.RemoveAll(filepath.Join(disk.dir, "a")))

	if !disk.grow("a", 0) {
		t.Error("the mirror is paused after a store of the same size has replaced its own")
	}
}

// mirrorDisk is a disk that holds only mirrors.
type mirrorDisk struct {
	t        *testing.T
	dir      string
	capacity int64
	regions  int
	sizes    map[string]int64
}

func newMirrorDisk(t *testing.T, capacity int64) *mirrorDisk {
	return &mirrorDisk{t: t, dir: t.TempDir(), capacity: capacity, regions: 4, sizes: map[string]int64{}}
}

func (d *mirrorDisk) freeBytes() (int64, error) {
	free := d.capacity
	for _, size := range d.sizes {
		free -= size
	}
	return free, nil
}

// grow adds bytes to the mirror of a region unless it is paused, and reports whether it did.
func (d *mirrorDisk) grow(region string, bytes int64) bool {
	mirror := filepath.Join(d.dir, region)
	writeZeros(d.t, mirror, d.sizes[region])
	if PauseReason(region, mirror, d.regions, 0, noState{}, d.freeBytes) != "" {
		return false
	}

	d.sizes[region] += bytes
	return true
}

func writeZeros(t *testing.T, dir string, bytes int64) {
	check.NoError(t, os.MkdirAll(dir, 0o700))
	check.NoError(t, os.WriteFile(filepath.Join(dir, "1"), make([]byte, bytes), 0o600))
}
