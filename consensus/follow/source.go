package follow

import (
	"bytes"
	"fmt"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/protocol/entry"
)

type position struct {
	next int64 // index of the next entry
	seal int64 // number of the next seal
	left int64 // how many entries may still be sent

	document  int64  // bytes sent of the document that the next entry needs
	holds     []byte // digest of the document that the follower has
	sealsFrom int64  // least size of the first seal
	begun     bool   // the first frame was made, and seal is set
	sparse    sparsePosition
}

// begin finds the first seal, and returns the root of the entries that the follower has.
func (pos *position) begin(v *fsm.View) (root []byte, err error) {
	if pos.seal, err = v.SealCovering(pos.sealsFrom); err != nil {
		return nil, err
	}
	pos.begun = true
	h, err := v.Ledger().Root(pos.next)
	return h[:], err
}

// checkPruned returns a refusal and completes its frame if the next entry was pruned, which can also happen to a
// stream that is under way. It skips pruned seals, because followers count seals by themselves.
func (pos *position) checkPruned(v *fsm.View, fr *frame) error {
	first, err := v.Ledger().First()
	if err != nil {
		return err
	}
	if pos.next >= first {
		firstSeal, err := v.FirstSeal()
		pos.seal = max(pos.seal, firstSeal)
		return err
	}

	// Hashes are kept longer than entries. The root shows a mirror that the region still has what it voted for.
	if root, err := v.Ledger().Root(pos.next); err == nil && !pos.begun {
		fr.Root = root[:]
	}

	fr.First = first
	return &refusal{refusedPruned, fmt.Sprintf("this node has pruned the entries before %d", first)}
}

// same reports whether the next frame is the same at both positions.
func (pos *position) same(other *position) bool {
	sameEntry := pos.next == other.next && pos.begun == other.begun
	sameSeal := pos.seal == other.seal && pos.sealsFrom == other.sealsFrom && pos.sparse == other.sparse
	sameDocument := pos.document == other.document && bytes.Equal(pos.holds, other.holds)
	roomForFullFrame := min(pos.left, other.left) >= FrameEntriesMax
	return sameEntry && sameSeal && sameDocument && roomForFullFrame
}

// ends reports whether nothing can follow a frame yet.
func (pos *position) ends(f *frame) bool {
	return pos.next == f.Size && pos.seal == f.Seals && !pos.sparse.pending
}

// nextFrame returns the next frame and advances pos. If there is nothing to send, it is a heartbeat. The error is a
// *refusal if the stream can't continue with this view.
func nextFrame(view *fsm.View, age time.Duration, pos *position) (*frame, error) {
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
	if pos.next > fr.Size || pos.seal > fr.Seals {
		return fr, &refusal{refusedBeyond, fmt.Sprintf("this node is behind: it has %d entries and %d "+
			"checkpoints, but the request starts at entry %d and checkpoint %d; try another node",
			fr.Size, fr.Seals, pos.next, pos.seal)}
	}
	if err := pos.checkPruned(view, fr); err != nil {
		return fr, err
	}
	if !pos.begun {
		if fr.Root, err = pos.begin(view); err != nil {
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
	to := fr.Size
	if pos.seal < fr.Seals {
		s, err := pos.findSeal(view)
		if err != nil {
			return nil, err
		}
		if s.Size == pos.next {
			fr.Kind = frameSeal
			fr.Seal = newWireSeal(s)
			pos.seal++
			return fr, pos.noteSealSent(view, s)
		}
		to = s.Size
	}

	to = min(to, pos.next+FrameEntriesMax, pos.next+pos.left)
	if to <= pos.next {
		return fr, nil
	}
	if due, err := documentDue(view, fr, pos, &to); due || err != nil {
		return fr, err
	}

	entries, err := view.Ledger().Entries(pos.next, to, frameEntriesBytes)
	if err != nil {
		return nil, err
	}

	fr.Kind = frameEntries
	fr.First = pos.next
	fr.Entries = entries
	pos.next += int64(len(entries))
	pos.document = 0
	pos.left -= int64(len(entries))
	return fr, nil
}

// findSeal returns the next seal to send, and moves the position past those that are left out.
func (pos *position) findSeal(v *fsm.View) (*entry.Seal, error) {
	s, err := v.NextSeal(pos.seal)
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

	pos.seal = s.Number
	return s, nil
}

func clampAge(age time.Duration) time.Duration { return min(max(age, 0), ageUnknown) }
