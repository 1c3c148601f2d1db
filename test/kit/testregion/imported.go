package testregion

import (
	"bytes"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/snapshot"
	"github.com/bizra/bizra/fsm/store"
)

// NewImportedMirror returns an unverified mirror that starts from a snapshot at the latest certificate of a region's
// ledger. It has none of the later entries.
func NewImportedMirror(t testing.TB, region string, origin *fsm.Machine) *fsm.Machine {
	t.Helper()
	cfg := fsm.Config{Region: region, Own: origin.ActiveDocument()}
	st := store.NewMemory(fsm.Series()...)

	must(t, fsm.WithView(origin, func(v *fsm.View) error {
		var file bytes.Buffer
		must(t, snapshot.Write(t.Context(), &file, v))

		importer, err := snapshot.Import(t.Context(), st, cfg, &file)
		must(t, err)
		return snapshot.Feed(t.Context(), importer, v.Ledger(), func(string, int64, int64) {})
	}))

	mirror, err := fsm.Open(st, cfg)
	must(t, err)
	t.Cleanup(func() { _ = mirror.Close() })
	return mirror
}
