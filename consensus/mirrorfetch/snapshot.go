package mirrorfetch

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/snapshot"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/merkle"
)

// This file imports a mirror's snapshot, if the mirrors have pruned the next entry.

// snapshotTimeoutMin limits the first download of a server's snapshot. Its records can be verified only at their end,
// so a Byzantine server could send endlessly. The timeout doubles with each attempt, so an honest snapshot of any size
// arrives eventually. Once [Config.Wait] has passed, no further attempt follows, and the timeout is at least
// snapshotTimeoutFinal.
const (
	snapshotTimeoutMin   = time.Minute
	snapshotTimeoutFinal = time.Hour
)

var errSnapshotTimeout = errors.New("timed out waiting for the peer's snapshot")

// importSnapshot tries the servers that permit this recovery but have pruned the ledger's next entry, and replaces the
// state machine with the first valid snapshot. It reports whether it has done so. If a snapshot contradicts the ledger,
// it records a fork instead. mayRetry is false in the last round.
func (f *fetcher) importSnapshot(ctx context.Context, mayRetry bool) (advanced bool, err error) {
	if f.cfg.Replace == nil {
		return false, nil
	}

	for from := range usefulServers(f.servers, mayRetry, func(s *remoteServer) bool {
		return f.canRead(s) && !f.hasNextEntry(s)
	}) {
		// A snapshot can be verified only at its end, so a Byzantine server could send endlessly. Double the limit
		// after each timeout, so that an honest snapshot of any size arrives eventually.
		limit := snapshotTimeoutMin << from.snapshotTimeouts
		if !mayRetry {
			limit = max(limit, snapshotTimeoutFinal)
		}

		err := f.importFrom(ctx, from, time.Now().Add(limit))
		switch {
		case err == nil:
			return true, nil
		case errors.Is(err, fsm.ErrOtherRoot):
			f.result.Forked = true
			return false, nil
		case errors.Is(err, errSnapshotTimeout):
			from.snapshotTimeouts++
		}

		if err := recordTransferResult(from, err); err != nil {
			return false, err
		}
	}
	return false, nil
}

// importFrom imports the snapshot of one server into a new store, and makes that the fetcher's machine. The download
// must end by deadline. It returns [fsm.ErrOtherRoot] if the snapshot's ledger does not extend the current one.
func (f *fetcher) importFrom(ctx context.Context, from *remoteServer, deadline time.Time) error {
	if from.offer.Snapshot == 0 {
		return errors.New("peer has pruned the next entry and has no snapshot")
	}

	head, err := f.ledgerHead()
	if err != nil {
		return localError{err}
	}

	file := &snapshotReader{
		deadline: deadline,
		fetch: func(offset int64) (*response, error) {
			return f.call(ctx, from, request{Snapshot: &filePosition{Size: from.offer.Snapshot, Offset: offset}})
		},
	}

	var first int64
	var fillErr error
	imported, err := f.cfg.Replace(func(st store.Store) error {
		first, fillErr = f.importIntoStore(ctx, st, from, file, head)
		return fillErr
	})

	// A failed import may be the server's fault. Any other error of Replace is local.
	if fillErr != nil {
		return fillErr
	}
	if err != nil {
		return localError{err}
	}

	// The gap is the range of entries that neither ledger has. After several imports, it starts where the first did.
	f.machine = imported
	f.result.GapTo = first
	if f.result.GapFrom == 0 {
		f.result.GapFrom = head.Size
	}
	return nil
}

// importIntoStore imports the snapshot in file into the empty store st, fetches its hashes and entries, and compares it
// with the current ledger, which ends at head. It returns the index of the first entry that the new store has.
func (f *fetcher) importIntoStore(
	ctx context.Context, st store.Store, from *remoteServer, file io.Reader, head checkpoint.TreeHead,
) (first int64, err error) {
	// Verify the certificate first. The import alone would also accept a checkpoint that no quorum ever signed, if
	// other regions vouch that its state is correct.
	var header bytes.Buffer
	info, err := snapshot.ReadInfo(io.TeeReader(file, &header))
	if err == nil {
		_, err = f.verifyCertificate(ctx, info.Certificate)
	}
	if err != nil {
		return 0, fmt.Errorf("verify the peer's snapshot: %w", err)
	}

	cfg := fsm.Config{Region: f.cfg.Credential.Origin, Own: f.cfg.Trusted}
	importer, err := snapshot.ImportWith(ctx, f.clientWithVouchers(ctx), st, cfg, io.MultiReader(&header, file))
	if err != nil {
		return 0, fmt.Errorf("import the peer's snapshot: %w", err)
	}

	// A server may prune only up to the certified horizon, want.First: the oldest entry that the state can still read.
	// If that is not beyond the ledger, the server should still have the missing entries.
	want, _ := importer.Next()
	if want.First <= head.Size || want.Size > from.servedCheckpoint.Size {
		return 0, fmt.Errorf("peer offered a snapshot of entries %d to %d, "+
			"which does not match its certificate and this ledger", want.First, want.Size)
	}

	if err := f.importBatches(ctx, importer, from, head.Size); err != nil {
		return 0, err
	}
	if err := importer.Finish(ctx, func(_ string, done, total int64) { f.cfg.Progress(done, total) }); err != nil {
		return 0, fmt.Errorf("import the peer's snapshot: %w", err)
	}
	return want.First, f.checkImported(st, cfg, head)
}

// importBatches fetches all hashes and entries that a snapshot import needs, from the servers that permit this
// recovery, in rotation. It starts with first, which sent the snapshot, and drops each server that fails. size is that
// of the current ledger.
func (f *fetcher) importBatches(ctx context.Context, importer *fsm.Import, first *remoteServer, size int64) error {
	others := slices.DeleteFunc(slices.Clone(f.servers), func(s *remoteServer) bool {
		return s == first || !f.canRead(s)
	})
	queue := append([]*remoteServer{first}, others...)

	for {
		from := queue[0]
		queue = queue[1:]

		done, err := f.importBatchesFrom(ctx, importer, from, size)
		switch {
		case done:
			return nil
		case err == nil:
			queue = append(queue, from)
		case len(queue) == 0 || errors.Is(err, snapshot.ErrInvalid):
			return fmt.Errorf("fetch snapshot entries: %w", err)
		}
	}
}

// importBatchesFrom passes the hashes and entries that belong to a snapshot from one server to the importer, for at
// most turnDuration. done is true if the import needs no more. size is that of the current ledger.
func (f *fetcher) importBatchesFrom(
	ctx context.Context, importer *fsm.Import, from *remoteServer, size int64,
) (done bool, err error) {
	for began := time.Now(); time.Since(began) < turnDuration; {
		want, more := importer.Next()
		if !more {
			return true, nil
		}

		// Edge marks the first batch. Start its hashes at the current ledger's last entry, so that the two ledgers can
		// be compared.
		if want.Edge {
			want.From = min(want.From, size-1)
		}

		batch, err := f.fetchBatch(ctx, from, want)
		if err != nil {
			return false, err
		}
		if err := importer.Add(batch); err != nil {
			return false, err
		}
		f.cfg.Progress(importer.Progress())
	}
	return false, nil
}

// checkImported returns [fsm.ErrOtherRoot] if the ledger in st, which was imported from a snapshot, contradicts the
// current one, which ends at head.
func (f *fetcher) checkImported(st store.Store, cfg fsm.Config, head checkpoint.TreeHead) error {
	imported, err := fsm.Open(st, cfg)
	if err != nil {
		return fmt.Errorf("open the peer's snapshot: %w", err)
	}

	err = fsm.WithView(imported, func(importedView *fsm.View) error {
		err := importedView.Contains(head)
		if !errors.Is(err, merkle.ErrPruned) {
			return err
		}

		// The hashes at head are pruned. Compare the few entries that are never pruned, and flag the result as
		// unproven.
		err = fsm.WithView(f.machine, func(currentView *fsm.View) error {
			return compareKeptEntries(currentView, importedView, head.Size)
		})
		f.result.Uncompared = err == nil
		return err
	})
	return errors.Join(err, imported.Close())
}

// compareKeptEntries compares the current ledger with the entries before size that a state imported from a snapshot
// never prunes, such as agents' stored notes (memories). It returns [fsm.ErrOtherRoot] if one differs.
//
// That is all that can be compared once the hashes are pruned. It is enough, because the recovery takes nothing else
// from the current ledger: only the attachments (off-ledger texts) of these entries can still be served.
func compareKeptEntries(current, imported *fsm.View, size int64) error {
	return imported.PermanentEntriesBetween(0, size, func(kept *entry.Entry) error {
		want, err := imported.EntryBytes(kept.Index)
		if err != nil {
			return err
		}

		got, err := current.EntryBytes(kept.Index)
		if err != nil && !errors.Is(err, merkle.ErrPruned) {
			return localError{err}
		}
		if !bytes.Equal(got, want) {
			return fmt.Errorf("%w: entry %d differs", fsm.ErrOtherRoot, kept.Index)
		}
		return nil
	})
}

// snapshotReader is an [io.Reader] that downloads a snapshot in parts. A short part is the last one.
type snapshotReader struct {
	fetch    func(offset int64) (*response, error)
	deadline time.Time

	offset int64
	part   []byte // the unread rest of the current part, from offset on
	ended  bool
}

// Read implements [io.Reader]. It fetches the next part when the current one is used up, or returns errSnapshotTimeout
// if the deadline has passed.
func (d *snapshotReader) Read(into []byte) (int, error) {
	if len(d.part) == 0 && !d.ended {
		if time.Now().After(d.deadline) {
			return 0, errSnapshotTimeout
		}

		res, err := d.fetch(d.offset)
		if err != nil {
			return 0, err
		}
		d.part = res.Data
		d.ended = len(d.part) < partBytes
	}
	if len(d.part) == 0 {
		return 0, io.EOF
	}

	read := copy(into, d.part)
	d.part = d.part[read:]
	d.offset += int64(read)
	return read, nil
}
