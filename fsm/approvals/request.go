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

// A call that requires approval gets an entry with the verdict held, and the state records it as a request. Approvers
// find it there from any machine, and all instances of its agent learn the decision there.
//
//	pending ──► approved ──► gone, when the approval is used up or has ended
//	   │           │
//	   ├───────────┴──► rejected ──► gone after a day
//	   └──────────────► expired ───► gone after a day
//
// A call ID can be used for a new request only once its request is gone. Its agent can withdraw a request that is
// pending or approved.

// Limits on the requests of one agent and its instances. Further requests are denied instead of evicting old ones, so
// that a flood of calls can push out neither a pending call nor a rejection.
const (
	OpenRequestsMax = 256  // pending or approved
	RequestsMax     = 1024 // including those that are rejected or expired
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

// request is the state's record of an approval request. The request's entry has the tool, the effects and the amounts.
type request struct {
	_       struct{} `cbor:",toarray"`
	Call    [32]byte
	Agent   string   // agent_id of the instance that sent the request
	Entry   int64    // index of the request's entry
	Effects [32]byte // digest of the call's effects
	Terms   [32]byte // see [termsDigest]
	Binding [32]byte // see [Attempt.binding]
	Memory  bool
	// Rules are the names of the rules that require approval. Their active definitions determine who may approve, so
	// that operators can correct a team's name while calls are pending.
	Rules []string

	Conversation string // see [toolcall.Call.Conversation]

	DeadlineMillis int64 // log time from which the call is denied: when it expires, or when it was rejected
	ApprovedMillis int64 // until when it is approved, by the leader's clock; 0 if it is not
	Rejected       int64 // index of the entry that rejected it; 0 if none did
}

// requestPrefix returns the key prefix of the approval requests of an account, which is an agent and its instances. The
// account is hashed to keep pagination cursors short.
func requestPrefix(account string) kv.Prefix {
	sum := sha256.Sum256([]byte(account))
	return stateRequest.Sub(hex.EncodeToString(sum[:]) + "-")
}

func requestKey(agent *registry.Agent, call [32]byte) []byte {
	return requestPrefix(agent.Account()).Key(hex.EncodeToString(call[:]))
}

// stateAt returns the state of an approval request at a time. A rejected or expired request stays so for a day, and is
// then gone, which lets the call request approval again. An approval ends by the leader's clock, and the deadline is in
// log time, the ledger's monotonic clock. It does not check that an approval is still valid; see
// [reader.loadCallState].
func (r *request) stateAt(now module.Time) outcome.RequestState {
	switch {
	case r.ApprovedMillis > now.ClockMillis:
		return outcome.RequestApproved
	case r.ApprovedMillis != 0, now.LogMillis >= r.DeadlineMillis+denialCooldownMillis:
		return requestGone
	case r.Rejected != 0:
		return outcome.RequestRejected
	case now.LogMillis >= r.DeadlineMillis:
		return outcome.RequestExpired
	case r.Entry < now.HorizonIndex:
		// Entries before the horizon may be pruned, so approvers may no longer be able to read the call.
		return requestGone
	}
	return outcome.RequestPending
}

func isOpenRequest(state outcome.RequestState) bool {
	return state == outcome.RequestPending || state == outcome.RequestApproved
}

// callState is a call's request with its state at one moment. The zero value means that the call has no request.
type callState struct {
	request
	state    outcome.RequestState
	approval *approval // set if the call is approved
}

// checkNotDenied returns a denial with the given code if the call's request was rejected or has expired.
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

// loadCallState returns a call's approval request and its state at now, taking into account whether its approval is
// still valid. It returns the zero value if there is no request, or if it is gone: its approval has expired, or a day
// has passed since it was denied.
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
			loaded.ApprovedMillis = 0 // the signer lost the right to approve, so someone else must decide
		case loaded.approval.isExpired(now):
			return callState{}, nil
		}
	}

	// Compute the state again, because the approval may just have been dropped.
	loaded.state = loaded.stateAt(now)
	if loaded.state == requestGone {
		return callState{}, nil
	}
	return loaded, nil
}

// loadApprovalFor returns the approval that was granted for a request, or nil if it is missing or its signer is no
// longer authorized.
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

// requestTimeoutMillis returns how long a call's request stays pending: the shortest timeout among the rules that
// require approval, or a day if there are none.
func requestTimeoutMillis(call *toolcall.Call) int64 {
	if len(call.ApprovalRules) == 0 {
		return effect.Day.Millis()
	}

	shortest := call.ApprovalRules[0].WaitMillis()
	for _, rule := range call.ApprovalRules {
		shortest = min(shortest, rule.WaitMillis())
	}
	return shortest
}

// NewRequest is a request that is not stored yet. [RequireApproval] cannot store it, because a denial discards the
// transaction.
type NewRequest struct {
	request      request
	obsoleteKeys [][]byte // keys of the account's requests that are gone
}

// RequireApproval denies a call that requires approval, so the error is never nil. If the call creates a new approval
// request or replaces an earlier one, it also returns that request. The caller stores it with [SaveRequest], because
// the denial rolls back the transaction.
func RequireApproval(ex *module.Exec, attempt *Attempt) (added *NewRequest, err error) {
	call := attempt.Call
	denial := module.Deny(pci.RejectFateViolation, outcome.ReasonApprovalNeeded)

	// Store no request if the proof makes none, or if the denial undoes the sender's self-registration.
	if call.Request == nil || attempt.Sender.SelfRegistering {
		return nil, denial
	}

	earlier, err := readerOf(ex).loadCallState(&attempt.Sender.Agent, *call.Request, ex.Now)
	if err != nil {
		return nil, err
	}

	// The ruling is the region's rule decision. It is nil if only a rule on the agent's machine requires approval.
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
		Entry:          ex.EntryIndex,
		Effects:        digestOfEffects(call.Effects),
		Terms:          termsDigest(attempt, attempt.action()),
		Binding:        attempt.binding(),
		Memory:         attempt.action() == action.MemoryStore,
		Rules:          call.ApprovalRuleNames(),
		Conversation:   call.Conversation,
		DeadlineMillis: ex.Now.LogMillis + requestTimeoutMillis(call),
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
		// The call's terms (tool, effects, amounts), input (Binding) or rules have changed, so an approval of the
		// earlier request would not cover it. Replace the request, without extending its deadline.
		if earlier.state == outcome.RequestPending {
			next.DeadlineMillis = min(next.DeadlineMillis, earlier.DeadlineMillis)
		}
		added = &NewRequest{request: next}
		attempt.Outcome.Ends = earlier.Entry
	default:
		next = earlier.request // a retry, or the same call from another instance
	}

	ruling.Request = next.Entry
	ruling.Expires = outcome.Time(ex.Now.ClockAt(next.DeadlineMillis))
	return added, denial
}

// SaveRequest stores the approval request that [RequireApproval] returned, and deletes the agent's obsolete ones. Call
// it after the denial was rolled back, once it is certain that the proof gets a ledger entry.
func SaveRequest(ex *module.Exec, agent *registry.Agent, added *NewRequest) error {
	for _, key := range added.obsoleteKeys {
		ex.Tx.Delete(key)
	}

	// The new request also ends any earlier approval of its call.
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

// checkRequestLimits denies a new approval request if the agent or the conversation, which may be "", has too many. The
// limit per conversation keeps one user from using up that of an agent that serves many. It also returns the keys of
// the agent's requests that are gone (no longer pending, approved or denied), for the caller to delete.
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

// ForgetAccount deletes the requests and approvals of an account, which is an agent and its instances, after it was
// revoked. Its name can be reused, and the next agent with that name must not inherit them.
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

// Sweepers returns the garbage collectors of approval requests, idempotency keys and spent approvals.
func Sweepers() []module.Sweeper {
	return []module.Sweeper{
		{Prefix: stateRequest, Sweep: sweepRequest},
		{Prefix: stateKeyedCall, Sweep: sweepKeyedCall},
		{Prefix: stateSignatures, Sweep: sweepSignatures},
		{Prefix: stateSpentApproval, Sweep: sweepSpentApproval},
	}
}

// sweepRequest deletes an approval request that is no longer pending, approved or denied, once its entry is before the
// horizon. Like all sweepers, it writes to [module.Exec.ParentTx], because it is not part of any proof's changes.
func sweepRequest(ex *module.Exec, id string) error {
	return kv.DeleteIf(ex.ParentTx, stateRequest.Key(id), func(req *request) bool {
		return req.Entry < ex.Now.HorizonIndex && req.stateAt(ex.Now) == requestGone
	})
}
