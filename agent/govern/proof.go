package govern

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/internal/redact"
	"github.com/bizra/bizra/agent/outbox"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/wire"
)

// recordedBytesMax is the longest text in a full record.
const recordedBytesMax = 32 << 10

// recorded is what the region gets of a tool's output, or of a model's request or answer.
type recorded struct {
	wire.SaltedDigest
	text     string // canonical JSON; only in full records
	obstacle string // why a full record lacks the text
}

// record returns a text as the configuration says: in full or as a digest. A private text may have the words of a
// memory.
func (g *Governor) record(text []byte, private bool) recorded {
	kept := recorded{SaltedDigest: g.SaltedDigest(text)}
	if g.Config.Record != settings.RecordFull {
		return kept
	}

	value, err := pci.Parse(text, pci.Limits{BytesMax: recordedBytesMax, DepthMax: redact.InputDepthMax})
	if err != nil {
		kept.obstacle = obstacleSize
		return kept
	}

	kept.obstacle = obstacleTo(value.Canonical(), recordedBytesMax, private)
	if kept.obstacle == "" {
		kept.text = value.Canonical()
	}
	return kept
}

// addTo returns the digest that stands for the text in a step. It attaches the text of a full record.
func (r *recorded) addTo(step *outbox.StepData) json.RawMessage {
	if r.text == "" {
		return homefile.Marshal(r.SaltedDigest)
	}
	return step.Attach(r.text)
}

// digestBecause returns meta.record for a text that is not sent. obstacle may be "".
func digestBecause(obstacle string) string {
	if obstacle == "" {
		return settings.RecordDigest
	}
	return settings.RecordDigest + ", because the text " + obstacle
}

func (g *Governor) inputDigest(c *Call) string {
	return g.Keyed("input", string(c.Input.AppendCanonical(nil)))
}

// newPendingCall returns what must be kept of a tool call until its result arrives.
func (g *Governor) newPendingCall(att *attempt) *pendingCall {
	call := att.call
	pending := g.pendingOf(att)
	if pending.Data.Input == nil {
		pending.Data.Input = homefile.Marshal(g.SaltedDigest(call.Input.AppendCanonical(nil)))
	}

	if call.Event == EventGateway {
		pending.Gist = g.gist(call.Tool, call.Input)
		pending.Arguments = g.argumentDigests(call.Input, nil)
	}
	return pending
}

// pendingOf returns the pending call of an attempt. If the input is private, its step has no digest of it yet.
func (g *Governor) pendingOf(att *attempt) *pendingCall {
	step := outbox.StepData{
		To:      outbox.StateComputing,
		Tool:    att.call.Tool,
		Effects: att.ruled.Effects,
		Targets: att.ruled.Targets,
		Cleared: att.ruled.Cleared,
		Amounts: att.ruled.Amounts,
		Meta:    g.metaOf(att),
	}
	if att.ruled.sent.input != "" {
		att.ruled.sent.attachTo(&step)
	}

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
		Tier:       att.ruled.tier.String(),
		Data:       step,
	}
}

func (g *Governor) metaOf(att *attempt) wire.CallMeta {
	call := att.call
	host, _ := os.Hostname() // the field is optional
	meta := wire.CallMeta{
		Record:         digestBecause(att.ruled.sent.obstacle),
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
		EvaluatedBy:    att.ruled.Policy,
	}

	call.describeTool(&meta)
	if call.Folder != "" {
		meta.Dir = g.Keyed("folder", filepath.Clean(call.Folder))
	}
	if g.Config.Mode == settings.Observe {
		meta.Mode = settings.Observe
	}
	return meta
}

// denied returns the data of the step for a call that did not run.
func (att *attempt) denied() outbox.StepData {
	data := att.pending.Data
	data.Approval = ""
	data.Meta.Rule = att.pending.Against

	// Honest agents meet questions, rejections and limits too, so those must not cost reputation.
	data.Meta.Verdict = wire.VerdictWithheld
	if att.ruled.Forbidden {
		data.Meta.Verdict = wire.VerdictDenied
	}
	return data
}

// suspended returns the data of a step that records the call, but only suspends the session. No rule denies that.
func (p *pendingCall) suspended(reason string) *outbox.StepData {
	data := p.Data
	data.To = outbox.StateSuspended
	data.Reason = reason
	return &data
}

// ended returns the data of the step that gets the result of a call. Usually that is the call's only step.
func (p *pendingCall) ended() *outbox.StepData {
	switch {
	case p.inLedger():
		// The step names the call's line in the log, because the call's own proof has no result to compare with.
		return &outbox.StepData{To: outbox.StateTerminated, Meta: wire.CallMeta{Log: p.Data.Meta.Log, At: p.At}}
	case p.forbidden():
		data := p.suspended("a call ran although a rule is against it")
		data.Meta.Verdict = wire.VerdictNotEnforced
		data.Meta.Rule = p.Against
		return data
	default:
		return new(p.Data)
	}
}

// withResult returns the step that records a finished tool call.
func (p *pendingCall) withResult(logged *store.LogLine, output recorded) store.Step {
	data := p.ended()
	data.Meta.Result = logged.Result
	data.Meta.TookMillis = logged.Millis
	data.Meta.Wasted = logged.Wasted
	data.Meta.InputChanged = p.Changed
	data.Meta.Output = output.addTo(data)
	if output.obstacle != "" {
		data.Meta.Record = strings.TrimPrefix(data.Meta.Record+"; output: "+digestBecause(output.obstacle), "; ")
	}
	return data.Step()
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
	data := p.suspended(reason)
	if p.inLedger() {
		data = p.ended()
	}

	data.Meta.Result = result
	return data.Step()
}
