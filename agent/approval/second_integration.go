package approval

import (
	"context"
	"encoding/json"
	"slices"
	"strings"

	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/record"
	"github.com/bizra/bizra/governance/effect"
)

// A call that two integrations see needs one approval, and counts once toward a limit. An agent may find a way to write
// the store, so only the region can show that the first integration has used an approval or a limit.

// shareFirstDecision reports whether the region shows that the first integration has submitted this call ahead, with all
// that the second one needs, and that the call still runs.
func (q *Inquiry) shareFirstDecision(ctx context.Context) bool {
	gate := q.gate
	att := q.att
	first, err := gate.recorder.FirstIntegration(att)
	if err != nil || first == nil || first.Request == nil {
		return false
	}

	// The name of the session proves what the store says about the first integration.
	request, isSame := gate.rebuildFirstRequest(first, att.Call)
	if !isSame || !strings.HasPrefix(first.Session, gate.home.Outbox().SessionPrefix(gate.sessionPurpose(first, request))) {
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

	att.Shares = first.Record
	return true
}

// rebuildFirstRequest returns the request that the first integration must have made, if its call is the second one's.
func (g *Gate) rebuildFirstRequest(first *record.Pending, call *policy.Call) (_ *Request, isSame bool) {
	request := &Request{}
	if json.Unmarshal(first.Request, request) != nil || first.IsForAnother(call) {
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

	// The gateway had the input as the model wrote it.
	written, err := policy.ParseInput(request.Text)
	if err != nil {
		return nil, false
	}
	request.Input = written
	return request, (sameID || call.FromSDK()) && g.recorder.MatchesWritten(call, request.Tool, written)
}

// wasCheckedFor reports whether a call was submitted ahead for all rules and amounts of another ruling.
func wasCheckedFor(first *record.Pending, ruling *policy.Ruling) bool {
	return !slices.ContainsFunc(ruling.RegionalRules(), func(rule *effect.Rule) bool {
		sum := rule.Above.Sum
		return !slices.Contains(first.Checked, rule.Name) || first.Data.Amounts[sum] != ruling.Amounts[sum]
	})
}

// isCoveredBySharedApproval reports whether an approval that the first integration has used for a request covers an attempt too.
func (q *Inquiry) isCoveredBySharedApproval(approvalID string, request *Request) bool {
	q.gate.requests.Identify(request)
	if approvalID != "" && approvalID == request.Call {
		return q.isCoveredByRequest(request)
	}

	standing, err := q.neededStanding()
	return err == nil && approvalID == standing.ID && q.isCoveredBy(standing)
}

// isCoveredByRequest reports whether a call that a person approved at the first integration has all that a rule is against at
// the second.
func (q *Inquiry) isCoveredByRequest(approved *Request) bool {
	// A proxy does not know the folder, and a hook does not know the tool's definition.
	if q.att.Call.Event != policy.EventMCP && !q.att.Call.IgnoresDir() && approved.Dir != q.att.Call.Dir {
		return false
	}
	atHook := q.gate.rules.Evaluator.Declare(&policy.Call{Tool: approved.Tool})
	if approved.ToolVersion != q.att.Call.ToolVersion() && approved.ToolVersion != atHook.ToolVersion() {
		return false
	}

	unseenEffects := slices.DeleteFunc(slices.Clone(q.att.Ruling.Effects), func(e effect.Effect) bool {
		return slices.Contains(approved.Effects, e)
	})
	return !slices.ContainsFunc(q.att.Ruling.Asking, func(rule *effect.Rule) bool {
		unseen := effect.Call{Tool: q.att.Call.Tool, Effects: unseenEffects}
		return rule.Match.NamesEffects() && effect.Decide([]effect.Rule{*rule}, unseen).Verdict != effect.Allow
	})
}
