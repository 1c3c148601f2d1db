package follow

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/fsm/snapshot"
	"github.com/bizra/bizra/internal/progress"
	"github.com/bizra/bizra/protocol/certificate"
)

// fetchSnapshot downloads the rest of the snapshot of p, and starts the import with it. If the snapshot is invalid,
// outdated or too large, it discards the file and the import, and returns a fault.
func (a *syncAttempt) fetchSnapshot(ctx context.Context, p peer.ID) error {
	file, err := a.openPartialFile(p)
	if err != nil {
		return err
	}
	defer func() { _ = file.Close() }() // the file has a checksum

	resumed, err := a.downloadSnapshot(ctx, p, file)
	if err != nil {
		return err
	}

	cpu := a.follower.cfg.cpu
	content := progress.Reader(io.NewSectionReader(file, 0, snapshot.BytesMax), func(time.Duration) { cpu.yield() })
	err = cpu.run(func() error { return a.beginImport(ctx, content) })
	isUnsuitable := errors.Is(err, errOutdated) || errors.Is(err, errNoSpace)

	// The import has started, or has failed for a local reason. Either way, stop counting p among the peers that offer
	// an untrusted snapshot.
	if !isUnsuitable && !errors.Is(err, snapshot.ErrInvalid) {
		a.follower.snapshotSender = p
		a.follower.retiredRejectedAt = time.Time{}
		a.follower.history.retractClaim(p, snapshotClaim())
		return err
	}

	// An invalid snapshot is usually misbehavior, for which the peer is avoided. But a crash of this node may have
	// damaged the earlier parts of a resumed file. And after a key change, the snapshot of an honest peer is signed
	// with retired keys until it writes its next one. Those cases get only an ordinary backoff.
	fault := &peerFault{reason: reasonEntry, err: err}
	if resumed || isUnsuitable || errors.Is(err, certificate.ErrRetired) {
		fault.reason = reasonBehind
	}

	// Reword these errors. The original calls the snapshot invalid, which operators would mistake for a forgery.
	if unvouched, ok := errors.AsType[*certificate.UnvouchedError](err); ok {
		fault.err = unvouched
	} else if errors.Is(err, certificate.ErrRetired) {
		fault.err = &retiredError{err}
	}

	// Count p among the peers that offer an untrusted snapshot, except right after a key change. If most do,
	// blameSnapshots reports their region.
	if errors.Is(err, snapshot.ErrUntrusted) && !resumed {
		if !a.follower.isInVoucherGrace(err) {
			fault.claim = snapshotClaim()
		}
		a.follower.snapshotTrustErr = fault.err
		a.follower.snapshotFailed = true
	}
	return errors.Join(fault, file.Truncate(0), a.closeStore(), a.removeDir(dirImporting))
}

// retiredError rewords the rejection of a snapshot with a retired certificate. It still matches [snapshot.ErrInvalid],
// so that the attempt is abandoned.
type retiredError struct{ cause error }

func (e *retiredError) Error() string {
	return fmt.Sprintf("the peer's snapshot predates a key rotation, so %v; "+
		"it will write a new one after its next certificate", certificate.ErrRetired)
}

func (e *retiredError) Unwrap() error { return e.cause }

// openPartialFile opens or creates the file for the snapshot download from p. Each peer has its own file, because their
// snapshots may differ. To bound the disk usage, it removes the files of peers that are no longer in a.peers.
func (a *syncAttempt) openPartialFile(p peer.ID) (*os.File, error) {
	dir := a.path(dirParts)
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	files, err := os.ReadDir(dir)
	if err != nil {
		return nil, err
	}

	for _, file := range files {
		if slices.ContainsFunc(a.peers, func(asked peer.ID) bool { return asked.String() == file.Name() }) {
			continue
		}
		if err := os.Remove(filepath.Join(dir, file.Name())); err != nil {
			return nil, err
		}
	}

	return os.OpenFile(filepath.Join(dir, p.String()), os.O_RDWR|os.O_CREATE, 0o600) //nolint:gosec // base 58
}

// downloadSnapshot downloads a snapshot from p into file, and resumes at the end of the file if that has a valid
// header. resumed is true unless the peer sent the snapshot from its first byte in this call.
func (a *syncAttempt) downloadSnapshot(ctx context.Context, p peer.ID, file *os.File) (resumed bool, err error) {
	var at filePosition
	if info, err := snapshot.ReadInfo(file); err == nil {
		at.Size = info.Size
		if at.Offset, err = file.Seek(0, io.SeekEnd); err != nil {
			return false, err
		}
	}

	resumed = true
	err = a.requestFrames(ctx, p, &requestBody{Snapshot: &at}, frameSnapshot, func(fr *frame) (bool, error) {
		part := fr.Part
		complete := part.end() == part.Total

		// The peer starts at offset 0 if the file was empty, or with its latest snapshot if it no longer has the
		// requested one.
		if resumed && part.At.Offset == 0 {
			resumed = false
			at = part.At
			if err := file.Truncate(0); err != nil {
				return false, err
			}
		}

		// Only the last part may be shorter than a full frame.
		tooShort := !complete && len(part.Data) < frameEntriesBytes
		if part.At != at || tooShort {
			return false, outOfOrder("got %d bytes at offset %d of snapshot %d, "+
				"expected a full chunk at offset %d of snapshot %d",
				len(part.Data), part.At.Offset, part.At.Size, at.Offset, at.Size)
		}

		if err := a.checkDiskSpace(part); err != nil {
			return false, err
		}

		_, err := file.WriteAt(part.Data, at.Offset)
		at.Offset = part.end()
		a.reportProgress(stepSnapshot, at.Offset, part.Total)
		return complete, err
	})
	return resumed, err
}

// beginImport verifies the snapshot in file, imports its state into a new, empty store, and sets a.importer. It returns
// errOutdated if the snapshot's horizon is not beyond the end of the replica. The caller must hold a turn.
func (a *syncAttempt) beginImport(ctx context.Context, file io.Reader) error {
	if err := a.closeStore(); err != nil {
		return err
	}
	if err := a.removeDir(dirImporting); err != nil {
		return err
	}
	if err := a.openStore(); err != nil {
		return err
	}

	client, err := a.newLightClient(ctx, a.follower.cfg.cpu)
	if err != nil {
		return err
	}

	file = &spaceLimitedReader{file: file, freeBytes: a.FreeBytes}
	importer, err := snapshot.ImportWith(ctx, client, a.store, a.Machine(), file)
	if err != nil {
		return err
	}

	// Peers may prune only up to the certified horizon, want.First. If that is not beyond the replica, they should
	// still have the missing entries, whatever they claim.
	if want, _ := importer.Next(); want.First <= a.follower.pos.size {
		return fmt.Errorf("%w: it requires entries from %d onward, but this node has %d",
			errOutdated, want.First, a.follower.pos.size)
	}

	a.importer = importer
	return a.store.Sync()
}
