package fsm

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/bizra/bizra/fsm/approvals"
	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/fsm/store"
)

// Proofs leave records in the state that eventually become obsolete, such as old counters. After the horizon has moved,
// each following proof examines a few records and deletes the obsolete ones.

// SweptMax is the maximum number of records that one proof examines.
const SweptMax = 16

// sweepObsoleteRecords continues the incremental garbage collection of the state, which starts whenever a day of
// history expires. It passes up to [SweptMax] records to their modules' sweepers, which delete the obsolete ones, and
// saves a cursor for the next proof.
func (m *Machine) sweepObsoleteRecords() error {
	if !m.head.History.Sweeping {
		return nil
	}

	// Cached account records are normally flushed once per commit. Replicas batch their commits differently, but the
	// sweep must see the same records on all of them, so flush now.
	var cursor []byte
	_, err := kv.Load(m.txn, stateSweep.Key(""), &cursor)
	if err := errors.Join(err, m.accounts.Flush(m.txn)); err != nil {
		return err
	}

	// The cursor is a key, so the sweep must visit the kinds of records in key order.
	sweepers := append(m.accounts.Sweepers(), approvals.Sweepers()...)
	slices.SortFunc(sweepers, func(a, b module.Sweeper) int { return cmp.Compare(a.Prefix, b.Prefix) })

	remaining := SweptMax
	for _, sweeper := range sweepers {
		// List one more than this proof may examine. That one becomes the cursor.
		ids, err := m.listRecordIDs(sweeper.Prefix, cursor, remaining+1)
		if err != nil {
			return err
		}

		for _, id := range ids {
			if remaining == 0 {
				return kv.Save(m.txn, stateSweep.Key(""), sweeper.Prefix.Key(id))
			}
			remaining--
			if err := sweeper.Sweep(m.exec(), id); err != nil {
				return fmt.Errorf("expire state %q: %w", sweeper.Prefix.Sub(id), err)
			}
		}
	}

	m.txn.Delete(stateSweep.Key(""))
	m.head.History.Sweeping = false
	return nil
}

// listRecordIDs returns the IDs of up to countMax records of a kind, starting at the key from.
func (m *Machine) listRecordIDs(kind kv.Prefix, from []byte, countMax int) (ids []string, err error) {
	prefix, upper := kind.Range()
	if bytes.Compare(from, upper) >= 0 {
		return nil, nil
	}

	lower := slices.MaxFunc([][]byte{prefix, from}, bytes.Compare)
	err = m.txn.Scan(lower, upper, func(key, _ []byte) error {
		ids = append(ids, string(key[len(prefix):]))
		if len(ids) == countMax {
			return store.ErrStopScan
		}
		return nil
	})
	return ids, err
}
