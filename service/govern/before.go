package govern

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"time"

	"github.com/bizra/bizra/fsm/effect"
	"github.com/bizra/bizra/internal/format"
)

// Before decides whether a call may run. It returns no error: a fault is a denial that says what to do, unless the call
// only reads. A denial is on disk when Before returns. Any other call is recorded by [Governor.After] or
// [Governor.End].
//
// A repeat of a call, with the same id and input, gets the same answer and is not recorded again. If the answer has
// changed, for example because a person has approved the call, the repeat is a new attempt. A signed approval is used
// once for a call and its repeats. It covers the repeats that reach the same Governor before the result does. A call
// that is asked about again after it was recorded may run again, and is recorded again.
func (g *Governor) Before(ctx context.Context, c *Call) Decision {
	began := time.Now()
	if err := c.check(); err != nil {
		return Decision{Verdict: effect.Deny, Reason: "bizra cannot read this call: " + err.Error()}
	}

	now, err := g.snapshot()
	if err != nil {
		return WithoutHome(c, g.Dir, err)
	}

	ctx, cancel := context.WithTimeout(ctx, recordWithin)
	defer cancel()

	if c.Rejected {
		return now.reject(ctx, now.tools.apply(c), began)
	}
	return now.before(ctx, now.tools.apply(c), began)
}

// judge decides about a tool call and starts its log record.
func (g *Governor) judge(c *Call, at time.Time) (*LogLine, *Judgment) {
	judge, err := g.liveJudge()
	live := liveCall(c, g.Dir)
	j := judge.judgeExcept(live, g.falseAlarmsOf(c))
	live.Input, j.private = withoutMemories(c.Tool, live.Input)
	if j.private {
		j.withholdMemories()
	}

	r := &LogLine{
		ID:           newLogID(),
		At:           timeText(at),
		Agent:        agentName(c.Agent),
		Version:      c.AgentVersion,
		Folder:       c.Folder,
		Project:      live.Project,
		Session:      c.Session,
		Subagent:     c.Subagent,
		SubagentType: c.SubagentType,
		Permissions:  c.Permissions,
		Tool:         c.Tool,
		Input:        loggedInput(live.Input),
		Declared:     c.Declared,
		Definition:   c.Definition,
		Command:      withHiddenParts(commandOf(c.Tool, c.Folder, live.Input), j.findings),
		Effects:      j.Effects,
		Main:         j.Main,
		Decision:     j.Decision,
		Rule:         j.Rule,
		Message:      j.Message,
		Part:         j.Part,
	}
	if err != nil {
		r.Error = format.Clip(err.Error(), errorMax)
	}
	return r, &j
}

// liveJudge returns the judge of the rules in force. With an error, it returns that of the built-in rules.
func (g *Governor) liveJudge() (*Judge, error) {
	if g.live != nil {
		return g.live, nil
	}
	p, err := g.policyOrDefault()
	return NewJudge(p), err
}

func (g *Governor) before(ctx context.Context, c *Call, began time.Time) (d Decision) {
	r, j := g.judge(c, began)
	defer func() {
		d.Rule = j.Rule
		d.Effects = j.Effects
	}()

	// This comes before any approval is used, and before a repeat gets its earlier answer.
	// A call that a rule denies is recorded as such, as long as the agent leaves room for the others.
	refused := g.checkAdmitted(ctx, g.AgentID(c.Agent))
	if refused != nil && (j.Decision != effect.Deny || g.RoomFor(c.Agent) != nil) {
		g.withhold(ctx, c, r, g.newRunningCall(c, j, r, began), refused)
		return Decision{
			Verdict: effect.Deny,
			Reason:  "bizra cannot record this call, so it may not run. Tell the user: " + refused.Error(),
			Warning: "bizra denies all calls of this agent: " + refused.Error(),
		}
	}

	falseAlarmHint := ""
	if refused == nil && len(j.secrets) > 0 {
		falseAlarmHint = g.settleFalseAlarms(ctx, c, j.secrets, r.Command)
		r, j = g.judge(c, began)
	}

	r.Observed = g.Config.Mode == Observe && j.Decision != effect.Allow
	if !r.Observed && j.Decision == effect.Ask && !c.CanAsk && len(c.Input.AppendCanonical(nil)) > readableMax {
		r.Decision = effect.Deny // nobody could read it
	}
	n := g.newRunningCall(c, j, r, began)
	if c.Event == EventGateway {
		n.Gist = g.gist(c.Tool, c.Input)
	}
	logged := false
	log := func() {
		r.Micros = time.Since(began).Microseconds()
		logged = true
		g.log(r)
	}
	d, err := g.answerOnce(ctx, c, j, r, n, log)
	if err == nil && d.Verdict == effect.Deny {
		err = g.submitNow(ctx)
	}
	if err != nil {
		r.Error = format.Clip(err.Error(), errorMax)
		if logged {
			g.log(&LogLine{ID: r.ID, Error: r.Error})
		} else {
			log()
		}
		return g.withoutRecord(ctx, c, j, n, err)
	}
	if d.Verdict != effect.Allow {
		d.Reason += falseAlarmHint
		if p, _ := g.policyOrDefault(); len(g.Unsigned(p)) > 0 {
			d.Reason += unsignedHint
		}
	}
	return d
}

// unsignedHint explains why a call is stopped in the mode observe, or by a rule that the team has removed.
const unsignedHint = " Also tell the user that changes of bizra's rules or settings wait for their signature: `bizra status` shows them."

// answerOnce decides about a call and records it, unless it is a repeat with the same answer. log writes the call's
// line to the log.
func (g *Governor) answerOnce(
	ctx context.Context, c *Call, j *Judgment, r *LogLine, n *runningCall, log func(),
) (Decision, error) {
	earlier, err := g.lockAnswers(ctx, c.Session, c.ID)
	if err != nil {
		return Decision{}, err
	}
	defer earlier.unlock()

	first := g.findFirstDoor(c)
	d, err := g.enforce(ctx, c, j, r, n, first)
	if err != nil {
		return d, err
	}
	if first != nil && d.Verdict == effect.Allow && n.Session == "" {
		return d, g.join(first, c, j, earlier)
	}
	if err := g.takeOver(ctx, first, c); err != nil {
		return d, err
	}

	key := g.repeatKey(c, c.Folder)
	said := string(d.Verdict) + d.Approval
	last := earlier.find(key)
	if spent := n.Session != ""; strings.TrimSuffix(last.said, unconfirmed) == said && !spent && c.mayRepeat() {
		if known, err := g.repeats(c, n, d, last); known || err != nil {
			return d, err
		}
	}

	earlier.add(key, answer{r.ID, said + unconfirmed})
	if d.Verdict == effect.Deny {
		log() // first, because the service adds the proofs as soon as the item is in the outbox
		err = g.putDenial(ctx, c, n, n.denied(j), denial{c.Tool, j.Rule, format.Clip(j.Message, 400)}, itemDenied)
	} else if err = g.admit(c, n); err == nil {
		log()
	}

	if err == nil {
		earlier.confirm()
	}
	return d, err
}

// repeats reports whether there is nothing to store for a call that got the same answer before.
func (g *Governor) repeats(c *Call, n *runningCall, d Decision, last answer) (bool, error) {
	confirmed := !strings.HasSuffix(last.said, unconfirmed)
	name := notePrefix(c) + filepath.Base(last.record)
	switch {
	case d.Verdict == effect.Deny && confirmed:
		return true, nil
	case d.Verdict == effect.Deny:
		return g.denialStored(last.record)
	case !confirmed: // nobody got that answer, so this attempt replaces it
		return false, g.forgetPending(c.Session, name)
	}

	// If the earlier call is recorded already, this answer lets it run again. And if another agent or process has asked
	// about it, there are two calls that happen to have one id.
	var earlier runningCall
	running, err := readIfWhole(g.pendingPath(c.Session, name), &earlier)
	return running && !earlier.Overdue && earlier.isOf(n.Agent, n.Owner), err
}

// admit stores the note of a call that may run.
func (g *Governor) admit(c *Call, n *runningCall) error {
	err := errors.Join(g.room(), g.putPending(c, n))
	if err == nil && n.Session != "" {
		g.approved.add(approvedCall{c.Agent, c.Session, c.ID, n.approved, g.pendingPath(c.Session, noteName(c, n))})
	}
	return err
}

// enforce turns a judgment into a decision.
func (g *Governor) enforce(
	ctx context.Context, c *Call, j *Judgment, r *LogLine, n *runningCall, first *firstDoor,
) (Decision, error) {
	switch {
	case j.Decision == effect.Allow || r.Observed:
		return g.allow(), nil
	case r.Decision == effect.Ask && (g.approved.runs(c, g.newRequest(c, j, r).Call) || g.sharesApproval(ctx, first, c, j) || g.useStanding(ctx, c, j, r, n)):
		return g.allow(), nil
	case j.Decision == effect.Ask && c.CanAsk && !g.hasApproval(c, j, r):
		n.Data.Approval = ApprovalClick // recorded only if the call runs
		return Decision{Verdict: effect.Ask, Reason: j.reason() + g.standingHint(c, j, "")}, nil
	case j.Decision == effect.Ask:
		return g.needApproval(ctx, c, j, r, n)
	default:
		return Decision{Verdict: effect.Deny, Reason: j.reason()}, nil
	}
}

func (g *Governor) allow() Decision {
	return Decision{Verdict: effect.Allow, SkipQuestion: g.Config.OnPass == PassAllow}
}

// needApproval denies a call until a person has signed an approval, which it then uses.
func (g *Governor) needApproval(
	ctx context.Context, c *Call, j *Judgment, r *LogLine, n *runningCall,
) (Decision, error) {
	if r.Decision == effect.Deny {
		return Decision{Verdict: effect.Deny, Reason: fmt.Sprintf(
			"%s The call has %d bytes, and a person can approve at most %d. Divide it into smaller calls.", j.reason(), len(c.Input.AppendCanonical(nil)), readableMax)}, nil
	}

	w, err := g.hold(c, j, r)
	if err != nil {
		return Decision{}, err
	}

	reason := ""
	if w.Approved() {
		if w.Call != g.newRequest(c, j, r).Call { // the approval is for the other door's name of the agent
			_, agent, _ := strings.Cut(w.AgentID, ".")
			n.Agent = g.AgentID(agent)
		}

		err := g.spend(ctx, w, n, r)
		if err == nil {
			r.Approval = w.Call
			r.Approver = w.Approver
			r.ApprovedBy = g.Config.Person
			return g.allow(), nil
		}

		reason = fmt.Sprintf(" A person approved this call, but %v.", err)
		w, err = g.hold(c, j, r)
		if err != nil { // if the region refused the approval, this attempt waits for a new one
			return Decision{}, err
		}
	}

	r.Waiting = w.ID
	if w.ID == r.ID {
		r.Awaits, n.Data.Meta["awaits"] = w.Call, w.Call
	} else {
		n.Data.Meta["repeats"] = w.ID
	}

	return Decision{
		Verdict: effect.Deny, Approval: w.ID,
		Reason: fmt.Sprintf("%s%s Ask the user to run `bizra approve %s` in a terminal, then repeat the same call.%s",
			j.reason(), reason, w.ID, g.standingHint(c, j, w.ID)),
	}, nil
}

// reason explains a denial to the agent and the user.
func (j *Judgment) reason() string {
	verb := "denies"
	if j.Decision == effect.Ask {
		verb = "lets a person decide about"
	}
	part := "this call"
	if j.Part != "" {
		part = "`" + oneLine(j.Part, partShownMax) + "`"
	}
	return fmt.Sprintf("The rule %s %s %s. %s", j.Rule, verb, part, j.Message)
}

const partShownMax = 300

func (g *Governor) putDenial(ctx context.Context, c *Call, n *runningCall, step Step, d denial, kind string) error {
	return g.put(ctx, c.Session, func(t *turn, i *OutboxItem) bool {
		i.Kind = kind
		i.Agent = n.Agent
		i.Tool = c.Tool
		i.Record = n.Record
		i.Steps = []Step{step}
		if kind == itemWithheld {
			t.Withheld++
			return true
		}

		t.Denied++
		t.Denials = append(t.Denials, d)
		t.Denials = t.Denials[max(len(t.Denials)-denialsKept, 0):]
		return true
	})
}
