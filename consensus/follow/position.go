package follow

import (
	"bytes"
	"fmt"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/protocol/entry"
)

type streamPosition struct {
	nextEntry int64 // index of the next entry
	nextSeal  int64 // number of the next seal
	remaining int64 // how many entries may still be sent

	documentOffset int64  // bytes sent of the document that the next entry needs
	heldDigest     []byte // digest of the document that the follower has
	sealsFrom      int64  // least size of the first seal
	started        bool   // the first frame was made, and seal is set
	sparse         sparsePosition
}

// start finds the first seal, and returns the root of the entries that the follower has.
func (pos *streamPosition) start(v *fsm.View) (root []byte, err error) {
	if pos.nextSeal, err = v.SealCovering(pos.sealsFrom); err != nil {
		return nil, err
	}
	pos.started = true
	h, err := v.Ledger().Root(pos.nextEntry)
	return h[:], err
}

// checkPruned returns a refusal and completes its frame if the next entry was pruned, which can also happen to a
// stream that is under way. It skips pruned seals, because followers count seals by themselves.
func (pos *streamPosition) checkPruned(v *fsm.View, fr *frame) error {
	first, err := v.Ledger().First()
	if err != nil {
		return err
	}
	if pos.nextEntry >= first {
		firstSeal, err := v.FirstSeal()
		pos.nextSeal = max(pos.nextSeal, firstSeal)
		return err
	}

	// Hashes are kept longer than entries. The root shows a mirror that the region still has what it voted for.
	if root, err := v.Ledger().Root(pos.nextEntry); err == nil && !pos.started {
		fr.Root = root[:]
	}

	fr.First = first
	return &refusalError{refusedPruned, fmt.Sprintf("this node has pruned the entries before %d", first)}
}

// hasSameNextFrame reports whether the next frame is the same at both positions.
func (pos *streamPosition) hasSameNextFrame(other *streamPosition) bool {
	sameEntry := pos.nextEntry == other.nextEntry && pos.started == other.started
	sameSeal := pos.nextSeal == other.nextSeal && pos.sealsFrom == other.sealsFrom && pos.sparse == other.sparse
	sameDocument := pos.documentOffset == other.documentOffset && bytes.Equal(pos.heldDigest, other.heldDigest)
	roomForFullFrame := min(pos.remaining, other.remaining) >= FrameEntriesMax
	return sameEntry && sameSeal && sameDocument && roomForFullFrame
}

// isAtEnd reports whether nothing can follow a frame yet.
func (pos *streamPosition) isAtEnd(f *frame) bool {
	return pos.nextEntry == f.Size && pos.nextSeal == f.Seals && !pos.sparse.pending
}

// buildNextFrame returns the next frame and advances pos. If there is nothing to send, it is a heartbeat. The error is
// a *refusal if the stream can't continue with this view.
func buildNextFrame(view *fsm.View, age time.Duration, pos *streamPosition) (*frame, error) {
	size, err := view.Ledger().Size()
	if err != nil {
		return nil, err
	}

	fr := &frame{
		Kind:        frameHeartbeat,
		Size:        size,
		Seals:       view.Seals(),
		TimeMillis:  view.LogTimeMillis(),
		AheadMillis: view.AheadMillis(),
		AgeMillis:   clampAge(age).Milliseconds(),
	}
	if pos.nextEntry > fr.Size || pos.nextSeal > fr.Seals {
		return fr, &refusalError{refusedBeyond, fmt.Sprintf("this node is behind: it has %d entries and %d "+
			"checkpoints, but the request starts at entry %d and checkpoint %d; try another node",
			fr.Size, fr.Seals, pos.nextEntry, pos.nextSeal)}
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

	// A seal goes directly after the entry that completes its size, so entries stop there.
	end := fr.Size
	if pos.nextSeal < fr.Seals {
		seal, err := pos.findSeal(view)
		if err != nil {
			return nil, err
		}
		if seal.Size == pos.nextEntry {
			fr.Kind = frameSeal
			fr.Seal = newWireSeal(seal)
			pos.nextSeal++
			return fr, pos.recordSealSent(view, seal)
		}
		end = seal.Size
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

// findSeal returns the next seal to send, and moves the position past those that are left out.
func (pos *streamPosition) findSeal(v *fsm.View) (*entry.Seal, error) {
	s, err := v.NextSeal(pos.nextSeal)
	if err != nil {
		return nil, err
	}

	// The choice stands until the seal is sent. Otherwise, a follower that lags would never reach one.
	if pos.sparse.enabled && !pos.sparse.chosen {
		pos.sparse.chosen = true
		if s, err = skipSuperseded(v, s); err != nil {
			return nil, err
		}
	}

	pos.nextSeal = s.Number
	return s, nil
}

func clampAge(age time.Duration) time.Duration { return min(max(age, 0), ageUnknown) }
