package follow

import (
	"context"

	"github.com/bizra/bizra/fsm"
)

// View opens a view of the mirror. The mirror cannot be closed until the view is closed. View returns [fsm.ErrNoState]
// if the mirror is closed already.
func (m *Mirror) View() (*fsm.View, error) {
	m.replicaMu.RLock()
	if m.replica == nil {
		m.replicaMu.RUnlock()
		return nil, fsm.ErrNoState
	}

	view, err := m.replica.View()
	if err != nil {
		m.replicaMu.RUnlock()
		return nil, err
	}

	// The view takes over the read lock, which blocks detachReplica.
	view.OnClose(m.replicaMu.RUnlock)
	return view, nil
}

// Prune calls [fsm.Machine.Prune] on the mirror's replica, to delete the entries before first. Closing the mirror
// interrupts it. It returns [fsm.ErrNoState] if the mirror is closed already.
func (m *Mirror) Prune(ctx context.Context, first int64) error {
	// Do not hold the lock while pruning, or closing the mirror would have to wait for it.
	m.replicaMu.RLock()
	stored, isOpen := m.replica.(*storedMirror)
	m.replicaMu.RUnlock()

	if !isOpen {
		return fsm.ErrNoState
	}
	return stored.Prune(ctx, first)
}
