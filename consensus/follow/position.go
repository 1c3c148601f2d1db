package follow

import (
	"bytes"
	"fmt"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/protocol/entry"
)

// streamPosition is the server's cursor in one stream: it determines which frame is sent next.
type streamPosition struct {
	nextEntry      int64 // index of the next entry
	nextCheckpoint int64 // number of the next checkpoint
	remaining      int64 // how many entries may still be sent

	documentOffset    int64  // bytes sent of the document that the next entry needs
	followerDocument  []byte // digest of the document that the follower has
	checkpointSizeMin int64  // minimum size of the first checkpoint
	started           bool   // the first frame was built, and nextCheckpoint is set
	sparse            sparsePosition
}

// start initializes the position for the first frame of a stream. It finds the first checkpoint to send, and returns
// the root of the entries that the follower has already.
func (pos *streamPosition) start(v *fsm.View) (root []byte, err error) {
	if pos.nextCheckpoint, err = v.CheckpointCovering(pos.checkpointSizeMin); err != nil {
		return nil, err
	}
	pos.started = true
	h, err := v.Ledger().Root(pos.nextEntry)
	return h[:], err
}

// checkPruned returns a refusal if the next entry has been pruned, which can also happen in the middle of a stream. It
// then adds the first retained index to fr. Otherwise, it moves the position past pruned checkpoints. The follower sees
// no gap, because it numbers its own checkpoints.
func (pos *streamPosition) checkPruned(v *fsm.View, fr *frame) error {
	first, err := v.Ledger().First()
	if err != nil {
		return err
	}
	if pos.nextEntry >= first {
		firstCheckpoint, err := v.FirstCheckpoint()
		pos.nextCheckpoint = max(pos.nextCheckpoint, firstCheckpoint)
		return err
	}

	// Hashes are kept longer than entries, so the root may still be known. It shows a follower in another region that
	// this ledger still begins with the entries that its region has cosigned.
	if root, err := v.Ledger().Root(pos.nextEntry); err == nil && !pos.started {
		fr.Root = root[:]
	}

	fr.First = first
	return &refusalError{refusedPruned, fmt.Sprintf("this node has pruned the entries before %d", first)}
}

// hasSameNextFrame reports whether streams at both positions send the same frame next, and so can share it.
func (pos *streamPosition) hasSameNextFrame(other *streamPosition) bool {
	sameEntry := pos.nextEntry == other.nextEntry && pos.started == other.started
	sameCheckpoint := pos.nextCheckpoint == other.nextCheckpoint && pos.checkpointSizeMin == other.checkpointSizeMin &&
		pos.sparse == other.sparse
	sameDocument := pos.documentOffset == other.documentOffset &&
		bytes.Equal(pos.followerDocument, other.followerDocument)

	// A stream that is close to its entry limit may need a shorter frame.
	roomForFullFrame := min(pos.remaining, other.remaining) >= FrameEntriesMax
	return sameEntry && sameCheckpoint && sameDocument && roomForFullFrame
}

// isAtEnd reports whether the stream has sent all entries and checkpoints that the server had when it built f, and owes
// no certificate.
func (pos *streamPosition) isAtEnd(f *frame) bool {
	return pos.nextEntry == f.Size && pos.nextCheckpoint == f.CheckpointCount && !pos.sparse.owesCertificate
}

// buildNextFrame returns the next frame of a stream and advances pos. In order of priority, that is a certificate that
// the follower is owed, a checkpoint whose entries have been sent, a part of the federation document that the next
// entry needs, entries, or else a heartbeat. age is the staleness of view.
//
// If the stream can't continue with this view, the error is a [*refusalError], and the frame has the server's status to
// send with it.
func buildNextFrame(view *fsm.View, age time.Duration, pos *streamPosition) (*frame, error) {
	size, err := view.Ledger().Size()
	if err != nil {
		return nil, err
	}

	fr := &frame{
		Kind:            frameHeartbeat,
		Size:            size,
		CheckpointCount: view.CheckpointCount(),
		TimeMillis:      view.LogTimeMillis(),
		AheadMillis:     view.AheadMillis(),
		AgeMillis:       clampAge(age).Milliseconds(),
	}
	if pos.nextEntry > fr.Size || pos.nextCheckpoint > fr.CheckpointCount {
		return fr, &refusalError{refusedBeyond, fmt.Sprintf("this node is behind: it has %d entries and %d "+
			"checkpoints, but the request starts at entry %d and checkpoint %d; try another node",
			fr.Size, fr.CheckpointCount, pos.nextEntry, pos.nextCheckpoint)}
	}
	if err := pos.checkPruned(view, fr); err != nil {
		return fr, err
	}
	if !pos.started {
		if fr.Root, err = pos.start(view); err != nil {
			return nil, err
		}
	}

	if fr.Certificate, err = pos.takePendingCertificate(view); err != nil {
		return nil, err
	}
	if fr.Certificate != nil {
		fr.Kind = frameCertificate
		return fr, nil
	}

	// A checkpoint must directly follow the entry that completes its size, so the entries stop there.
	end := fr.Size
	if pos.nextCheckpoint < fr.CheckpointCount {
		unsigned, err := pos.findCheckpoint(view)
		if err != nil {
			return nil, err
		}
		if unsigned.Size == pos.nextEntry {
			fr.Kind = frameCheckpoint
			fr.Checkpoint = newWireCheckpoint(unsigned)
			pos.nextCheckpoint++
			return fr, pos.recordCheckpointSent(view, unsigned)
		}
		end = unsigned.Size
	}

	end = min(end, pos.nextEntry+FrameEntriesMax, pos.nextEntry+pos.remaining)
	if end <= pos.nextEntry {
		return fr, nil
	}
	if filled, err := nextDocumentPart(view, fr, pos, &end); filled || err != nil {
		return fr, err
	}

	entries, err := view.Ledger().Entries(pos.nextEntry, end, frameEntriesBytes)
	if err != nil {
		return nil, err
	}

	fr.Kind = frameEntries
	fr.First = pos.nextEntry
	fr.Entries = entries
	pos.nextEntry += int64(len(entries))
	pos.documentOffset = 0
	pos.remaining -= int64(len(entries))
	return fr, nil
}

// findCheckpoint returns the next checkpoint to send, and moves the position to it. That skips checkpoints that this
// node does not have. On a sparse stream, which a read replica requests because it needs few checkpoints, it also skips
// those that another one follows closely.
func (pos *streamPosition) findCheckpoint(v *fsm.View) (*entry.UnsignedCheckpoint, error) {
	s, err := v.NextCheckpoint(pos.nextCheckpoint)
	if err != nil {
		return nil, err
	}

	// Choose only once until the checkpoint is sent. Otherwise, the target would keep moving, and a lagging follower
	// would never reach a checkpoint.
	if pos.sparse.enabled && !pos.sparse.checkpointChosen {
		pos.sparse.checkpointChosen = true
		if s, err = skipSuperseded(v, s); err != nil {
			return nil, err
		}
	}

	pos.nextCheckpoint = s.Number
	return s, nil
}

// clampAge limits age to the range that a frame can carry.
func clampAge(age time.Duration) time.Duration { return min(max(age, 0), ageUnknown) }
