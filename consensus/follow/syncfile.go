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
	file, err := a.openPart(p)
	if err != nil {
		return err
	}
	defer func() { _ = file.Close() }() // the file has a checksum

	resumed, err := a.download(ctx, p, file)
	if err != nil {
		return err
	}

	err = a.begin(ctx, io.NewSectionReader(file, 0, snapshot.BytesMax))
	unfit := errors.Is(err, errOutdated) || errors.Is(err, errNoRoom)
	if !unfit && !errors.Is(err, snapshot.ErrInvalid) {
		a.follower.snapshotFrom = p
		a.follower.retiredSince = time.Time{}
		a.follower.history.retract(p, snapshotClaim())
		return err
	}

	// A crash of this node may have damaged the earlier parts of a file, which says nothing against the peer. Nor does
	// a retired certificate: an honest peer has no other until it has written the next snapshot.
	why := &fault{reason: leftEntry, err: err}
	if resumed || unfit || errors.Is(err, certificate.ErrRetired) {
		why.reason = leftBehind
	}

	// The rest of that error calls the snapshot invalid, which operators would take for a forgery.
	if unvouched, ok := errors.AsType[*certificate.UnvouchedError](err); ok {
		why.err = unvouched
	} else if errors.Is(err, certificate.ErrRetired) {
		why.err = &retiredError{err}
	}

	if errors.Is(err, snapshot.ErrUntrusted) && !resumed {
		if !a.follower.awaitsVouchers(err) {
			why.claim = snapshotClaim()
		}
		a.follower.untrusted = why.err
		a.follower.snapshotFailed = true
	}
	return errors.Join(why, file.Truncate(0), a.closeStore(), a.remove(folderImporting))
}

// retiredError rewords the refusal of a snapshot with a retired certificate. It still matches [snapshot.ErrInvalid], so
// that the attempt is abandoned.
type retiredError struct{ cause error }

func (e *retiredError) Error() string {
	return fmt.Sprintf("the peer's snapshot predates a key rotation, so %v; "+
		"it will write a new one after its next certificate", certificate.ErrRetired)
}

func (e *retiredError) Unwrap() error { return e.cause }

// openPart opens or creates a peer's file. It removes those of peers that are no longer asked, to limit their number.
func (a *syncAttempt) openPart(p peer.ID) (*os.File, error) {
	dir := a.path(folderParts)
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

// download completes a file. resumed is true if a part of it is from an earlier call.
func (a *syncAttempt) download(ctx context.Context, p peer.ID, file *os.File) (resumed bool, err error) {
	var at filePosition
	if info, err := snapshot.ReadInfo(file); err == nil {
		at.Size = info.Size
		if at.Offset, err = file.Seek(0, io.SeekEnd); err != nil {
			return false, err
		}
	}

	resumed = true
	err = a.receive(ctx, p, &requestBody{Snapshot: &at}, frameSnapshot, func(fr *frame) (bool, error) {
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

		if err := a.checkRoom(part); err != nil {
			return false, err
		}

		_, err := file.WriteAt(part.Data, at.Offset)
		at.Offset = part.end()
		a.report(stepSnapshot, at.Offset, part.Total)
		return complete, err
	})
	return resumed, err
}

// begin verifies a snapshot and puts its state into an empty store.
func (a *syncAttempt) begin(ctx context.Context, file io.Reader) error {
	if err := a.closeStore(); err != nil {
		return err
	}
	if err := a.remove(folderImporting); err != nil {
		return err
	}
	if err := a.openStore(); err != nil {
		return err
	}

	client, err := a.lightClient(ctx)
	if err != nil {
		return err
	}

	file = &whileRoom{file: file, freeBytes: a.FreeBytes}
	importer, err := snapshot.ImportWith(ctx, client, a.store, a.Machine(), file)
	if err != nil {
		return err
	}

	// The certified horizon shows whether peers were allowed to prune what the replica lacks.
	if want, _ := importer.Next(); want.First <= a.follower.at.size {
		return fmt.Errorf("%w: it requires entries from %d onward, but this node has %d",
			errOutdated, want.First, a.follower.at.size)
	}

	a.importer = importer
	return a.store.Sync()
}
