package harness

import (
	"context"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/bizra/bizra/consensus/submit"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/sim/internal/world"
)

// grantReadReplicas writes the read replicas of all regions into their ledgers, as soon as each region has a leader.
func (h *Harness) grantReadReplicas(ctx context.Context) error {
	granting, ctx := errgroup.WithContext(ctx)
	for _, region := range h.Regions() {
		granting.Go(func() error {
			for replicas := range slices.Chunk(h.ReadReplicas(region), grant.BatchMax) {
				if err := h.grantBatch(ctx, region, replicas); err != nil {
					return err
				}
			}
			return nil
		})
	}
	return granting.Wait()
}

// grantBatch returns when all running voters know the read replicas, so that none of them is turned away at its start.
func (h *Harness) grantBatch(ctx context.Context, region string, replicas []*world.Node) error {
	var batch grant.Batch
	for _, n := range replicas {
		batch.Add = append(batch.Add, grant.Item{Name: n.Name(), Role: grant.ReadReplica, Key: n.Key.Public()})
	}

	var proof *pci.Envelope
	var decided submit.Result
	err := h.Within(ctx, world.BootstrapTime, "region "+region+" to admit its read replicas", func() (bool, error) {
		leader := h.Leader(region)
		if leader == nil {
			return false, nil
		}
		if proof == nil {
			h.WithOperator(region, func(operator *fsmtest.Sender) {
				proof = operator.Sign(action.AccessGrant, batch.Data(leader.Running().Document(), region), "")
			})
		}

		var undecided error
		decided, undecided = leader.Submit(ctx, proof.Canonical())
		return undecided == nil, nil
	})
	if err := world.Refusal(decided, err); err != nil {
		return fmt.Errorf("admit the read replicas of region %s: %w", region, err)
	}

	isBehind := func(n *world.Node) bool {
		return n.Running() != nil && n.Running().RaftStatus().Entries <= decided.Receipt.Index
	}
	what := "the voters of region " + region + " to learn about its read replicas"
	return h.Within(ctx, world.BootstrapTime, what, func() (bool, error) {
		return !slices.ContainsFunc(h.Voters(region), isBehind), nil
	})
}

// Submit opens a session by submitting a proof to a node, which must accept it. The auditor then checks that the proof
// is never lost.
func (h *Harness) Submit(ctx context.Context, n *world.Node) (fsm.Receipt, error) {
	h.agentsMu.Lock()
	h.Sessions++
	session := fmt.Sprintf("s%d", h.Sessions)
	h.agentsMu.Unlock()

	o, err := h.OpenSession(ctx, n, session)
	if err = world.Refusal(o, err); err != nil {
		return o.Receipt, fmt.Errorf("submit at %s: %w", n.Name(), err)
	}
	if !n.IsByzantine() {
		h.Auditor.Acknowledged(n.Region, &o.Receipt)
	}
	return o.Receipt, nil
}

// OpenSession submits a proof that opens a session. If the ledger does not know the agent, the operator registers it.
// If the region has another federation document than the agent expected, the agent signs again under that one, as a
// client does.
func (h *Harness) OpenSession(
	ctx context.Context, n *world.Node, session string, change ...func(*pci.Draft),
) (submit.Result, error) {
	proof := h.SignSessionOpen(n.Region, session, change...)
	o, err := n.Submit(ctx, proof)
	agent := h.Agent(n.Region)
	if err == nil && o.Receipt.Code == pci.RejectRoleViolation && !o.Receipt.HasEntry {
		if err := world.Refusal(n.Submit(ctx, h.SignRegistration(n.Region, agent).Canonical())); err != nil {
			return o, fmt.Errorf("register an agent: %w", err)
		}
		o, err = n.Submit(ctx, proof)
	}

	up := n.Running()
	mismatched := err == nil && o.Receipt.Code == pci.RejectPolicyMismatch
	if mismatched && up != nil && agent.Document != fmt.Sprintf("%x", up.Document().Digest()) {
		agent.Follow(up.Document())
		return h.OpenSession(ctx, n, session, change...)
	}
	return o, err
}

// Agent returns the agent that signs the proofs of [Harness.Submit] in a region.
func (h *Harness) Agent(region string) *fsmtest.Sender {
	if h.Agents[region] == nil {
		h.Agents[region] = h.NewAgent("agent-of-" + region)
	}
	return h.Agents[region]
}

// NewAgent returns an agent whose key depends on the seed.
func (h *Harness) NewAgent(id string) *fsmtest.Sender {
	agent := h.Fed.Agent(id, 0)
	agent.Key = h.Config.Key(id)
	return agent
}

// SignRegistration signs the operator's proof that registers an agent.
func (h *Harness) SignRegistration(region string, agent *fsmtest.Sender) (proof *pci.Envelope) {
	h.WithOperator(region, func(operator *fsmtest.Sender) { proof = operator.Register(region, agent) })
	return proof
}

// WithOperator calls sign with a region's operator. Calls are serialized, because every proof needs a new nonce.
func (h *Harness) WithOperator(region string, sign func(*fsmtest.Sender)) {
	h.operatorsMu.Lock()
	defer h.operatorsMu.Unlock()
	operator := h.Operators[region]
	if operator == nil {
		operator = h.Fed.Operator(region, 0)
		h.Operators[region] = operator
	}
	operator.NowMillis = h.WallMillis()
	sign(operator)
}

// WallMillis returns the time on an agent's wall clock in Unix milliseconds.
func (h *Harness) WallMillis() int64 {
	return time.Now().Add(time.Duration(h.Leaped.Load())).UnixMilli()
}

// SignSessionOpen returns a signed proof that opens a session.
func (h *Harness) SignSessionOpen(region, session string, change ...func(*pci.Draft)) []byte {
	h.agentsMu.Lock()
	defer h.agentsMu.Unlock()

	agent := h.Agent(region)
	agent.NowMillis = h.WallMillis()
	data := map[string]any{"region": region, "session": session}
	return agent.Sign(action.SessionOpen, data, "", change...).Canonical()
}
