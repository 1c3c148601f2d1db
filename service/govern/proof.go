package govern

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/bizra/bizra/guard/secret"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/service/calltext"
	"github.com/bizra/bizra/service/homefile"
	"github.com/bizra/bizra/service/outbox"
	"github.com/bizra/bizra/service/settings"
	"github.com/bizra/bizra/service/store"
)

// recordedBytesMax is the longest text in a full record. An envelope has little more room.
const recordedBytesMax = 32 << 10

// recorded is a text in a proof, or its digest.
type recorded struct {
	Tool string          `json:"tool"`
	Text json.RawMessage `json:"text,omitempty"` // only in full records
	settings.Sealed

	form string // for [wire.CallMeta.Record]
}

// record returns a text as the configuration says: in full or as a digest. A private text may have the words of a
// memory.
func (g *Governor) record(tool string, text []byte, private bool) recorded {
	asDigest := func(because string) recorded {
		return recorded{Tool: tool, Sealed: g.SaltedDigest(text), form: settings.RecordDigest + because}
	}
	if g.Config.Record != settings.RecordFull {
		return asDigest("")
	}
	if private || (len(text) <= recordedBytesMax && memoryMention().Match(text)) {
		return asDigest(", because the text may have a memory")
	}

	value, err := pci.Parse(text, pci.Limits{BytesMax: recordedBytesMax, DepthMax: calltext.InputDepthMax})
	if err != nil {
		return asDigest(", because the text does not fit into a proof")
	}

	canonical := value.Canonical()
	if secret.In(canonical) || calltext.NodeRefuses(canonical) {
		return asDigest(", because the text has a secret")
	}
	return recorded{Tool: tool, Text: []byte(canonical), form: settings.RecordFull}
}

const operationBytesMax = 200

// operationOf returns the name of a tool's use, such as "use_bash". The intent has the same words.
func operationOf(verb, tool string) string {
	name := verb + "_" + strings.ReplaceAll(settings.PlainName(tool), "-", "_")
	return strings.TrimRight(name[:min(len(name), operationBytesMax)], "_")
}

func (g *Governor) inputDigest(c *Call) string {
	return g.Keyed("input", string(c.Input.AppendCanonical(nil)))
}

// newPendingCall returns what must be kept of a tool call until its result arrives.
func (g *Governor) newPendingCall(att *attempt) *pendingCall {
	call := att.call
	input := g.record(call.Tool, call.Input.AppendCanonical(nil), att.ruled.private)

	// That the guard found nothing is no evidence of a read.
	kind := outbox.OperationType(att.ruled.Effects)
	if len(att.ruled.Effects) == 0 && !onlyReads(call, att.ruled) {
		kind = "execute"
	}

	const description = "A tool call of an agent, as its CLI reported it before it ran."
	first := outbox.Transition(outbox.StateComputing, operationOf("use", call.Tool), kind, input, description)
	pending := g.pendingWithStep(att, first)
	pending.Data.Meta.Record = input.form
	if call.Event == EventGateway {
		pending.Gist = g.gist(call.Tool, call.Input)
		pending.Arguments = g.argumentDigests(call.Input, nil)
	}
	return pending
}

// pendingWithStep returns the pending call of an attempt, and completes its first step.
func (g *Governor) pendingWithStep(att *attempt, first *outbox.StepData) *pendingCall {
	first.Tool = att.call.Tool
	first.Effects = att.ruled.Effects
	first.Targets = att.ruled.Targets
	first.Cleared = att.ruled.Cleared
	first.Amounts = att.ruled.Amounts
	first.Meta = g.metaOf(att, first.Meta.Description)

	return &pendingCall{
		CLI:        att.call.Session,
		Key:        att.call.pendingKey(),
		Record:     att.line.ID,
		At:         att.line.At,
		Agent:      g.AgentID(att.call.Agent),
		Tool:       att.call.Tool,
		Input:      g.inputDigest(att.call),
		Call:       att.call.ID,
		Transcript: att.call.Transcript,
		Against:    att.ruled.Rule,
		Private:    att.ruled.private,
		Owner:      g.owner,
		Noisy:      g.noisyTargetsOf(att),
		Data:       *first,
	}
}

func (g *Governor) metaOf(att *attempt, description string) wire.CallMeta {
	call := att.call
	host, _ := os.Hostname() // the field is optional
	meta := wire.CallMeta{
		Description:    description,
		Record:         settings.RecordDigest,
		At:             att.line.At,
		Event:          call.Event,
		Call:           call.ID,
		CLI:            att.line.Agent,
		CLIVersion:     call.AgentVersion,
		CLISession:     call.Session,
		Subagent:       call.Subagent,
		SubagentType:   call.SubagentType,
		PermissionMode: call.Permissions,
		Person:         g.Config.Person,
		Host:           host,
		Log:            wire.LogRef{ID: att.line.ID, Digest: g.LogDigest(att.line)},
		JudgedBy:       att.ruled.Policy,
	}

	call.describeTool(&meta)
	if call.Folder != "" {
		meta.Folder = g.Keyed("folder", filepath.Clean(call.Folder))
	}
	if g.Config.Mode == settings.Observe {
		meta.Mode = settings.Observe
	}
	return meta
}

// denied returns the data of the step for a call that did not run.
func (p *pendingCall) denied() outbox.StepData {
	data := p.Data
	data.Approval = ""
	data.Meta.Verdict = wire.VerdictDenied
	data.Meta.Rule = p.Against
	return data
}

// suspended returns the data of a step that records the call, but only suspends the session. No rule denies that.
func (p *pendingCall) suspended(reason string) *outbox.StepData {
	data := p.Data
	data.To = outbox.StateSuspended
	data.Task = ""
	data.Reason = reason
	return &data
}

// notEnforced returns the data of the only step of a [pendingCall.forbidden] call. It has the result too.
func (p *pendingCall) notEnforced(reason string, result *outbox.StepData) *outbox.StepData {
	data := p.suspended(reason)
	data.Observation = result.Observation
	data.Spent = result.Spent
	data.Meta.Verdict = wire.VerdictNotEnforced
	data.Meta.Rule = p.Against
	data.Meta.Result = result.Meta.Result
	data.Meta.TookMillis = result.Meta.TookMillis
	data.Meta.Inference = result.Meta.Inference
	data.Meta.Receipt = result.Meta.Receipt
	return data
}

// results returns the steps that record a finished tool call.
func (p *pendingCall) results(event string, logged *store.LogLine, output recorded) []store.Step {
	const description = "What a tool call of an agent returned, as its CLI reported it."
	result := outbox.Transition(outbox.StateValidated, operationOf("return", p.Tool), "read", output, description)
	result.Observation = new(outbox.ObservedDone)
	if logged.Result == store.ResultFailed {
		result.To = outbox.StateFailed
		result.Reason = "the tool failed"
		result.Observation = new(outbox.ObservedFailed)
	}

	result.Meta.Event = event
	result.Meta.Record = output.form
	result.Meta.Result = logged.Result
	result.Meta.TookMillis = logged.Millis
	result.Meta.Wasted = logged.Wasted
	result.Meta.InputChanged = p.Changed

	if p.forbidden() {
		only := p.notEnforced("a tool call ran although a rule is against it", result)
		only.Meta.Output = homefile.Marshal(output)
		return []store.Step{only.Step()}
	}
	return p.stepsWith(result)
}

// stepsWith returns the steps of a call and its result. A call that was submitted ahead is in the ledger already, and
// its session ends after the result.
func (p *pendingCall) stepsWith(result *outbox.StepData) []store.Step {
	if p.inLedger() {
		return []store.Step{p.outcome(result), outbox.Closing(nil)}
	}

	first := p.Data
	first.Observation = result.Observation
	return []store.Step{first.Step(), result.Step()}
}

// outcome returns the step with the result of a call that is in the ledger already. The step names the call's line in
// the log, because the call's own proof has no result to compare with.
func (p *pendingCall) outcome(result *outbox.StepData) store.Step {
	result.Meta.Log = p.Data.Meta.Log
	result.Meta.At = p.At
	result.Meta.Answer = p.Data.Meta.Answer
	return result.Step()
}

// millis returns the time since the call was judged.
func (p *pendingCall) millis() int64 {
	began, err := time.Parse(store.TimeForm, p.At)
	if err != nil {
		return 0
	}
	return max(time.Since(began).Milliseconds(), 0)
}

// forbidden reports whether a rule forbids the call, nobody approved it, and the ledger does not have it yet.
// Such a call may still run: the hook may only observe, another hook may change the input, or the CLI may not ask.
// The region would refuse a transition to computing, as if the call had not run.
func (p *pendingCall) forbidden() bool {
	return p.Against != "" && p.Data.Approval == "" && !p.inLedger()
}

// ending returns what is known about a call without a reported result.
func (p *pendingCall) ending(refused RefusalFinder) (result, reason string) {
	if refused != nil {
		result = refused(p.Transcript, p.Call)
	}
	switch result {
	case store.ResultRefused:
		return store.ResultRefused, "the person refused a tool call in the agent CLI"
	case store.ResultBlocked:
		return store.ResultBlocked, "the agent CLI did not run a tool call"
	}
	return store.ResultUnknown, "no result of a tool call was reported: the person refused it, or the CLI ended"
}

// unresolved returns the step for a call without a reported result. It may have run or not, so the step only suspends
// the session.
func (p *pendingCall) unresolved(result, reason string) store.Step {
	if p.inLedger() {
		closing := outbox.ClosingData(nil)
		closing.Meta.Result = result
		return p.outcome(closing)
	}

	data := p.suspended(reason)
	data.Observation = new(outbox.ObservedUnknown)
	data.Meta.Result = result
	return data.Step()
}
