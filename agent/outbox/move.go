package outbox

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/internal/durable"
)

// Move prepares the outbox for another region, in which this machine has the given name. It ends the open turns, and
// submits what it can until the context ends. The remaining records go to the new region; Move returns their number.
// With newKeys, the agents have other keys there.
//
// Move calls switchSettings while no process can add or submit a record. No service may run at the same time.
func (o *Outbox) Move(ctx context.Context, name string, newKeys bool, switchSettings func() error) (int, error) {
	if err := o.store.Update(ctx, o.endTurns); err != nil {
		return 0, fmt.Errorf("failed to end an agent's turn: %w", err)
	}
	if _, err := o.Flush(ctx); err != nil && !errors.Is(err, ErrUndecided) && ctx.Err() == nil {
		return 0, err
	}

	// The rest is short and must not be interrupted.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), storeTimeout)
	defer cancel()

	lock, err := durable.Lock(ctx, o.settings.Path(LockDrain), durable.LockPoll)
	if err != nil {
		return 0, fmt.Errorf("failed to move the hooks to another region: %w", err)
	}
	defer lock.Close()

	var unsent int
	var switchErr error
	err = o.store.Update(ctx, func(tx *store.Tx) error {
		unsent = tx.CountItems()
		tx.Sync()
		tx.AfterCommit(func() { switchErr = switchSettings() })

		if err := o.forgetRegion(tx); err != nil {
			return err
		}
		if newKeys || name != o.settings.Config.Name {
			tx.ChangeErasures(func(p *store.Erasures) {
				p.Cursor, p.MovedAt = "", store.FormatTime(time.Now())
				p.FormerNames = slices.Compact(append(p.FormerNames, o.settings.Config.Name))
			})
			return o.renameAgents(tx, name)
		}
		return nil
	})
	if err := errors.Join(err, switchErr); err != nil {
		return 0, fmt.Errorf("failed to move the hooks to another region: %w", err)
	}
	return unsent, nil
}

// endTurns ends the open turns of all agents. An agent's next action begins a new turn.
func (o *Outbox) endTurns(tx *store.Tx) error {
	for _, turn := range tx.OpenTurns() {
		if turn.Agent == "" || turn.IsEmpty() {
			continue
		}
		if err := o.EndTurn(tx, &turn); err != nil && !errors.Is(err, ErrFull) {
			return err
		}
	}
	return nil
}

// forgetRegion deletes the state that is valid only in the old region: envelopes, tips, pauses, admissions and rules.
func (o *Outbox) forgetRegion(tx *store.Tx) error {
	for _, session := range tx.ChainSessions() {
		queue := newSessionQueue(session)
		queue.restore(tx.Chain(session))
		tx.PutChain(session, homefile.Encode(chainState{Proofs: queue.Proofs}))
	}
	for agentID := range tx.Pauses() {
		tx.PutPause(store.Pause{Agent: agentID})
	}

	o.identities.clear()
	if err := os.RemoveAll(o.settings.Path(dirAdmissions)); err != nil {
		return err
	}
	return durable.RemoveIfExists(o.settings.Path(settings.FilePolicy))
}

// renameAgents puts this machine's new name into the items. The region does not know these agents, so their serials
// begin at 1 again.
func (o *Outbox) renameAgents(tx *store.Tx, name string) error {
	if err := os.RemoveAll(o.settings.Path(store.DirCounters)); err != nil {
		return err
	}

	for _, item := range slices.Collect(tx.Items()) {
		item.Agent = settings.AgentIDOnMachine(item.Agent, name)
		item.Serial = tx.NextSerial(item.Agent)
		tx.ReplaceItem(item)
	}
	return nil
}
