package mirrorfetch

import (
	"context"
	"errors"
	"fmt"
	"time"

	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/merkle"
)

// fetchEntries replays the entries of a server's certificate until its turn is over.
func (f *fetcher) fetchEntries(ctx context.Context, from *remoteServer) error {
	target := &from.served
	for began := time.Now(); f.machine.Size() < target.Size; {
		if time.Since(began) >= turnDuration {
			return nil
		}

		size := f.machine.Size()
		batch, err := f.fetchBatch(ctx, from, fsm.Want{From: size, First: size, Size: target.Size})
		if err != nil {
			return err
		}
		if err := f.verifyBatch(batch, target); err != nil {
			return err
		}
		if err := f.replayEntries(ctx, from, batch.Entries); err != nil {
			return err
		}
		f.cfg.Progress(f.machine.Size(), f.result.Attested)
	}

	return f.recordCertificate(target, from.offer.Served)
}

// fetchBatch returns an unverified batch. It refuses one that is needlessly small, because a server could otherwise
// keep a recovery busy without end.
func (f *fetcher) fetchBatch(ctx context.Context, from *remoteServer, want fsm.Want) (*fsm.Batch, error) {
	res, err := f.call(ctx, from, request{Batch: &want})
	if err != nil {
		return nil, err
	}

	batch := &res.Batch
	bytes := len(batch.Hashes) * tlog.HashSize
	for _, data := range batch.Entries {
		bytes += len(data)
	}

	end := batch.From + int64(len(batch.Hashes)+len(batch.Entries))
	isLastOfItsKind := end == want.Size || (end == want.First && len(batch.Hashes) > 0)
	if bytes+merkle.EntryBytesMax < partBytes && !isLastOfItsKind {
		return nil, fmt.Errorf("peer sent a batch of only %d bytes", bytes)
	}
	return batch, nil
}

// verifyBatch checks that the certified tree begins with the ledger and the entries of a batch. An entry that was
// replayed cannot be taken back, so this comes first.
func (f *fetcher) verifyBatch(batch *fsm.Batch, certified *checkpoint.Checkpoint) error {
	extended, err := fsm.Query(f.machine, func(v *fsm.View) (checkpoint.TreeHead, error) {
		return headAfterAppending(v.Ledger(), f.machine.Size(), batch.Entries)
	})
	if err != nil {
		return localError{err}
	}

	if len(batch.Entries) == 0 || !checkpoint.HeadOf(certified).Extends(extended, batch.Proof) {
		return errors.New("peer sent entries that its certificate does not cover")
	}
	return nil
}

// headAfterAppending returns the head that a tree of a size would have with further entries.
func headAfterAppending(tree tlog.HashReader, size int64, entries [][]byte) (checkpoint.TreeHead, error) {
	stored := tlog.StoredHashCount(size)
	var added []tlog.Hash
	extendedTree := tlog.HashReaderFunc(func(indexes []int64) ([]tlog.Hash, error) {
		hashes := make([]tlog.Hash, len(indexes))
		for i, index := range indexes {
			if index >= stored {
				hashes[i] = added[index-stored]
				continue
			}

			old, err := tree.ReadHashes([]int64{index})
			if err != nil {
				return nil, err
			}
			hashes[i] = old[0]
		}
		return hashes, nil
	})

	for _, data := range entries {
		hashes, err := tlog.StoredHashes(size, data, extendedTree)
		if err != nil {
			return checkpoint.TreeHead{}, err
		}
		added = append(added, hashes...)
		size++
	}

	root, err := tlog.TreeHash(size, extendedTree)
	return checkpoint.TreeHead{Size: size, Root: root}, err
}

// replayEntries applies certified entries. The machine holds one document at a time, so each entry that names one
// begins a new commit.
func (f *fetcher) replayEntries(ctx context.Context, from *remoteServer, entries [][]byte) error {
	parsed := make([]*entry.Entry, len(entries))
	applied := 0
	applyUpTo := func(end int) error {
		if err := f.machine.ApplyParsed(parsed[applied:end], entries[applied:end]); err != nil {
			return newReplayError(err)
		}
		applied = end
		return nil
	}

	for i, data := range entries {
		var err error
		if parsed[i], err = entry.Parse(data); err != nil {
			return newReplayError(err)
		}

		digest, needsDocument := parsed[i].NeedsDocument()
		if !needsDocument {
			continue
		}
		if err := applyUpTo(i); err != nil {
			return err
		}
		if err := f.offerDocument(ctx, from, digest); err != nil {
			return err
		}
	}
	return applyUpTo(len(entries))
}

func (f *fetcher) offerDocument(ctx context.Context, from *remoteServer, digest [32]byte) error {
	res, err := f.call(ctx, from, request{Document: &digest})
	if err != nil {
		return err
	}
	if federation.DigestOf(res.Data) != digest {
		return fmt.Errorf("peer sent content that does not match federation document %x", digest)
	}
	return f.machine.OfferDocument(res.Data)
}

// recordCertificate adds a verified certificate to a ledger that has its entries. If the ledger ends with them, that
// compares its state with the certified one.
func (f *fetcher) recordCertificate(point *checkpoint.Checkpoint, note []byte) error {
	last, err := fsm.Query(f.machine, (*fsm.View).LastSeal)
	if err != nil {
		return localError{err}
	}

	seal := &entry.Seal{
		Origin: point.Origin, Size: point.Size, Root: point.Root, State: point.State,
		TimeMillis: point.TimeMillis, Document: point.Document, DocumentDigest: point.DocumentDigest,
	}
	if last != nil {
		seal.Number = last.Number + 1
	}

	isSealed := last != nil && last.Size >= point.Size
	if !isSealed && point.Size == f.machine.Size() {
		if err := f.machine.ApplySeal(seal); err != nil {
			return newReplayError(err)
		}
	}

	// The machine refuses a certificate if it has a later one, or lacks its seal. The ledger needs neither of them.
	if _, err := f.machine.ApplyCertificate(note); err != nil {
		return localError{err}
	}
	return nil
}

func newReplayError(err error) error {
	return localError{fmt.Errorf("replay attested entries from another region's mirror: %w. If this binary is "+
		"older than the region's release, upgrade it. Otherwise, this copy of the ledger is damaged: use another "+
		"backup or node", err)}
}
