package sim

import (
	"context"
	"fmt"
	"time"

	"github.com/bizra/bizra/consensus/submit"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/federation"
	"github.com/bizra/bizra/internal/testfed"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/pci"
)

const invitationTime = 100 * 365 * 24 * time.Hour

// invite returns an invitation for a member.
func (w *World) invite(n *Node) ([]byte, error) {
	inv, err := p2p.SignInvitation(p2p.Invitation{Federation: w.Fed.Document.Name, Region: n.Region, Node: federation.Key(n.key.Public()),
		ExpiresMillis: time.Now().Add(invitationTime).UnixMilli()}, w.Fed.Operators[n.Region])
	return inv.Canonical(), err
}

// Submit opens a session by submitting a proof to a node, which must accept it. The auditor then checks that the proof is never lost.
func (w *World) Submit(ctx context.Context, n *Node) (fsm.Receipt, error) {
	w.proofs++
	o, err := w.open(ctx, n, fmt.Sprintf("s%d", w.proofs))
	if err = refusal(o, err); err != nil {
		return o.Receipt, fmt.Errorf("sim: submit at %s: %w", n.Name(), err)
	}
	if n.liar.Load() == nil {
		w.Auditor.acknowledged(acknowledged{n.Region, o.Receipt.Index, o.Receipt.Digest})
	}
	return o.Receipt, nil
}

// open submits a proof that opens a session.
func (w *World) open(ctx context.Context, n *Node, session string, change ...func(*pci.Draft)) (submit.Decided, error) {
	return n.submit(ctx, w.opening(n.Region, session, change...))
}

func (n *Node) submit(ctx context.Context, proof []byte) (submit.Decided, error) {
	up := n.Running()
	if up == nil {
		return submit.Decided{}, errNotRunning
	}
	outcomes, err := up.Submit(ctx, [][]byte{proof})
	if err != nil {
		return submit.Decided{}, err
	}
	return outcomes[0], nil
}

// refusal returns an error unless the proof was accepted.
func refusal(o submit.Decided, err error) error {
	switch {
	case err != nil:
		return err
	case o.Reject != nil:
		return o.Reject
	case !o.Receipt.Accepted():
		return fmt.Errorf("refused: %v: %s", o.Receipt.Code, o.Receipt.Message())
	}
	return nil
}

// agent returns the agent that signs a region's proofs.
func (w *World) agent(region string) *testfed.Sender {
	agent := w.agents[region]
	if agent == nil {
		agent = w.Fed.Agent("agent-of-"+region, 0)
		agent.Key = testfed.Key(w.cfg.keyLabel("agent-of-" + region))
		w.agents[region] = agent
	}
	return agent
}

// registerAgents makes the operators register the regions' agents, unless registration is open.
func (w *World) registerAgents(ctx context.Context) error {
	if w.openRegistration() {
		return nil
	}
	for _, region := range w.names {
		if err := w.submitOwn(ctx, region, w.register(region, w.agent(region))); err != nil {
			return err
		}
	}
	return nil
}

func (w *World) openRegistration() bool { return w.Fed.Document.Constitution.Limits.OpenRegistration }

// register signs the operator's proof that registers an agent.
func (w *World) register(region string, agent *testfed.Sender) (proof *pci.Envelope) {
	w.byOperator(region, func(operator *testfed.Sender) { proof = operator.Register(region, agent) })
	return proof
}

// byOperator calls sign with a region's operator. It allows one call at a time, because every proof needs a new nonce.
func (w *World) byOperator(region string, sign func(*testfed.Sender)) {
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
func (w *World) wallMillis() int64 { return time.Now().Add(time.Duration(w.leapt.Load())).UnixMilli() }

// submitOwn submits a proof to a region's first voter, which must accept it.
func (w *World) submitOwn(ctx context.Context, region string, proof *pci.Envelope) error {
	if err := refusal(w.Voters(region)[0].submit(ctx, proof.Canonical())); err != nil {
		return fmt.Errorf("sim: submit %s to %s: %w", proof.Payload.Action, region, err)
	}
	return nil
}

// opening returns a signed proof that opens a session.
func (w *World) opening(region, session string, change ...func(*pci.Draft)) []byte {
	agent := w.agent(region)
	agent.NowMillis = w.wallMillis()
	return agent.Sign("session.open", map[string]any{"region": region, "session": session}, "", change...).Canonical()
}
