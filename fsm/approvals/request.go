package approvals

import (
	"crypto/sha256"
	"encoding/hex"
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
	"github.com/bizra/bizra/protocol/outcome"
)

// A call that requires approval is a held entry, and the state notes it as a request. Approvers find it there from
// any machine, and all instances of its agent learn the decision there.
//
//	waiting ──► approved ──► gone, when the approval is used up or has ended
//	   │           │
//	   ├───────────┴──► rejected ──► gone after a day
//	   └──────────────► expired ───► gone after a day
//
// Only a call whose request is gone can ask again. Its agent can withdraw a request that is waiting or approved.

// Limits of the requests of one agent with its instances. A further one is refused, so that a flood of calls can push
// out neither a call that waits nor a rejection.
const (
	OpenRequestsMax = 256  // waiting or approved
	RequestsMax     = 1024 // with those that are rejected or have expired
)

// The same limits for one conversation, so that one user cannot use up those of an agent that serves many.
const (
	ConversationOpenRequestsMax = OpenRequestsMax / 8
	ConversationRequestsMax     = RequestsMax / 8
)

const (
	// denialCooldownMillis is how long a rejected or expired call stays denied, in log time.
	denialCooldownMillis = module.DayMillis

	requestGone outcome.RequestState = ""
)

// request is the state's record of a call that has asked. Its entry has the tool, the effects and the amounts.
type request struct {
	_       struct{} `cbor:",toarray"`
	Call    [32]byte
	Agent   string   // agent_id of the instance that asked
	Entry   int64    // index of the entry that asked
	Effects [32]byte // their digest
	Terms   [32]byte // see [termsDigest]
	Binding [32]byte // see [Attempt.binding]
	Memory  bool
	// Rules are the names of the rules that asked. Who may approve follows the active rules, so that operators can
	// correct the name of a team while calls wait.
	Rules []string

	Conversation string // see [toolcall.Call.Conversation]

	DeadlineMillis int64 // log time from which the call is denied: when it expires, or when it was rejected
	ApprovedMillis int64 // until when it is approved, by the leader's clock; 0 if it is not
	Rejected       int64 // index of the entry that rejected it; 0 if none did
}

// requestPrefix returns what the keys of an account's requests begin with. The hash keeps the cursors of lists short.
func requestPrefix(account string) kv.Prefix {
	sum := sha256.Sum256([]byte(account))
	return stateRequest.Sub(hex.EncodeToString(sum[:]) + "-")
}

func requestKey(agent *registry.Agent, call [32]byte) []byte {
	return requestPrefix(agent.Account()).Key(hex.EncodeToString(call[:]))
}

func (r *request) stateAt(now module.Time) outcome.RequestState {
	switch {
	case r.ApprovedMillis > now.Clock:
		return outcome.RequestApproved
	case r.ApprovedMillis != 0, now.Log >= r.DeadlineMillis+denialCooldownMillis:
		return requestGone
	case r.Rejected != 0:
		return outcome.RequestRejected
	case now.Log >= r.DeadlineMillis:
		return outcome.RequestExpired
	case r.Entry < now.Horizon:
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

// loadCallState reads the request of a call.
func (r reader) loadCallState(agent *registry.Agent, call [32]byte, now module.Time) (callState, error) {
	var loaded callState
	found, err := kv.Load(r.state, requestKey(agent, call), &loaded.request)
	if err != nil || !found {
		return callState{}, err
	}

	if loaded.stateAt(now) == outcome.RequestApproved {
		loaded.approval, err = r.loadApprovalFor(&loaded.request, agent)
		switch {
		case err != nil:
			return callState{}, err
		case loaded.approval == nil:
			loaded.ApprovedMillis = 0 // its signer has lost the right, so somebody else must decide
		case loaded.approval.isExpired(now):
			return callState{}, nil
		}
	}

	loaded.state = loaded.stateAt(now)
	if loaded.state == requestGone {
		return callState{}, nil
	}
	return loaded, nil
}

// loadApprovalFor returns the approval of a request, or nil if that is void.
func (r reader) loadApprovalFor(req *request, agent *registry.Agent) (*approval, error) {
	stored, err := r.loadAll(agent)
	if err != nil {
		return nil, err
	}

	granted := stored.find(req.Call)
	valid := granted != nil && granted.Request == req.Entry
	if valid {
		valid, err = r.isSignerAuthorized(granted, agent, granted.Rules)
	}
	if !valid {
		return nil, err
	}
	return granted, nil
}

// requestTimeoutMillis returns how long a call may wait. The rule with the least time counts.
func requestTimeoutMillis(call *toolcall.Call) int64 {
	if len(call.Asking) == 0 {
		return effect.Day.Millis()
	}

	shortest := call.Asking[0].WaitMillis()
	for _, rule := range call.Asking {
		shortest = min(shortest, rule.WaitMillis())
	}
	return shortest
}

// NewRequest is a request that is not stored yet. [Ask] cannot store it, because a denial discards the transaction.
type NewRequest struct {
	request      request
	obsoleteKeys [][]byte // keys of the account's records that no longer matter
}

// Ask denies a call that requires approval, so the error is never nil. If the call makes a new request, Ask also
// returns that, for [Record].
func Ask(ex *module.Exec, attempt *Attempt) (added *NewRequest, err error) {
	call := attempt.Call
	denial := module.Deny(pci.RejectFateViolation, outcome.ReasonApprovalNeeded)
	if call.Request == nil || attempt.Sender.SelfRegistering { // a denial undoes the registration
		return nil, denial
	}

	earlier, err := readerOf(ex).loadCallState(&attempt.Sender.Agent, *call.Request, ex.Now)
	if err != nil {
		return nil, err
	}

	// Without a ruling, only a rule on the agent's machine asks.
	if attempt.Outcome.Ruling == nil {
		attempt.Outcome.Ruling = &outcome.RuleDecision{Verdict: effect.Ask}
	}
	ruling := attempt.Outcome.Ruling
	if err := earlier.checkNotDenied(pci.RejectFateViolation); err != nil {
		ruling.Request = earlier.Entry
		return nil, err
	}

	next := request{
		Call:           *call.Request,
		Agent:          attempt.Sender.Agent.ID,
		Entry:          ex.Index,
		Effects:        digestOfEffects(call.Effects),
		Terms:          termsDigest(call, attempt.action()),
		Binding:        attempt.binding(),
		Memory:         attempt.action() == action.MemoryStore,
		Rules:          call.AskingNames(),
		Conversation:   call.Conversation,
		DeadlineMillis: ex.Now.Log + requestTimeoutMillis(call),
	}
	hasNewRules := slices.ContainsFunc(next.Rules, func(name string) bool {
		return !slices.Contains(earlier.Rules, name)
	})

	switch {
	case earlier.state == requestGone:
		obsoleteKeys, err := checkRequestLimits(ex, &attempt.Sender.Agent, call.Conversation)
		if err != nil {
			return nil, err
		}
		added = &NewRequest{request: next, obsoleteKeys: obsoleteKeys}
	case earlier.Terms != next.Terms || earlier.Binding != next.Binding || hasNewRules:
		// An approval of the earlier request would not let this call run. Asking again gains no time.
		if earlier.state == outcome.RequestPending {
			next.DeadlineMillis = min(next.DeadlineMillis, earlier.DeadlineMillis)
		}
		added = &NewRequest{request: next}
		attempt.Outcome.Ends = earlier.Entry
	default:
		next = earlier.request // a retry, or another instance
	}

	ruling.Request = next.Entry
	ruling.Expires = outcome.Time(ex.Now.ClockAt(next.DeadlineMillis))
	return added, denial
}

// Record stores the request of a denied proof. Call it once it is certain that the proof gets an entry.
func Record(ex *module.Exec, agent *registry.Agent, added *NewRequest) error {
	for _, key := range added.obsoleteKeys {
		ex.Tx.Delete(key)
	}

	req := &added.request
	return errors.Join(
		markSpent(ex, agent, req.Call),
		kv.Save(ex.Tx, requestKey(agent, req.Call), req),
		kv.Save(ex.Tx, stateLatestRequest.Key(""), req.Entry),
	)
}

// requestCount counts the requests that are not gone.
type requestCount struct{ open, total int }

func (c *requestCount) add(state outcome.RequestState) {
	c.total++
	if isOpenRequest(state) {
		c.open++
	}
}

// checkRequestLimits denies a request if its agent or its conversation, which may be "", has too many. It returns the
// keys of those that are gone.
func checkRequestLimits(
	ex *module.Exec, agent *registry.Agent, conversation string,
) (obsoleteKeys [][]byte, err error) {
	var ofAgent, ofConversation requestCount
	lower, upper := requestPrefix(agent.Account()).Range()
	err = ex.Tx.Scan(lower, upper, func(key, value []byte) error {
		var stored request
		if err := kv.Unmarshal(value, &stored); err != nil {
			return fmt.Errorf("decode state %q: %w", key, err)
		}

		state := stored.stateAt(ex.Now)
		if state == requestGone {
			obsoleteKeys = append(obsoleteKeys, slices.Clone(key))
			return nil
		}
		ofAgent.add(state)
		if conversation != "" && stored.Conversation == conversation {
			ofConversation.add(state)
		}
		return nil
	})

	agentIsFull := ofAgent.open >= OpenRequestsMax || ofAgent.total >= RequestsMax
	conversationIsFull := ofConversation.open >= ConversationOpenRequestsMax ||
		ofConversation.total >= ConversationRequestsMax
	if err == nil && (agentIsFull || conversationIsFull) {
		err = module.Deny(pci.RejectFateViolation, outcome.ReasonRequestsFull)
	}
	return obsoleteKeys, err
}

// ForgetAccount deletes the requests and approvals of an account. Its name can be given again, but they were for those
// who had it before.
func ForgetAccount(ex *module.Exec, account string) error {
	keys := [][]byte{stateApproval.Key(account)}
	lower, upper := requestPrefix(account).Range()
	err := ex.Tx.Scan(lower, upper, func(key, _ []byte) error {
		keys = append(keys, slices.Clone(key))
		return nil
	})

	for _, key := range keys {
		ex.Tx.Delete(key)
	}
	return err
}

// Sweeper returns the sweeper of the requests that are gone.
func Sweeper() module.Sweeper { return module.Sweeper{Prefix: stateRequest, Sweep: sweepRequest} }

func sweepRequest(ex *module.Exec, id string) error {
	return kv.DeleteIf(ex.Outer, stateRequest.Key(id), func(req *request) bool {
		return req.Entry < ex.Now.Horizon && req.stateAt(ex.Now) == requestGone
	})
}
