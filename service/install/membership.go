package install

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/bizra/bizra/fsm/constitution"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/operate"
	"github.com/bizra/bizra/service/localapi"
	"github.com/bizra/bizra/service/memory"
	"github.com/bizra/bizra/service/team"
	"github.com/bizra/bizra/service/userdir"
)

// Membership says whether the region that a user has joined knows the agents of this machine.
type Membership struct {
	Region     string `json:"region"`
	Federation string `json:"federation"`
	// Unregistered lists the agents that the region does not know, as options of `bizra agent register`.
	Unregistered []string `json:"unregistered"`
	Problem      string   `json:"problem,omitempty"` // why the region does not answer

	Silent bool  `json:"-"` // the region cannot say whom it knows
	Waits  Waits `json:"-"` // until an operator has registered the agents
}

// Waits says what does not work until an operator has registered the agents of a machine.
type Waits int

// The values of [Waits].
const (
	ApprovalsWait   Waits = iota // all records are accepted
	SomeRecordsWait              // those of the agents that the region does not know
	AllRecordsWait               // the region does not know this machine
)

// membership asks the region about each agent of this machine.
func (h *installation) membership(ctx context.Context, t *team.Team) (*Membership, error) {
	result := &Membership{Region: t.Region, Federation: t.Parsed.Name, Unregistered: []string{}}
	agents, err := h.teamAgents(ctx)
	if err != nil {
		return nil, err
	}

	// With open registration, agents register themselves. An approver cannot, and may approve only the calls of agents
	// with the same owner.
	open := h.registrationOpen(ctx, t)
	approves := agents[len(agents)-1].Approver
	for i, a := range agents {
		known, err := h.client.Agent(ctx, a.ID)
		if err != nil && !errors.Is(err, client.ErrNotFound) {
			result.Problem = problemOf(err)
			result.Silent = !team.IsMachineUnknown(err)
			if result.Silent {
				return result, nil
			}
		}

		if err == nil && known.PublicKey != a.Key.String() {
			return nil, fmt.Errorf("region %s has another key for agent %s, "+
				"perhaps of another machine with the same name: `bizra join --name NAME` gives this one a new name",
				t.Name(), a.ID)
		}

		// An agent that registered itself is its own owner.
		lacksOwner := err == nil && approves && i > 0 && known.Owner == a.ID
		needsOperator := !open || approves
		if (err != nil || lacksOwner) && needsOperator {
			accepted := open || err == nil
			result.addUnregistered(a, i == 0, accepted)
		}
	}

	return result, nil
}

// addUnregistered notes an agent that an operator must register. accepted says that its records need not wait for that.
func (m *Membership) addUnregistered(agent operate.Agent, isMachine, accepted bool) {
	flag := "--agent "
	switch {
	case agent.Approver:
		flag = "--approver-agent "
	case accepted:
	case isMachine: // it sends the records of all agents
		m.Waits = AllRecordsWait
	case len(m.Unregistered) == 0:
		m.Waits = SomeRecordsWait
	}

	m.Unregistered = append(m.Unregistered, flag+agent.ID+"="+agent.Key.String())
}

// registrationOpen reports whether agents register themselves in the region. If it does not answer, the document from
// joining decides.
func (h *installation) registrationOpen(ctx context.Context, t *team.Team) bool {
	p, err := h.client.Policy(ctx)
	if err == nil {
		if c, err := constitution.ParseCanonical(p.Constitution); err == nil {
			return c.Limits.OpenRegistration
		}
	}
	return !team.IsMachineUnknown(err) && t.Parsed.Constitution.Limits.OpenRegistration
}

// approverUnregistered reports whether the user has joined a region that does not know the user's approver key.
func (h *installation) approverUnregistered(ctx context.Context) (bool, error) {
	joined, err1 := team.Read(h.Dir)
	public, found, err2 := h.Dir.Approver()
	if joined == nil || !found {
		return false, errors.Join(err1, err2)
	}
	_, err := h.client.Agent(ctx, localapi.ApproverID(public))
	return errors.Is(err, client.ErrNotFound), nil // if the region does not answer, `bizra status` says so
}

// teamAgents returns the agents to register: this machine, which opens the connection, and the agents that sign proofs.
func (h *installation) teamAgents(ctx context.Context) ([]operate.Agent, error) {
	key, err := team.Key(h.Dir)
	if err != nil {
		return nil, err
	}

	agents := []operate.Agent{{ID: h.governor.Config.Name, Key: key.Public()}}

	clis, err := h.findGoverned(ctx)
	if err != nil {
		return nil, err
	}

	// These are the agents of the SDKs, the MCP proxy and the gateway.
	others, err := h.governor.Outbox().Agents(userdir.LocalRegion)
	if err != nil {
		return nil, err
	}

	var ids []string
	for _, c := range clis {
		ids = append(ids, h.governor.AgentID(c.Agent))
	}

	for _, id := range append(others, h.governor.AgentID(memory.Person)) {
		if !slices.Contains(ids, id) {
			ids = append(ids, id)
		}
	}

	for _, id := range ids {
		key, err := h.governor.Key(id)
		if err != nil {
			return nil, err
		}
		agents = append(agents, operate.Agent{ID: id, Key: key.Public()})
	}

	public, found, err := h.Dir.Approver()
	if found {
		agents = append(agents, operate.Agent{ID: localapi.ApproverID(public), Key: public, Approver: true})
	}
	return agents, err
}
