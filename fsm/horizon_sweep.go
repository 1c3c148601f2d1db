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

// Traffic leaves records in the state that later stop to matter. When the horizon has moved, the next proofs go through
// them, a few each, and delete those.

// SweptMax is the most records that one proof looks at.
const SweptMax = 16

// sweepObsoleteRecords continues the pass over the state, if one is under way.
func (m *Machine) sweepObsoleteRecords() error {
	if !m.head.History.Sweeping {
		return nil
	}

	// Conducts are written once for each call. Replicas cut their calls differently, but must see the same records.
	var cursor []byte
	_, err := kv.Load(m.txn, stateSweep.Key(""), &cursor)
	if err := errors.Join(err, m.accounts.Flush(m.txn)); err != nil {
		return err
	}

	// The pass continues at a key, so it must visit the kinds of records in the order of their keys.
	sweepers := append(m.accounts.Sweepers(), approvals.Sweeper())
	slices.SortFunc(sweepers, func(a, b module.Sweeper) int { return cmp.Compare(a.Prefix, b.Prefix) })

	remaining := SweptMax
	for _, sweeper := range sweepers {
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

// listRecordIDs returns the ids of at most countMax records with a name, from a key on.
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
