package govern

import (
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/bizra/bizra/fsm/effect"
	"github.com/bizra/bizra/guard"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/service/approval"
	"github.com/bizra/bizra/service/calltext"
	"github.com/bizra/bizra/service/homefile"
	"github.com/bizra/bizra/service/settings"
	"github.com/bizra/bizra/service/store"
)

// Two integrations may see one call: an agent CLI's hook, and the gateway, an SDK's adapter or the MCP proxy. Each
// judges it. If the second one allows it, the first one's pending call is its only record. An agent may find a way to
// write the store, so only the region can show that the first integration has used an approval.

// hasTool reports whether another integration's name of a tool is that of the call. A CLI and the proxy have their own
// names for a server.
func (c *Call) hasTool(other string) bool {
	if other == c.Tool {
		return true
	}
	_, name, _ := strings.Cut(strings.TrimPrefix(c.Tool, "mcp__"), "__")
	return c.Event == EventMCP && strings.HasPrefix(other, "mcp__") && strings.HasSuffix(other, "__"+name)
}

// findFirstIntegration returns the pending call of another integration with the same id, tool and input, or nil.
func (g *Governor) findFirstIntegration(tx *store.Tx, att *attempt) *pendingCall {
	call := att.call
	if call.ID == "" || call.Event == EventGateway {
		return nil
	}

	for _, first := range decodePending(tx.PendingWithKey(att.pending.Key)) {
		if !first.isOpenTo(call) {
			continue
		}
		if first.Data.Meta.Event != call.Event && first.Input == att.pending.Input && call.hasTool(first.Tool) {
			return first
		}
		if first.Gist != "" && first.Gist == g.gist(call.Tool, call.Input) {
			return first
		}
	}
	return nil
}

// isOpenTo reports whether a call with the same id can be this one, as a further integration sees it.
func (p *pendingCall) isOpenTo(call *Call) bool {
	// Only a proxy does not know the CLI's session.
	if call.Event != EventMCP {
		return p.CLI == call.Session
	}

	// A proxy asks once for each run, so a second question means that its client has repeated the id. But it may be
	// the third integration, after the gateway and a hook.
	second := p.Data.Meta.Second
	return second == nil || (p.Data.Meta.Event == EventGateway && second.Event != EventMCP)
}

// gist returns a digest that is equal for a call as the model wrote it and as a CLI shows it to its hooks. Codex shows
// only the command or the patch, under other names, and Claude Code adds a default.
func (g *Governor) gist(tool string, input pci.Value) string {
	arguments := calltext.Arguments(input)
	if command, isCommand := guard.Subject(tool, arguments); isCommand {
		return g.Keyed("command", command)
	}
	if tool == "apply_patch" && len(arguments) == 1 {
		return g.Keyed("patch", string(homefile.Marshal(slices.Collect(maps.Values(arguments)))))
	}

	members := calltext.Fields(input)
	if arguments["replace_all"] == false {
		delete(members, "replace_all")
	}
	if input.Kind() != pci.ObjectKind {
		members[""] = input
	}
	return g.Keyed("gist", string(homefile.Marshal([]any{tool, members})))
}

// takeOver ends the gateway's record of a call that a hook does not simply allow. The hook's own record says what
// became of the call.
func (g *Governor) takeOver(tx *store.Tx, first *pendingCall, call *Call) error {
	if first.Data.Meta.Event != EventGateway || call.Event == EventMCP {
		return nil
	}
	return g.finishUnreported(tx, first, store.ResultBlocked, "the gateway passed a tool call, and a hook stopped it")
}

// AfterPassed is [Governor.After] for the gateway, which knows only the id of the call; it has no Tool and no Input. It
// does nothing unless the gateway has passed the call and no integration has reported its result.
func (g *Governor) AfterPassed(ctx context.Context, call Call, result Result) error {
	var pending *pendingCall
	err := g.Store.View(func(tx *store.Tx) { pending = g.findPending(tx, &call, "") })
	if err != nil || pending == nil || pending.Gist == "" || pending.Agent != g.AgentID(call.Agent) {
		return err
	}

	// The digest stands for the input. That is enough to notice a loop.
	call.Tool = pending.Tool
	call.Input, err = ParseInput(homefile.Marshal(pending.Input))
	if err != nil {
		return err
	}
	return g.After(ctx, &call, result)
}

// join adds what the second integration knows to the first one's pending call.
func join(tx *store.Tx, first *pendingCall, second *attempt, keys callKeys) {
	// The hook reports the result in its own session, so the proxy's report must count as a repeat.
	if second.call.Event == EventMCP {
		tx.PutAnswer(keys.result, store.Answer{Record: first.Record})
	}

	first.Input = second.pending.Input // the result comes with this form of the input
	second.call.describeTool(&first.Data.Meta)
	first.Data.Meta.Second = &wire.SecondIntegration{Event: second.call.Event, Effects: second.ruled.Effects}
	first.save(tx)
	second.keepAsEarlier(tx, first.Record)
}

// sharesApproval reports whether the region shows that the first integration has used an approval for this call, which
// still runs.
func (g *Governor) sharesApproval(ctx context.Context, att *attempt) bool {
	var first *pendingCall
	err := g.Store.View(func(tx *store.Tx) { first = g.findFirstIntegration(tx, att) })
	if err != nil || first == nil || first.Request == nil {
		return false
	}

	id := g.approvalForBoth(first, att)
	return id != "" && g.Approvals().IsInUse(ctx, id, first.Session, first.Data.Meta.Event, att.call.ID)
}

// approvalForBoth returns the id of the approval that the first integration must have used, if it is to cover this
// attempt too. It returns "" if none would. The id is computed anew, so a forged pending call gains nothing.
func (g *Governor) approvalForBoth(first *pendingCall, att *attempt) string {
	call := att.call
	request := *first.Request
	request.Input = call.Input

	// At the gateway, the person has approved the input as the model wrote it.
	written, err := ParseInput(request.Text)
	sameGist := err == nil && g.gist(request.Tool, written) == g.gist(call.Tool, call.Input)
	if sameGist {
		request.Input = written
	}

	// The approver has signed this id, so it proves the rest of the request.
	if id := g.Approvals().CallID(&request); id == first.Data.Approval {
		sameTool := sameGist || call.hasTool(request.Tool)
		if !sameTool || !g.isAlsoFor(&request, att) {
			return ""
		}
		return id
	}

	standing, err := g.standingOf(att)
	if err != nil || !g.covers(standing, call) {
		return ""
	}
	return standing.ID
}

// isAlsoFor reports whether a call that a person approved at the first integration has all that a rule is against at
// the second.
func (g *Governor) isAlsoFor(approved *approval.Request, att *attempt) bool {
	// A proxy does not know the folder, and a hook does not know the tool's definition.
	if att.call.Event != EventMCP && approved.Folder != att.call.Folder {
		return false
	}
	atHook := withDeclaration(g.Tools(), &Call{Tool: approved.Tool})
	if approved.ToolVersion != att.call.toolVersion() && approved.ToolVersion != atHook.toolVersion() {
		return false
	}

	further := slices.DeleteFunc(slices.Clone(att.ruled.Effects), func(e effect.Effect) bool {
		return slices.Contains(approved.Effects, e)
	})
	allows := func(by *settings.Policy) bool {
		return effect.Decide(by.Rules, effect.Call{Effects: further}).Verdict == effect.Allow
	}
	policy, _ := g.PolicyOrDefault()
	return allows(policy) && (policy.Floor == nil || allows(policy.Floor))
}
