package follow

import (
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/snapshot"
	"github.com/bizra/bizra/protocol/merkle"
)

// listSnapshots lists the snapshots of a ledger, oldest first. A directory that cannot be read has none to offer.
func (src *Source) listSnapshots() []snapshot.Info {
	if src.Snapshots == nil {
		return nil
	}

	var list []snapshot.Info
	err := src.Read(func(v *fsm.View) (err error) {
		list, err = src.Snapshots().Compatible(v.Ledger())
		return err
	})
	if err != nil {
		return nil
	}
	return list
}

// firstEntryWithSnapshot returns the first entry that a replica needs with the latest snapshot, or 0 if there is no
// snapshot.
func (src *Source) firstEntryWithSnapshot() int64 {
	list := src.listSnapshots()
	if len(list) == 0 {
		return 0
	}
	return list[len(list)-1].First()
}

// sendSnapshot sends the rest of a snapshot's file, or all of the latest one if that file is gone. The file stays open,
// so the transfer finishes even if the node removes it meanwhile.
func (srv *Server) sendSnapshot(stream Stream, src *Source, at filePosition) error {
	list := src.listSnapshots()
	if len(list) == 0 {
		return &refusalError{refusedSnapshot, "this node has no snapshot yet; try another node"}
	}

	chosen := slices.IndexFunc(list, func(s snapshot.Info) bool { return s.Size == at.Size && s.Bytes >= at.Offset })
	if chosen < 0 {
		chosen = len(list) - 1
		at = filePosition{Size: list[chosen].Size}
	}

	file, err := src.Snapshots().Open(at.Size)
	if err != nil {
		return err
	}
	defer func() { _ = file.Close() }()

	total := list[chosen].Bytes
	rest := io.NewSectionReader(file, at.Offset, total-at.Offset)
	buffer := make([]byte, min(rest.Size(), frameEntriesBytes))
	for {
		part := &filePart{At: at, Total: total, Data: buffer[:min(total-at.Offset, frameEntriesBytes)]}
		if _, err := io.ReadFull(rest, part.Data); err != nil {
			return fmt.Errorf("read the snapshot of %d entries: %w", at.Size, err)
		}
		if err := srv.writeFrame(stream, &frame{Kind: frameSnapshot, Part: part}); err != nil || part.end() == total {
			return err
		}
		at.Offset = part.end()
	}
}

// sendBatches sends the hashes and entries that an import needs. If it asks for the edge, it gets only one batch,
// because it compares those of several peers. Each batch has its own view, so a slow reader never delays pruning.
func (srv *Server) sendBatches(stream Stream, src *Source, want fsm.Want) error {
	for {
		var batch *fsm.Batch
		err := src.Read(func(v *fsm.View) (err error) {
			batch, err = fsm.ReadBatch(v.Ledger().Local(), want, frameEntriesBytes)
			return err
		})
		if errors.Is(err, merkle.ErrPruned) {
			return &refusalError{refusedPruned, "this node has pruned entries that this " +
				"snapshot requires; use a newer snapshot"}
		}
		if err != nil {
			return err
		}

		fr := batchFrame(batch)
		if err := fr.compress(); err != nil {
			return err
		}
		if err := srv.writeFrame(stream, fr); err != nil {
			return err
		}

		want.From = batch.From + int64(len(batch.Hashes)+len(batch.Entries))
		if want.Edge || want.From >= want.Size {
			return nil
		}
	}
}
