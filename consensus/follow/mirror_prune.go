package follow

import (
	"context"

	"github.com/bizra/bizra/fsm"
)

// View opens a view of the mirror, which stays open until the view is closed. It returns [fsm.ErrNoState] if the mirror
// is closed.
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
	view.OnClose(m.replicaMu.RUnlock)
	return view, nil
}

// Prune is [fsm.Machine.Prune] of the mirror's replica. Closing the mirror ends it.
func (m *Mirror) Prune(ctx context.Context, first int64) error {
	m.replicaMu.RLock()
	stored, isOpen := m.replica.(*storedMirror)
	m.replicaMu.RUnlock()

	if !isOpen {
		return fsm.ErrNoState
	}
	return stored.Prune(ctx, first)
}
