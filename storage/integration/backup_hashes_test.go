package integration_test

import (
	"context"
	"os"
	"testing"

	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/protocol/merkle"
	"github.com/bizra/bizra/storage/backup"
	"github.com/bizra/bizra/test/kit/check"
)

// hashlessSource is a node whose hashes have expired, and whose archive is the damaged backup.
type hashlessSource struct{ backup.Source }

func (s hashlessSource) Tile(ctx context.Context, t tlog.Tile, token string) ([]byte, error) {
	if t.L >= 0 {
		return nil, merkle.ErrPruned
	}
	return s.Source.Tile(ctx, t, token)
}

func TestBackup_RepairsPrunedHashesFromEntries(t *testing.T) {
	check.E2E(t)
	t.Parallel()
	r := newBackupRig(t)
	r.appendEntries(300)
	r.runBackup()

	cfg := r.config()
	cfg.All = true
	cfg.Source = hashlessSource{r}
	for _, name := range []string{"tile/0/000", "tile/1/000.p/1"} {
		intact := check.Must(os.ReadFile(r.path(name)))
		for _, damage := range []func(path string) error{os.Remove, flipText(string(intact[:4]))} {
			check.NoError(t, damage(r.path(name)))
			check.Must(backup.Run(t.Context(), cfg))
			check.Equal(t, check.Must(os.ReadFile(r.path(name))), intact)
		}
	}
}
