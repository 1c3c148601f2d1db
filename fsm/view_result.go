package fsm

import (
	"bytes"
	"errors"
	"fmt"

	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/merkle"
)

// endSearchMax is the number of entries after a call that [View.EndOf] scans if the rows are inconclusive.
const endSearchMax = 1 << 14

// EndOf returns the entry that ends a tool call: the later step of its session that replaces it, and usually reports
// its result; see [entry.Entry.Ends]. It returns [ErrNotFound] if it finds none. That does not prove that there is
// none, because the search is bounded among pruned entries and in a session with many branches.
func (v *View) EndOf(call *entry.Entry) (*entry.Entry, error) {
	// Try the rows first, the entries' stored summaries, which link the steps of a session. If they are pruned or
	// inconclusive, scan the entries themselves.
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

// findEndInRows searches the session's next steps, at most [stepIndexInterval], for the entry that ends a tool call by
// replacing its step. It follows the links in their rows (stored summaries). These point only backward, so it starts
// after the call and walks back to it. certain is true if it found the entry, or has seen all later steps.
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

	// If the session has expired and its ID is in use again, the rows do not lead back to the call.
	index := start
	for searched := 0; index > call.Index && searched < stepIndexInterval; searched++ {
		step, err := readRow(v.snap, index)
		if err != nil {
			return nil, false, err
		}

		// A row has only one parent, so any merge may also extend the call.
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

// indexedStepAfter returns the entry of the first indexed step of a session after the entry at index. Only every
// [stepIndexInterval]th step is indexed. If there is none, it returns latest, the session's latest entry.
func (v *View) indexedStepAfter(id string, index, latest int64) (int64, error) {
	step, err := readRow(v.snap, index)
	if err != nil {
		return 0, err
	}
	last, err := readRow(v.snap, latest)
	if err != nil {
		return 0, err
	}

	number := (step.stepNumber/stepIndexInterval + 1) * stepIndexInterval
	if number > last.stepNumber {
		return latest, nil
	}

	value, err := v.snap.Get(stepKey(id, uint64(number)))
	if err != nil {
		return 0, err
	}
	return kv.ParseIndex(value)
}

// findEndInEntries scans up to [endSearchMax] entries after a tool call for the session step that ends it. It reads
// pruned entries from the backup. It returns nil if there is none.
func (v *View) findEndInEntries(call *entry.Entry) (end *entry.Entry, err error) {
	size, err := v.Ledger().Size()
	from := call.Index + 1
	if err != nil || from >= size {
		return nil, err
	}

	var parseErr error
	head := []byte(call.Outcome.Head)
	err = v.Ledger().VisitEntries(from, min(size, from+endSearchMax), func(text []byte) bool {
		// That step references the call by its head, so skip parsing the entries that do not contain it.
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
