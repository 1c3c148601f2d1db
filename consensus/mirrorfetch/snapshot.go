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

// This file continues from a mirror's snapshot, if the mirrors have pruned the next entry.

// snapshotTimeoutMin limits the first download of a server's snapshot. Its records can be verified only at their end,
// so a liar could send without end. The limit doubles with each attempt, so an honest snapshot of any size arrives.
// After the wait, no further attempt follows, and the limit is snapshotTimeoutFinal.
const (
	snapshotTimeoutMin   = time.Minute
	snapshotTimeoutFinal = time.Hour
)

var errSnapshotTimeout = errors.New("timed out waiting for the peer's snapshot")

// importSnapshot replaces the machine with the first valid snapshot. It reports whether another round is worth it.
func (f *fetcher) importSnapshot(ctx context.Context, mayWait bool) (advanced bool, err error) {
	if f.cfg.Replace == nil {
		return false, nil
	}

	for from := range usefulServers(f.servers, mayWait, func(s *remoteServer) bool {
		return f.canRead(s) && !f.hasNextEntry(s)
	}) {
		limit := snapshotTimeoutMin << from.snapshotTimeouts
		if !mayWait {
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

// importFrom returns [fsm.ErrOtherRoot] if the snapshot's ledger does not begin with the present one.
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
	if fillErr != nil {
		return fillErr
	}
	if err != nil {
		return localError{err}
	}

	f.machine = imported
	f.result.GapTo = first
	if f.result.GapFrom == 0 {
		f.result.GapFrom = head.Size
	}
	return nil
}

// importIntoStore imports a server's snapshot into an empty store, and returns its first entry.
func (f *fetcher) importIntoStore(
	ctx context.Context, st store.Store, from *remoteServer, file io.Reader, head checkpoint.TreeHead,
) (first int64, err error) {
	// The import alone would accept vouchers for a checkpoint that never had a certificate.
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

	// The certified horizon shows whether the server was allowed to prune the next entry.
	want, _ := importer.Next()
	if want.First <= head.Size || want.Size > from.served.Size {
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

// importBatches gives an import its hashes and entries. The server of the snapshot has the first turn.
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

func (f *fetcher) importBatchesFrom(
	ctx context.Context, importer *fsm.Import, from *remoteServer, size int64,
) (done bool, err error) {
	for began := time.Now(); time.Since(began) < turnDuration; {
		want, more := importer.Next()
		if !more {
			return true, nil
		}

		// With these hashes, the new ledger can be compared with the present one.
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

// checkImported returns [fsm.ErrOtherRoot] if an imported ledger contradicts the present one.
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

		err = fsm.WithView(f.machine, func(currentView *fsm.View) error {
			return compareKeptEntries(currentView, importedView, head.Size)
		})
		f.result.Uncompared = err == nil
		return err
	})
	return errors.Join(err, imported.Close())
}

// compareKeptEntries compares the entries before a size that a later state keeps, such as memories. That is all that
// can be compared once the hashes are pruned. The certified state takes nothing from the present ledger but the
// attachments of these entries, because a node serves none without its entry.
func compareKeptEntries(current, imported *fsm.View, size int64) error {
	return imported.KeptBetween(0, size, func(kept *entry.Entry) error {
		want, err := imported.EntryText(kept.Index)
		if err != nil {
			return err
		}

		got, err := current.EntryText(kept.Index)
		if err != nil && !errors.Is(err, merkle.ErrPruned) {
			return localError{err}
		}
		if !bytes.Equal(got, want) {
			return fmt.Errorf("%w: entry %d differs", fsm.ErrOtherRoot, kept.Index)
		}
		return nil
	})
}

// snapshotReader reads a snapshot in parts. A short part is its end.
type snapshotReader struct {
	fetch    func(offset int64) (*response, error)
	deadline time.Time

	offset int64
	part   []byte // from offset on
	ended  bool
}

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
