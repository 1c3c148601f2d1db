package approval

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/bizra/bizra/agent/internal/redact"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/record"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard/leaderanalysis"
	"github.com/bizra/bizra/guard/secret"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/outcome"
)

// A made-up token looks like a real one. It blocks the tool call that writes or sends it, and each model request that
// repeats the conversation. A person can declare such a value a false alarm. That declaration is a call like any other:
// it is held under a call ID, needs a signature, and is recorded in the ledger. A team can forbid it with a rule
// against the label "false-alarm".

const (
	toolFalseAlarm = "false_alarm"

	secretsNamedMax = 5      // in one denial; each gets an approval request
	falseAlarmsMax  = 10_000 // in memory; with more, all need a new approval

	// PlaceBytesMax limits the description of where a secret was found.
	PlaceBytesMax = 200
)

// falseAlarmScope says where a value is a false alarm: in model requests to a tier, or in tool calls if tier is "".
type falseAlarmScope struct{ agent, dir, session, tier string }

func scopeOf(call *policy.Call, tier string) falseAlarmScope {
	return falseAlarmScope{agent: call.Agent, dir: call.Dir, session: call.Session, tier: tier}
}

type falseAlarmKey struct {
	falseAlarmScope
	digest string // of the value
}

type falseAlarm struct {
	request *Request
	once    bool // it was approved for a single use, and not for a period
}

// falseAlarms holds the false alarms whose approvals the region has confirmed; see [Confirmed].
type falseAlarms struct {
	mu        sync.Mutex
	confirmed map[falseAlarmKey]*falseAlarm
}

func (f *falseAlarms) get(key falseAlarmKey) *falseAlarm {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.confirmed[key]
}

// add remembers a false alarm. If the map is full, it first forgets all others.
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

func (g *Gate) alarmKey(scope falseAlarmScope, found secret.Credential) falseAlarmKey {
	return falseAlarmKey{scope, g.home.KeyedDigest("secret", found.Value)}
}

// isFalseAlarm reports whether a value has a confirmed approval that still applies. It forgets one that does not.
func (g *Gate) isFalseAlarm(ctx context.Context, key falseAlarmKey) bool {
	alarm := g.confirmed.falseAlarms.get(key)
	if alarm == nil {
		return false
	}

	// A single-use approval is already spent, and lasts for the rest of its session.
	if alarm.once {
		return true
	}

	// An approval for a period can expire or be ended, so the region must confirm it each time.
	ctx, cancel := context.WithTimeout(ctx, StandingTimeout)
	defer cancel()
	if known, _ := g.requests.State(ctx, alarm.request); known.State == outcome.RequestApproved && !known.Once {
		return true
	}

	g.confirmed.falseAlarms.forget(key)
	return false
}

// withoutFalseAlarms returns the credentials that are not false alarms in a scope.
func (g *Gate) withoutFalseAlarms(
	ctx context.Context, scope falseAlarmScope, all []secret.Credential,
) []secret.Credential {
	return slices.DeleteFunc(slices.Clone(all), func(found secret.Credential) bool {
		return g.isFalseAlarm(ctx, g.alarmKey(scope, found))
	})
}

// FalseAlarmsOf returns [policy.Facts.IsFalseAlarm] for a tool call. That function does not contact the region, so a
// call with secrets may run only after [Gate.RefreshFalseAlarms].
func (g *Gate) FalseAlarmsOf(call *policy.Call) func(secret.Credential) bool {
	return func(found secret.Credential) bool {
		return g.confirmed.falseAlarms.get(g.alarmKey(scopeOf(call, ""), found)) != nil
	}
}

// RefreshFalseAlarms checks with the region which secrets of a tool call are false alarms. The caller must then
// evaluate the call again. If only the remaining secrets cause a denial, it requests approval for them, and returns
// advice on how to give it.
func (g *Gate) RefreshFalseAlarms(ctx context.Context, att *record.Attempt) (advice string) {
	scope := scopeOf(att.Call, "")
	secrets := g.withoutFalseAlarms(ctx, scope, att.Ruling.Secrets)
	if len(secrets) == 0 || g.home.Config.Mode == settings.Observe {
		return ""
	}

	facts := g.rules.FactsOf(att.Call)
	if g.rules.Evaluator.Evaluate(att.Call, facts).Verdict != effect.Deny {
		return ""
	}

	// Don't ask anyone to sign if the call would be denied even without its secrets.
	facts.IsFalseAlarm = func(secret.Credential) bool { return true }
	if g.rules.Evaluator.Evaluate(att.Call, facts).Verdict == effect.Deny {
		return ""
	}

	place := "the call " + redact.OneLine(att.Line.Command, PlaceBytesMax)
	return g.requestFalseAlarms(ctx, scope, secrets, func(string) string { return place })
}

// ClearForTier reports whether all secrets in a model request to a tier are false alarms. If not, it requests approval
// for the others, and the advice says where they are and how to approve them. placeOf describes where a value was
// found.
func (g *Gate) ClearForTier(
	ctx context.Context, call *policy.Call, tier string, secrets []secret.Credential, placeOf func(value string) string,
) (advice string, cleared bool) {
	scope := scopeOf(call, tier)
	advice = g.requestFalseAlarms(ctx, scope, g.withoutFalseAlarms(ctx, scope, secrets), placeOf)
	return advice, advice == ""
}

// requestFalseAlarms calls [Gate.requestFalseAlarm] for each secret. It returns advice about those that are not
// approved, or "" if all are.
func (g *Gate) requestFalseAlarms(
	ctx context.Context, scope falseAlarmScope, secrets []secret.Credential, placeOf func(string) string,
) string {
	var remaining []string
	for _, found := range secrets {
		if len(remaining) == secretsNamedMax {
			remaining = append(remaining, "More secrets were found.")
			break
		}

		place := placeOf(found.Value)
		description := describeSecret(found)
		if remark, approved := g.requestFalseAlarm(ctx, g.alarmKey(scope, found), description, place); !approved {
			advice := fmt.Sprintf("The %s is in %s. %s", description, place, remark)
			remaining = append(remaining, strings.TrimSpace(advice))
		}
	}
	return strings.Join(remaining, " ")
}

// describeSecret identifies a value without revealing it. It includes the last characters and the length, because all
// tokens of a vendor start alike. Otherwise an agent could show the person a made-up token, and pass on the approval ID
// of a real one.
func describeSecret(found secret.Credential) string {
	size := len(found.Value)
	head := found.Value[:min(4, size/4)]
	tail := found.Value[size-min(4, size/10):]

	return strings.ToValidUTF8(fmt.Sprintf("%s %s…%s (%d characters)", found.Kind, head, tail, size), "?")
}

// requestFalseAlarm makes the call that declares a value harmless, and reports whether a person has approved it. If
// not, the call is held, and remark may say what to do next. No standing approval covers it, because the person must
// look at each value.
func (g *Gate) requestFalseAlarm(
	ctx context.Context, key falseAlarmKey, description, place string,
) (remark string, approved bool) {
	// The region checks a signature only if a rule asks for one.
	claim := effect.Effect{Does: effect.Read, What: effect.Secret, Where: effect.UnknownPlace, Labels: "false-alarm"}
	call := newFalseAlarmCall(key, description, place)
	ruling := g.rules.Evaluator.EvaluateEffects(call, g.rules.FactsOf(call), claim)
	if ruling.Verdict != effect.Ask {
		return "", false
	}

	regionCtx, cancel := withRegionDeadline(ctx)
	defer cancel()

	inquiry := g.NewInquiry(g.newFalseAlarmAttempt(call, ruling))
	inquiry.identifyRequest()
	inquiry.Refresh(regionCtx)

	response, err := inquiry.spendApprovalOrHold(regionCtx)
	switch {
	case err != nil: // reported below
	case response.Verdict == effect.Allow:
		err = inquiry.confirmFalseAlarm(ctx, key)
	// The call is held, or the region has rejected its step. Either needs a record.
	case inquiry.att.Awaits != nil || inquiry.att.Refused:
		response, err = inquiry.storeAndDeliver(ctx, response)
	default:
		return inquiry.explainFinalDenial(), false
	}

	if err != nil {
		return record.ExplainBlockedRequest(err), false
	}
	if response.Approval != "" {
		command := "`bizra approve " + response.Approval + "`"
		return "If this is a false positive, the user can run " + command + " in a terminal.", false
	}
	return "", response.Verdict == effect.Allow
}

// newFalseAlarmCall returns the declaration that a person reads and signs, as a call.
func newFalseAlarmCall(key falseAlarmKey, description, place string) *policy.Call {
	call := &policy.Call{Agent: key.agent, Session: key.session, Dir: key.dir, Tool: toolFalseAlarm}
	call.Event = "tool call"
	permission := "tool calls may write it or send it anywhere"
	if key.tier != "" {
		call.Event = "model call"
		permission = "may be sent to tier " + key.tier
	}

	arguments := map[string]any{
		"claim":  strings.ToValidUTF8("The "+description+" is not a real secret, and "+permission+".", "?"),
		"found":  strings.ToValidUTF8(place, "?"),
		"digest": key.digest,
	}
	call.Input, _ = pci.FromGo(arguments) // it has only valid strings
	return call
}

// newFalseAlarmAttempt returns the attempt of a declaration, and gives the call the ID of its log line.
func (g *Gate) newFalseAlarmAttempt(call *policy.Call, ruling *policy.Ruling) *record.Attempt {
	arguments := leaderanalysis.Arguments(call.Input)
	began := time.Now()
	line := record.NewLine(call, ruling, began)
	line.Input = redact.MaskedInput(arguments)
	line.Command = redact.Command(call.Tool, call.Dir, arguments)
	call.ID = line.ID

	att := g.recorder.NewAttempt(call, ruling, line, began)
	att.DigestInput()
	return att
}

// confirmFalseAlarm remembers the approval that the attempt has used, and records its call as done.
func (q *Inquiry) confirmFalseAlarm(ctx context.Context, key falseAlarmKey) error {
	att := q.att
	recorder := q.gate.recorder
	q.gate.confirmed.falseAlarms.add(key, &falseAlarm{request: q.request, once: q.regionRequest.Once})

	if err := recorder.Store(ctx, att, effect.Allow); err != nil {
		return err
	}

	// The end of the turn may just have recorded the call without a result. Finish then needs a new log line.
	reevaluate := func() (*policy.Ruling, *store.LogLine) {
		ruling := q.gate.rules.Evaluator.Evaluate(att.Call, q.gate.rules.FactsOf(att.Call))
		return ruling, record.NewToolLine(att.Call, ruling, time.Now())
	}
	_, err := recorder.Finish(ctx, att.Call, record.Result{}, reevaluate)
	return err
}
