package record

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/injection"
	"github.com/bizra/bizra/agent/internal/redact"
	"github.com/bizra/bizra/agent/outbox"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
)

// Text is what the region gets of a tool's output, or of a model's request or response.
type Text struct {
	Digest   wire.SaltedDigest
	Full     string // canonical JSON, if the text is sent
	Obstacle string // why a full record lacks the text
}

// NewText prepares a text for a proof: in full if the configuration says so, and otherwise as a digest. private says
// that it may quote a memory, which prevents sending it.
func NewText(active *settings.Settings, text []byte, private bool) Text {
	if active.Config.Record != settings.RecordFull {
		return Text{Digest: active.SaltedDigest(text)}
	}
	return newFullText(active, text, private)
}

// newFullText prepares a text to be sent in full. If it is too large, or has a secret or a memory, the result has only
// its digest and the obstacle.
func newFullText(active *settings.Settings, text []byte, private bool) Text {
	result := Text{Digest: active.SaltedDigest(text)}
	if len(text) == 0 { // the tool returned nothing
		return result
	}

	value, err := pci.Parse(text, pci.Limits{BytesMax: policy.RecordedBytesMax, DepthMax: redact.InputDepthMax})
	if err != nil {
		result.Obstacle = policy.ObstacleSize
		return result
	}

	result.Obstacle = policy.FindUnmaskedObstacle(value, private)
	if result.Obstacle == "" {
		result.Full = value.Canonical()
	}
	return result
}

// addTo returns the digest that stands for the text in a step. It attaches the text of a full record.
func (t *Text) addTo(step *outbox.StepData) json.RawMessage {
	if t.Full == "" {
		return homefile.Marshal(t.Digest)
	}
	return step.Attach(t.Full)
}

// DigestRecordNote returns meta.record for a text that is not sent. obstacle may be "".
func DigestRecordNote(obstacle string) string {
	if obstacle == "" {
		return settings.RecordDigest
	}
	return settings.RecordDigest + ", because the text " + obstacle
}

// NoteOutputObstacle adds to meta.record why an output is not sent. obstacle may be "".
func NoteOutputObstacle(meta *wire.CallMeta, obstacle string) {
	if obstacle != "" {
		meta.Record = strings.TrimPrefix(meta.Record+"; output: "+DigestRecordNote(obstacle), "; ")
	}
}

// inputDigest returns a keyed digest of a call's input, by which a result is matched with the input that was evaluated.
func (r *Recorder) inputDigest(call *policy.Call) string {
	return r.home.KeyedDigest("input", string(call.Input.AppendCanonical(nil)))
}

// newPending builds the pending call of an attempt, with its first step. A private input has no digest in the step yet.
func (r *Recorder) newPending(att *Attempt) *Pending {
	step := outbox.StepData{
		To:      outbox.StateComputing,
		Tool:    att.Call.Tool,
		Effects: att.Ruling.Effects,
		Targets: att.Ruling.Targets,
		Cleared: att.Ruling.Cleared,
		Amounts: att.Ruling.Amounts,
		Meta:    r.newCallMeta(att),
	}
	if att.Ruling.Sent.Input != "" {
		attachInput(&step, &att.Ruling.Sent)
	}
	r.attachConversation(&step, att)

	return &Pending{
		CLI:          att.Call.Session,
		Key:          pendingKey(att.Call),
		Record:       att.Line.ID,
		At:           att.Line.At,
		Agent:        r.home.AgentID(att.Call.Agent),
		Tool:         att.Call.Tool,
		Input:        r.inputDigest(att.Call),
		Call:         att.Call.ID,
		Transcript:   att.Call.Transcript,
		ViolatedRule: att.Ruling.Rule,
		Private:      att.Ruling.Private,
		Owner:        r.owner,
		Noisy:        injection.NoisyTargetsIn(r.home.Settings, att.Call.Owner().Name, &att.Ruling.Rating),
		Tier:         att.Ruling.Tier.String(),
		Data:         step,

		// The output of a change is needed to reconcile it. Sending the output of a read would copy customer data.
		SendsOutput: att.Ruling.Sent.Input != "" && att.Ruling.MayChange(att.Call),
	}
}

// attachConversation gives a step the conversation, the context and the key of its call. They may identify a person, so
// the ledger itself gets only a keyed tag of the conversation.
func (r *Recorder) attachConversation(step *outbox.StepData, att *Attempt) {
	call := att.Call
	name := call.Conversation
	if name != "" {
		step.Conversation = r.home.ConversationTag(name)
		step.Meta.CLISession = "" // it may be the same name
	} else if call.HasErasableSession {
		name = call.Session
		step.Meta.CLISession = r.home.ConversationTag(name)
	}

	// A node rejects an attachment that seems to contain a secret, so such a name is hashed.
	conversation := wire.Conversation{Name: name}
	isRefused := func() bool { return redact.NodeRefuses(string(homefile.Encode(conversation))) }
	if isRefused() {
		conversation.Name = wire.HashedName(name)
	}

	// The context is sent only together with the input.
	if att.Ruling.Sent.Input != "" && len(call.Context.Fields()) > 0 {
		conversation.Context = policy.MaskContext(call.Context.AppendCanonical(nil), att.Ruling.Effects)
		if isRefused() { // despite the masks
			conversation.Context = nil
		}
	}

	if conversation.Name != "" || conversation.Context != nil {
		step.Meta.Conversation = step.Attach(string(homefile.Encode(conversation)))
	}
	if key := att.RegionKey(); key != "" {
		step.Meta.Key = step.Attach(key)
	}
}

// attachInput attaches a call's disclosed input and directories to its step.
func attachInput(step *outbox.StepData, sent *policy.Disclosure) {
	step.Input = step.Attach(sent.Input)
	step.Directories = step.Attach(sent.Directories)

	step.Meta.Record = settings.RecordFull
	if sent.Masked {
		step.Meta.Record += ", with secrets masked"
	}
}

// newCallMeta returns the meta of a call's step: who made the call, where, and which log line describes it.
func (r *Recorder) newCallMeta(att *Attempt) wire.CallMeta {
	call := att.Call
	host, _ := os.Hostname() // the field is optional
	meta := wire.CallMeta{
		Record:         DigestRecordNote(att.Ruling.Sent.Obstacle),
		At:             att.Line.At,
		Event:          call.Event,
		Call:           call.ID,
		CLI:            att.Line.Agent,
		CLIVersion:     call.AgentVersion,
		CLISession:     call.Session,
		Subagent:       call.Subagent,
		SubagentType:   call.SubagentType,
		PermissionMode: call.Permissions,
		Person:         r.home.Config.Person,
		Host:           host,
		Log:            wire.LogRef{ID: att.Line.ID, Digest: logDigest(r.home.Settings, att.Line)},
		EvaluatedBy:    att.Ruling.Policy,
	}

	addToolToMeta(call, &meta)
	if call.Dir != "" {
		meta.Dir = r.home.KeyedDigest("dir", filepath.Clean(call.Dir))
	}
	if r.home.Config.Mode == settings.Observe {
		meta.Mode = settings.Observe
	}
	return meta
}

// addToolToMeta adds the declaration and the definition of a call's tool to the meta of a proof. The log has the whole
// declaration.
func addToolToMeta(call *policy.Call, meta *wire.CallMeta) {
	if call.Declared != nil {
		digest := homefile.ShortDigest(homefile.Marshal(call.Declared))
		meta.Declared = &wire.DeclaredTool{Does: call.Declared.Does, Digest: digest}
	}
	if call.Definition != "" {
		meta.Definition = call.Definition
	}
}

// deniedStepData returns the data of the step for a call that did not run.
func (att *Attempt) deniedStepData() outbox.StepData {
	data := att.Pending.Data
	data.Approval = ""
	data.Meta.Rule = att.Pending.ViolatedRule

	// Only a forbidden call costs reputation, because honest agents run into approvals, rejections and limits too.
	data.Meta.Verdict = wire.VerdictWithheld
	if att.Ruling.Forbidden {
		data.Meta.Verdict = wire.VerdictDenied
	}
	return data
}

// suspendedStepData returns the data of a step that records the call, but only suspends the session. No rule denies
// that.
func (p *Pending) suspendedStepData(reason string) *outbox.StepData {
	data := p.Data
	data.To = outbox.StateSuspended
	data.Reason = reason

	// The call has not been seen to run, so nothing shows that anybody has answered its prompt with Yes.
	if p.isPrompted() {
		data.Approval = ""
		data.Meta.Verdict = wire.VerdictPrompted
		data.Meta.Rule = p.ViolatedRule
	}
	return &data
}

// FinalStepData returns the data of the step that gets the result of a call. Usually that is the call's only step.
func (p *Pending) FinalStepData() *outbox.StepData {
	switch {
	case p.InLedger():
		// The step names the call's line in the log, because the call's own proof has no result to compare with.
		return &outbox.StepData{To: outbox.StateTerminated, Meta: wire.CallMeta{Log: p.Data.Meta.Log, At: p.At}}
	// The call ran anyway: the hook may only observe, another hook may change the input, or the CLI may not ask. The
	// region would deny a transition to computing, as if the call had not run.
	case p.violatesRule():
		data := p.suspendedStepData("a call was not stopped even though it violates a rule")
		data.Meta.Verdict = wire.VerdictNotEnforced
		data.Meta.Rule = p.ViolatedRule
		return data
	default:
		return new(p.Data)
	}
}

// isPrompted reports whether the call was left to the agent CLI's prompt.
func (p *Pending) isPrompted() bool { return p.Data.Approval == outcome.ApprovalPrompt }

// decisionStep returns the first step of a call that has no result yet.
func (p *Pending) decisionStep() store.Step {
	// An allowed step would count toward limits, even if the answer to the prompt is No.
	if p.isPrompted() && !p.Interrupted {
		return p.suspendedStepData("a call was left to the agent CLI's prompt").Step()
	}
	return p.FinalStepData().Step()
}

// resultStep returns the step that records a finished tool call.
func (p *Pending) resultStep(logged *store.LogLine, output Text) store.Step {
	data := p.FinalStepData()
	if p.InLedger() && p.isPrompted() {
		data.Meta.Approval = outcome.ApprovalPrompt
	}
	data.Meta.Result = logged.Result
	data.Meta.TookMillis = logged.Millis
	data.Meta.Wasted = logged.Wasted
	data.Meta.InputChanged = p.InputChanged
	data.Meta.Output = output.addTo(data)
	NoteOutputObstacle(&data.Meta, output.Obstacle)
	return data.Step()
}

// elapsedMillis returns the time since the call was evaluated.
func (p *Pending) elapsedMillis() int64 {
	began, err := time.Parse(store.TimeLayout, p.At)
	if err != nil {
		return 0
	}
	return max(time.Since(began).Milliseconds(), 0)
}

// violatesRule reports whether a rule denies the call or requires approval, nobody approved it, and the ledger does not
// have it yet.
func (p *Pending) violatesRule() bool {
	return p.ViolatedRule != "" && p.Data.Approval == "" && !p.InLedger()
}
