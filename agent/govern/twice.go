package govern

import (
	"context"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/bizra/bizra/agent/approval"
	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/internal/redact"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/go/analysis"
	"github.com/bizra/bizra/sdk/wire"
)

// Two integrations may see one call: an agent CLI's hook, and the gateway, an SDK's adapter or the MCP proxy. Each
// judges it. If the second one allows it, the first one's pending call is its only record. An agent may find a way to
// write the store, so only the region can show that the first integration has used an approval or a limit.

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
	return g.findAtGateway(tx, att)
}

// unjudged returns just enough of an attempt for [Governor.findFirstIntegration].
func (g *Governor) unjudged(call *Call) *attempt {
	att := &attempt{call: call, ruled: &RuleDecision{}, line: &store.LogLine{}}
	att.pending = g.pendingOf(att)
	return att
}

// conversationToRate returns the conversation in which a call's targets are looked up. A proxy sees no prompts, so it
// uses the session of a hook that has passed the call. Otherwise it would ask about targets that the person named.
func (g *Governor) conversationToRate(call *Call) string {
	if call.Event != EventMCP {
		return call.conversationName()
	}

	var first *pendingCall
	att := g.unjudged(call)
	err := g.Store.View(func(tx *store.Tx) { first = g.findFirstIntegration(tx, att) })
	if err != nil || first == nil {
		return call.conversationName()
	}
	return first.CLI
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
	arguments := analysis.Arguments(input)
	if command, isCommand := guard.Subject(tool, arguments); isCommand {
		return g.Keyed("command", command)
	}
	if tool == "apply_patch" && len(arguments) == 1 {
		return g.Keyed("patch", string(homefile.Marshal(slices.Collect(maps.Values(arguments)))))
	}

	members := redact.Fields(input)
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

	// An SDK reports the result under its own id, and the gateway then finds nothing left to report.
	if first.Data.Meta.Event == EventGateway && second.call.isOfSDK() {
		tx.DeletePending(first.Key, first.Record)
		first.Key = second.pending.Key
		first.CLI = second.pending.CLI
		first.Owner = second.pending.Owner
	}

	first.Input = second.pending.Input // the result comes with this form of the input
	second.call.describeTool(&first.Data.Meta)
	first.Data.Meta.Second = &wire.SecondIntegration{Event: second.call.Event, Effects: second.ruled.Effects}
	first.save(tx)
	second.keepAsEarlier(tx, first.Record)
}

func (c *Call) isOfSDK() bool { return c.Event == "" }

// findAtGateway returns the call that the gateway has passed to the application in which an SDK now asks, or nil.
// An SDK has its own ids and sessions, so the tool and the arguments must be equal, and the agent or the folder.
func (g *Governor) findAtGateway(tx *store.Tx, att *attempt) *pendingCall {
	if !att.call.isOfSDK() {
		return nil
	}
	offered := decodePending(tx.PendingOffered(att.call.Tool))
	if isRepeat := len(offered) > 0 && len(pendingLike(tx, att.call)) > 0; isRepeat {
		return nil
	}

	for _, first := range slices.Backward(offered) {
		sameProgram := first.Agent == att.pending.Agent || first.Data.Meta.Dir == att.pending.Data.Meta.Dir
		if sameProgram && !first.isForAnother(att.call) && g.wasWrittenAs(att.call, first.Arguments) {
			return first
		}
	}
	return nil
}

// isForAnother reports whether a call was submitted ahead for another conversation or context than an SDK's call has.
// That shows only if both integrations know one.
func (p *pendingCall) isForAnother(call *Call) bool {
	if p.Request == nil {
		return false
	}

	// An SDK may have two names, a framework's thread and its own session. The gateway may have got either.
	name := p.Request.Conversation
	if name != "" && call.Conversation != "" && name != call.Conversation && name != call.Session {
		return true
	}

	facts, err := ParseInput(p.Request.Context)
	return err == nil && len(call.Context.Fields()) > 0 && facts.Canonical() != call.Context.Canonical()
}

// argumentsMax is the most arguments of a call that the gateway and an SDK recognize as the same.
const argumentsMax = 64

// argumentDigests returns a digest of each argument with its name, except for some. It returns nil for an input that is
// no object, or has too many.
func (g *Governor) argumentDigests(input pci.Value, except []string) []string {
	const digits, exactMax = 32, 1 << 53

	fields := input.Fields()
	if input.Kind() != pci.ObjectKind || len(fields) > argumentsMax {
		return nil
	}

	digests := []string{}
	for _, field := range fields {
		if slices.Contains(except, field.Name) {
			continue
		}

		// A framework may turn the model's 900 into 900.0.
		value := field.Value.Canonical()
		if number, isNumber := field.Value.Float64(); isNumber && math.Abs(number) < exactMax {
			value = fmt.Sprint(number)
		}
		digests = append(digests, g.Keyed("argument", strconv.Quote(field.Name)+value)[:digits])
	}
	return digests
}

// wasWrittenAs reports whether a call has all arguments that a model wrote, and adds only defaults.
func (g *Governor) wasWrittenAs(call *Call, written []string) bool {
	all := g.argumentDigests(call.Input, nil)
	chosen := g.argumentDigests(call.Input, call.Defaults)
	return all != nil && written != nil && containsAll(all, written) && containsAll(written, chosen)
}

func containsAll(set, members []string) bool {
	return !slices.ContainsFunc(members, func(member string) bool { return !slices.Contains(set, member) })
}

// sharesDecision reports whether the region shows that the first integration has submitted this call ahead, with all
// that the second one needs, and that the call still runs.
func (g *Governor) sharesDecision(ctx context.Context, att *attempt) bool {
	var first *pendingCall
	err := g.Store.View(func(tx *store.Tx) { first = g.findFirstIntegration(tx, att) })
	if err != nil || first == nil || first.Request == nil {
		return false
	}

	// The name of the session proves what the store says about the first integration.
	request, isSame := g.asFirstSawIt(first, att.call)
	if !isSame || !strings.HasPrefix(first.Session, g.Outbox().SessionPrefix(g.purposeOf(first, request))) {
		return false
	}
	if !first.wasCheckedFor(att.ruled) {
		return false
	}

	approvalID := ""
	if att.ruled.Verdict == effect.Ask {
		approvalID = first.Data.Approval
		if !g.approvesBoth(approvalID, request, att) {
			return false
		}
	}
	if !g.Approvals().IsInUse(ctx, approvalID, first.Session) {
		return false
	}

	att.shares = first.Record
	return true
}

// asFirstSawIt returns the request that the first integration must have made, if its call is the second one's.
func (g *Governor) asFirstSawIt(first *pendingCall, call *Call) (_ *approval.Request, isSame bool) {
	if first.isForAnother(call) {
		return nil, false
	}

	request := *first.Request
	request.Input = call.Input
	if len(request.Context) > 0 && call.isOfSDK() {
		request.Context = call.Context.AppendCanonical(nil) // what was approved for one customer is not for another
	}

	sameID := first.Data.Meta.Call == call.ID
	if first.Data.Meta.Event != EventGateway {
		return &request, sameID && call.hasTool(request.Tool)
	}

	// The gateway had the input as the model wrote it.
	written, err := ParseInput(request.Text)
	if err != nil {
		return nil, false
	}
	request.Input = written

	sameCall := call.hasTool(request.Tool) && g.wasWrittenAs(call, g.argumentDigests(written, nil))
	sameGist := g.gist(request.Tool, written) == g.gist(call.Tool, call.Input)
	return &request, (sameID || call.isOfSDK()) && (sameCall || sameGist)
}

// wasCheckedFor reports whether a call was submitted ahead for all rules and amounts of another decision.
func (p *pendingCall) wasCheckedFor(ruled *RuleDecision) bool {
	return !slices.ContainsFunc(ruled.regionalRules(), func(rule *effect.Rule) bool {
		return !slices.Contains(p.Checked, rule.Name) || p.Data.Amounts[rule.Above.Sum] != ruled.Amounts[rule.Above.Sum]
	})
}

// approvesBoth reports whether an approval that the first integration has used for a request covers an attempt too.
func (g *Governor) approvesBoth(approvalID string, request *approval.Request, att *attempt) bool {
	g.Approvals().Identify(request)
	if approvalID != "" && approvalID == request.Call {
		return g.isAlsoFor(request, att)
	}

	standing, err := g.standingOf(att)
	return err == nil && approvalID == standing.ID && g.covers(standing, att.call)
}

// isAlsoFor reports whether a call that a person approved at the first integration has all that a rule is against at
// the second.
func (g *Governor) isAlsoFor(approved *approval.Request, att *attempt) bool {
	// A proxy does not know the folder, and a hook does not know the tool's definition.
	if att.call.Event != EventMCP && !att.call.ignoresFolder() && approved.Folder != att.call.Folder {
		return false
	}
	atHook := withDeclaration(g.Tools(), &Call{Tool: approved.Tool})
	if approved.ToolVersion != att.call.toolVersion() && approved.ToolVersion != atHook.toolVersion() {
		return false
	}

	further := slices.DeleteFunc(slices.Clone(att.ruled.Effects), func(e effect.Effect) bool {
		return slices.Contains(approved.Effects, e)
	})
	return !slices.ContainsFunc(att.ruled.Asking, func(rule *effect.Rule) bool {
		unseen := effect.Call{Tool: att.call.Tool, Effects: further}
		return rule.Match.NamesEffects() && effect.Decide([]effect.Rule{*rule}, unseen).Verdict != effect.Allow
	})
}
