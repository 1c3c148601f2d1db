package approval

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/internal/redact"
	"github.com/bizra/bizra/agent/outbox"
	"github.com/bizra/bizra/agent/record"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/governance/fate"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
)

// A held call does not block: it is denied, and the agent retries it. Its first attempt is recorded as a request, which
// the outbox submits to the region's inbox. Later attempts, on any instance, only read the state of that request. On a
// workstation, the first attempt in each further session is also recorded as a denial.

// requestRetryDelay is the time before a request that the region has rejected is sent again. Each try adds an entry.
const requestRetryDelay = 30 * time.Second

// NewRequest returns the request that a person would have to approve for an attempt. It has no agent and no ID yet.
func (m *Manager) NewRequest(att *record.Attempt) *Request {
	request := &Request{
		At:           att.Line.At,
		Conversation: att.Call.Owner().Approvals,
		Project:      att.Line.Project,
		Dir:          att.Line.Dir,
		Tool:         att.Call.Tool,
		ToolVersion:  toolVersion(att),
		Input:        att.Call.Input,
		Text:         att.Call.Input.AppendCanonical(nil),
		Effects:      att.Ruling.Effects,
		Repeat:       att.Ruling.KeylessRepeat != nil,
		Disclosed:    m.settings.IsStandalone() || att.Ruling.ApproverTeam() != "",
	}
	if att.Ruling.IgnoresScope {
		request.Conversation = ""
	}
	if att.Call.User != "" {
		request.User = homefile.KeyOf(att.Call.User)
	}

	// If the region remembers the idempotency key, the request covers that key and the input in its keyed form.
	if repeat := att.Ruling.Repeat; repeat != nil {
		request.Key = att.RegionKey()
		request.Input = att.Call.KeyedInput()
		request.Text = request.Input.AppendCanonical(nil)
		request.Disclosed = request.Disclosed || repeat.ApproverTeam() != ""
	}
	if sent := &att.Ruling.Sent; sent.Input != "" {
		request.Sent = SentInput{Attached: true, Masked: sent.Masked, Directories: sent.Directories}
		// An approver can decide by the input alone, but only the request's text marks a repeat.
		request.Disclosed = request.Disclosed || request.Repeat
	}
	if len(att.Call.Context.Fields()) > 0 {
		request.Context = att.Call.Context.AppendCanonical(nil)
	}

	// Instances may be started in different directories, and must still derive the same call ID.
	if m.settings.IsStandalone() && att.Call.IgnoresDir() {
		request.Project = ""
		request.Dir = ""
		request.Sent.Directories = ""
	}
	return request
}

// toolVersion returns [Request.ToolVersion]. An undeclared tool has one, so that its standing approval covers no other.
func toolVersion(att *record.Attempt) string {
	version := att.Call.ToolVersion()
	if version == "" && effect.LabelsOf(att.Ruling.Effects).Has(string(effect.Undeclared)) {
		return homefile.ShortDigest([]byte(att.Call.Tool))
	}
	return version
}

// identifyRequest builds the inquiry's request, computes its call ID, and loads its note. It does not contact the
// region.
func (q *Inquiry) identifyRequest() {
	home := q.gate.home
	requests := q.gate.requests
	request := requests.NewRequest(q.att)
	q.sessionKey = home.KeyedDigest("asker", fmt.Sprintf("%x %s", requests.Fingerprint(request), q.att.Call.Session))

	// Within one session, two integrations may have different names for the agent. The call is held under the first
	// name, unless a rule tells agents apart.
	var agentName string
	_ = home.Store.View(func(tx *store.Tx) { agentName = tx.Response(q.sessionKey).Summary }) // storing fails later
	if agentName == "" || slices.ContainsFunc(q.att.Ruling.RegionalRules(), settings.DependsOnAgent) {
		agentName = q.att.Call.Agent
	}

	request.AgentID = home.AgentID(agentName)
	requests.Identify(request)
	q.request = request
	q.note = requests.Note(request)
}

// Track replaces [Inquiry.Resolve] for a caller that has identified the request, and that spends its approval itself.
// If a rule may require approval, Track reads the request's state from the region.
func (q *Inquiry) Track(ctx context.Context, request *Request) {
	q.request = request
	if q.att.Ruling.MayNeedApproval() {
		q.note = q.gate.requests.Note(request)
		q.Refresh(ctx)
	}
}

// Refresh reads the state of the request from the region. It does nothing more once the region has failed to respond.
func (q *Inquiry) Refresh(ctx context.Context) {
	// Complete a withdrawal that failed earlier, so that the call cannot use the withdrawn approval.
	if q.note.Withdrawn {
		q.regionErr = q.gate.requests.Withdraw(ctx, q.request)
	}
	if q.regionErr == nil && q.request.Call != "" {
		q.regionRequest, q.regionErr = q.gate.requests.State(ctx, q.request)
	}
}

// HasRequest reports whether the region has a request for the call, in any state. It stores nothing.
func (q *Inquiry) HasRequest(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, StandingTimeout)
	defer cancel()

	q.identifyRequest()
	known, _ := q.gate.requests.State(ctx, q.request) // an unresponsive region stops the call later
	return known.State != ""
}

// State returns the request's state as last read from the region, such as [outcome.RequestApproved], or "".
func (q *Inquiry) State() outcome.RequestState { return q.regionRequest.State }

// RequestRecord returns the log ID of the attempt that made the request, which may be an earlier attempt.
func (q *Inquiry) RequestRecord() string { return q.gate.requests.Note(q.request).Record }

// spendApprovalOrHold allows the call if its request is approved and the region lets it spend that approval. Otherwise
// it holds or denies the call.
func (q *Inquiry) spendApprovalOrHold(ctx context.Context) (Response, error) {
	// A check-only call must spend nothing. It gets here if the approval has arrived after its forecast.
	if q.regionRequest.State != outcome.RequestApproved || q.att.Call.CheckOnly {
		return q.holdForApproval("")
	}

	q.att.Pending.Agent = q.request.AgentID
	proof := q.submitAhead(ctx, q.request.Call, outcome.ApprovalSigned)
	switch {
	case q.att.Pending.InLedger():
		if q.regionRequest.Once {
			_ = q.gate.requests.DeleteCopy(q.request) // it expires in any case
		}
		return Response{Verdict: effect.Allow}, nil
	case q.regionErr != nil:
		return q.holdForApproval(" " + approvalInDoubt)
	case outcome.LacksApproval(proof.Reason):
		// Usually another instance has spent it first. This attempt would be a second run, so it needs a new approval.
		why := withPeriod(proof.Message)
		return q.holdForApproval(" This call was approved, but the region rejected the approval: " + why)
	}
	return q.denyRejectedStep(&proof), nil
}

// holdForApproval denies a call until a person approves it, and prepares the attempt to record its request. If nobody
// can approve the call, the denial is final. remark is appended to the reason.
func (q *Inquiry) holdForApproval(remark string) (Response, error) {
	// Such a call gets no request while the region is not responding; see [Inquiry.denyUnconfirmed].
	if q.regionErr != nil && q.att.WriteAhead {
		return q.denyUnconfirmed(), nil
	}

	requests := q.gate.requests
	request := q.request
	if why := q.explainFinalDenial(); why != "" {
		// The approver may be on another machine, so log the rejection here. While the local copy exists, this
		// machine's log still shows the call as pending.
		_, copyErr := requests.PendingCall(request.Call)
		if copyErr == nil && q.regionRequest.State == outcome.RequestRejected {
			requests.LogDecision(request, q.regionRequest.Approver, q.regionRequest.ApprovedBy, false)
		}

		_ = requests.DeleteCopy(request) // it expires in any case
		return q.denyWithReason(why), nil
	}

	att := q.att
	request.Rule = att.Ruling.Rule
	request.Origins = att.Ruling.ExplainRating()
	request.ExpiresAt = time.Now().Add(att.Ruling.LongestWait())
	if err := requests.SaveCopy(request); err != nil {
		return Response{}, err
	}

	att.Awaits = heldRequest{q}
	att.Pending.Agent = request.AgentID
	att.Line.PendingID = request.ID
	att.Line.Awaits = request.Call

	if q.regionErr != nil && !q.gate.home.IsLocal() {
		remark += " " + q.explainRegionErr()
	}
	q.remark = remark

	// A request in any other state is about to be replaced, and [Inquiry.Deliver] learns the entry of the new one.
	if q.regionRequest.State != outcome.RequestPending {
		return q.pendingResponse(0), nil
	}
	return q.pendingResponse(q.regionRequest.Entry), nil
}

// pendingResponse returns the denial of a held call. entry is the index of its request's ledger entry, or 0 if the
// region has not confirmed the request, whose approval ID is then incomplete.
func (q *Inquiry) pendingResponse(entry int64) Response {
	name := wire.RequestName(q.request.Call, entry)
	whoApproves, advice := q.approvalInstructions(name, entry != 0)
	reason := q.att.Ruling.Reason()

	// This machine's rules may have held the call before the region recognized it as a repeat.
	repeat := q.att.Ruling.Repeat
	if repeat != nil && q.regionRequest.Repeats != 0 && q.att.Ruling.Rule != repeat.Name {
		reason += " " + repeat.Message
	}
	reason += q.remark + whoApproves
	return Response{Verdict: effect.Deny, Approval: name, Reason: reason, Advice: advice}
}

// explainRegionErr describes q.regionErr for the agent. It omits the details of network errors, because an agent cannot
// act on them.
func (q *Inquiry) explainRegionErr() string {
	problem, hasResponded := errors.AsType[*wire.Problem](q.regionErr)
	if hasResponded && problem.Status < http.StatusInternalServerError {
		return "The region responded: " + withPeriod(redact.OneLine(problem.Detail, redact.QuoteBytesMax))
	}

	// A receipt can leave a proof undecided too, for example at the agent's quota.
	if refusal, hasCode := errors.AsType[*pci.Reject](q.regionErr); hasCode && !hasResponded {
		return "The region responded: " + withPeriod(redact.OneLine(refusal.Error(), redact.QuoteBytesMax))
	}
	return "The region is not responding. Try again later."
}

// explainFinalDenial says why the call cannot be approved now, so that holding it would not help. It returns "" if it
// can be.
func (q *Inquiry) explainFinalDenial() string {
	const final = " Do not retry: the call is denied until %v."
	switch {
	case q.request.Call == "":
		return fmt.Sprintf("Calls larger than %d bytes can't be approved. Split this call into smaller ones.",
			ReadableMax)
	case q.regionRequest.State == outcome.RequestRejected && q.regionRequest.Reason != "":
		return fmt.Sprintf("An approver rejected this call: %q."+final, q.regionRequest.Reason, q.regionRequest.Until)
	case q.regionRequest.State == outcome.RequestRejected:
		return fmt.Sprintf("An approver rejected this call."+final, q.regionRequest.Until)
	case q.regionRequest.State == outcome.RequestExpired:
		return fmt.Sprintf("The approval request for this call expired."+final, q.regionRequest.Until)
	// The region has just rejected the request itself; see [requestRetryDelay].
	case q.regionRequest.State == "" && q.note.Refusal != "" && time.Since(q.note.At).Abs() < requestRetryDelay:
		return explainRejectedRequest(q.note.Refusal)
	}
	return ""
}

func explainRejectedRequest(refusal string) string {
	return "The region rejected the approval request for this call: " + withPeriod(refusal)
}

// approvalInstructions returns a sentence about who can approve the call, unless that is the user, and advice for the
// agent. name is the approval ID, or only its prefix if the region has not confirmed the request.
func (q *Inquiry) approvalInstructions(name string, isConfirmed bool) (whoApproves, advice string) {
	const repeatLater = "Tell the user, and retry the same call later."

	command := "`bizra approve " + name + "`"
	if !isConfirmed {
		command = "`bizra approve`"
		whoApproves = " The ID of its request will begin with " + name + "."
		name = ""
	}

	if team := q.att.Ruling.ApproverTeam(); team != "" {
		whoApproves += " The call is pending until team " + team + " approves it with " + command + "."
		return whoApproves, repeatLater
	}
	if q.gate.home.IsStandalone() {
		return whoApproves + " The call is pending until an approver runs " + command + ".", repeatLater
	}
	if q.gate.home.IsLocal() {
		return whoApproves + " Calls can't be approved in local mode.",
			"Ask the user to run `bizra up` and " + command + " in a terminal, then retry the same call."
	}

	advice = "Ask the user to run " + command + " in a terminal, then retry the same call."
	return whoApproves, strings.TrimSpace(advice + " " + q.standingHint(name))
}

// heldRequest is the [record.ApprovalRequest] of an inquiry whose call is held.
type heldRequest struct{ *Inquiry }

// IsSent reports whether the request is in the region or on its way there, so that it need not be queued.
func (h heldRequest) IsSent(tx *store.Tx) bool {
	switch {
	case h.regionRequest.State != "" || h.note.Queued:
		return true
	// The region cannot say whether it has the request, but an earlier attempt has made one.
	case h.regionErr != nil && h.note.Record != "":
		return true
	}

	// A concurrent attempt may have queued the request since this one read the note.
	anotherWasFaster := tx.RequestNote(h.request.Call).Record != h.note.Record
	return anotherWasFaster
}

// AddSession notes that the call is held in the attempt's session. It reports whether the attempt needs a record,
// because it is the first one there.
func (h heldRequest) AddSession(tx *store.Tx) bool {
	// A step without a receipt may be in the ledger, and would contradict the attempt's line.
	if !h.recordsSessions || h.inDoubtSession != "" {
		return false
	}

	note := h.sessionNote(tx.RequestNote(h.request.Call).Record)
	if tx.Response(h.sessionKey) == note {
		return false
	}

	tx.PutResponse(h.sessionKey, note)
	return true
}

// sessionNote returns what is stored under a session's key: the agent name under which the call is held, and logID, the
// log ID of its request.
func (h heldRequest) sessionNote(logID string) store.Response {
	_, agentName, _ := strings.Cut(h.request.AgentID, ".")
	return store.Response{Record: logID, Summary: agentName}
}

// Queue notes that the request is in the outbox, and returns its call ID and its step. denied is the call's first step.
func (h heldRequest) Queue(tx *store.Tx, denied outbox.StepData) (id string, step store.Step) {
	id = h.request.Call
	line := h.att.Line
	withdrawn := tx.RequestNote(id).Withdrawn
	tx.PutRequestNote(id, store.RequestNote{Record: line.ID, At: time.Now(), Queued: true, Withdrawn: withdrawn})

	tx.PutResponse(h.sessionKey, h.sessionNote(line.ID))
	// See [Inquiry.EndBreakerRequest].
	if h.att.Ruling.Rule == fate.BreakerRule().Name {
		tx.PutResponse(breakerWaitKey, store.Response{Summary: line.At})
	}
	return id, h.request.Step(denied)
}

// Deliver submits a stored denial to the region. For a new request, it waits briefly for the ledger entry, whose index
// completes the approval ID. If isChanged is true, final replaces the earlier denial: it has the complete ID, or says
// why the region rejected the request.
func (q *Inquiry) Deliver(ctx context.Context) (final Response, isChanged bool) {
	sender := q.gate.home.Outbox()
	// There is no entry to wait for: the call is not held, the region is not responding, or it has the request already.
	if q.att.Awaits == nil || q.regionErr != nil || q.regionRequest.State == outcome.RequestPending {
		_ = sender.SubmitNow(ctx) // `bizra status` shows unsent items
		return Response{}, false
	}

	note := sender.DeliverRequest(ctx, q.request.Call)
	if note.Refusal == "" {
		if q.request.Key != "" {
			q.Refresh(ctx) // only the request says whether the call is a repeat
		}
		return q.pendingResponse(note.Entry), true
	}

	_ = q.gate.requests.DeleteCopy(q.request) // it expires in any case
	reason := q.att.Ruling.Reason() + " " + explainRejectedRequest(note.Refusal)
	return Response{Verdict: effect.Deny, Reason: reason}, true
}

// Hold denies the call of [Inquiry.Track] until a person approves it, and records the request. If nobody can approve
// it, the response has no approval ID.
func (q *Inquiry) Hold(ctx context.Context) (Response, error) {
	denial, err := q.holdForApproval("")
	if err != nil || q.att.Awaits == nil {
		return denial, err
	}
	return q.storeAndDeliver(ctx, denial)
}

// storeAndDeliver stores a denial, submits it to the region, and returns the final response. It is for calls that no
// integration retries by ID, such as a memory.
func (q *Inquiry) storeAndDeliver(ctx context.Context, denial Response) (Response, error) {
	if err := q.gate.recorder.Store(ctx, q.att, effect.Deny); err != nil {
		return denial, err
	}
	if final, isChanged := q.Deliver(ctx); isChanged {
		return final, nil
	}
	return denial, nil
}

// Withdraw ends the call's request and its approval, if the call can have any.
func (q *Inquiry) Withdraw(ctx context.Context) error {
	if !q.att.Ruling.MayNeedApproval() {
		return nil
	}

	q.identifyRequest()
	if q.request.Call == "" {
		return nil
	}
	return q.gate.requests.Withdraw(ctx, q.request)
}

// endPendingRequest ends the pending request of a call that runs without that approval, so that nobody approves a
// second run.
func (q *Inquiry) endPendingRequest(ctx context.Context) {
	if q.regionRequest.State == outcome.RequestPending {
		_ = q.gate.requests.EndRequest(ctx, q.request) // it expires in any case
	}
}

// breakerWaitKey is the store key of the time at which the circuit breaker last held a call.
const breakerWaitKey = "breaker wait"

// EndBreakerRequest replaces [Inquiry.Resolve] for a call that no rule holds. If the call requested approval while the
// circuit breaker was open, it ends that request, so that nobody approves a second run.
func (q *Inquiry) EndBreakerRequest(ctx context.Context) {
	// Identifying a request is too costly for every call, so do it only if the breaker has held one recently.
	var last string
	_ = q.gate.home.Store.View(func(tx *store.Tx) { // after an error, the attempt fails later
		last = tx.Response(breakerWaitKey).Summary
	})
	asked, err := time.Parse(store.TimeLayout, last)
	if err != nil || time.Since(asked) > q.att.Ruling.LongestWait() {
		return
	}

	q.identifyRequest()
	if q.note.Record == "" {
		return
	}

	ctx, cancel := context.WithTimeout(ctx, StandingTimeout)
	defer cancel()

	q.Refresh(ctx)
	q.endPendingRequest(ctx)
}
