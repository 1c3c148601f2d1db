package follow

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/snapshot"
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

	err = a.checkDocument(ctx, io.NewSectionReader(file, 0, snapshot.BytesMax))
	if err == nil {
		err = a.begin(ctx, p, io.NewSectionReader(file, 0, snapshot.BytesMax))
	}

	unfit := errors.Is(err, errOutdated) || errors.Is(err, errNoRoom)
	if !unfit && !errors.Is(err, snapshot.ErrInvalid) {
		a.follower.snapshotFrom = p
		return err
	}

	// A crash of this node may have damaged the earlier parts of a file, which says nothing against the peer.
	why := &fault{reason: leftEntry, err: err}
	if resumed || unfit {
		why.reason = leftBehind
	}
	return errors.Join(why, file.Truncate(0), a.closeStore(), a.remove(folderImporting))
}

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
			return false, outOfOrder("%d bytes from %d on of snapshot %d, instead of a full part from %d on of %d",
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
func (a *syncAttempt) begin(ctx context.Context, p peer.ID, file io.Reader) error {
	if err := a.closeStore(); err != nil {
		return err
	}
	if err := a.remove(folderImporting); err != nil {
		return err
	}
	if err := a.openStore(); err != nil {
		return err
	}

	// A new region has a later document than the snapshot. The importer follows the digests back from there.
	var fetchErr error
	cfg := a.Machine()
	cfg.Document = func(digest [32]byte) (text []byte, found bool) {
		text, fetchErr = a.fetchDocument(ctx, p, digest)
		return text, fetchErr == nil
	}

	importer, err := snapshot.Import(ctx, a.store, cfg, &whileRoom{file: file, freeBytes: a.FreeBytes})
	if fetchErr != nil {
		return &fault{reason: leftNetwork, err: fmt.Errorf("fetch an earlier federation document: %w", fetchErr)}
	}
	if err != nil {
		return err
	}

	// The certified horizon shows whether peers were allowed to prune what the replica lacks.
	if want, _ := importer.Next(); want.First <= a.follower.at.size {
		return fmt.Errorf("%w: it needs the entries from %d on, and this node has %d",
			errOutdated, want.First, a.follower.at.size)
	}

	a.importer = importer
	return a.store.Sync()
}

// fetchDocument returns what a peer sends for a digest, unverified.
func (a *syncAttempt) fetchDocument(ctx context.Context, p peer.ID, digest [32]byte) (text []byte, err error) {
	err = a.receive(ctx, p, &requestBody{Document: digest[:]}, frameDocument, func(fr *frame) (bool, error) {
		text = append(text, fr.Document...)
		return int64(len(text)) >= fr.DocumentSize, nil
	})
	return text, err
}

// checkDocument returns [errOutdated] if a snapshot may be forged with retired keys. The importer accepts a certificate
// under any earlier document than the node's, because a new region may find no other.
func (a *syncAttempt) checkDocument(ctx context.Context, file io.Reader) error {
	info, err := snapshot.ReadInfo(file)
	if err != nil {
		return err
	}

	f := a.follower
	if f.at.size > 0 {
		inForce, err := fsm.Query(f.cfg.Replica, (*fsm.View).Document)
		if err != nil {
			return err
		}
		if info.Document < inForce.Version {
			return fmt.Errorf("%w: it names document %d, and this node's ledger has reached %d",
				errOutdated, info.Document, inForce.Version)
		}
	}

	if info.Document < a.Machine().Own.Version && !f.mostHave(ctx, info.Size, info.Root) {
		return fmt.Errorf("%w: it names the earlier document %d, and too few voters confirm it",
			errOutdated, info.Document)
	}
	return nil
}
