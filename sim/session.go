package sim

import (
	"encoding/hex"
	"fmt"
	"time"

	"github.com/bizra/bizra/consensus/submit"
	"github.com/bizra/bizra/fsm/action"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/session"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/go/client"
)

// session returns a session that can take its next step. It begins a new one if all others wait for an answer.
func (c *agentGroup) session() *job {
	if j := c.sessions.pop(); j != nil {
		return j
	}

	c.opened++
	s := &agentSession{
		agentGroup: c,
		agent:      c.agents[c.draw.IntN(len(c.agents))],
		id:         fmt.Sprintf("w%d", c.opened),
		openedOn:   c.world.days.Load(),
		steps:      []session.State{session.Init},
	}

	for range 1 + c.draw.IntN(toolCallsMax) {
		s.steps = append(s.steps, session.Computing, session.Validated)
	}

	s.steps = append(s.steps, session.Terminated)
	return &job{session: s, home: &c.sessions}
}

// Limits of a session of the workload. The smallest budget of its tasks is enough for the greatest use.
const (
	toolCallsMax  = 5
	useTokensMax  = 500
	useMillisMax  = 5000
	claimedSNRMin = 0.95 // what FATE needs if the other three scores are 1
)

// toolCall is what an agent does in the state computing.
type toolCall struct {
	operation, kind, task, input string
	does, what, where            string // its effect
}

// toolCalls returns calls that the default constitution allows.
func toolCalls() []toolCall {
	return []toolCall{
		{"read_file", "read", "lookup", "cat README.md", "read", "files", "project"},
		{"edit_file", "write", "generate", "add a test to parser_test.go", "write", "files", "project"},
		{"run_tests", "execute", "debug", "go test ./...", "run", "code", "project"},
		{"clean_up", "delete", "transform", "rm /tmp/build.log", "delete", "files", "temporary"},
	}
}

// data returns payload.data of the step into computing.
func (t toolCall) data(id string) map[string]any {
	return fsmtest.Transition(id, session.Computing.String(),
		"operation", t.operation, "operation_type", t.kind, "intent", "work on the task",
		"task", t.task, "input", t.input, "effects", []any{
			map[string]any{"does": t.does, "what": t.what, "where": t.where},
		})
}

// agentSession is a whole session: it opens, makes some tool calls and ends. A call declares its effect, uses a license
// and gets a budget. The step after it spends a part of that. The agent signs steps ahead with the chain of the Go SDK,
// which also adds data.via.
type agentSession struct {
	*agentGroup
	agent *fsmtest.Sender
	id    string
	steps []session.State // not accepted yet; Init opens the session
	chain client.Chain[*proof]

	openedOn int64 // see [World.mayExpire]
}

// sign signs up to n steps, unless earlier ones are still undecided. It returns the proofs to send.
func (s *agentSession) sign(n int) []*proof {
	if len(s.chain.Pending()) > 0 {
		return s.pending()
	}

	for _, to := range s.steps[:min(n, len(s.steps), s.chain.Room())] {
		if err := s.signStep(to); err != nil {
			s.world.Auditor.valid.violated("session %s of %s cannot go on after the receipts that it got: %w",
				s.id, s.region, err)
			break
		}
	}

	return s.pending()
}

// signStep signs the step into a state, and appends it to the chain.
func (s *agentSession) signStep(to session.State) error {
	what, actionName, data := s.step(to)
	snr := claimedSNRMin + float64(s.draw.IntN(5))/100
	value, err := pci.FromGo(data)
	if err != nil {
		return err
	}

	// The proof identifies the step in the chain. It is filled in once the chain has placed the payload.
	signed := new(proof)
	step := client.Step[*proof]{ID: signed, Payload: &client.Payload{Action: actionName, Data: value}}
	_, err = s.chain.Sign(step, func(placed *client.Payload) (*client.Proof, error) {
		s.agent.NowMillis = s.world.wallMillis()
		envelope := s.agent.Sign(actionName, nil, s.chain.Ahead().Head, func(d *pci.Draft) {
			d.Data = placed.Data
			d.SNRScore = snr
		})
		*signed = *s.signed(envelope, what)
		return &client.Proof{Envelope: envelope}, nil
	})
	return err
}

func (s *agentSession) pending() (all []*proof) {
	for _, l := range s.chain.Pending() {
		all = append(all, l.ID)
	}
	return all
}

// step returns the step into a state.
func (s *agentSession) step(to session.State) (what purpose, actionName string, data map[string]any) {
	what = purposeStep
	data = fsmtest.Transition(s.id, to.String())
	switch to {
	case session.Init:
		return purposeOther, action.SessionOpen, map[string]any{"region": s.region, "session": s.id}
	case session.Computing:
		calls := toolCalls()
		data = calls[s.draw.IntN(len(calls))].data(s.id)
		if s.licensed() {
			what = purposeLicensedStep
			data["resource"] = map[string]any{"type": "cpu", "quantity": 1 + s.draw.IntN(licensedUnits)}
		}
	case session.Validated:
		data["use"] = map[string]any{"tokens": 1 + s.draw.IntN(useTokensMax), "time_ms": 1 + s.draw.IntN(useMillisMax)}
	case session.Terminated:
		what = purposeLastStep
	default:
	}

	return what, action.SessionTransition, data
}

// take settles the pending steps. For each, it reports whether it failed only because an earlier one did.
func (s *agentSession) take(outcomes []submit.Decided) (follows []bool) {
	results := make([]client.ProofResult, len(outcomes))
	for i := range outcomes {
		results[i] = resultOf(&outcomes[i])
	}

	for _, x := range s.chain.Take(results, time.UnixMilli(s.world.wallMillis())) {
		follows = append(follows, x.Follows)
		if x.Status == client.Recorded && x.Receipt.Accepted() {
			s.recent = x.ID
			s.steps = s.steps[1:]
		}
	}

	if s.chain.Outdated() { // only a Byzantine region takes a session's tip away
		s.steps = nil
	}
	return follows
}

// resultOf returns what a chain needs of an outcome, as the HTTP interface would give it.
func resultOf(o *submit.Decided) client.ProofResult {
	if o.Reject != nil {
		return client.ProofResult{Problem: &client.Problem{Code: &o.Reject.Code}}
	}

	r := &client.Receipt{
		Digest:  hex.EncodeToString(o.Receipt.Digest[:]),
		Code:    o.Receipt.Code,
		Reason:  o.Receipt.Reason,
		Details: o.Receipt.Details,
	}
	if o.Receipt.HasEntry {
		r.Index = &o.Receipt.Index
	}
	return client.ProofResult{Receipt: r}
}
