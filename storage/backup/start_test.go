package backup

import (
	"errors"
	"os"
	"testing"

	"github.com/bizra/bizra/fsm/ledger"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/merkle"
	"github.com/bizra/bizra/sdk/go/audit"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/testregion"
)

func TestRun_RejectsBaseWithForgedCertificate(t *testing.T) {
	for isGenuine, want := range map[bool]error{true: nil, false: audit.ErrInvalid} {
		// After some days, the state no longer needs the first tile.
		r := fillTile(testregion.NewShortHistory(t, "a"), "alice")
		for range 4 {
			r.CertifyNextDay(1)
		}
		r.Accept(r.Fed.Agent("bob", r.Now).Sign(action.SessionOpen, map[string]any{"region": "a", "session": "last"}, ""))
		source := newSnapshotSource(t, r, isGenuine)
		source.first = ledger.TileWidth

		dir := Dir(t.TempDir())
		_, err := Run(t.Context(), Config{Source: source, Dir: dir})
		if copied := check.Must(dir.BaseSnapshots().List()); !errors.Is(err, want) || (len(copied) > 0) != isGenuine {
			t.Errorf("genuine: %t: got %v and %d base snapshots, want %v", isGenuine, err, len(copied), want)
		}
	}
}

// The node's archive may only be unmounted, and the node would then prune against the new backup.
func TestRun_BeginsAtSnapshotOnlyIfNodeHasNoArchive(t *testing.T) {
	source := statusSource{newVoterSource(t, ledger.TileWidth), func(s *wire.Status) { s.Retention.Archive = "/archive" }}
	cfg := Config{Source: source, Dir: Dir(t.TempDir())}
	_, err := Run(t.Context(), cfg)
	check.ErrorIs(t, err, ErrPartial)

	cfg.AllowPartial = true
	check.NoError(t, runReport(t, cfg))
}

func TestRun_RejectsBaseOfOtherEntries(t *testing.T) {
	s := newVoterSource(t, ledger.TileWidth)
	twin := fillTile(testregion.NewShortHistory(t, "a"), "bob")
	tooOld := newSnapshotSource(t, twin, true)
	for range 4 {
		twin.CertifyNextDay(1)
	}
	twin.Accept(twin.Fed.Agent("carol", twin.Now).Sign(action.SessionOpen, map[string]any{"region": "a", "session": "last"}, ""))

	for says, file := range map[string][]byte{"but serves entries": tooOld.snapshot, "": newSnapshotSource(t, twin, true).snapshot} {
		dir := Dir(t.TempDir())
		s.snapshot = file
		_, err := Run(t.Context(), Config{Source: s, Dir: dir})
		check.ErrorIs(t, err, audit.ErrInvalid)
		requireError(t, err, says)
		check.Equal(t, len(check.Must(dir.BaseSnapshots().List())), 0)
	}
}

func TestFindStart_ReplacesLostOrDamagedFile(t *testing.T) {
	dir := newVoterSource(t, ledger.TileWidth).backUp(t, Dir(t.TempDir()))
	want := check.Must(dir.Start())

	check.NoError(t, replaceFile(dir.path(startName), nil))
	check.Equal(t, check.Must(dir.FindStart(t.Context())), want)
	check.NoError(t, os.Remove(dir.path(startName)))
	check.Equal(t, check.Must(dir.FindStart(t.Context())), want)
}

func TestDir_BeginningAtSnapshotNamesWhatItLacks(t *testing.T) {
	s := newVoterSource(t, ledger.TileWidth)
	dir := s.backUp(t, Dir(t.TempDir()))
	_, err := dir.Tile(t.Context(), firstTile(-1), "")
	check.ErrorIs(t, err, merkle.ErrPruned)

	check.NoError(t, replaceFile(dir.DocumentPath(s.region.Document()), s.region.Document().Next().Canonical()))
	_, _, err = dir.Base(t.Context())
	check.ErrorIs(t, err, audit.ErrInvalid)
}
