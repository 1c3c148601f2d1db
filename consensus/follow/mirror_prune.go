package follow

import (
	"context"

	"github.com/bizra/bizra/fsm"
)

// View opens a view of the mirror, which stays open until the view is closed. It returns [fsm.ErrNoState] if the mirror
// is closed.
func (c *Mirror) View() (*fsm.View, error) {
	c.replicaMu.RLock()
	if c.replica == nil {
		c.replicaMu.RUnlock()
		return nil, fsm.ErrNoState
	}

	view, err := c.replica.View()
	if err != nil {
		c.replicaMu.RUnlock()
		return nil, err
	}
	view.OnClose(c.replicaMu.RUnlock)
	return view, nil
}

// Prune is [fsm.Machine.Prune] of the mirror's replica. Closing the mirror ends it.
func (c *Mirror) Prune(ctx context.Context, first int64) error {
	c.replicaMu.RLock()
	stored, isOpen := c.replica.(*storedMirror)
	c.replicaMu.RUnlock()

	if !isOpen {
		return fsm.ErrNoState
	}
	return stored.Prune(ctx, first)
}
