package follow

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/snapshot"
	"github.com/bizra/bizra/protocol/merkle"
)

// snapshotPartsPerSecond limits what one other region downloads, to 16 MiB per second. A tiny request fetches a whole
// snapshot, and encrypting it happens outside of turns.
const snapshotPartsPerSecond = 64

// listSnapshots returns the snapshots that can be imported together with the ledger's entries, oldest first. It returns
// none if the ledger or the directory cannot be read.
func (src *Source) listSnapshots(cpu *cpuShare) []snapshot.Info {
	if src.Snapshots == nil {
		return nil
	}

	var list []snapshot.Info
	readList := func(v *fsm.View) (err error) {
		list, err = src.Snapshots().Compatible(v.Ledger())
		return err
	}
	if err := cpu.run(func() error { return src.Read(readList) }); err != nil {
		return nil
	}
	return list
}

// firstEntryWithSnapshot returns the index of the first entry that a replica still needs if it starts from the latest
// snapshot, or 0 if there is no snapshot. A snapshot has the state, but execution also reads recent entries.
func (src *Source) firstEntryWithSnapshot(cpu *cpuShare) int64 {
	list := src.listSnapshots(cpu)
	if len(list) == 0 {
		return 0
	}
	return list[len(list)-1].First()
}

// sendSnapshot sends a snapshot's file from the position at to its end. If this node no longer has that snapshot, it
// sends the latest one from its start.
func (srv *Server) sendSnapshot(ctx context.Context, stream Stream, src *Source, cpu *cpuShare, at filePosition) error {
	list := src.listSnapshots(cpu)
	if len(list) == 0 {
		return &refusalError{refusedSnapshot, "this node has no snapshot yet; try another node"}
	}

	// A snapshot is identified by Size, the number of entries that it covers.
	chosen := slices.IndexFunc(list, func(s snapshot.Info) bool { return s.Size == at.Size && s.Bytes >= at.Offset })
	if chosen < 0 {
		chosen = len(list) - 1
		at = filePosition{Size: list[chosen].Size}
	}

	// Keep the file open, so that the transfer finishes even if the node removes the snapshot meanwhile.
	file, err := src.Snapshots().Open(at.Size)
	if err != nil {
		return err
	}
	defer func() { _ = file.Close() }()

	total := list[chosen].Bytes
	rest := io.NewSectionReader(file, at.Offset, total-at.Offset)
	buffer := make([]byte, min(rest.Size(), frameEntriesBytes))
	for {
		if cpu != nil {
			if err := cpu.snapshotParts.Wait(ctx); err != nil {
				return err
			}
		}

		part := &filePart{At: at, Total: total, Data: buffer[:min(total-at.Offset, frameEntriesBytes)]}
		readPart := func() error {
			_, err := io.ReadFull(rest, part.Data)
			return err
		}
		if err := cpu.run(readPart); err != nil {
			return fmt.Errorf("read the snapshot of %d entries: %w", at.Size, err)
		}
		if err := srv.writeFrame(stream, &frame{Kind: frameSnapshot, Part: part}); err != nil || part.end() == total {
			return err
		}
		at.Offset = part.end()
	}
}

// sendBatches sends the hashes and entries that a follower needs to complete the import of a snapshot, in batches that
// each have a proof against the snapshot's root.
func (srv *Server) sendBatches(stream Stream, src *Source, cpu *cpuShare, want fsm.BatchRequest) error {
	for {
		// Open a new view for each batch, so that a slow reader never delays pruning.
		var batch *fsm.Batch
		readBatch := func(v *fsm.View) (err error) {
			batch, err = fsm.ReadBatch(v.Ledger().Local(), want, frameEntriesBytes)
			return err
		}
		err := cpu.run(func() error { return src.Read(readBatch) })
		if errors.Is(err, merkle.ErrPruned) {
			return &refusalError{refusedPruned, "this node has pruned entries that this " +
				"snapshot requires; use a newer snapshot"}
		}
		if err != nil {
			return err
		}

		fr := batchFrame(batch)
		if err := cpu.run(fr.compress); err != nil {
			return err
		}
		if err := srv.writeFrame(stream, fr); err != nil {
			return err
		}

		// The first request of an import asks for the edge, the Merkle hashes before its first leaf. It gets only one
		// batch, because the follower compares those of several peers.
		want.From = batch.From + int64(len(batch.Hashes)+len(batch.Entries))
		if want.Edge || want.From >= want.Size {
			return nil
		}
	}
}
