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

// fetchEntries fetches, verifies and replays the entries up to the certificate that a server offers, and then records
// that certificate. It returns nil early after turnDuration, so that a slow server cannot hold up the others.
func (f *fetcher) fetchEntries(ctx context.Context, from *remoteServer) error {
	target := &from.servedCheckpoint
	for began := time.Now(); f.machine.Size() < target.Size; {
		if time.Since(began) >= turnDuration {
			return nil
		}

		size := f.machine.Size()
		batch, err := f.fetchBatch(ctx, from, fsm.BatchRequest{From: size, First: size, Size: target.Size})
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

// fetchBatch requests one batch of ledger entries or leaf hashes from a server, and returns it unverified.
func (f *fetcher) fetchBatch(ctx context.Context, from *remoteServer, want fsm.BatchRequest) (*fsm.Batch, error) {
	res, err := f.call(ctx, from, request{Batch: &want})
	if err != nil {
		return nil, err
	}

	batch := &res.Batch
	bytes := len(batch.Hashes) * tlog.HashSize
	for _, data := range batch.Entries {
		bytes += len(data)
	}

	// Hashes are sent up to want.First, and entries from there to want.Size. Only the last batch of each may be less
	// than full. Otherwise, a server could keep the recovery busy endlessly with tiny batches.
	end := batch.From + int64(len(batch.Hashes)+len(batch.Entries))
	isLastOfItsKind := end == want.Size || (end == want.First && len(batch.Hashes) > 0)
	if bytes+merkle.EntryBytesMax < partBytes && !isLastOfItsKind {
		return nil, fmt.Errorf("peer sent a batch of only %d bytes", bytes)
	}
	return batch, nil
}

// verifyBatch checks the batch's consistency proof: the certified tree must extend the local ledger with the batch's
// entries appended. It runs before the replay, because a replayed entry cannot be taken back.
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

// headAfterAppending returns the size and root that a Merkle tree would have if entries were appended to it. tree reads
// the stored hashes of its size leaves, and is not changed.
func headAfterAppending(tree tlog.HashReader, size int64, entries [][]byte) (checkpoint.TreeHead, error) {
	// extendedTree overlays the stored hashes with those of the appended entries, which stay in memory.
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

// replayEntries applies entries that verifyBatch has accepted. An entry contains only the digest of a federation
// document that it needs, so each such document is fetched from the same server.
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

		// The machine holds only one offered document at a time, so commit the earlier entries before offering the next
		// one.
		digest, needsDocument := parsed[i].RequiredDocument()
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

// offerDocument fetches the federation document with this digest from a server, verifies the digest, and passes the
// document to the state machine, which needs it to replay the next entry.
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

// recordCertificate stores note, the verified certificate for the checkpoint point, in a ledger that has its entries. A
// certificate attaches to a stored checkpoint. If the ledger ends exactly at point and has no checkpoint there yet, it
// first applies one, which compares the replayed state with the certified one.
func (f *fetcher) recordCertificate(point *checkpoint.Checkpoint, note []byte) error {
	last, err := fsm.Query(f.machine, (*fsm.View).LastCheckpoint)
	if err != nil {
		return localError{err}
	}

	unsigned := &entry.UnsignedCheckpoint{
		OriginLine: point.OriginLine, Size: point.Size, Root: point.Root, State: point.State,
		TimeMillis: point.TimeMillis, Document: point.Document, DocumentDigest: point.DocumentDigest,
	}
	if last != nil {
		unsigned.Number = last.Number + 1
	}

	isSealed := last != nil && last.Size >= point.Size
	if !isSealed && point.Size == f.machine.Size() {
		if err := f.machine.ApplyCheckpoint(unsigned); err != nil {
			return newReplayError(err)
		}
	}

	// Ignore the result. The machine refuses a certificate if it has a later one or lacks its checkpoint, and in both
	// cases the ledger doesn't need it.
	if _, err := f.machine.ApplyCertificate(note); err != nil {
		return localError{err}
	}
	return nil
}

// newReplayError wraps a failure to replay certified entries with advice for the operator. It is a [localError],
// because every server would send the same entries.
func newReplayError(err error) error {
	return localError{fmt.Errorf("replay attested entries from another region's mirror: %w. If this binary is "+
		"older than the region's release, upgrade it. Otherwise, this copy of the ledger is damaged: use another "+
		"backup or node", err)}
}
