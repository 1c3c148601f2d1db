package fsm

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"

	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/fsm/registry"
	"github.com/bizra/bizra/fsm/toolcall"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/outcome"
)

// A call that waits for a person is a refused entry, and the state notes it as a request. Approvers find it there from
// any machine, and all replicas of its agent learn the answer there.
//
//	waiting ──► approved ──► gone, when the approval is used up or has ended
//	   │           │
//	   ├───────────┴──► rejected ──► gone after a day
//	   └──────────────► expired ───► gone after a day
//
// Only a call whose request is gone can ask again. Its agent can withdraw a request that is waiting or approved.

// Limits of the requests of one agent with its replicas. A further one is refused, so that a flood of calls can push
// out neither a call that waits nor a rejection.
const (
	OpenRequestsMax = 256  // waiting or approved
	RequestsMax     = 1024 // with those that are rejected or have expired
)

const (
	// deniedMillis is how long a rejected or expired call stays denied, in log time.
	deniedMillis = module.DayMillis

	requestGone outcome.RequestState = ""
)

// request is the state's record of a call that has asked. Its entry has the tool, the effects and the amounts.
type request struct {
	_       struct{} `cbor:",toarray"`
	Call    [32]byte
	Agent   string   // agent_id of the replica that asked
	Entry   int64    // index of the entry that asked
	Effects [32]byte // their digest
	Terms   [32]byte // see [parsedAction.terms]
	Binding [32]byte // see [evaluation.binding]
	Memory  bool
	// Rules are the names of the rules that asked. Who may approve follows the rules in force, so that operators can
	// correct the name of a team while calls wait.
	Rules []string

	DeadlineMillis int64 // log time from which the call is denied: when it expires, or when it was rejected
	ApprovedMillis int64 // until when it is approved, by the leader's clock; 0 if it is not
	Rejected       int64 // index of the entry that rejected it; 0 if none did
}

// requestsOf returns what the keys of an account's requests begin with. The hash keeps the cursors of lists short.
func requestsOf(account string) kv.Prefix {
	sum := sha256.Sum256([]byte(account))
	return stateRequest.Sub(hexOf(sum[:]) + "-")
}

func requestKey(agent *registry.Agent, call [32]byte) []byte {
	return requestsOf(agent.Account()).Key(hexOf(call[:]))
}

func (r *request) stateAt(at module.Time) outcome.RequestState {
	switch {
	case r.ApprovedMillis > at.Clock:
		return outcome.RequestApproved
	case r.ApprovedMillis != 0, at.Log >= r.DeadlineMillis+deniedMillis:
		return requestGone
	case r.Rejected != 0:
		return outcome.RequestRejected
	case at.Log >= r.DeadlineMillis:
		return outcome.RequestExpired
	case r.Entry < at.Horizon:
		// Approvers may no longer be able to read the call, so it has to ask again.
		return requestGone
	}
	return outcome.RequestPending
}

func isOpenRequest(state outcome.RequestState) bool {
	return state == outcome.RequestPending || state == outcome.RequestApproved
}

// callState is a call's request as it stands at one moment. The zero value means that it has none.
type callState struct {
	request
	state    outcome.RequestState
	approval *approval // set if the call is approved
}

// checkNotDenied returns a denial with a code if the call is rejected or has expired.
func (c *callState) checkNotDenied(code pci.Code) error {
	switch c.state {
	case outcome.RequestRejected:
		return module.Deny(code, outcome.ReasonRequestRejected)
	case outcome.RequestExpired:
		return module.Deny(code, outcome.ReasonRequestExpired)
	default:
		return nil
	}
}

// callState reads the request of a call.
func (r approvalReader) callState(agent *registry.Agent, call [32]byte, at module.Time) (callState, error) {
	var asked callState
	found, err := kv.Load(r.state, requestKey(agent, call), &asked.request)
	if err != nil || !found {
		return callState{}, err
	}

	if asked.stateAt(at) == outcome.RequestApproved {
		asked.approval, err = r.approvalOf(&asked.request, agent)
		switch {
		case err != nil:
			return callState{}, err
		case asked.approval == nil:
			asked.ApprovedMillis = 0 // its signer has lost the right, so somebody else must decide
		case asked.approval.ended(at):
			return callState{}, nil
		}
	}

	asked.state = asked.stateAt(at)
	if asked.state == requestGone {
		return callState{}, nil
	}
	return asked, nil
}

// approvalOf returns the approval of a request, or nil if that is void.
func (r approvalReader) approvalOf(asked *request, agent *registry.Agent) (*approval, error) {
	stored, err := r.all(agent)
	if err != nil {
		return nil, err
	}

	granted := stored.find(asked.Call)
	valid := granted != nil && granted.Request == asked.Entry
	if valid {
		valid, err = r.authorized(granted, agent, granted.Rules)
	}
	if !valid {
		return nil, err
	}
	return granted, nil
}

// binding returns [attachment.Binding] of a call whose input the region received, and otherwise zero. An approval must
// have the same value, so a private call's approval cannot be used for a disclosed one.
func (eval *evaluation) binding() [32]byte {
	if !eval.act.call.InputReceived(eval.analysis) {
		return [32]byte{}
	}
	return attachment.Binding(eval.env.Payload.Data)
}

// terms returns the digest of what a request shows besides its text. Its approval is valid only for the same terms.
func (a *parsedAction) terms(actionName string) [32]byte {
	w := &a.call
	text := fmt.Appendf(nil, "%s\n%x\n%x\n", actionName, w.Tool, digestOfEffects(w.Effects))
	text = fmt.Appendf(text, "%d %d\n", a.call.Needs.Kind, a.call.Needs.Quantity)
	for _, given := range w.Amounts {
		text = fmt.Appendf(text, "%x=%d\n", given.Argument, given.Millionths)
	}
	return sha256.Sum256(text)
}

// waitMillis returns how long the work may wait. The rule with the least time counts.
func waitMillis(w *toolcall.Call) int64 {
	if len(w.Asking) == 0 {
		return effect.Day.Millis()
	}

	least := w.Asking[0].WaitMillis()
	for _, rule := range w.Asking {
		least = min(least, rule.WaitMillis())
	}
	return least
}

// requestChange is what a refused entry changes. It cannot be in scratch, because a denial discards that.
type requestChange struct {
	add  request
	gone [][]byte // keys of the account's records that no longer matter
}

// askPerson denies work that needs a person's approval, and prepares its request.
func (m *Machine) askPerson(eval *evaluation) error {
	w := &eval.act.call
	needed := module.Deny(pci.RejectFateViolation, reasonApprovalNeeded)
	if w.Request == nil || eval.sender.SelfRegistering { // a denied newcomer is not registered
		return needed
	}

	earlier, err := m.approvalReader().callState(&eval.sender.Agent, *w.Request, eval.at)
	if err != nil {
		return err
	}
	if err := earlier.checkNotDenied(pci.RejectFateViolation); err != nil {
		return err
	}

	next := request{
		Call:           *w.Request,
		Agent:          eval.sender.Agent.ID,
		Entry:          m.log.Size(),
		Effects:        digestOfEffects(w.Effects),
		Terms:          eval.act.terms(eval.act.name),
		Binding:        eval.binding(),
		Memory:         eval.act.name == action.MemoryStore,
		Rules:          w.AskingNames(),
		DeadlineMillis: eval.at.Log + waitMillis(w),
	}
	moreRulesAsk := slices.ContainsFunc(next.Rules, func(name string) bool {
		return !slices.Contains(earlier.Rules, name)
	})

	switch {
	case earlier.state == requestGone:
		gone, err := m.roomForRequest(&eval.sender.Agent, eval.at)
		if err != nil {
			return err
		}
		eval.asks = &requestChange{add: next, gone: gone}
	case earlier.Terms != next.Terms || earlier.Binding != next.Binding || moreRulesAsk:
		// An approval of the earlier request would not let this call run. Asking again gains no time.
		if earlier.state == outcome.RequestPending {
			next.DeadlineMillis = min(next.DeadlineMillis, earlier.DeadlineMillis)
		}
		eval.asks = &requestChange{add: next}
	default:
		next = earlier.request // a retry, or another replica
	}

	if eval.out.Ruling != nil {
		eval.out.Ruling.Expires = outcome.Time(eval.at.ClockAt(next.DeadlineMillis))
	}
	return needed
}

// roomForRequest denies a request of an agent that has too many. It returns the keys of those that are gone.
func (m *Machine) roomForRequest(agent *registry.Agent, at module.Time) (gone [][]byte, err error) {
	var open, kept int
	lower, upper := requestsOf(agent.Account()).Range()
	err = m.scratch.Scan(lower, upper, func(key, value []byte) error {
		var stored request
		if err := kv.Unmarshal(value, &stored); err != nil {
			return fmt.Errorf("decode state %q: %w", key, err)
		}

		state := stored.stateAt(at)
		if state == requestGone {
			gone = append(gone, slices.Clone(key))
			return nil
		}
		kept++
		if isOpenRequest(state) {
			open++
		}
		return nil
	})

	if err == nil && (open >= OpenRequestsMax || kept >= RequestsMax) {
		err = module.Deny(pci.RejectFateViolation, outcome.ReasonRequestsFull)
	}
	return gone, err
}

// noteRequest stores the request of a refused proof, once it is certain that the proof gets an entry.
func (m *Machine) noteRequest(eval *evaluation) error {
	if eval.asks == nil {
		return nil
	}

	for _, key := range eval.asks.gone {
		m.scratch.Delete(key)
	}

	agent := &eval.sender.Agent
	added := &eval.asks.add
	err := errors.Join(
		m.closeApproval(agent, added.Call),
		kv.Save(m.scratch, requestKey(agent, added.Call), added),
		kv.Save(m.scratch, stateNewestRequest.Key(""), added.Entry))
	m.scratch.Merge()
	return err
}

// forgetCalls deletes the requests and approvals of an account. Its name can be given again, but they were for those
// who had it before.
func (m *Machine) forgetCalls(_ *module.Exec, account string) error {
	keys := [][]byte{stateApproval.Key(account)}
	lower, upper := requestsOf(account).Range()
	err := m.scratch.Scan(lower, upper, func(key, _ []byte) error {
		keys = append(keys, slices.Clone(key))
		return nil
	})

	for _, key := range keys {
		m.scratch.Delete(key)
	}
	return err
}
