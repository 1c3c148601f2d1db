package approval

import (
	"context"
	"encoding/json"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/bizra/bizra/agent/outbox"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/record"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/sdk/wire"
)

// A call that two integrations see needs one approval, and counts once toward a limit. The second integration finds the
// first one's pending call in the store. An agent may have forged that, so the region must confirm it.

// shareFirstDecision lets the attempt run under the receipt that another integration got for the same call, and reports
// whether it can. That receipt must cover every rule that applies here, and the call must still be running.
func (q *Inquiry) shareFirstDecision(ctx context.Context) bool {
	gate := q.gate
	att := q.att
	first, err := gate.recorder.LoadFirstIntegration(att)
	if err != nil || first == nil || first.Request == nil {
		return false
	}

	request, isSame := gate.rebuildFirstRequest(first, att.Call)
	if !isSame {
		return false
	}

	// The session ID contains a keyed digest of the call, so it authenticates what the store says about it.
	if !strings.HasPrefix(first.Session, gate.home.Outbox().SessionPrefix(gate.sessionPurpose(first, request))) {
		return false
	}
	if !wasCheckedFor(first, att.Ruling) {
		return false
	}

	approvalID := ""
	if att.Ruling.Verdict == effect.Ask {
		approvalID = first.Data.Approval
		if !q.isCoveredBySharedApproval(approvalID, request) {
			return false
		}
	}
	if !gate.requests.IsCallRunning(ctx, approvalID, first.Session) {
		return false
	}

	att.SharedRecord = first.Record
	return true
}

// rebuildFirstRequest returns the request that the first integration must have made if it saw the same call. isSame is
// false if the IDs, the tool or the input show that it did not. The input and the context come from call, so that the
// request's digest changes if they differ.
func (g *Gate) rebuildFirstRequest(first *record.Pending, call *policy.Call) (_ *Request, isSame bool) {
	request := &Request{}
	if json.Unmarshal(first.Request, request) != nil || first.IsForOtherConversation(call) {
		return nil, false
	}

	request.Input = call.Input
	if request.Key != "" {
		request.Input = call.KeyedInput()
	}
	if len(request.Context) > 0 && call.FromSDK() {
		request.Context = call.Context.AppendCanonical(nil) // what was approved for one customer is not for another
	}

	sameID := first.Data.Meta.Call == call.ID
	if first.Data.Meta.Event != policy.EventGateway {
		return request, sameID && call.HasTool(request.Tool)
	}

	// The gateway saw the input as the model wrote it, which a CLI or an SDK may have changed since.
	written, err := policy.ParseInput(request.Text)
	if err != nil {
		return nil, false
	}
	request.Input = written

	// An SDK has its own call IDs.
	return request, (sameID || call.FromSDK()) && g.recorder.MatchesModelCall(call, request.Tool, written)
}

// wasCheckedFor reports whether the first integration submitted its call under every rule of ruling that the region
// must check, and with the same amounts.
func wasCheckedFor(first *record.Pending, ruling *policy.Ruling) bool {
	return !slices.ContainsFunc(ruling.RegionalRules(), func(rule *effect.Rule) bool {
		sum := rule.Above.Sum
		return !slices.Contains(first.Checked, rule.Name) || first.Data.Amounts[sum] != ruling.Amounts[sum]
	})
}

// isCoveredBySharedApproval reports whether the approval that the first integration used also covers this attempt. It
// must be the signed approval of request, or the standing approval that this attempt needs.
func (q *Inquiry) isCoveredBySharedApproval(approvalID string, request *Request) bool {
	q.gate.requests.Identify(request)
	if approvalID != "" && approvalID == request.Call {
		return q.isCoveredByRequest(request)
	}

	standing, err := q.neededStanding()
	return err == nil && approvalID == standing.ID && q.isCoveredBy(standing)
}

// isCoveredByRequest reports whether the request that a person approved at the first integration also covers the call
// as this integration sees it: its directory, its tool version and its effects.
func (q *Inquiry) isCoveredByRequest(approved *Request) bool {
	// A proxy does not know the working directory.
	if q.att.Call.Event != policy.EventMCP && !q.att.Call.IgnoresDir() && approved.Dir != q.att.Call.Dir {
		return false
	}

	// A hook does not know the tool's definition, so its version covers only the declaration.
	atHook := q.gate.rules.Evaluator.Declare(&policy.Call{Tool: approved.Tool})
	if approved.ToolVersion != q.att.Call.ToolVersion() && approved.ToolVersion != atHook.ToolVersion() {
		return false
	}

	// This integration may find effects that the approver did not see. None of them may require approval.
	unseenEffects := slices.DeleteFunc(slices.Clone(q.att.Ruling.Effects), func(e effect.Effect) bool {
		return slices.Contains(approved.Effects, e)
	})
	return !slices.ContainsFunc(q.att.Ruling.ApprovalRules, func(rule *effect.Rule) bool {
		unseen := effect.Call{Tool: q.att.Call.Tool, Effects: unseenEffects}
		return rule.Match.NamesEffects() && effect.Decide([]effect.Rule{*rule}, unseen).Verdict != effect.Allow
	})
}

// sharedTTL is how long a second integration can share the first one's receipt. The agent CLI may prompt the user in
// between.
const sharedTTL = 10 * time.Minute

// IsCallRunning reports whether the region confirms that a session's call was accepted within [sharedTTL], and has no
// result yet. Unless approvalID is "", the call must also hold that approval. Any error counts as false.
func (m *Manager) IsCallRunning(ctx context.Context, approvalID, sessionID string) bool {
	ctx, cancel := context.WithTimeout(ctx, StandingTimeout)
	defer cancel()
	region := m.outbox.Connect()
	defer region.Close()

	session, err := region.Session(ctx, sessionID)
	if err != nil || session.Last.State != outbox.StateComputing {
		return false
	}

	// Opened is in log time. If that is far ahead of the clock, the session would not look old in time, so use the
	// clock time of its last entry.
	began := session.Opened
	if time.Until(began.Time()) > sharedTTL {
		last, err := region.Entry(ctx, strconv.FormatInt(session.Last.Index, 10), "")
		if err != nil {
			return false
		}
		began = last.RecordedAt()
	}
	if time.Since(began.Time()) > sharedTTL {
		return false
	}

	if approvalID == "" {
		return true
	}
	list, err := region.Approvals(ctx, session.Opener)
	if err != nil {
		return false
	}
	return slices.ContainsFunc(list.Approvals, func(signed wire.Approval) bool {
		if signed.Call != approvalID {
			return false
		}

		// If another entry has spent a single-use approval, sharing it would run the call a second time.
		if signed.Once {
			return signed.Spent != nil && *signed.Spent == session.Last.Index
		}

		// A reusable approval is spent only when it is ended. A standing one does not expire.
		isStanding := signed.Rule != ""
		return signed.Spent == nil && (isStanding || time.Now().UnixMilli() < int64(signed.Until))
	})
}
