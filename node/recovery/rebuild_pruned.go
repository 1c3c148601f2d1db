package recovery

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"iter"

	"github.com/bizra/bizra/fsm/ledger"
	"github.com/bizra/bizra/fsm/snapshot"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/fsm/store/pebblestore"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/merkle"
)

// errUnusableSnapshot marks the errors of a snapshot's import.
var errUnusableSnapshot = errors.New("cannot be used")

// tryOwnSnapshots begins again with a snapshot of the survivor, if the working copy lacks entries and ends before that
// snapshot. It prefers the oldest one, whose ledger begins earliest.
func (b *rebuild) tryOwnSnapshots(ctx context.Context) error {
	snapshots := snapshot.NewDir(snapshot.PathOf(b.stateDir))
	list, err := snapshots.List()
	if err != nil {
		return err
	}

	best := b.replayBackup
	reached := b.machine.Size()
	var chosen *snapshot.Info
	for _, info := range list {
		if info.Size <= reached {
			continue
		}

		begin := func(ctx context.Context) error {
			if err := b.importSnapshot(ctx, snapshots, &info); err != nil {
				return fmt.Errorf("%w: %w", errUnusableSnapshot, err)
			}
			return nil
		}
		switch err := b.replayFrom(ctx, begin); {
		case err == nil:
			best, chosen = begin, &info
			reached = b.machine.Size()
		case errors.Is(err, errUnusableSnapshot) && ctx.Err() == nil:
			b.cfg.Notef("The snapshot at entry %d %v", info.Size, err)
		default:
			return err
		}
	}

	if chosen != nil {
		b.cfg.Notef("WARNING: no backup reaches the damage, so the ledger is rebuilt from this node's snapshot, and "+
			"begins at entry %d. Earlier entries that it has not pruned remain in the damaged files.", chosen.First())
	}
	if b.machine == nil { // the last attempt has failed
		return b.replayFrom(ctx, best)
	}
	return nil
}

func (b *rebuild) importSnapshot(ctx context.Context, from *snapshot.Dir, info *snapshot.Info) error {
	// The federation document may have changed since the snapshot.
	cfg := b.stateConfig()
	if text, isKnown := b.findDocument(info.DocumentDigest); isKnown {
		doc, err := federation.Parse(text)
		if err != nil {
			return err
		}
		cfg.Own = doc
	}

	entries, err := pebblestore.Salvage(b.stateDir, ledger.EntrySeries())
	if err != nil {
		return err
	}
	next, stop := iter.Pull(entries)
	defer stop()
	source := &damagedLedger{rebuild: b, snapshot: info, nextEntry: next}

	return withStore(b.cfg.Env, b.raft.Dir, func(st store.Store) error {
		return from.Import(ctx, info.Size, st, cfg, source, b.cfg.Progress)
	})
}

// damagedLedger implements [fsm.BatchSource] with what can be read of the survivor's ledger. The import verifies all of
// it against the snapshot's certificate.
type damagedLedger struct {
	rebuild   *rebuild
	snapshot  *snapshot.Info
	nextEntry func() ([]byte, bool)
}

func (l *damagedLedger) Size() (int64, error)      { return l.snapshot.Size, nil }
func (l *damagedLedger) FirstHash() (int64, error) { return l.snapshot.First(), nil }

// ReadHashes prefers the store, because only its tables have the hashes that stand for the pruned files.
func (l *damagedLedger) ReadHashes(indexes []int64) ([]merkle.Hash, error) {
	if st := l.rebuild.damaged; st != nil {
		if hashes, err := (ledger.View{Reader: st}).ReadHashes(indexes); err == nil {
			return hashes, nil
		}
	}

	values, err := pebblestore.SalvageAt(l.rebuild.stateDir, ledger.HashSeries(), indexes)
	hashes := make([]merkle.Hash, len(values))
	for i, value := range values {
		copy(hashes[i][:], value)
	}
	return hashes, err
}

// Entries must be called for consecutive ranges.
func (l *damagedLedger) Entries(from, to int64, bytesMax int) (entries [][]byte, _ error) {
	for from < to && bytesMax > 0 {
		data, found := l.nextEntry()
		e, err := entry.Parse(data)
		if !found || (err == nil && e.Index > from) {
			return nil, fmt.Errorf("entry %d is damaged", from)
		}

		if err == nil && e.Index == from {
			entries = append(entries, bytes.Clone(data))
			bytesMax -= len(data)
			from++
		}
	}
	return entries, nil
}
