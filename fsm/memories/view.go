package memories

import (
	"fmt"

	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/protocol/entry"
)

// View reads the memories and erasures in one state. Any goroutine may use it.
type View struct{ state store.Reader }

// NewView returns a view of the memories and erasures in a state.
func NewView(state store.Reader) View { return View{state: state} }

// Get returns the record of the memory with an ID, or [store.ErrNotFound].
func (v View) Get(id string) (*Memory, error) {
	return kv.Get[Memory](v.state, stateMemory.Key(id), "memory "+id)
}

// Any reports whether the region has ever stored a memory.
func (v View) Any() (bool, error) {
	first, err := kv.List[Memory](v.state, stateMemory, stateMemory.Key(""), 1)
	return len(first) > 0, err
}

// Erasures lists the erasures that the entries from index from onward have ordered. Nodes follow this list to delete
// attachments.
func (v View) Erasures(from int64) (list []entry.Erasure, err error) {
	prefix, upper := stateErasure.Range()
	err = v.state.Scan(stateErasure.Indexed(max(from, 0)), upper, func(key, value []byte) error {
		index, err := kv.ParseIndex(key[len(prefix):])
		if err != nil {
			return err
		}

		erasure := entry.Erasure{Index: index}
		if err := kv.Unmarshal(value, &erasure); err != nil {
			return fmt.Errorf("decode the erasure of entry %d: %w", index, err)
		}
		list = append(list, erasure)
		return nil
	})
	return list, err
}
