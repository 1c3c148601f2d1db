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
	"github.com/bizra/bizra/protocol/certificate"
)

// fetchSnapshot fetches the rest of a peer's snapshot, and begins the import with it. Each peer has its own file here,
// because their snapshots may differ.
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

	err = a.beginImport(ctx, io.NewSectionReader(file, 0, snapshot.BytesMax))
	isUnsuitable := errors.Is(err, errOutdated) || errors.Is(err, errNoSpace)
	if !isUnsuitable && !errors.Is(err, snapshot.ErrInvalid) {
		a.follower.snapshotFrom = p
		a.follower.retiredSince = time.Time{}
		a.follower.history.retractClaim(p, snapshotClaim())
		return err
	}

	// A crash of this node may have damaged the earlier parts of a file, which says nothing against the peer. Nor does
	// a retired certificate: an honest peer has no other until it has written the next snapshot.
	fault := &peerFault{reason: reasonEntry, err: err}
	if resumed || isUnsuitable || errors.Is(err, certificate.ErrRetired) {
		fault.reason = reasonBehind
	}

	// The rest of that error calls the snapshot invalid, which operators would take for a forgery.
	if unvouched, ok := errors.AsType[*certificate.UnvouchedError](err); ok {
		fault.err = unvouched
	} else if errors.Is(err, certificate.ErrRetired) {
		fault.err = &retiredError{err}
	}

	if errors.Is(err, snapshot.ErrUntrusted) && !resumed {
		if !a.follower.isInVoucherGrace(err) {
			fault.claim = snapshotClaim()
		}
		a.follower.snapshotTrustErr = fault.err
		a.follower.snapshotFailed = true
	}
	return errors.Join(fault, file.Truncate(0), a.closeStore(), a.removeDir(dirImporting))
}

// retiredError rewords the refusal of a snapshot with a retired certificate. It still matches [snapshot.ErrInvalid], so
// that the attempt is abandoned.
type retiredError struct{ cause error }

func (e *retiredError) Error() string {
	return fmt.Sprintf("the peer's snapshot predates a key rotation, so %v; "+
		"it will write a new one after its next certificate", certificate.ErrRetired)
}

func (e *retiredError) Unwrap() error { return e.cause }

// openPartialFile opens or creates a peer's file. It removes those of peers that are no longer asked, to limit their
// number.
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

// downloadSnapshot completes a file. resumed is true if a part of it is from an earlier call.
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

		// The peer begins a newer snapshot if it no longer has the requested one.
		if resumed && part.At.Offset == 0 {
			resumed = false
			at = part.At
			if err := file.Truncate(0); err != nil {
				return false, err
			}
		}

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

// beginImport verifies a snapshot and puts its state into an empty store.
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

	client, err := a.newLightClient(ctx)
	if err != nil {
		return err
	}

	file = &spaceLimitedReader{file: file, freeBytes: a.FreeBytes}
	importer, err := snapshot.ImportWith(ctx, client, a.store, a.Machine(), file)
	if err != nil {
		return err
	}

	// The certified horizon shows whether peers were allowed to prune what the replica lacks.
	if want, _ := importer.Next(); want.First <= a.follower.pos.size {
		return fmt.Errorf("%w: it requires entries from %d onward, but this node has %d",
			errOutdated, want.First, a.follower.pos.size)
	}

	a.importer = importer
	return a.store.Sync()
}
