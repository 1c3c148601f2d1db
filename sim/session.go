package sim

import (
	"cmp"
	"encoding/hex"
	"fmt"
	"time"

	"github.com/bizra/bizra/consensus/submit"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/governance/session"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/sim/internal/invariant"
)

// nextSession returns a session that can take its next step. It begins a new one if all others wait for a response.
func (c *agentGroup) nextSession() *job {
	if j := c.sessions.pop(); j != nil {
		return j
	}

	c.opened++
	s := &agentSession{
		chain:      client.NewChain[*proof](),
		agentGroup: c,
		agent:      c.agents[c.draw.IntN(len(c.agents))],
		id:         fmt.Sprintf("w%d", c.opened),
		openedOn:   c.world.Days.Load(),
	}

	for range 1 + c.draw.IntN(toolCallsMax) {
		s.steps = append(s.steps, session.Computing)
	}

	s.steps = append(s.steps, session.Terminated)
	return &job{session: s, queue: &c.sessions}
}

const toolCallsMax = 12 // in a session of the workload

// Where the agents pretend to work.
const (
	homeDir    = "/home/agent"
	projectDir = homeDir + "/shop"
)

// toolCall is what an agent does in the state computing.
type toolCall struct {
	tool  string
	input map[string]any
}

func shellCall(command string) toolCall { return toolCall{"Bash", map[string]any{"command": command}} }

// toolCalls returns calls that the default constitution allows.
func toolCalls() []toolCall {
	const file = projectDir + "/parser.go"
	return []toolCall{
		{"Read", map[string]any{"file_path": file}},
		{"Edit", map[string]any{"file_path": file, "old_string": "i <= n", "new_string": "i < n"}},
		shellCall("go test ./..."),
		shellCall("rm /tmp/build.log"),
	}
}

// data returns payload.data of the call. It declares no effects, so the leader must derive them.
func (t toolCall) data(id string) map[string]any {
	return map[string]any{
		"session":     id,
		"tool":        t.tool,
		"input":       t.input,
		"directories": map[string]any{"dir": projectDir, "project": projectDir, "home": homeDir},
	}
}

// agentSession is a whole session: some tool calls that use a license, and a closing step. The first call opens it, and
// each later step reports the result of the call before. The agent signs steps ahead with the chain of the Go SDK.
type agentSession struct {
	*agentGroup
	agent *fsmtest.Sender
	id    string
	steps []session.State // not accepted yet
	chain client.Chain[*proof]

	openedOn int64 // see [testbed.mayExpire]
}

// sign signs up to n steps, unless earlier ones are still undecided. It returns the proofs to send.
func (s *agentSession) sign(n int) []*proof {
	if len(s.chain.Pending()) > 0 {
		return s.pending()
	}

	for _, to := range s.steps[:min(n, len(s.steps), s.chain.Available())] {
		if err := s.signStep(to); err != nil {
			s.world.Auditor.Violatedf(invariant.Valid,
				"session %s of %s cannot continue from the receipts it received: %w",
				s.id, s.region, err)
			break
		}
	}

	return s.pending()
}

// signStep signs the step into a state, and appends it to the chain.
func (s *agentSession) signStep(to session.State) error {
	what, data := s.stepData(to)
	value, err := pci.FromGo(data)
	if err != nil {
		return err
	}

	// The proof identifies the step in the chain. It is filled in once the chain has placed the payload.
	signed := new(proof)
	step := client.Step[*proof]{ID: signed, Payload: &client.Payload{Action: action.SessionTransition, Data: value}}
	_, err = s.chain.Sign(step, func(placed *client.Payload) (*client.Proof, error) {
		s.agent.NowMillis = s.world.WallMillis()
		head := cmp.Or(s.chain.Ahead().Head, s.agent.Document)
		envelope := s.agent.Sign(placed.Action, nil, head, func(d *pci.Draft) { d.Data = placed.Data })
		*signed = *s.newProof(envelope, what)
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

// stepData returns the step into a state.
func (s *agentSession) stepData(to session.State) (what purpose, data map[string]any) {
	what = purposeLastStep
	data = map[string]any{"session": s.id, "to": to.String()}
	if to == session.Computing {
		what = purposeCall
		calls := toolCalls()
		data = calls[s.draw.IntN(len(calls))].data(s.id)
		if s.holdsLicenses() {
			what = purposeLicensedStep
			data["resource"] = map[string]any{"type": "cpu", "quantity": 1 + s.draw.IntN(licensedUnits)}
		}
	}

	if s.chain.Ahead().Head == "" {
		data["region"] = s.region
	} else {
		data["previous"] = string(session.ResultDone)
	}
	return what, data
}

// settleSteps settles the pending steps. For each, it reports whether it failed only because an earlier one did.
func (s *agentSession) settleSteps(outcomes []submit.Result) (follows []bool) {
	results := make([]wire.ProofResult, len(outcomes))
	for i := range outcomes {
		results[i] = resultOf(&outcomes[i])
	}

	for _, x := range s.chain.Settle(results, time.UnixMilli(s.world.WallMillis())) {
		follows = append(follows, x.Inherited)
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
func resultOf(o *submit.Result) wire.ProofResult {
	if o.Reject != nil {
		return wire.ProofResult{Problem: &wire.Problem{Code: &o.Reject.Code}}
	}

	r := &outcome.Receipt{
		Digest:  hex.EncodeToString(o.Receipt.Digest[:]),
		Code:    o.Receipt.Code,
		Reason:  o.Receipt.Reason,
		Details: o.Receipt.Details,
	}
	if o.Receipt.HasEntry {
		r.Index = &o.Receipt.Index
	}
	return wire.ProofResult{Receipt: r}
}
