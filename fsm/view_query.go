package fsm

import (
	"errors"

	"github.com/bizra/bizra/protocol/entry"
)

// ErrNoState is returned by a [ViewOpener] that has no state at the moment, for example while a snapshot is installed.
var ErrNoState = errors.New("the state is being replaced or is closed")

// ViewOpener is a state that can be read, such as a [Machine].
type ViewOpener interface {
	View() (*View, error)
}

// WithView calls read with a view of the state, and closes the view afterward.
func WithView(state ViewOpener, read func(*View) error) (err error) {
	v, err := state.View()
	if err != nil {
		return err
	}

	// Close the view even if read panics. The caller may recover and close the store, which fails while a view is open.
	defer func() { err = errors.Join(err, v.Close()) }()
	return read(v)
}

// Query is [WithView] for a function that returns a value.
func Query[T any](state ViewOpener, read func(*View) (T, error)) (value T, err error) {
	err = WithView(state, func(v *View) (err error) {
		value, err = read(v)
		return err
	})
	return value, err
}

// LastCheckpoint returns the latest checkpoint, or nil if there is none.
func (v *View) LastCheckpoint() (*entry.UnsignedCheckpoint, error) {
	if v.CheckpointCount() == 0 {
		return nil, nil //nolint:nilnil // a ledger without a checkpoint is normal
	}
	return v.CheckpointAt(v.CheckpointCount() - 1)
}
