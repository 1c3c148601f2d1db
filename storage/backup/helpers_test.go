package backup

import (
	"bytes"
	"context"
	"testing"

	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/ledger"
	"github.com/bizra/bizra/fsm/snapshot"
	"github.com/bizra/bizra/protocol/merkle"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/testregion"
)

// snapshotSource is a read replica with a genuine ledger and one snapshot. It has pruned the entries before first.
type snapshotSource struct {
	uncertifiedSource
	snapshot    []byte
	size, first int64
}

// newSnapshotSource certifies a region's ledger. The snapshot has the same certificate, or else a forged copy of it.
func newSnapshotSource(t *testing.T, r *testregion.Region, isGenuine bool) snapshotSource {
	t.Helper()
	unsigned := r.Seal()
	note := r.Certify(unsigned)
	stored := note
	if !isGenuine {
		stored = fsmtest.ForgeNote(note)
	}
	r.Apply(fsm.EncodeCertify(unsigned.Number, stored))

	var file bytes.Buffer
	check.NoError(t, snapshot.Write(t.Context(), &file, r.View()))
	return snapshotSource{uncertifiedSource: uncertifiedSource{region: r, note: note}, snapshot: file.Bytes(), size: unsigned.Size}
}

func (s snapshotSource) Status(context.Context) (*wire.Status, error) {
	status := &wire.Status{Role: wire.RoleReadReplica}
	status.Ledger.First = s.first
	return status, nil
}

func (s snapshotSource) Tile(ctx context.Context, tile tlog.Tile, token string) ([]byte, error) {
	if tile.L < 0 && tile.N*ledger.TileWidth < s.first {
		return nil, merkle.ErrPruned
	}
	return s.uncertifiedSource.Tile(ctx, tile, token)
}

func (s snapshotSource) DocumentText(context.Context, string) ([]byte, error) {
	return s.region.Document().Canonical(), nil
}

func (s snapshotSource) Snapshots(context.Context, string) (*wire.Snapshots, error) {
	return &wire.Snapshots{Snapshots: []wire.Snapshot{{Size: s.size, Document: s.region.Document().Version}}}, nil
}

func (s snapshotSource) SnapshotPart(_ context.Context, _, offset int64, _ string) ([]byte, error) {
	return s.snapshot[offset:], nil
}

func ignoreProgress(int64, int64) {}
