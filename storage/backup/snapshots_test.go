package backup

import (
	"errors"
	"testing"

	"github.com/bizra/bizra/fsm/snapshot"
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
