package fsm

import (
	"bytes"
	"errors"
	"fmt"

	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/merkle"
)

// endSearchMax is the number of entries after a call in which [View.EndOf] looks if the rows cannot tell.
const endSearchMax = 1 << 14

// EndOf returns the entry that [entry.Entry.Ends] a call. The error is [ErrNotFound] if it finds none. That is no proof
// that there is none: the search in an archive, or among the many branches of a session, has a limit.
func (v *View) EndOf(call *entry.Entry) (*entry.Entry, error) {
	end, certain, err := v.findEndInRows(call)
	lacksRows := errors.Is(err, ErrNotFound) || errors.Is(err, merkle.ErrPruned)
	if lacksRows || (err == nil && !certain) {
		end, err = v.findEndInEntries(call)
	}

	if err == nil && end == nil {
		err = ErrNotFound
	}
	if err != nil {
		return nil, fmt.Errorf("the step after entry %d: %w", call.Index, err)
	}
	return end, nil
}

// findEndInRows looks at the next steps of the call's session, at most [stepIndexInterval] of them. certain is true if
// it has found the end, or has seen all later steps.
func (v *View) findEndInRows(call *entry.Entry) (end *entry.Entry, certain bool, err error) {
	id := call.Outcome.Session
	latest, err := v.LastEntryOf(id)
	if err != nil {
		return nil, false, err
	}
	start, err := v.indexedStepAfter(id, call.Index, latest)
	if err != nil {
		return nil, false, err
	}

	// If the session has expired and its id is in use again, the rows do not lead back to the call.
	index := start
	for searched := 0; index > call.Index && searched < stepIndexInterval; searched++ {
		step, err := readRow(v.snap, index)
		if err != nil {
			return nil, false, err
		}

		if step.parent == call.Index || step.isMerge {
			candidate, err := v.Entry(index)
			if err != nil || candidate.Ends(call) {
				return candidate, true, err
			}
		}
		index = step.previous
	}
	return nil, index == call.Index && start == latest, nil
}

// indexedStepAfter returns the entry of a session's first indexed node after a step, or else its latest entry.
func (v *View) indexedStepAfter(id string, index, latest int64) (int64, error) {
	step, err := readRow(v.snap, index)
	if err != nil {
		return 0, err
	}
	last, err := readRow(v.snap, latest)
	if err != nil {
		return 0, err
	}

	number := (step.number/stepIndexInterval + 1) * stepIndexInterval
	if number > last.number {
		return latest, nil
	}

	value, err := v.snap.Get(stepKey(id, uint64(number)))
	if err != nil {
		return 0, err
	}
	return kv.ParseIndex(value)
}

// findEndInEntries reads the entries after a call, which may be in the archive. It returns nil if none of them ends it.
func (v *View) findEndInEntries(call *entry.Entry) (end *entry.Entry, err error) {
	size, err := v.Ledger().Size()
	from := call.Index + 1
	if err != nil || from >= size {
		return nil, err
	}

	var parseErr error
	head := []byte(call.Outcome.Head)
	err = v.Ledger().VisitEntries(from, min(size, from+endSearchMax), func(text []byte) bool {
		if !bytes.Contains(text, head) {
			return true
		}

		var candidate *entry.Entry
		if candidate, parseErr = entry.Parse(bytes.Clone(text)); parseErr == nil && candidate.Ends(call) {
			end = candidate
		}
		return parseErr == nil && end == nil
	})
	return end, errors.Join(err, parseErr)
}
