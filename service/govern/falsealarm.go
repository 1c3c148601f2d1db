package govern

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/bizra/bizra/fsm/effect"
	"github.com/bizra/bizra/guard"
	"github.com/bizra/bizra/guard/secret"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/go/client"
)

// A made-up token looks like a real one. It stops the tool call that writes or sends it, and each request to a model
// that repeats the conversation. A person can declare such a value a false alarm. That declaration is a call like any
// other: it waits under an id, needs a signature, and is in the ledger. A team forbids it with a rule against the label
// "false-alarm".

const (
	toolFalseAlarm = "false_alarm"

	secretsNamedMax = 5      // in one denial; each gets a waiting call
	falseAlarmsMax  = 10_000 // in memory; with more, all need a new approval
	placeBytesMax   = 200
)

// falseAlarmScope says where a value is a false alarm: in the requests to a tier, or without a tier in tool calls.
type falseAlarmScope struct{ agent, folder, session, tier string }

type falseAlarmKey struct {
	falseAlarmScope
	digest string // of the value
}

// falseAlarms has the approvals that the region has confirmed. They are not in a file, because an agent could write it.
type falseAlarms struct {
	mu        sync.Mutex
	confirmed map[falseAlarmKey]*ApprovalRequest
}

func (f *falseAlarms) get(key falseAlarmKey) *ApprovalRequest {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.confirmed[key]
}

func (f *falseAlarms) add(key falseAlarmKey, approval *ApprovalRequest) {
	f.mu.Lock()
	defer f.mu.Unlock()

	if f.confirmed == nil || len(f.confirmed) >= falseAlarmsMax {
		f.confirmed = map[falseAlarmKey]*ApprovalRequest{}
	}
	f.confirmed[key] = approval
}

func (f *falseAlarms) forget(key falseAlarmKey) {
	f.mu.Lock()
	defer f.mu.Unlock()
	delete(f.confirmed, key)
}

func (g *Governor) alarmKey(scope falseAlarmScope, found secret.Credential) falseAlarmKey {
	return falseAlarmKey{scope, g.keyed("secret", found.Value)}
}

// isFalseAlarm reports whether a confirmed approval still applies, and forgets it if not. One for a single use lasts
// for its session. One for a period can expire, or be ended. Its file can end it, but only the region can uphold it.
func (g *Governor) isFalseAlarm(ctx context.Context, key falseAlarmKey) bool {
	approval := g.falseAlarms.get(key)
	if approval == nil {
		return false
	}
	if approval.Once {
		return true
	}

	if file, err := g.WaitingCall(approval.ID); err == nil && !file.Ending {
		signed, found := g.signedApproval(ctx, approval)
		if found && !signed.Once && signed.Spent == nil && time.Now().UnixMilli() < int64(signed.Until) {
			return true
		}
	}

	g.falseAlarms.forget(key)
	return false
}

// signedApproval returns the newest approval of a call as the region has it.
func (g *Governor) signedApproval(ctx context.Context, request *ApprovalRequest) (_ client.Approval, found bool) {
	ctx, cancel := context.WithTimeout(ctx, standingWithin)
	defer cancel()
	region := g.newSubmitter(true).region
	defer region.Close()

	list, err := region.Approvals(ctx, request.AgentID)
	if err != nil {
		return client.Approval{}, false
	}
	for _, signed := range slices.Backward(list.Approvals) {
		if signed.Call == request.Call {
			return signed, true
		}
	}
	return client.Approval{}, false
}

// withoutFalseAlarms returns the values that count as secrets.
func (g *Governor) withoutFalseAlarms(
	ctx context.Context, scope falseAlarmScope, all []secret.Credential,
) []secret.Credential {
	return slices.DeleteFunc(slices.Clone(all), func(found secret.Credential) bool {
		return g.isFalseAlarm(ctx, g.alarmKey(scope, found))
	})
}

func (c *Call) alarmScope() falseAlarmScope {
	return falseAlarmScope{agent: c.Agent, folder: c.Folder, session: c.Session}
}

// falseAlarmsOf returns [guard.Call.FalseAlarm] for a tool call. It does not ask the region, so a call may run only
// after [Governor.settleFalseAlarms].
func (g *Governor) falseAlarmsOf(c *Call) func(secret.Credential) bool {
	return func(found secret.Credential) bool { return g.falseAlarms.get(g.alarmKey(c.alarmScope(), found)) != nil }
}

// judgeExcept is like [Judge.Judge], but takes false alarms for ordinary text. It lists them among the secrets.
func (j *Judge) judgeExcept(call guard.Call, isFalseAlarm func(secret.Credential) bool) Judgment {
	var secrets []secret.Credential
	seen := map[string]bool{}
	call.FalseAlarm = func(found secret.Credential) bool {
		if !seen[found.Value] {
			seen[found.Value] = true
			secrets = append(secrets, found)
		}
		return isFalseAlarm(found)
	}

	judged := j.Judge(call)
	judged.secrets = secrets
	return judged
}

// settleFalseAlarms brings the false alarms among the secrets of a tool call up to date. If the call is denied only
// because of the other secrets, the text says how a person approves them.
func (g *Governor) settleFalseAlarms(ctx context.Context, c *Call, secrets []secret.Credential, command string) string {
	secrets = g.withoutFalseAlarms(ctx, c.alarmScope(), secrets)
	if len(secrets) == 0 || g.Config.Mode == Observe {
		return ""
	}

	judge, _ := g.liveJudge() // [Governor.judge] reports the error
	live := liveCall(c, g.Dir)
	if judge.judgeExcept(live, g.falseAlarmsOf(c)).Decision != effect.Deny {
		return ""
	}

	// Nobody should sign for a call that stays denied.
	if judge.judgeExcept(live, func(secret.Credential) bool { return true }).Decision == effect.Deny {
		return ""
	}

	place := "the call " + oneLine(command, placeBytesMax)
	return g.askFalseAlarms(ctx, judge, c.alarmScope(), secrets, func(string) string { return place })
}

// judgeRequest is like [Judge.judgeModel], but lets false alarms pass. The text says where the other secrets are.
// It is not in the judgment, because the names of files must stay out of the ledger.
func (g *Governor) judgeRequest(ctx context.Context, judge *Judge, request *ModelCall) (Judgment, string) {
	judged := judge.judgeModel(request)
	if len(judged.secrets) == 0 || judged.Decision != effect.Deny || g.Config.Mode == Observe {
		return judged, ""
	}

	places := sync.OnceValue(request.placesOfSecrets)
	placeOf := func(value string) string { return cmp.Or(places()[value], "the request, outside of its messages") }
	scope := falseAlarmScope{request.Agent, request.Folder, request.Session, request.Tier}

	remaining := g.askFalseAlarms(ctx, judge, scope, g.withoutFalseAlarms(ctx, scope, judged.secrets), placeOf)
	if remaining == "" {
		return judge.judgeTier(request.Tier), ""
	}
	return judged, remaining
}

// askFalseAlarms asks about each value. It returns sentences about those that no person has signed, to end a denial.
func (g *Governor) askFalseAlarms(
	ctx context.Context, judge *Judge, scope falseAlarmScope, secrets []secret.Credential, placeOf func(string) string,
) string {
	var remaining []string
	for _, found := range secrets {
		if len(remaining) == secretsNamedMax {
			remaining = append(remaining, "There are more.")
			break
		}

		place := placeOf(found.Value)
		what := describeSecret(found)
		sentence := fmt.Sprintf("The %s is in %s.", what, place)

		decision := g.askFalseAlarm(ctx, judge, g.alarmKey(scope, found), what, place)
		if decision.Approval != "" {
			sentence += " If it is no real secret, a person can run " +
				"`bizra approve " + decision.Approval + "` in a terminal."
		}
		if decision.Verdict != effect.Allow {
			remaining = append(remaining, strings.TrimSpace(sentence+" "+decision.Warning))
		}
	}

	if len(remaining) == 0 {
		return ""
	}
	return " " + strings.Join(remaining, " ")
}

// describeSecret names a value without giving it away. All tokens of a vendor begin alike. Without the end and the
// length, an agent could show the person a made-up token, and pass on the id that waits for a real one.
func describeSecret(found secret.Credential) string {
	size := len(found.Value)
	head := found.Value[:min(4, size/4)]
	tail := found.Value[size-min(4, size/10):]

	return strings.ToValidUTF8(fmt.Sprintf("%s %s…%s (%d characters)", found.Kind, head, tail, size), "?")
}

// placesOfSecrets returns the first place of each secret in the conversation, by its value.
func (m *ModelCall) placesOfSecrets() map[string]string {
	places := map[string]string{}
	if m.Parts == nil {
		return places
	}

	for name, text := range m.Parts {
		all, _ := secret.InJSON(text) // the search of the whole request was complete
		for _, found := range all {
			if places[found.Value] == "" {
				places[found.Value] = fmt.Sprintf("line %d of %s", found.Line, oneLine(name, placeBytesMax))
			}
		}
	}
	return places
}

// askFalseAlarm makes the call that declares a value harmless. The verdict is Allow if a person has signed it.
// No standing approval covers it, because the person must look at each value.
func (g *Governor) askFalseAlarm(ctx context.Context, judge *Judge, key falseAlarmKey, what, place string) Decision {
	// The region checks a signature only if a rule asks for one.
	judged := judge.decide([]effect.Effect{{Does: effect.Read, What: effect.Secret, Where: effect.UnknownPlace, Labels: "false-alarm"}})
	if judged.Decision != effect.Ask {
		return Decision{Verdict: effect.Deny}
	}

	event := "tool call"
	permission := "tool calls may write it and send it anywhere"
	if key.tier != "" {
		event = "model call"
		permission = "may go to the tier " + key.tier
	}

	arguments := map[string]any{
		"claim":  strings.ToValidUTF8("The "+what+" is made up, and "+permission+".", "?"),
		"found":  strings.ToValidUTF8(place, "?"),
		"digest": key.digest,
	}
	input, _ := pci.FromGo(arguments) // it has only valid strings

	now := time.Now()
	call := &Call{
		Agent: key.agent, Session: key.session, Folder: key.folder, ID: newLogID(),
		Tool: toolFalseAlarm, Input: input, Event: event,
	}
	line := &LogLine{
		ID: call.ID, At: timeText(now), Agent: agentName(key.agent), Session: key.session,
		Folder: key.folder, Project: projectOf(key.folder),
		Tool: call.Tool, Input: loggedInput(arguments), Command: commandOf(call.Tool, key.folder, arguments),
		Effects: judged.Effects, Main: judged.Main,
		Decision: judged.Decision, Rule: judged.Rule, Message: judged.Message,
	}
	note := g.newRunningCall(call, &judged, line, now)

	decision, err := g.needApproval(ctx, call, &judged, line, note)
	switch {
	case err != nil:
	case decision.Verdict == effect.Allow:
		// The request is from a file. With Once in it, an agent could make an approval outlast its period.
		approval := &ApprovalRequest{ID: note.Request.ID, Call: note.Request.Call, AgentID: note.Agent}
		signed, _ := g.signedApproval(ctx, approval) // without an answer, the next use asks again
		approval.Once = signed.Once
		g.falseAlarms.add(key, approval)

		g.log(line)
		err = errors.Join(g.putPending(call, note), g.after(ctx, call, Result{}))
	case decision.Approval == line.ID: // otherwise the call waits already, and is recorded
		g.log(line)
		summary := denial{call.Tool, judged.Rule, format.Clip(judged.Message, errorMax)}
		err = g.putDenial(ctx, call, note, note.denied(&judged), summary, itemDenied)
	case g.hasApproval(call, &judged, line):
		decision.Warning = "It has an approval, but the region has not confirmed that: see `bizra status`."
	}

	if err != nil {
		return Decision{Verdict: effect.Deny, Warning: unrecorded(err).Reason}
	}
	return decision
}
