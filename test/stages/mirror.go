package main

import (
	"context"
	"errors"
	"log/slog"
	"path/filepath"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/store/pebblestore"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/merkle"
)

// replay executes the leader's ledger as another region's mirror does. The entries before first are not measured.
func (l *leader) replay(ctx context.Context, costs *meter, first int64) (err error) {
	options := pebblestore.Options{Series: fsm.Series(), Logger: slog.New(slog.DiscardHandler)}
	store, err := pebblestore.Open(filepath.Join(l.dir, "mirror"), options)
	if err != nil {
		return err
	}
	mirror, err := fsm.Open(store, fsm.Config{Region: region, Own: l.machine.ActiveDocument()})
	if err != nil {
		return errors.Join(err, store.Close())
	}
	defer func() { err = errors.Join(err, mirror.Close(), store.Close()) }()

	verifier := pci.NewVerifier()
	for mirror.Size() < l.machine.Size() && costs.err == nil {
		from, to := mirror.Size(), mirror.Size()+proofsPerCommand
		if from < first {
			to = first
		}

		entries, err := fsm.Query(l.machine, func(v *fsm.View) ([][]byte, error) {
			return v.Ledger().Entries(from, to, merkle.EntryBytesMax*proofsPerCommand)
		})
		if err != nil {
			return err
		}
		if from < first {
			if err := mirror.ApplyEntries(entries); err != nil {
				return err
			}
			continue
		}

		parsed := make([]*entry.Entry, len(entries))
		proofs := make([]*pci.Envelope, len(entries))
		costs.each("m-parse", func(i int) (err error) {
			if parsed[i], err = entry.ParseForReplay(entries[i]); err == nil {
				proofs[i] = parsed[i].Envelope
			}
			return err
		})
		costs.run("m-verify", func() error { return errors.Join(verifier.VerifyBatch(proofs)...) })
		costs.run("m-apply", func() error { return mirror.ApplyParsed(parsed, entries) })
	}

	costs.run("m-pack", func() error { return store.Tidy(ctx) })
	return costs.err
}
