package approval

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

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

// A call waits for a person by being denied and repeated. Its first attempt is recorded as a request, which the outbox
// brings to the region's inbox. Later attempts only read the state of that request, on whichever instance they are
// made. On a workstation, the first of them in each further session is recorded as a denial.

// requestRetryDelay is how long a request is not sent again after the region has refused it. Each try adds an entry.
const requestRetryDelay = 30 * time.Second

// NewRequest returns what a person would have to approve. It has no agent and no id yet.
func (m *Manager) NewRequest(att *record.Attempt) *Request {
	request := &Request{
		At:           att.Line.At,
		Conversation: att.Call.Conversation,
		Project:      att.Line.Project,
		Dir:          att.Line.Dir,
		Tool:         att.Call.Tool,
		ToolVersion:  att.Call.ToolVersion(),
		Input:        att.Call.Input,
		Text:         att.Call.Input.AppendCanonical(nil),
		Effects:      att.Ruling.Effects,
		Disclosed:    m.settings.IsStandalone() || att.Ruling.ApproverTeam() != "",
	}
	if repeat := att.Ruling.Repeat; repeat != nil {
		request.Key = att.Call.Key
		request.Input = att.Call.KeyedInput()
		request.Text = request.Input.AppendCanonical(nil)
		request.Disclosed = request.Disclosed || repeat.ApproverTeam() != ""
	}
	if sent := &att.Ruling.Sent; sent.Input != "" {
		request.Sent = SentInput{Attached: true, Masked: sent.Masked, Directories: sent.Directories}
	}
	if len(att.Call.Context.Fields()) > 0 {
		request.Context = att.Call.Context.AppendCanonical(nil)
	}

	// Instances may be started in different directories.
	if m.settings.IsStandalone() && att.Call.IgnoresDir() {
		request.Project = ""
		request.Dir = ""
		request.Sent.Directories = ""
	}
	return request
}

// identifyRequest gives the inquiry its request. It does not ask the region.
func (q *Inquiry) identifyRequest() {
	home := q.gate.home
	requests := q.gate.requests
	request := requests.NewRequest(q.att)
	q.sessionKey = home.KeyedDigest("asker", fmt.Sprintf("%x %s", requests.Fingerprint(request), q.att.Call.Session))

	// Within one session, two integrations may have different names for the agent. The call waits under the first,
	// unless a rule tells agents apart.
	var agentName string
	_ = home.Store.View(func(tx *store.Tx) { agentName = tx.Response(q.sessionKey).Summary }) // the attempt fails later
	if agentName == "" || slices.ContainsFunc(q.att.Ruling.RegionalRules(), settings.DependsOnAgent) {
		agentName = q.att.Call.Agent
	}

	request.AgentID = home.AgentID(agentName)
	requests.Identify(request)
	q.request = request
	q.note = requests.Note(request)
}

// Track takes the place of [Inquiry.Resolve] for a caller that has identified the request, and that uses its approval
// itself. If a rule may require an approval, Track reads the request's state from the region.
func (q *Inquiry) Track(ctx context.Context, request *Request) {
	q.request = request
	if q.att.Ruling.MayNeedApproval() {
		q.note = q.gate.requests.Note(request)
		q.Refresh(ctx)
	}
}

// Refresh reads the state of the request from the region.
func (q *Inquiry) Refresh(ctx context.Context) {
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
	known, _ := q.gate.requests.State(ctx, q.request) // a silent region stops the call later
	return known.State != ""
}

// State returns what the region said last about the request, such as [outcome.RequestApproved], or "".
func (q *Inquiry) State() outcome.RequestState { return q.regionRequest.State }

// RequestRecord returns the id in the log of the attempt that made the request. That may be an earlier one.
func (q *Inquiry) RequestRecord() string { return q.gate.requests.Note(q.request).Record }

// spendApprovalOrHold decides about a call by the state of its request. It uses the approval, if there is one.
func (q *Inquiry) spendApprovalOrHold(ctx context.Context) (Response, error) {
	// A check gets here if the approval has arrived after its forecast.
	if q.regionRequest.State != outcome.RequestApproved || q.att.Call.CheckOnly {
		return q.holdForApproval("")
	}

	q.att.Pending.Agent = q.request.AgentID
	proof := q.submitAhead(ctx, q.request.Call, outcome.ApprovalSigned)
	switch {
	case q.att.Pending.InLedger():
		if q.regionRequest.Once {
			_ = q.gate.requests.DropCopy(q.request) // it expires in any case
		}
		return Response{Verdict: effect.Allow}, nil
	case q.regionErr != nil:
		return q.holdForApproval(" " + approvalInDoubt)
	case lacksApproval(&proof):
		// Usually another instance was faster. This attempt would be a second run, so it asks again.
		why := withPeriod(proof.Message)
		return q.holdForApproval(" This call was approved, but the region rejected the approval: " + why)
	}
	return q.denyRejectedStep(&proof), nil
}

// holdForApproval denies a call until a person approves it, or permanently if nobody can.
func (q *Inquiry) holdForApproval(remark string) (Response, error) {
	if q.regionErr != nil && q.att.WriteAhead {
		return q.denyUnconfirmed(), nil
	}

	requests := q.gate.requests
	request := q.request
	if why := q.explainFinalDenial(); why != "" {
		// The person may be on another machine. While the copy exists, this machine's log says that the call waits.
		_, copyErr := requests.PendingCall(request.Call)
		if copyErr == nil && q.regionRequest.State == outcome.RequestRejected {
			requests.LogDecision(request, q.regionRequest.Approver, false)
		}

		_ = requests.DropCopy(request) // it expires in any case
		return q.denyWithReason(why), nil
	}

	att := q.att
	request.Rule = att.Ruling.Rule
	request.Origins = att.Ruling.ExplainRating()
	request.ExpiresAt = time.Now().Add(att.Ruling.LongestWait())
	if err := requests.KeepCopy(request); err != nil {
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

// pendingResponse returns the denial of a call that waits for the request in an entry. That is 0 if the region has not
// confirmed the request, which then has no name yet.
func (q *Inquiry) pendingResponse(entry int64) Response {
	name := wire.RequestName(q.request.Call, entry)
	whoApproves, advice := q.approvalInstructions(name, entry != 0)
	reason := q.att.Ruling.Reason()

	// This machine's rules may have held the call before the region recognized it.
	if repeat := q.att.Ruling.Repeat; repeat != nil && q.regionRequest.Repeats != 0 && q.att.Ruling.Rule != repeat.Name {
		reason += " " + repeat.Message
	}
	reason += q.remark + whoApproves
	return Response{Verdict: effect.Deny, Approval: name, Reason: reason, Advice: advice}
}

// explainRegionErr puts q.silence into one sentence. It leaves out errors of the network, because an agent cannot act on
// them.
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

// explainFinalDenial says why waiting would not help a call, or returns "".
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
	case q.regionRequest.State == "" && q.note.Refusal != "" && time.Since(q.note.At).Abs() < requestRetryDelay:
		return explainRejectedRequest(q.note.Refusal)
	}
	return ""
}

func explainRejectedRequest(refusal string) string {
	return "The region rejected the approval request for this call: " + withPeriod(refusal)
}

// approvalInstructions says who can approve a call, unless that is the user, and what the agent must do.
func (q *Inquiry) approvalInstructions(name string, isConfirmed bool) (whoApproves, advice string) {
	const (
		elsewhere   = " The call is pending until %s runs %s."
		repeatLater = "Tell the user, and retry the same call later."
	)

	command := "`bizra approve " + name + "`"
	if !isConfirmed {
		command = "`bizra approve`"
		whoApproves = " The ID of its request will begin with " + name + "."
		name = ""
	}

	if team := q.att.Ruling.ApproverTeam(); team != "" {
		return whoApproves + fmt.Sprintf(elsewhere, "an approver from team "+team, command), repeatLater
	}
	if q.gate.home.IsStandalone() {
		return whoApproves + fmt.Sprintf(elsewhere, "an approver", command), repeatLater
	}
	if q.gate.home.IsLocal() {
		return whoApproves + " Calls can't be approved in local mode.",
			"Ask the user to run `bizra up` and " + command + " in a terminal, then retry the same call."
	}

	advice = "Ask the user to run " + command + " in a terminal, then retry the same call."
	return whoApproves, strings.TrimSpace(advice + " " + q.standingHint(name))
}

// heldRequest is the [record.ApprovalRequest] of an inquiry.
type heldRequest struct{ *Inquiry }

func (a heldRequest) IsSent(tx *store.Tx) bool {
	switch {
	case a.regionRequest.State != "" || a.note.Queued:
		return true
	case a.regionErr != nil && a.note.Record != "":
		return true
	}

	anotherWasFaster := tx.RequestNote(a.request.Call).Record != a.note.Record
	return anotherWasFaster
}

func (a heldRequest) AddSession(tx *store.Tx) bool {
	// A step without a receipt may be in the ledger, and would contradict the attempt's line.
	if !a.recordsSessions || a.inDoubtSession != "" {
		return false
	}

	note := a.sessionNote(tx.RequestNote(a.request.Call).Record)
	if tx.Response(a.sessionKey) == note {
		return false
	}

	tx.PutResponse(a.sessionKey, note)
	return true
}

// sessionNote says under which name a session waits, and for which request. logID is that request's id in the log.
func (a heldRequest) sessionNote(logID string) store.Response {
	_, agentName, _ := strings.Cut(a.request.AgentID, ".")
	return store.Response{Record: logID, Summary: agentName}
}

func (a heldRequest) Queue(tx *store.Tx, denied outbox.StepData) (id string, step store.Step) {
	id = a.request.Call
	line := a.att.Line
	withdrawn := tx.RequestNote(id).Withdrawn
	tx.PutRequestNote(id, store.RequestNote{Record: line.ID, At: time.Now(), Queued: true, Withdrawn: withdrawn})

	tx.PutResponse(a.sessionKey, a.sessionNote(line.ID))
	if a.att.Ruling.Rule == fate.BreakerRule().Name {
		tx.PutResponse(breakerWaitKey, store.Response{Summary: line.At})
	}
	return id, a.request.Step(denied)
}

// Deliver submits a stored denial. If that is a new request, it waits briefly for the region, whose entry completes the
// request's name. If isChanged, final replaces the first denial: it has that name, or says why the region refused.
func (q *Inquiry) Deliver(ctx context.Context) (final Response, isChanged bool) {
	sender := q.gate.home.Outbox()
	if q.att.Awaits == nil || q.regionErr != nil || q.regionRequest.State == outcome.RequestPending {
		_ = sender.SubmitNow(ctx) // `bizra status` shows waiting items
		return Response{}, false
	}

	note := sender.DeliverRequest(ctx, q.request.Call)
	if note.Refusal == "" {
		if q.request.Key != "" {
			q.Refresh(ctx) // only the request says whether the call is a repeat
		}
		return q.pendingResponse(note.Entry), true
	}

	_ = q.gate.requests.DropCopy(q.request) // it expires in any case
	return Response{Verdict: effect.Deny, Reason: q.att.Ruling.Reason() + " " + explainRejectedRequest(note.Refusal)}, true
}

// Hold denies the call of [Inquiry.Track] until a person approves it, and records the request. If nobody can approve
// it, the response has no id.
func (q *Inquiry) Hold(ctx context.Context) (Response, error) {
	denial, err := q.holdForApproval("")
	if err != nil || q.att.Awaits == nil {
		return denial, err
	}
	return q.storeAndDeliver(ctx, denial)
}

// storeAndDeliver records the denial of a call that no integration repeats by its id.
func (q *Inquiry) storeAndDeliver(ctx context.Context, denial Response) (Response, error) {
	if err := q.gate.recorder.Store(ctx, q.att, effect.Deny); err != nil {
		return denial, err
	}
	if final, isChanged := q.Deliver(ctx); isChanged {
		return final, nil
	}
	return denial, nil
}

// Withdraw ends the request and the approval of a call, if it can have any.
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

// endPendingRequest withdraws the request of a call that runs without its approval, so that nobody approves a second run.
func (q *Inquiry) endPendingRequest(ctx context.Context) {
	if q.regionRequest.State == outcome.RequestPending {
		_ = q.gate.requests.EndRequest(ctx, q.request) // it expires in any case
	}
}

// breakerWaitKey names the stored time at which a call last began to wait for the circuit breaker.
const breakerWaitKey = "breaker wait"

// EndBreakerWait takes the place of [Inquiry.Resolve] for a call that no rule holds. That call may have asked for an
// approval while the circuit breaker was open, and nobody should approve a second run.
func (q *Inquiry) EndBreakerWait(ctx context.Context) {
	// Identifying a request is too costly for every call.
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
