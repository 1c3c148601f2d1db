package govern

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/bizra/bizra/fsm/effect"
	"github.com/bizra/bizra/guard/secret"
	"github.com/bizra/bizra/internal/words"
	"github.com/bizra/bizra/pci"
)

// Each request to a model repeats the conversation, so one made-up token in it would end the session. A person can
// declare such a value a false alarm. That declaration is a call like any other: it waits under an id, needs a
// signature, and is in the ledger. A team forbids it with a rule against the label "false-alarm".

const (
	toolFalseAlarm = "false_alarm"

	secretsNamedMax = 5      // in one denial; each gets a waiting call
	falseAlarmsMax  = 10_000 // in memory; with more, all need a new approval
	placeBytesMax   = 200
)

// falseAlarmKey says for which requests a value is a false alarm.
type falseAlarmKey struct{ agent, folder, session, tier, digest string }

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

// isFalseAlarm reports whether a confirmed approval still applies. One for a single use lasts for its session. One for
// a period can expire, or be ended.
func (g *Governor) isFalseAlarm(key falseAlarmKey) bool {
	approval := g.falseAlarms.get(key)
	if approval == nil {
		return false
	}
	if approval.Once {
		return true
	}

	now, err := g.WaitingCall(approval.ID)
	return err == nil && approval.Approved() && !now.Ending
}

// judgeRequest is like [Judge.judgeModel], but lets false alarms pass. The text says where the other secrets are.
// It is not in the judgement, because the names of files must stay out of the ledger.
func (g *Governor) judgeRequest(ctx context.Context, judge *Judge, request *ModelCall) (Judgement, string) {
	judged := judge.judgeModel(request)
	if len(judged.secrets) == 0 || judged.Decision != effect.Deny || g.Config.Mode == Observe {
		return judged, ""
	}

	places := sync.OnceValue(request.placesOfSecrets)
	var remaining []string
	for _, found := range judged.secrets {
		digest := g.keyed("secret", found.Value)
		key := falseAlarmKey{request.Agent, request.Folder, request.Session, request.Tier, digest}
		if g.isFalseAlarm(key) {
			continue
		}
		if len(remaining) == secretsNamedMax {
			remaining = append(remaining, "There are more.")
			break
		}

		place := cmp.Or(places()[found.Value], "the request, outside of its messages")
		what := fmt.Sprintf("%s %.*s…", found.Kind, min(4, len(found.Value)/4), found.Value)
		sentence := fmt.Sprintf("The %s is in %s.", what, place)

		decision := g.askFalseAlarm(ctx, judge, key, what, place)
		if decision.Approval != "" {
			sentence += " If it is no real secret, a person can run " +
				"`bizra approve " + decision.Approval + "` in a terminal."
		}
		if decision.Verdict != effect.Allow {
			remaining = append(remaining, strings.TrimSpace(sentence+" "+decision.Warning))
		}
	}

	if len(remaining) == 0 {
		return judge.judgeTier(request.Tier), ""
	}
	return judged, " " + strings.Join(remaining, " ")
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
	judged := judge.decide([]effect.Effect{{Does: "read", What: "secret", Where: "unknown", Labels: "false-alarm"}})
	if judged.Decision != effect.Ask {
		return Decision{Verdict: effect.Deny}
	}

	arguments := map[string]any{
		"claim":  strings.ToValidUTF8("The "+what+" is made up, and may go to the tier "+key.tier+".", "?"),
		"found":  strings.ToValidUTF8(place, "?"),
		"digest": key.digest,
	}
	input, _ := pci.FromGo(arguments) // it has only valid strings

	now := time.Now()
	call := &Call{
		Agent: key.agent, Session: key.session, Folder: key.folder, ID: newLogID(),
		Tool: toolFalseAlarm, Input: input, Event: "model call",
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
		g.falseAlarms.add(key, note.Request)
		g.log(line)
		err = errors.Join(g.putPending(call, note), g.after(ctx, call, Result{}))
	case decision.Approval == line.ID: // otherwise the call waits already, and is recorded
		g.log(line)
		summary := denial{call.Tool, judged.Rule, words.Clip(judged.Message, errorMax)}
		err = g.putDenial(ctx, call, note, note.denied(&judged), summary, itemDenied)
	case g.hasApproval(call, &judged, line):
		decision.Warning = "It has an approval, but the region has not confirmed that: see `bizra status`."
	}

	if err != nil {
		return Decision{Verdict: effect.Deny, Warning: unrecorded(err).Reason}
	}
	return decision
}
