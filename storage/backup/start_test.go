package backup

import (
	"errors"
	"testing"

	"github.com/bizra/bizra/fsm/ledger"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/sdk/go/audit"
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
