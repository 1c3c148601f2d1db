package approval

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"time"

	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
)

const regionTimeout = 10 * time.Second

// Note returns this home's record of what it has done about a request. It is empty if the store cannot be read.
func (m *Manager) Note(req *Request) (note store.RequestNote) {
	_ = m.store.View(func(tx *store.Tx) { note = tx.RequestNote(req.Call) })
	return note
}

// State reads a request from the region, without adding a ledger entry. The result is empty if the call has no request,
// and must make one. An error means that the state is unknown.
func (m *Manager) State(ctx context.Context, req *Request) (wire.Request, error) {
	ctx, cancel := context.WithTimeout(ctx, regionTimeout)
	defer cancel()
	region := m.outbox.Connect()
	defer region.Close()

	key, err := m.loadAgentKey(req.AgentID)
	if err != nil {
		return wire.Request{}, err
	}

	found, err := region.Request(ctx, req.AgentID, req.Call, key)
	if errors.Is(err, wire.ErrNotFound) {
		return wire.Request{}, nil
	}
	if err != nil {
		return wire.Request{}, err
	}
	return *found, nil
}

// CountPending returns the number of this workstation's calls that are pending approval. If the region does not
// respond, all remaining local copies count as pending.
func (m *Manager) CountPending(ctx context.Context) (count int) {
	ctx, cancel := context.WithTimeout(ctx, StandingTimeout)
	defer cancel()

	all := m.PendingCalls()
	for i, req := range all {
		state, err := m.State(ctx, req)
		if err != nil {
			return count + len(all) - i
		}
		if state.State == outcome.RequestPending || m.Note(req).Queued {
			count++
		}
	}
	return count
}

// Withdraw ends a request and its approval, with the agent's key. A retry of the call then makes a new request. If it
// fails, it sets Withdrawn in the request's note, and the caller must try again before it uses an approval.
func (m *Manager) Withdraw(ctx context.Context, req *Request) error {
	state, err := m.State(ctx, req)
	if state.State == outcome.RequestPending || state.State == outcome.RequestApproved {
		err = m.endApproval(ctx, req.AgentID, req.Call)
		m.LogDecision(req, "", "", false)
	}
	if err != nil {
		err = fmt.Errorf("call %s has not been withdrawn in the region yet: %w", req.ID, err)
	}

	// The note must be stored even if waiting for the region has used up the timeout.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), StandingTimeout)
	defer cancel()

	return errors.Join(err, m.store.Update(ctx, func(tx *store.Tx) error {
		note := tx.RequestNote(req.Call)
		note.Withdrawn = err != nil
		tx.PutRequestNote(req.Call, note)
		return nil
	}))
}

// WithdrawAll withdraws this machine's open requests before it leaves its region. It logs that even if the region does
// not respond, because nobody can retry those calls there. A request that is not sent yet goes to the next region.
func (m *Manager) WithdrawAll(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, StandingTimeout)
	defer cancel()

	for _, req := range m.PendingCalls() {
		current, err := m.State(ctx, req)
		isOpen := err != nil || current.State == outcome.RequestPending || current.State == outcome.RequestApproved
		if isOpen && !m.Note(req).Queued {
			_ = m.endApproval(ctx, req.AgentID, req.Call) // it expires in any case
			m.LogDecision(req, "", "", false)
		}
	}
}

// EndRequest removes a request that is no longer needed from the region's inbox, and deletes its local copy. Unlike
// [Manager.Withdraw], it logs no denial.
func (m *Manager) EndRequest(ctx context.Context, req *Request) error {
	return errors.Join(m.endApproval(ctx, req.AgentID, req.Call), m.DeleteCopy(req))
}

// loadAgentKey returns an agent's private key.
func (m *Manager) loadAgentKey(agentID string) (*pci.PrivateKey, error) {
	// The ID may come from a file that an agent wrote, and must not name a key outside the key directory.
	if !filepath.IsLocal(agentID) || filepath.Base(agentID) != agentID {
		return nil, fmt.Errorf("agent %.40q not found on this machine", agentID)
	}
	return m.settings.Key(agentID)
}

// endApproval ends an approval in the region. The agent's key signs, so no passphrase is needed.
func (m *Manager) endApproval(ctx context.Context, agentID, call string) error {
	key, err := m.loadAgentKey(agentID)
	if err != nil {
		return err
	}

	ctx, cancel := context.WithTimeout(ctx, regionTimeout)
	defer cancel()
	region := m.outbox.Connect()
	defer region.Close()

	receipt, err := region.EndApproval(ctx, agentID, call, client.Sender{Key: key, AgentID: agentID})
	if err != nil {
		return err
	}
	return receipt.Err()
}
