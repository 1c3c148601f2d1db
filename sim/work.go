package sim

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

// grantReadReplicas writes the members of all regions into their ledgers, as soon as each region has a leader.
func (w *testbed) grantReadReplicas(ctx context.Context) error {
	granting, ctx := errgroup.WithContext(ctx)
	for _, region := range w.Regions() {
		granting.Go(func() error {
			for members := range slices.Chunk(w.ReadReplicas(region), grant.BatchMax) {
				if err := w.grantBatch(ctx, region, members); err != nil {
					return err
				}
			}
			return nil
		})
	}
	return granting.Wait()
}

// grantBatch returns when all running voters know the members, so that none of them is turned away at its start.
func (w *testbed) grantBatch(ctx context.Context, region string, members []*world.Node) error {
	var batch grant.Batch
	for _, n := range members {
		batch.Add = append(batch.Add, grant.Item{Name: n.Name(), Role: grant.ReadReplica, Key: n.Key.Public()})
	}

	var proof *pci.Envelope
	var decided submit.Result
	err := w.Within(ctx, world.BootstrapTime, "region "+region+" to admit its read replicas", func() (bool, error) {
		leader := w.Leader(region)
		if leader == nil {
			return false, nil
		}
		if proof == nil {
			w.byOperator(region, func(operator *fsmtest.Sender) {
				proof = operator.Sign(action.AccessGrant, batch.Data(leader.Running().Document(), region), "")
			})
		}

		var undecided error
		decided, undecided = leader.Submit(ctx, proof.Canonical())
		return undecided == nil, nil
	})
	if err := world.Refusal(decided, err); err != nil {
		return fmt.Errorf("sim: admit the read replicas of region %s: %w", region, err)
	}

	isBehind := func(n *world.Node) bool {
		return n.Running() != nil && n.Running().RaftStatus().Entries <= decided.Receipt.Index
	}
	what := "the voters of region " + region + " to learn about its read replicas"
	return w.Within(ctx, world.BootstrapTime, what, func() (bool, error) {
		return !slices.ContainsFunc(w.Voters(region), isBehind), nil
	})
}

// Submit opens a session by submitting a proof to a node, which must accept it. The auditor then checks that the proof
// is never lost.
func (w *testbed) Submit(ctx context.Context, n *world.Node) (fsm.Receipt, error) {
	w.proofs++
	o, err := w.open(ctx, n, fmt.Sprintf("s%d", w.proofs))
	if err = world.Refusal(o, err); err != nil {
		return o.Receipt, fmt.Errorf("sim: submit at %s: %w", n.Name(), err)
	}
	if !n.IsByzantine() {
		w.Auditor.Acknowledged(n.Region, &o.Receipt)
	}
	return o.Receipt, nil
}

// open submits a proof that opens a session. If the ledger does not know the agent, the operator registers it. If the
// region has another federation document than the agent expected, the agent signs again under that one, as a client
// does.
func (w *testbed) open(
	ctx context.Context, n *world.Node, session string, change ...func(*pci.Draft),
) (submit.Result, error) {
	proof := w.opening(n.Region, session, change...)
	o, err := n.Submit(ctx, proof)
	agent := w.agent(n.Region)
	if err == nil && o.Receipt.Code == pci.RejectRoleViolation && !o.Receipt.HasEntry {
		if err := world.Refusal(n.Submit(ctx, w.register(n.Region, agent).Canonical())); err != nil {
			return o, fmt.Errorf("register an agent: %w", err)
		}
		o, err = n.Submit(ctx, proof)
	}

	up := n.Running()
	mismatched := err == nil && o.Receipt.Code == pci.RejectPolicyMismatch
	if mismatched && up != nil && agent.Document != fmt.Sprintf("%x", up.Document().Digest()) {
		agent.Follow(up.Document())
		return w.open(ctx, n, session, change...)
	}
	return o, err
}

// agent returns the agent that signs the proofs of [testbed.Submit] in a region.
func (w *testbed) agent(region string) *fsmtest.Sender {
	if w.agents[region] == nil {
		w.agents[region] = w.newAgent("agent-of-" + region)
	}
	return w.agents[region]
}

// newAgent returns an agent whose key depends on the seed.
func (w *testbed) newAgent(id string) *fsmtest.Sender {
	agent := w.Fed.Agent(id, 0)
	agent.Key = w.Config.Key(id)
	return agent
}

// register signs the operator's proof that registers an agent.
func (w *testbed) register(region string, agent *fsmtest.Sender) (proof *pci.Envelope) {
	w.byOperator(region, func(operator *fsmtest.Sender) { proof = operator.Register(region, agent) })
	return proof
}

// byOperator calls sign with a region's operator. It allows one call at a time, because every proof needs a new nonce.
func (w *testbed) byOperator(region string, sign func(*fsmtest.Sender)) {
	w.operatorsMu.Lock()
	defer w.operatorsMu.Unlock()
	operator := w.operators[region]
	if operator == nil {
		operator = w.Fed.Operator(region, 0)
		w.operators[region] = operator
	}
	operator.NowMillis = w.wallMillis()
	sign(operator)
}

// wallMillis returns the time on an agent's wall clock in Unix milliseconds.
func (w *testbed) wallMillis() int64 {
	return time.Now().Add(time.Duration(w.Leaped.Load())).UnixMilli()
}

// opening returns a signed proof that opens a session.
func (w *testbed) opening(region, session string, change ...func(*pci.Draft)) []byte {
	agent := w.agent(region)
	agent.NowMillis = w.wallMillis()
	data := map[string]any{"region": region, "session": session}
	return agent.Sign(action.SessionOpen, data, "", change...).Canonical()
}
