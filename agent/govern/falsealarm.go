package govern

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/bizra/bizra/agent/approval"
	"github.com/bizra/bizra/agent/internal/redact"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard"
	"github.com/bizra/bizra/guard/secret"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/outcome"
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

type falseAlarm struct {
	request *approval.Request
	once    bool // it was approved for a single use, and not for a period
}

// falseAlarms has the approvals that the region has confirmed. They are not in a file, because an agent could write it.
type falseAlarms struct {
	mu        sync.Mutex
	confirmed map[falseAlarmKey]*falseAlarm
}

func (f *falseAlarms) get(key falseAlarmKey) *falseAlarm {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.confirmed[key]
}

func (f *falseAlarms) add(key falseAlarmKey, alarm *falseAlarm) {
	f.mu.Lock()
	defer f.mu.Unlock()

	if f.confirmed == nil || len(f.confirmed) >= falseAlarmsMax {
		f.confirmed = map[falseAlarmKey]*falseAlarm{}
	}
	f.confirmed[key] = alarm
}

func (f *falseAlarms) forget(key falseAlarmKey) {
	f.mu.Lock()
	defer f.mu.Unlock()
	delete(f.confirmed, key)
}

func (g *Governor) alarmKey(scope falseAlarmScope, found secret.Credential) falseAlarmKey {
	return falseAlarmKey{scope, g.Keyed("secret", found.Value)}
}

// isFalseAlarm reports whether a confirmed approval still applies, and forgets it if not. One for a single use lasts
// for its session. One for a period can expire, or be ended. Only the region can uphold it.
func (g *Governor) isFalseAlarm(ctx context.Context, key falseAlarmKey) bool {
	alarm := g.falseAlarms.get(key)
	if alarm == nil {
		return false
	}
	if alarm.once {
		return true
	}

	ctx, cancel := context.WithTimeout(ctx, approval.StandingTimeout)
	defer cancel()
	if known, _ := g.Approvals().State(ctx, alarm.request); known.State == outcome.RequestApproved && !known.Once {
		return true
	}

	g.falseAlarms.forget(key)
	return false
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

// judgeExcept is like [Judge.judge], but takes false alarms for ordinary text. It lists them among the secrets.
func (j *Judge) judgeExcept(about *subject, call guard.Call, isFalseAlarm func(secret.Credential) bool) RuleDecision {
	var secrets []secret.Credential
	seen := map[string]bool{}
	call.FalseAlarm = func(found secret.Credential) bool {
		if !seen[found.Value] {
			seen[found.Value] = true
			secrets = append(secrets, found)
		}
		return isFalseAlarm(found)
	}

	judged := j.judge(about, call)
	judged.secrets = secrets
	return judged
}

// settleFalseAlarms brings the false alarms among the secrets of a tool call up to date. If the call is denied only
// because of the other secrets, the text says how a person approves them.
func (g *Governor) settleFalseAlarms(ctx context.Context, c *Call, secrets []secret.Credential, command string) string {
	secrets = g.withoutFalseAlarms(ctx, c.alarmScope(), secrets)
	if len(secrets) == 0 || g.Config.Mode == settings.Observe {
		return ""
	}

	judge, _ := g.liveJudge() // [Governor.judge] reports the error
	about := g.subjectOf(c)
	live := liveCall(c, g.Dir)
	if judge.judgeExcept(about, live, g.falseAlarmsOf(c)).Verdict != effect.Deny {
		return ""
	}

	// Nobody should sign for a call that stays denied.
	if judge.judgeExcept(about, live, func(secret.Credential) bool { return true }).Verdict == effect.Deny {
		return ""
	}

	place := "the call " + redact.OneLine(command, placeBytesMax)
	return g.askFalseAlarms(ctx, judge, c.alarmScope(), secrets, func(string) string { return place })
}

// judgeRequest is like [Judge.judgeModel], but lets false alarms pass. The text says where the other secrets are.
// It is not in the decision, because the names of files must stay out of the ledger.
func (g *Governor) judgeRequest(
	ctx context.Context, judge *Judge, about *subject, request *ModelCall,
) (RuleDecision, string) {
	judged := judge.judgeModel(about, request)
	if len(judged.secrets) == 0 || judged.Verdict != effect.Deny || g.Config.Mode == settings.Observe {
		return judged, ""
	}

	places := sync.OnceValue(request.placesOfSecrets)
	placeOf := func(value string) string { return cmp.Or(places()[value], "the request, outside of its messages") }
	scope := falseAlarmScope{request.Agent, request.Folder, request.Session, request.Tier}

	remaining := g.askFalseAlarms(ctx, judge, scope, g.withoutFalseAlarms(ctx, scope, judged.secrets), placeOf)
	if remaining == "" {
		return judge.judgeTier(about, request.Tier), ""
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
	return strings.Join(remaining, " ")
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
				places[found.Value] = fmt.Sprintf("line %d of %s", found.Line, redact.OneLine(name, placeBytesMax))
			}
		}
	}
	return places
}

// askFalseAlarm makes the call that declares a value harmless. The verdict is Allow if a person has signed it.
// No standing approval covers it, because the person must look at each value.
func (g *Governor) askFalseAlarm(ctx context.Context, judge *Judge, key falseAlarmKey, what, place string) Decision {
	// The region checks a signature only if a rule asks for one.
	claim := effect.Effect{Does: effect.Read, What: effect.Secret, Where: effect.UnknownPlace, Labels: "false-alarm"}
	about := g.subjectOf(&Call{Agent: key.agent, Session: key.session, Folder: key.folder, Tool: toolFalseAlarm})
	ruled := judge.decide(about, []effect.Effect{claim})
	if ruled.Verdict != effect.Ask {
		return Decision{Verdict: effect.Deny}
	}

	att := g.falseAlarmAttempt(&ruled, key, what, place)
	regional, cancel := forRegion(ctx)
	defer cancel()
	g.beginInquiry(att)
	g.inquire(regional, att)

	decision, err := g.needSignature(regional, att)
	switch {
	case err != nil:
	case decision.Verdict == effect.Allow:
		err = g.confirmFalseAlarm(ctx, att, key)
	case att.waits || att.refused:
		decision, err = g.storeAndDeliver(ctx, att, decision)
	default:
		decision.Warning = att.whyHopeless()
	}

	if err != nil {
		return Decision{Verdict: effect.Deny, Warning: unrecorded(err).Reason}
	}
	return decision
}

// falseAlarmAttempt returns the call that a person reads and signs.
func (g *Governor) falseAlarmAttempt(ruled *RuleDecision, key falseAlarmKey, what, place string) *attempt {
	call := &Call{Agent: key.agent, Session: key.session, Folder: key.folder, Tool: toolFalseAlarm, Event: "tool call"}
	permission := "tool calls may write it and send it anywhere"
	if key.tier != "" {
		call.Event = "model call"
		permission = "may go to the tier " + key.tier
	}

	arguments := map[string]any{
		"claim":  strings.ToValidUTF8("The "+what+" is made up, and "+permission+".", "?"),
		"found":  strings.ToValidUTF8(place, "?"),
		"digest": key.digest,
	}
	call.Input, _ = pci.FromGo(arguments) // it has only valid strings

	att := &attempt{call: call, ruled: ruled, began: time.Now()}
	att.line = newLine(call, ruled, att.began)
	att.line.Project = settings.ProjectOf(key.folder)
	att.line.Input = redact.MaskedInput(arguments)
	att.line.Command = redact.Command(call.Tool, key.folder, arguments)
	call.ID = att.line.ID
	att.pending = g.newPendingCall(att)
	return att
}

// confirmFalseAlarm remembers the approval that an attempt has used, and records its call as done.
func (g *Governor) confirmFalseAlarm(ctx context.Context, att *attempt, key falseAlarmKey) error {
	g.falseAlarms.add(key, &falseAlarm{request: att.request, once: att.known.Once})

	err := g.Store.Update(ctx, func(tx *store.Tx) error { return g.storeAttempt(tx, att, effect.Allow) })
	if err != nil {
		return err
	}
	return g.after(ctx, att.call, Result{})
}
