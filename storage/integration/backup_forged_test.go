package integration_test

import (
	"bytes"
	"context"
	"errors"
	"maps"
	"path/filepath"
	"testing"

	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/ledger"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/sdk/go/audit"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/storage/backup"
	"github.com/bizra/bizra/test/kit/check"
)

// keylessSource is a source that has the ledger, as every read replica does, and no key of the region.
type keylessSource struct {
	backup.Source
	log  ledger.View
	note []byte
}

func (k keylessSource) Checkpoint(context.Context) ([]byte, error) { return k.note, nil }

func (k keylessSource) Tile(_ context.Context, t tlog.Tile, _ string) ([]byte, error) {
	return k.log.Tile(t)
}

func (k keylessSource) Status(ctx context.Context) (*wire.Status, error) {
	status, err := k.Source.Status(ctx)
	if err == nil {
		status.Role = "read-replica"
	}
	return status, err
}

// sourceWithForgedEntry returns a source whose ledger is that of the backup, and one invented entry.
func (r *backupRig) sourceWithForgedEntry(action string, data map[string]any, change func(*checkpoint.Checkpoint)) keylessSource {
	note, err := r.dir.Checkpoint(r.t.Context())
	r.must(err)
	point, err := checkpoint.ParseUnverified(note)
	r.must(err)

	st := store.NewMemory()
	log, err := ledger.Open(st)
	r.must(err)
	txn := store.NewTxn(st)
	tiles := audit.NewTiles(r.t.Context(), r.dir, "", tlog.Tree{N: point.Size, Hash: point.Root})
	for log.Size() < point.Size {
		_, entries, err := tiles.Entries(log.Size() / ledger.TileWidth)
		r.must(err)
		for _, entry := range entries {
			_, err := log.Append(txn, entry)
			r.must(err)
		}
	}

	stranger := fsmtest.New(1, 1).Agent("stranger", point.TimeMillis)
	invented := entry.Entry{
		Kind: entry.KindProof, Region: "a", Index: point.Size, TimeMillis: point.TimeMillis, Envelope: stranger.Sign(action, data, ""),
	}
	_, err = log.Append(txn, invented.AppendCanonical(nil))
	r.must(err)
	r.must(st.Commit(txn.Writes()))

	point.Size = log.Size()
	point.Root, err = log.Root()
	r.must(err)
	change(point)
	note, err = checkpoint.Sign(point, stranger.Key)
	r.must(err)
	return keylessSource{r, ledger.View{Reader: st}, note}
}

func TestBackup_UncertifiedErasureChangesNothing(t *testing.T) {
	check.E2E(t)

	dir := filepath.Join(t.TempDir(), "archive")
	r := newArchiveRig(t, backup.Dir(dir), dir)
	r.runBackup()
	before := r.readFiles()

	for names, change := range map[string]func(*checkpoint.Checkpoint){
		"the active document": func(*checkpoint.Checkpoint) {},
		"an unknown document": func(c *checkpoint.Checkpoint) { c.DocumentDigest[0]++ },
		"a later version":     func(c *checkpoint.Checkpoint) { c.Document++ },
	} {
		source := r.sourceWithForgedEntry("attachment.erase", map[string]any{"region": "a", "agent_id": r.author.AgentID}, change)
		trusting, withoutDocument, repairing := r.config(), r.config(), r.config()
		withoutDocument.Document = nil
		repairing.All = true

		for _, cfg := range []backup.Config{trusting, withoutDocument, repairing} {
			cfg.Source = source
			if _, err := backup.Run(t.Context(), cfg); !errors.Is(err, audit.ErrInvalid) {
				t.Errorf("the checkpoint names %s: got %v, want ErrInvalid", names, err)
			}
			if !maps.EqualFunc(before, r.readFiles(), bytes.Equal) {
				t.Fatalf("the checkpoint names %s, and the run has changed the archive", names)
			}
		}
	}
}
