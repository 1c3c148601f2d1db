package fsm

import (
	"errors"
	"fmt"

	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/entry"
)

// With text.erase, an operator erases texts beside envelopes. The ledger and the state have only the
// digests of these texts, so they do not change. The program that stores the texts calls [Machine.Erasures] to learn
// which ones to delete.

func (a *parsedAction) readErase(data *pci.Object) { a.erase = entry.ReadErasure(data) }

// eraseTexts records which texts to erase. It denies an unknown agent, which may be a typing error. A session can have
// texts although the state does not know it: all its calls were denied, or it has expired.
func (m *Machine) eraseTexts(eval *evaluation) error {
	if id := eval.act.erase.Agent; id != "" {
		if _, err := m.registry.KnownAgent(m.exec(), id); err != nil {
			return err
		}
	}

	return kv.Save(m.scratch, stateErasure.Indexed(m.log.Size()), &eval.act.erase)
}

// Erasures lists the erasures of the entries from an index on. Any goroutine may call it.
func (m *Machine) Erasures(from int64) (list []entry.Erasure, err error) {
	v, err := m.View()
	if err != nil {
		return nil, err
	}

	prefix, upper := stateErasure.Range()
	err = v.snap.Scan(stateErasure.Indexed(max(from, 0)), upper, func(key, value []byte) error {
		index, err := kv.ParseIndex(key[len(prefix):])
		if err != nil {
			return err
		}

		e := entry.Erasure{Index: index}
		if err := kv.Unmarshal(value, &e); err != nil {
			return fmt.Errorf("decode the erasure of entry %d: %w", e.Index, err)
		}

		list = append(list, e)
		return nil
	})

	return list, errors.Join(err, v.Close())
}
