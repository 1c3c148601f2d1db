package govern

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/bizra/bizra/agent/approval"
	"github.com/bizra/bizra/agent/internal/redact"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/governance/fate"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
)

// A call waits for a person by being denied and repeated. Its first attempt is recorded as a request, which the outbox
// brings to the region's inbox. Later attempts only read the state of that request, on whichever replica they are made.

// requestPause is how long a request is not sent again after the region has refused it. Each try adds an entry.
const requestPause = 30 * time.Second

// inquiry is what an attempt has found out about the request of its call.
type inquiry struct {
	request *approval.Request
	note    store.RequestNote // from before the region was asked
	known   wire.Request      // the region's record of the request, or empty
	silence error             // why the region has not answered

	askerKey string // of the stored name under which the call waits in its session
	waits    bool   // the attempt is denied until a person approves it
}

// newRequest returns what a person would have to approve. It has no id yet.
func (g *Governor) newRequest(att *attempt) *approval.Request {
	request := &approval.Request{
		At:           att.line.At,
		Conversation: att.call.Conversation,
		Project:      att.line.Project,
		Folder:       att.line.Folder,
		Tool:         att.call.Tool,
		ToolVersion:  att.call.toolVersion(),
		Input:        att.call.Input,
		Text:         att.call.Input.AppendCanonical(nil),
		Effects:      att.ruled.Effects,
		Disclosed:    g.IsAlone() || att.ruled.approverTeam() != "",
	}
	if sent := &att.ruled.sent; sent.input != "" {
		request.Sent = approval.SentInput{Attached: true, Masked: sent.masked, Folders: sent.folders}
	}
	if len(att.call.Context.Fields()) > 0 {
		request.Context = att.call.Context.AppendCanonical(nil)
	}

	// Replicas may be started in different folders.
	if g.IsAlone() && att.call.ignoresFolder() {
		request.Project = ""
		request.Folder = ""
		request.Sent.Folders = ""
	}
	return request
}

// beginInquiry gives an attempt its request. It does not ask the region.
func (g *Governor) beginInquiry(att *attempt) {
	request := g.newRequest(att)
	att.askerKey = g.Keyed("asker", fmt.Sprintf("%x %s", g.Approvals().Fingerprint(request), att.call.Session))

	// Within one session, two integrations may have different names for the agent. The call waits under the first,
	// unless a rule tells agents apart.
	var asker string
	_ = g.Store.View(func(tx *store.Tx) { asker = tx.Answer(att.askerKey).Said }) // the attempt fails later
	if asker == "" || slices.ContainsFunc(att.ruled.regionalRules(), settings.TellsAgentsApart) {
		asker = att.call.Agent
	}

	request.AgentID = g.AgentID(asker)
	g.Approvals().Identify(request)
	att.request = request
	att.note = g.Approvals().Note(request)
}

// inquire reads the state of an attempt's request from the region.
func (g *Governor) inquire(ctx context.Context, att *attempt) {
	if att.note.Withdrawn {
		att.silence = g.Approvals().Withdraw(ctx, att.request)
	}
	if att.silence == nil && att.request.Call != "" {
		att.known, att.silence = g.Approvals().State(ctx, att.request)
	}
}

// needSignature answers a call by the state of its request. It uses the approval, if there is one.
func (g *Governor) needSignature(ctx context.Context, att *attempt) (Decision, error) {
	if att.known.State != outcome.RequestApproved {
		return g.wait(att, "")
	}

	att.pending.Agent = att.request.AgentID
	proof := g.submitAhead(ctx, att, att.request.Call, outcome.ApprovalSigned)
	switch {
	case att.pending.inLedger():
		if att.known.Once {
			_ = g.Approvals().DropCopy(att.request) // it expires in any case
		}
		return g.allow(), nil
	case att.silence != nil:
		return g.wait(att, " A person approved this call, but the approval could not be used.")
	case lacksApproval(&proof):
		// Usually another replica was faster. This attempt would be a second run, so it asks again.
		why := sentence(proof.Message)
		return g.wait(att, " A person approved this call, but the region refused the approval: "+why)
	}
	return g.deniedByRegion(att, &proof), nil
}

// wait denies a call until a person approves it, or for good if nobody can.
func (g *Governor) wait(att *attempt, remark string) (Decision, error) {
	if why := att.whyHopeless(); why != "" {
		// The person may be on another machine. While the copy exists, this machine's log says that the call waits.
		_, noCopy := g.Approvals().WaitingCall(att.request.Call)
		if noCopy == nil && att.known.State == outcome.RequestRejected {
			g.Approvals().Decided(att.request, att.known.Approver, false)
		}

		_ = g.Approvals().DropCopy(att.request) // it expires in any case
		return g.denyAnyway(att, why), nil
	}

	request := att.request
	request.Rule = att.ruled.Rule
	request.Origins = att.ruled.explainRating()
	request.KeptUntil = time.Now().Add(att.ruled.longestWait())
	if err := g.Approvals().KeepCopy(request); err != nil {
		return Decision{}, err
	}

	att.waits = true
	att.pending.Agent = request.AgentID
	att.line.Waiting = request.ID
	att.line.Awaits = request.Call

	if att.silence != nil && !g.IsLocal() {
		remark += " " + att.whyUndecided()
	}
	whoApproves, advice := g.howToGoOn(att)
	reason := att.ruled.reason() + remark + whoApproves
	return Decision{Verdict: effect.Deny, Approval: request.ID, Reason: reason, Advice: advice}, nil
}

// whyUndecided puts q.silence into one sentence. It leaves out errors of the network, because an agent cannot act on
// them.
func (q *inquiry) whyUndecided() string {
	problem, answered := errors.AsType[*wire.Problem](q.silence)
	if answered && problem.Status < http.StatusInternalServerError {
		return "The region says: " + sentence(redact.OneLine(problem.Detail, partShownMax))
	}
	return "The region does not answer, so try again later."
}

// whyHopeless says why waiting would not help a call, or returns "".
func (q *inquiry) whyHopeless() string {
	const final = " Do not repeat it: it is denied until %v."
	switch {
	case q.request.Call == "":
		return fmt.Sprintf("A person can approve a call of at most %d bytes. Divide this one into smaller calls.",
			approval.ReadableMax)
	case q.known.State == outcome.RequestRejected && q.known.Reason != "":
		return fmt.Sprintf("A person rejected this call: %q."+final, q.known.Reason, q.known.Until)
	case q.known.State == outcome.RequestRejected:
		return fmt.Sprintf("A person rejected this call."+final, q.known.Until)
	case q.known.State == outcome.RequestExpired:
		return fmt.Sprintf("Nobody approved this call in time."+final, q.known.Until)
	case q.known.State == "" && q.note.Refusal != "" && time.Since(q.note.At).Abs() < requestPause:
		return refusedRequest(q.note.Refusal)
	}
	return ""
}

func refusedRequest(refusal string) string {
	return "The region does not let this call wait for a person: " + sentence(refusal)
}

// howToGoOn says who can approve a call, unless that is the user, and what the agent must do.
func (g *Governor) howToGoOn(att *attempt) (whoApproves, advice string) {
	const (
		elsewhere   = " It waits until %s runs `bizra approve %s`."
		repeatLater = "Tell the user, and repeat the same call later."
	)

	id := att.request.ID
	if team := att.ruled.approverTeam(); team != "" {
		return fmt.Sprintf(elsewhere, "an approver of the team "+team, id), repeatLater
	}
	if g.IsAlone() {
		return fmt.Sprintf(elsewhere, "an approver", id), repeatLater
	}
	if g.IsLocal() {
		return " Nobody can approve a call in local mode.",
			"Ask the user to run `bizra up` and `bizra approve " + id + "` in a terminal, then repeat the same call."
	}

	advice = "Ask the user to run `bizra approve " + id + "` in a terminal, then repeat the same call."
	return "", strings.TrimSpace(advice + " " + g.standingHint(att, id))
}

// isOnlyPolling reports whether a waiting attempt needs no record, because its request is in the region or on its way.
func (att *attempt) isOnlyPolling(tx *store.Tx) bool {
	switch {
	case att.refused:
		// The ledger names this attempt already, so the log must have it.
		return false
	case att.known.State != "" || att.note.Queued:
		return true
	case att.silence != nil && att.note.Record != "":
		return true
	}

	anotherWasFaster := tx.RequestNote(att.request.Call).Record != att.note.Record
	return anotherWasFaster
}

// requestItem returns the record of a waiting attempt, and notes that it is on its way.
func (att *attempt) requestItem(tx *store.Tx) *store.Item {
	call := att.request.Call
	withdrawn := tx.RequestNote(call).Withdrawn
	tx.PutRequestNote(call, store.RequestNote{Record: att.line.ID, At: time.Now(), Queued: true, Withdrawn: withdrawn})

	_, asker, _ := strings.Cut(att.request.AgentID, ".")
	tx.PutAnswer(att.askerKey, store.Answer{Said: asker})
	if att.ruled.Rule == fate.BreakerRule().Name {
		tx.PutAnswer(breakerWaitKey, store.Answer{Said: att.line.At})
	}

	item := att.pending.item(store.ItemDenied, att.request.Step(att.denied()))
	item.Request = call
	return item
}

// deliver submits a stored denial. If that is a new request, it waits briefly for the region, because a person cannot
// use the id before that, and the region may refuse it.
func (g *Governor) deliver(ctx context.Context, att *attempt, denial Decision) Decision {
	if !att.waits || att.silence != nil || att.known.State == outcome.RequestPending {
		_ = g.Outbox().SubmitNow(ctx) // `bizra status` shows waiting items
		return denial
	}

	if refusal := g.Outbox().DeliverRequest(ctx, att.request.Call); refusal != "" {
		_ = g.Approvals().DropCopy(att.request) // it expires in any case
		denial.Approval = ""
		denial.Advice = ""
		denial.Reason = att.ruled.reason() + " " + refusedRequest(refusal)
	}
	return denial
}

// reject denies a call that the application has rejected, and withdraws its request. Otherwise the model could repeat
// the call, which would then run with the person's signature and without a question to the application.
func (g *Governor) reject(ctx context.Context, att *attempt) Decision {
	denied := Decision{Verdict: effect.Deny, Reason: "The application rejected this call, so it did not run."}
	if !slices.ContainsFunc(att.ruled.regionalRules(), asks) {
		return denied
	}

	g.beginInquiry(att)
	if att.request.Call == "" {
		return denied
	}
	if err := g.Approvals().Withdraw(ctx, att.request); err != nil {
		denied.Warning = Explain(err)
	}
	return denied
}

// approverTeam returns the team whose signature a rule may demand, or "".
func (j *RuleDecision) approverTeam() string {
	for _, rule := range j.regionalRules() {
		if team := rule.ApproverTeam(); team != "" {
			return team
		}
	}
	return ""
}

// longestWait returns how long the call may wait for a person, but at least a day.
func (j *RuleDecision) longestWait() time.Duration {
	millis := effect.Day.Millis()
	for _, rule := range j.regionalRules() {
		millis = max(millis, rule.WaitMillis())
	}
	return time.Duration(millis) * time.Millisecond
}

// endWait withdraws the request of a call that runs without its approval, so that nobody approves a second run.
func (g *Governor) endWait(ctx context.Context, att *attempt) {
	if att.known.State == outcome.RequestPending {
		_ = g.Approvals().EndRequest(ctx, att.request) // it expires in any case
	}
}

// breakerWaitKey names the stored time at which a call last began to wait for the circuit breaker.
const breakerWaitKey = "breaker wait"

// endBreakerWait is [Governor.endWait] for a call that no rule holds. It may have waited while the breaker was open.
func (g *Governor) endBreakerWait(ctx context.Context, att *attempt) {
	// Identifying a request is too costly for every call.
	var last string
	_ = g.Store.View(func(tx *store.Tx) { last = tx.Answer(breakerWaitKey).Said }) // the attempt fails later
	asked, err := time.Parse(store.TimeForm, last)
	if err != nil || time.Since(asked) > att.ruled.longestWait() {
		return
	}

	g.beginInquiry(att)
	if att.note.Record == "" {
		return
	}

	ctx, cancel := context.WithTimeout(ctx, approval.StandingTimeout)
	defer cancel()

	g.inquire(ctx, att)
	g.endWait(ctx, att)
}
