package approvals

import (
	"cmp"
	"encoding/hex"
	"errors"
	"fmt"
	"strings"

	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/fsm/registry"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/fsm/toolcall"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/memory"
	"github.com/bizra/bizra/protocol/merkle"
	"github.com/bizra/bizra/protocol/outcome"
)

// View reads requests and approvals in one state. Any goroutine may use it.
type View struct {
	reader
	latest    module.Time
	readEntry func(index int64) (*entry.Entry, error)
}

// NewView returns a view of the requests and approvals in a state.
func NewView(at module.Snapshot) View {
	view := View{reader: reader{state: at.State, region: at.Region}, latest: at.Latest, readEntry: at.Entry}
	if at.Policy != nil {
		view.rules = at.Policy.Rules
	}
	return view
}

// Approval is a person's approval of one call of an agent.
type Approval struct {
	Call        [32]byte
	AgentID     string
	Approver    string          // agent_id of the signer
	Rule        string          // of a standing approval, which has no effects and does not expire
	Effects     []effect.Effect // nil if the entry that granted it is pruned
	UntilMillis int64           // when it expires, by the leader's clock
	Once        bool            // valid for one transition
	Granted     int64           // index of the entry that granted it
	Spent       int64           // index of the entry that used it up or ended it; 0 if none did
}

// List lists the approvals of an agent's calls, oldest first, with those that are spent or have expired. It omits those
// whose signer could no longer grant them.
func (v View) List(agentID string) ([]Approval, error) {
	agent, found, err := registry.LoadAgent(v.state, agentID)
	if err != nil || !found {
		return nil, err
	}

	stored, err := v.loadAuthorized(&agent)
	if err != nil {
		return nil, err
	}
	list := make([]Approval, 0, len(stored.List))
	for i := range stored.List {
		granted := &stored.List[i]
		item := Approval{
			Call: granted.Call, AgentID: agentID, Approver: granted.Approver, UntilMillis: granted.UntilMillis,
			Once: granted.Once, Granted: granted.Granted, Spent: granted.Spent,
		}

		// A standing approval covers one rule instead of one call.
		if granted.isStanding() {
			item.Rule = granted.Rules[0]
		}

		// The state has only a digest of the effects, so read them from the entry, unless that is pruned.
		e, err := v.readProofEntry(granted.Granted)
		if err == nil {
			item.Effects = effect.ReadUnion(pci.ReadObject(e.Envelope.Payload.Data))
		} else if !errors.Is(err, merkle.ErrPruned) {
			return nil, fmt.Errorf("approval %x of agent %q: %w", granted.Call, agentID, err)
		}
		list = append(list, item)
	}
	return list, nil
}

// Request is a call that has requested a person's approval. Times are Unix milliseconds, by the leader's clock.
type Request struct {
	Call        [32]byte
	State       outcome.RequestState
	UntilMillis int64 // when that state ends
	Entry       int64 // index of the request's entry
	AskedMillis int64
	Agent       *registry.Agent // the instance that sent the request
	Session     string

	Conversation string // its tag, or ""

	Retries, Repeats int64    // see [outcome.Details]
	RepeatedKey      [32]byte // of a repeat: digest of the attachment with its idempotency key

	Tool    string
	Effects []effect.Effect
	Amounts map[string]int64 // in millionths
	Memory  *memory.Store    // nil for a transition
	Text    [32]byte         // digest of the attachment of Entry
	Data    pci.Value        // payload.data of a call whose input the region received; otherwise null

	Rules   []string // names of the rules that require approval
	Message string   // of these rules
	By      []string // who may approve now, sorted; see [effect.Rule.By]

	// These are set only if several people must sign.
	Signed  []outcome.Signature // the valid signatures so far
	Missing []string            // one value of By for each signature that is still needed

	Approver   string // agent_id of who approved or rejected the call
	ApprovedBy string // its owner, or an operator's name
	Decided    int64  // index of the entry that did
	Once       bool
	Reason     string   // of a rejection, if it is in that entry
	ReasonText [32]byte // or else the digest of its attachment; zero without a reason
}

// Request returns the approval request of a call of an agent or its instances, as of the clock time nowMillis. It
// returns [store.ErrNotFound] if there is none, or if it is no longer pending, approved or denied.
func (v View) Request(agentID string, call [32]byte, nowMillis int64) (*Request, error) {
	agent, err := registry.NewView(v.state).Agent(agentID)
	if err != nil {
		return nil, err
	}

	now := v.latest.Next(nowMillis)
	state, err := v.loadCallState(agent, call, now)
	if err != nil {
		return nil, err
	}
	if state.state == requestGone {
		// A retry must find the approval that its first attempt has spent. No list shows it.
		spent, err := v.loadSpentApproval(agent, call, nil, now)
		if spent == nil {
			return nil, cmp.Or(err, fmt.Errorf("request of call %x: %w", call, store.ErrNotFound))
		}
		state = callState{request: spent.Request, state: outcome.RequestApproved, approval: &spent.Approval}
	}
	return v.describeRequest(&state, now)
}

// State returns the state of a call's request at a time, or "" if it has none. It reads no entry.
func (v View) State(agent *registry.Agent, call [32]byte, nowMillis int64) (outcome.RequestState, error) {
	loaded, err := v.loadCallState(agent, call, v.latest.Next(nowMillis))
	return loaded.state, err
}

// RequestFilter selects requests. An empty field does not restrict the result.
type RequestFilter struct {
	After    string    // where the previous page ended
	Approver *[32]byte // a key that may approve the call
	Decider  *[32]byte // a key that may approve or reject it
	State    outcome.RequestState
	Call     string // a prefix of the call's ID, in hexadecimal
}

// requestScanMax bounds the work for one page of requests, in records.
const requestScanMax = 4096

// Requests lists at most countMax approval requests with their states at nowMillis. next is [RequestFilter.After] for
// the next page, and "" on the last. A page can be empty although more follow.
func (v View) Requests(filter RequestFilter, nowMillis int64, countMax int) (page []Request, next string, err error) {
	now := v.latest.Next(nowMillis)
	prefix, upper := stateRequest.Range()
	scanned := 0
	last := ""
	err = v.state.Scan(stateRequest.After(filter.After), upper, func(key, value []byte) error {
		if len(page) >= countMax || scanned >= requestScanMax {
			next = last
			return store.ErrStopScan
		}
		scanned++
		last = string(key[len(prefix):])

		var stored request
		if err := kv.Unmarshal(value, &stored); err != nil {
			return fmt.Errorf("decode state %q: %w", key, err)
		}
		state, selected, err := v.selectRequest(&stored, &filter, now)
		if err != nil || !selected {
			return err
		}

		described, err := v.describeRequest(&state, now)
		if err == nil {
			page = append(page, *described)
		}
		return err
	})
	return page, next, err
}

// selectRequest reports whether a stored approval request matches filter, and returns its current state. It skips
// requests that are gone (no longer pending, approved or denied), and those of revoked agents. It reads no ledger
// entry.
func (v View) selectRequest(stored *request, filter *RequestFilter, now module.Time) (callState, bool, error) {
	if stored.stateAt(now) == requestGone || !strings.HasPrefix(hex.EncodeToString(stored.Call[:]), filter.Call) {
		return callState{}, false, nil
	}

	agent, err := registry.NewView(v.state).Agent(stored.Agent)
	if err != nil {
		return callState{}, false, err
	}

	// Removing an operator revokes the agents that it admitted without visiting them, so their requests are still in
	// the state (docs/design/reasons.md#a-removal-visits-no-grant).
	if ended, err := registry.NewView(v.state).AccountEnded(agent); err != nil || ended {
		return callState{}, false, err
	}
	if filter.Approver != nil {
		if may, err := v.MayApprove(*filter.Approver, agent, stored.Rules, now.ClockMillis); err != nil || !may {
			return callState{}, false, err
		}
	}
	if filter.Decider != nil {
		if may, err := v.MayDecide(*filter.Decider, agent, stored.Rules, now.ClockMillis); err != nil || !may {
			return callState{}, false, err
		}
	}

	// If the request turns out to be gone, the state is zero, and its Entry differs.
	state, err := v.loadCallState(agent, stored.Call, now)
	inState := filter.State == "" || filter.State == state.state
	return state, state.Entry == stored.Entry && inState, err
}

// MayApprove reports whether a key could approve a call of agent that requires approval under the named rules. Only
// operators and active approvers can.
func (v View) MayApprove(key [32]byte, agent *registry.Agent, rules []string, nowMillis int64) (bool, error) {
	signer := registry.Sender{Operator: v.region.IsOperator(key)}
	if !signer.Operator {
		approver, err := registry.NewView(v.state).AgentByKey(key)
		if errors.Is(err, store.ErrNotFound) {
			return false, nil
		}
		if err != nil || !approver.DecidesWith(key, nowMillis) {
			return false, err
		}
		signer.Agent = *approver
	}
	return checkMayTakeSeat(&signer, agent, v.seatsOf(rules)) == nil, nil
}

// MayDecide is like [View.MayApprove], but also true for a key that could only reject the call; see [End].
func (v View) MayDecide(key [32]byte, agent *registry.Agent, rules []string, nowMillis int64) (bool, error) {
	// Whoever could approve the call if no rule specified an approver (nil) may always reject it.
	if mayReject, err := v.MayApprove(key, agent, nil, nowMillis); err != nil || mayReject {
		return mayReject, err
	}
	return v.MayApprove(key, agent, rules, nowMillis)
}

// LatestRequest returns the index of the last entry that created a request, or 0. It is a cheap way to detect new
// requests.
func (v View) LatestRequest() (index int64, err error) {
	_, err = kv.Load(v.state, stateLatestRequest.Key(""), &index)
	return index, err
}

// describeRequest returns the public form of an approval request, completed from its ledger entries and the active
// rules. It converts deadlines from log time, the ledger's monotonic clock, to the leader's clock.
func (v View) describeRequest(call *callState, now module.Time) (*Request, error) {
	agent, err := registry.NewView(v.state).Agent(call.Agent)
	if err != nil {
		return nil, err
	}

	described := &Request{
		Call: call.Call, State: call.state, Entry: call.Entry, Agent: agent,
		Rules: call.Rules, Message: toolcall.Messages(v.rules, call.Rules),
		By: v.requirementsOf(call.Rules), Conversation: call.Conversation,
	}

	// The request's entry may be pruned if the call was already decided. A pending request ends before its entry can be
	// pruned.
	recorded, err := v.readProofEntry(call.Entry)
	if err == nil {
		described.AskedMillis = recorded.ClockMillis()
		described.Retries = recorded.Outcome.Retries
		described.Repeats = recorded.Outcome.Repeats
		described.Session = recorded.Outcome.Session
		described.readTerms(recorded, call.Memory)
	} else if !errors.Is(err, merkle.ErrPruned) {
		return nil, err
	}

	if seats := v.seatsOf(call.Rules); len(seats) > 1 && isOpenRequest(call.state) {
		signed, err := v.loadUnexpiredSignatures(agent, call, now)
		if err != nil {
			return nil, err
		}
		if signed, described.Missing, err = v.fillSeats(seats, agent, signed); err != nil {
			return nil, err
		}
		described.Signed = listSignatures(signed, 0)
	}

	switch call.state {
	case outcome.RequestPending:
		described.UntilMillis = now.ClockAt(call.DeadlineMillis)
	case outcome.RequestApproved:
		described.UntilMillis = call.ApprovedMillis
		described.Approver = call.approval.Approver
		described.ApprovedBy = call.approval.ApprovedBy
		described.Decided = call.approval.Granted
		described.Once = call.approval.Once
	default: // rejected or expired, until the call may request approval again
		described.UntilMillis = now.ClockAt(call.DeadlineMillis + denialCooldownMillis)
	}
	if call.Rejected == 0 {
		return described, nil
	}

	rejection, err := v.readProofEntry(call.Rejected)
	if err != nil {
		return nil, err
	}
	described.readRejection(rejection)
	return described, nil
}

// readTerms fills in what an approver reviews: the call's tool, effects, amounts and input, from the ledger entry of
// its request. isMemory is true if the request is to store a memory instead of running a tool.
func (r *Request) readTerms(recorded *entry.Entry, isMemory bool) {
	data := pci.ReadObject(recorded.Envelope.Payload.Data)
	if isMemory {
		r.Memory = new(memory.ReadStore(data))
		r.Text = r.Memory.Text
		r.Tool = effect.MemoryTool
		r.Effects = memory.Effects(r.Memory.Scope)
		return
	}

	var call toolcall.Call
	call.Read(data)

	// The analysis is what the leader derived from the call's input. It may have amounts that the sender omitted.
	if recorded.Analysis != nil {
		call.AddAmounts(recorded.Analysis.Amounts)
	}
	if call.InputReceived(recorded.Analysis) {
		r.Data = recorded.Envelope.Payload.Data
	}
	if r.Repeats != 0 {
		r.RepeatedKey = *call.Key
	}

	// A call's ID is the digest of the off-ledger text that the approver reads.
	r.Text = r.Call
	r.Tool = call.Tool
	r.Effects = recorded.Effects()
	r.Amounts = map[string]int64{}
	for _, given := range call.Amounts {
		r.Amounts[given.Argument] = given.Millionths
	}
}

// readRejection fills in who rejected the call and why, from the entry of approval.end.
func (r *Request) readRejection(recorded *entry.Entry) {
	r.Approver = recorded.Envelope.Sender.AgentID
	r.Decided = recorded.Index
	r.ApprovedBy = recorded.DecidedBy()

	// The reason is either inline, or the digest of an attachment that is stored outside the ledger.
	reason := recorded.Envelope.Payload.Data.At("reason")
	if digest, isDigest := attachment.ParseDigest(reason); isDigest {
		r.ReasonText = digest.SHA256
	} else {
		r.Reason = reason.String()
	}
}

// readProofEntry returns the entry at index, which must contain a proof. Otherwise it returns [kv.ErrDiverged].
func (v View) readProofEntry(index int64) (*entry.Entry, error) {
	recorded, err := v.readEntry(index)
	if err == nil && recorded.Envelope == nil {
		err = fmt.Errorf("%w: entry %d contains no proof", kv.ErrDiverged, index)
	}
	return recorded, err
}
