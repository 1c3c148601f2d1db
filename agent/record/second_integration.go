package record

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/internal/redact"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/guard"
	"github.com/bizra/bizra/guard/leaderanalysis"
	"github.com/bizra/bizra/internal/userhome"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/wire"
)

// Two integrations may see one call: an agent CLI's hook, and the gateway, an SDK's adapter or the MCP proxy. Each
// evaluates it. If the second one allows it, the first one's pending call is its only record.

// LoadFirstIntegration returns the pending call of another integration with the ID, the tool and the input of an
// attempt, or nil.
func (r *Recorder) LoadFirstIntegration(att *Attempt) (first *Pending, err error) {
	err = r.home.Store.View(func(tx *store.Tx) { first = r.findFirstIntegration(tx, att) })
	return first, err
}

// findFirstIntegration returns the pending call of another integration with the same ID, tool and input, or nil.
func (r *Recorder) findFirstIntegration(tx *store.Tx, att *Attempt) *Pending {
	call := att.Call
	// The gateway is always the first to see a call.
	if call.ID == "" || call.Event == policy.EventGateway {
		return nil
	}

	for _, first := range slices.Backward(decodePending(tx.PendingWithKey(att.Pending.Key))) {
		if !first.canBeJoinedBy(call) {
			continue
		}
		if first.Data.Meta.Event != call.Event && first.Input == att.Pending.Input && call.HasTool(first.Tool) {
			return first
		}
		// The gateway saw the call as the model wrote it, which may differ from what the CLI shows to its hook.
		if first.isFromGateway() && first.MatchDigest == matchDigest(r.home.Settings, call.Dir, call.Tool, call.Input) {
			return first
		}
	}
	return r.findGatewayCallForSDK(tx, att)
}

// findGatewayCallByID returns the gateway's pending call with the ID and the tool of a hook's call, or nil. An agent
// CLI may tidy the input in between, for example by trimming a text. The two are then still one call, but must
// not share an approval.
func findGatewayCallByID(tx *store.Tx, call *policy.Call) *Pending {
	if !call.PerTurn || call.ID == "" {
		return nil
	}

	for _, first := range slices.Backward(pendingWithSameKey(tx, call)) {
		isUnclaimed := first.isFromGateway() && first.Data.Meta.Second == nil && !first.Overdue
		if isUnclaimed && call.HasTool(first.Tool) {
			return first
		}
	}
	return nil
}

// newUnevaluatedAttempt returns just enough of an attempt for [Recorder.findFirstIntegration].
func (r *Recorder) newUnevaluatedAttempt(call *policy.Call) *Attempt {
	return r.NewAttempt(call, &policy.Ruling{}, &store.LogLine{}, time.Time{})
}

// ConversationOf returns the conversation in which a call's targets are looked up. A proxy sees no prompts, so it uses
// the session of a hook that has passed the call. Otherwise targets that the person named would require approval.
func (r *Recorder) ConversationOf(call *policy.Call) string {
	if call.Event != policy.EventMCP {
		return call.Owner().Name
	}

	first, err := r.LoadFirstIntegration(r.newUnevaluatedAttempt(call))
	if err != nil || first == nil {
		return call.Owner().Name
	}
	return first.CLI
}

func (p *Pending) isFromGateway() bool { return p.Data.Meta.Event == policy.EventGateway }

// canBeJoinedBy reports whether call, which has the same ID, may be this pending call as another integration sees it.
func (p *Pending) canBeJoinedBy(call *policy.Call) bool {
	// Two integrations have already seen the call, and it may have run long ago. So a new attempt is another run.
	if p.Overdue && p.Data.Meta.Second != nil {
		return false
	}

	// Only a proxy does not know the CLI's session.
	if call.Event != policy.EventMCP {
		return p.CLI == call.Session
	}

	// A proxy asks once for each run, so a second attempt means that its client has repeated the ID. But it may be
	// the third integration, after the gateway and a hook.
	second := p.Data.Meta.Second
	return second == nil || (p.isFromGateway() && second.Event != policy.EventMCP)
}

// matchDigest returns a digest that is equal for a call as the model wrote it and as a CLI shows it to its hooks.
func matchDigest(active *settings.Settings, dir, tool string, input pci.Value) string {
	arguments := leaderanalysis.Arguments(input)

	// Codex shows only the command or the patch, under other names. Claude Code removes a cd to the current directory.
	if command, isCommand := guard.Subject(tool, arguments); isCommand {
		return active.KeyedDigest("command", strings.TrimPrefix(command, "cd "+dir+" && "))
	}
	if tool == "apply_patch" && len(arguments) == 1 {
		return active.KeyedDigest("patch", string(homefile.Marshal(slices.Collect(maps.Values(arguments)))))
	}

	// Claude Code adds the default of replace_all.
	fields := redact.Fields(input)
	if arguments["replace_all"] == false {
		delete(fields, "replace_all")
	}

	// It also makes a file's path absolute.
	for _, name := range []string{"file_path", "notebook_path", "path"} {
		if path, isText := arguments[name].(string); isText && !strings.HasPrefix(tool, "mcp__") {
			fields[name] = absolutePath(dir, path)
		}
	}
	if input.Kind() != pci.ObjectKind {
		fields[""] = input
	}
	return active.KeyedDigest("match", string(homefile.Marshal([]any{tool, fields})))
}

func absolutePath(dir, path string) string {
	if path = userhome.ExpandTilde(path); filepath.IsAbs(path) {
		return filepath.Clean(path)
	}
	return filepath.Join(dir, path)
}

// supersedeGatewayCall records the gateway's pending call as blocked, if a hook does not simply allow it. The hook's
// own record says what became of the call. It does nothing for other pairs of integrations.
func (r *Recorder) supersedeGatewayCall(tx *store.Tx, first *Pending, call *policy.Call) error {
	if !first.isFromGateway() || call.Event == policy.EventMCP {
		return nil
	}

	const reason = "the gateway allowed a tool call, but a hook blocked it"
	return r.completeNotRun(tx, first, store.ResultBlocked, reason)
}

// FindGatewayCall returns the pending call with the agent, session and ID of call, if the gateway has allowed it and
// must report its result. Otherwise it returns nil.
func (r *Recorder) FindGatewayCall(call *policy.Call) (*Pending, error) {
	var pending *Pending
	err := r.home.Store.View(func(tx *store.Tx) { pending = r.findPending(tx, call, "") })
	if err != nil || pending == nil || !pending.isFromGateway() || pending.Agent != r.home.AgentID(call.Agent) {
		return nil, err
	}

	// A hook knows better. What the model is told may be a refusal, or that the command is still running.
	if second := pending.Data.Meta.Second; second != nil && second.Event != policy.EventMCP {
		return nil, nil //nolint:nilnil // there is none
	}
	return pending, nil
}

// mergeIntoFirst adds what the second integration knows to the first one's pending call.
func mergeIntoFirst(tx *store.Tx, first *Pending, second *Attempt, keys dedupKeys) {
	// The hook reports the result in its own session, so the proxy's report must count as a repeat.
	if second.Call.Event == policy.EventMCP {
		tx.PutResponse(keys.result, store.Response{Record: first.Record})
	}

	// An SDK reports the result under its own ID, and the gateway then finds nothing left to report.
	if first.isFromGateway() && second.Call.FromSDK() {
		tx.DeletePending(first.Key, first.Record)
		first.Key = second.Pending.Key
		first.CLI = second.Pending.CLI
		first.Owner = second.Pending.Owner
	}

	first.Input = second.Pending.Input // the result comes with this form of the input
	first.Charge = cmp.Or(second.Pending.Charge, first.Charge)
	first.Transcript = cmp.Or(first.Transcript, second.Call.Transcript)
	first.Data.Meta.Subagent = cmp.Or(first.Data.Meta.Subagent, second.Call.Subagent)
	addToolToMeta(second.Call, &first.Data.Meta)
	first.Data.Meta.Second = &wire.SecondIntegration{Event: second.Call.Event, Effects: second.Ruling.Effects}
	first.save(tx)
	second.addToEarlierCalls(tx, first.Record)
}

// findGatewayCallForSDK returns the pending gateway call that an SDK's attempt is about, or nil. An SDK has its own IDs
// and sessions, so the tool and the arguments must be equal, and the agent, the directory or the conversation.
func (r *Recorder) findGatewayCallForSDK(tx *store.Tx, att *Attempt) *Pending {
	if !att.Call.FromSDK() {
		return nil
	}
	offered := decodePending(tx.PendingOffered(att.Call.Tool))
	// An SDK that repeats its own pending call must not claim a second one of the gateway.
	if isRepeat := len(offered) > 0 && len(pendingWithSameKey(tx, att.Call)) > 0; isRepeat {
		return nil
	}

	for _, first := range slices.Backward(offered) {
		// The gateway's session is the conversation that its client has named.
		sameProgram := first.Agent == att.Pending.Agent || first.Data.Meta.Dir == att.Pending.Data.Meta.Dir ||
			first.CLI == att.Call.Conversation || first.CLI == att.Call.Session
		sameConversation := !first.IsForOtherConversation(att.Call)
		if sameProgram && sameConversation && r.matchesModelArguments(att.Call, first.Arguments) {
			return first
		}
	}
	return nil
}

// IsForOtherConversation reports whether the pending call was submitted ahead for a different conversation or context
// than an SDK's call has. It compares only what both integrations know.
func (p *Pending) IsForOtherConversation(call *policy.Call) bool {
	if p.Request == nil {
		return false
	}

	var request struct {
		Conversation string          `json:"conversation"`
		Context      json.RawMessage `json:"context"`
	}
	if json.Unmarshal(p.Request, &request) != nil { // another program has damaged it
		return true
	}

	// An SDK may have two names, a framework's thread and its own session. The gateway may have got either.
	name := request.Conversation
	if policy.NamesConversation(name) && call.Conversation != "" && name != call.Conversation && name != call.Session {
		return true
	}

	facts, err := policy.ParseInput(request.Context)
	return err == nil && len(call.Context.Fields()) > 0 && facts.Canonical() != call.Context.Canonical()
}

// MatchesModelCall reports whether call is the one that a model wrote as tool and written, although a framework or CLI
// may have added defaults or renamed it.
func (r *Recorder) MatchesModelCall(call *policy.Call, tool string, written pci.Value) bool {
	active := r.home.Settings
	if call.HasTool(tool) && r.matchesModelArguments(call, argumentDigests(active, written, nil)) {
		return true
	}
	return matchDigest(active, call.Dir, tool, written) == matchDigest(active, call.Dir, call.Tool, call.Input)
}

// argumentsMax is the most arguments of a call that the gateway and an SDK recognize as the same.
const argumentsMax = 64

// argumentDigests returns a digest of each argument's name and value, omitting the names in except. It returns nil if
// input is not an object, or has more than [argumentsMax] arguments.
func argumentDigests(active *settings.Settings, input pci.Value, except []string) []string {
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
		digests = append(digests, active.KeyedDigest("argument", strconv.Quote(field.Name)+value)[:digits])
	}
	return digests
}

// matchesModelArguments reports whether a call was made from the arguments that a model wrote, or has them all and adds
// only defaults. written is a result of [argumentDigests].
func (r *Recorder) matchesModelArguments(call *policy.Call, written []string) bool {
	if own := argumentDigests(r.home.Settings, call.Written, nil); own != nil {
		return written != nil && slices.Equal(own, written)
	}

	all := argumentDigests(r.home.Settings, call.Input, nil)
	nonDefault := argumentDigests(r.home.Settings, call.Input, call.Defaults)
	return all != nil && written != nil && containsAll(all, written) && containsAll(written, nonDefault)
}

func containsAll(set, elements []string) bool {
	return !slices.ContainsFunc(elements, func(element string) bool { return !slices.Contains(set, element) })
}
