package backup

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/bizra/bizra/fsm/ledger"
	"github.com/bizra/bizra/fsm/snapshot"
	"github.com/bizra/bizra/sdk/go/audit"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/testregion"
)

func TestRun_RejectsSnapshotWithForgedCertificate(t *testing.T) {
	for isGenuine, want := range map[bool]error{true: nil, false: snapshot.ErrUntrusted} {
		dir := Dir(t.TempDir())
		_, err := Run(t.Context(), Config{Source: newSnapshotSource(t, testregion.NewShortHistory(t, "a"), isGenuine), Dir: dir})
		if copied := check.Must(dir.Snapshots().List()); !errors.Is(err, want) || (len(copied) > 0) != isGenuine {
			t.Errorf("genuine: %t: got %v and %d snapshots, want %v", isGenuine, err, len(copied), want)
		}
	}
}

// alterSnapshot changes the last record of a snapshot, which is that of a session, and corrects the checksum.
func alterSnapshot(file []byte) []byte {
	const endFrameBytes = 7 + sha256.Size

	altered := bytes.Clone(file)
	frames := altered[:len(altered)-endFrameBytes]
	frames[len(frames)-1] ^= 1
	sum := sha256.Sum256(frames)
	copy(altered[len(altered)-sha256.Size:], sum[:])
	return altered
}

func TestRun_CopiesNoAlteredSnapshot(t *testing.T) {
	for _, first := range []int64{0, ledger.TileWidth} {
		s, dir := newVoterSource(t, first), Dir(t.TempDir())
		s.snapshot = alterSnapshot(s.snapshot)
		check.Must(snapshot.Check(bytes.NewReader(s.snapshot)))

		_, err := Run(t.Context(), Config{Source: s, Dir: dir})
		check.ErrorIs(t, err, snapshot.ErrInvalid)
		check.Equal(t, len(check.Must(dir.Snapshots().List()))+len(check.Must(dir.BaseSnapshots().List())), 0)
	}
}

func TestCheck_FindsAlteredSnapshotThatRepairReplaces(t *testing.T) {
	s := newVoterSource(t, ledger.TileWidth)
	intact := s.backUp(t, Dir(t.TempDir()))
	for _, name := range []string{snapshotsName, baseName} {
		dir := copyBackup(t, intact)
		path := check.Must(filepath.Glob(dir.path(name, "*")))[0]
		check.NoError(t, os.WriteFile(path, alterSnapshot(s.snapshot), 0o600))
		requireFault(t, dir, path+" is damaged")

		check.Must(Run(t.Context(), Config{Source: s, Dir: dir, All: true}))
		check.NoError(t, check.Must(dir.Check(t.Context(), ignoreProgress)).Err())
	}
}

// The twin has the same names and keys, so its certificates are valid.
func TestSnapshots_OfOtherLedgerAreRefused(t *testing.T) {
	own := newSnapshotSource(t, testregion.NewShortHistory(t, "a"), true)
	twin := newSnapshotSource(t, testregion.NewAt(t, own.region.Fed, "a", testregion.GenesisMillis+1), true)
	own.snapshot = twin.snapshot

	dir := Dir(t.TempDir())
	_, err := Run(t.Context(), Config{Source: own, Dir: dir})
	check.ErrorIs(t, err, audit.ErrInvalid)
	check.Equal(t, len(check.Must(dir.Snapshots().List())), 0)

	check.Must(dir.Snapshots().Add(bytes.NewReader(twin.snapshot)))
	requireFault(t, dir, ".snapshot is damaged")
}
