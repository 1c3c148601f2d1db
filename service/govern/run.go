package govern

import (
	"cmp"
	"context"
	"errors"
	"os"
	"time"

	"github.com/bizra/bizra/internal/format"
)

// recordWithin limits how long a call may wait for file locks. Agents wait longer for an answer.
const recordWithin = 10 * time.Second

// Begin returns what a new session should know: for the agent, the calls that were denied in the project's last
// session, and notes; for the user, why the region does not accept records, and the notes that are new. A door need not
// call Begin.
func (g *Governor) Begin(ctx context.Context, s Session) (memory, warning string, err error) {
	err = g.report(ctx, &Call{Agent: s.Agent, Session: s.ID, Event: "begin of a session"}, func(ctx context.Context, g *Governor) (err error) {
		g.recordOverdue(ctx, time.Now()) // there may be no service to do it
		err = g.submitNow(ctx)
		if err == nil {
			memory, err = g.recall(s.Folder)
			notes, unseen := g.sessionNotes(ctx, s)
			memory, warning = paragraphs(memory, notes), paragraphs(g.heldBack(), unseen)
		}
		return err
	})
	return memory, warning, err
}

// After records the result of a call. c has the input that ran, which may differ from the one that [Governor.Before]
// judged. A repeat with the same id and input changes nothing, so a door may try again after an error.
func (g *Governor) After(ctx context.Context, c *Call, r Result) error {
	if err := c.check(); err != nil {
		return err
	}
	return g.report(ctx, c, func(ctx context.Context, g *Governor) error {
		if err := g.after(ctx, g.tools.apply(c), r); err != nil {
			return err
		}
		return g.submitNow(ctx)
	})
}

// End ends the turn of a session, and records its calls that have no result. The session's next call begins a new turn.
func (g *Governor) End(ctx context.Context, s Session) error {
	return g.report(ctx, &Call{Agent: s.Agent, Session: s.ID, Event: "end of a turn"}, func(ctx context.Context, g *Governor) error {
		return g.end(ctx, s)
	})
}

// report calls do with a snapshot and a time limit, and writes its error to the log.
func (g *Governor) report(ctx context.Context, c *Call, do func(context.Context, *Governor) error) error {
	began := time.Now()
	now, err := g.snapshot()
	if err != nil {
		return err
	}

	ctx, cancel := context.WithTimeout(ctx, recordWithin)
	defer cancel()

	if err = do(ctx, now); err != nil {
		now.log(&LogLine{
			ID: newLogID(), At: timeText(began), Agent: agentName(c.Agent), Session: c.Session, Tool: c.Tool,
			Error: format.Clip(cmp.Or(c.Event, "result")+": "+err.Error(), errorMax),
		})
	}

	return err
}

func (g *Governor) after(ctx context.Context, c *Call, res Result) error {
	earlier, err := g.lockAnswers(ctx, c.Session, c.ID)
	if err != nil {
		return err
	}
	defer earlier.unlock()

	if c.ID != "" {
		g.approved.forget(c.Session, c.ID)
	}

	key := g.resultKey(c)
	var p *pendingCall
	if last := earlier.find(key); last.record == "" {
		p, err = g.findPending(c)
	} else if p, err = g.findUnrecorded(c, last.record); p == nil {
		return err
	}

	seen := observe(c, res)
	result := &LogLine{Result: ResultDone}
	if seen.failed {
		result.Result = ResultFailed
	}

	switch {
	case err != nil:
	case p == nil:
		p, err = g.unjudged(c)
	case p.Input != g.inputDigest(c) && len(c.Input.Members()) > 0: // some CLIs omit the input of a failed call
		result.Ran = g.correct(&p.runningCall, c)
	}

	if err != nil {
		return err
	}

	earlier.add(key, answer{record: p.Record}) // first: after a crash, a repeat finds out from the note whether the result is recorded
	result.ID, result.Millis, result.Approval = p.Record, p.millis(), p.Data.Approval
	output, how := g.record(p.Tool, res.Output, p.Private) // before the outbox is locked, because the output may be long
	var warning string
	err = g.putCall(ctx, c.Session, &p.runningCall, p.key, result, func(t *turn) []Step {
		result.Noise = t.add(seen)
		warning = t.loopWarning(c.Tool)
		return p.results(c, result, output, how)
	})
	if warning != "" && res.Warn != nil {
		res.Warn(warning)
	}
	if !p.Private {
		g.learn(ctx, c, res.Output, seen, p.Data.OperationType)
	}
	return err
}

// unjudged logs a call that has a result but no note, and stores one. The door did not ask first, or the machine has
// crashed since.
func (g *Governor) unjudged(c *Call) (*pendingCall, error) {
	now := time.Now()
	r, j := g.judge(c, now)
	r.Decision = ""
	r.Rule = ""
	r.Message = ""
	r.Part = ""
	g.log(r)
	n := g.newRunningCall(c, j, r, now)
	return &pendingCall{*n, noteName(c, n)}, g.putPending(c, n)
}

// correct updates a note with the input that ran. Another hook changed it after this one had judged the call.
func (g *Governor) correct(n *runningCall, c *Call) []byte {
	r, j := g.judge(c, time.Now())
	ran := g.newRunningCall(c, j, r, time.Now())
	n.Changed = true
	n.Private = n.Private || ran.Private
	n.Data.Input = ran.Data.Input
	n.Data.Effects = ran.Data.Effects
	n.Data.OperationType = ran.Data.OperationType
	n.Data.Task = ran.Data.Task
	n.Against = ran.Against
	if n.Against != "" {
		n.Data.Approval = "" // a person approved another input
	}
	return r.Input
}

// putCall adds a call to the outbox and its result to the log, and deletes its note.
func (g *Governor) putCall(
	ctx context.Context, cli string, n *runningCall, key string, result *LogLine, steps func(*turn) []Step,
) error {
	err := g.put(ctx, cli, func(t *turn, i *OutboxItem) bool {
		i.Kind, i.Agent, i.Tool, i.Record, i.Steps, i.Pending = itemCall, renamed(n.Agent, g.Config.Name), n.Tool, n.Record, steps(t), key
		if n.Session != "" {
			i.Session, i.Agent = n.Session, n.Agent // only the agent that opened a session may continue it
		}

		t.Calls++
		if result.Result == ResultFailed {
			t.Failed++
		} else if result.Result != ResultDone {
			t.Unknown++
		}

		return true
	})
	if err != nil {
		return err
	}

	g.log(result)
	return g.forgetPending(cli, key)
}

func (g *Governor) end(ctx context.Context, s Session) error {
	g.approved.forget(s.ID, "")
	if err := g.resolve(ctx, s, false); err != nil {
		return err
	}

	_ = os.Remove(g.path(dirPending, keyOf(s.ID))) // the folder is empty, unless a call has just begun
	err := g.put(ctx, s.ID, func(t *turn, i *OutboxItem) bool {
		i.Memory = t.memo(s.Folder)
		return t.end(i, g.AgentID(s.Agent))
	})
	if err != nil {
		return err
	}
	return g.submitNow(ctx)
}

// resolve records the calls of a session without a reported result, or only those that were refused.
func (g *Governor) resolve(ctx context.Context, s Session, onlyRefused bool) error {
	cli := s.ID
	l, err := acquire(ctx, g.path(lockResolve), lockPoll) // otherwise two processes could record the same call
	if err != nil {
		return err
	}
	defer l.Close()

	calls, err := g.pending(cli)
	if err != nil {
		return err
	}

	for _, p := range calls {
		result, reason := p.ending(s.Refused)
		if onlyRefused && result == ResultUnknown || s.owner != "" && p.Owner != s.owner {
			continue
		}

		held, err := g.lockAnswers(ctx, cli, p.Call)
		if err == nil && p.Overdue {
			err = g.forgetPending(cli, p.key)
		} else if err == nil && !missing(g.pendingPath(cli, p.key)) { // otherwise its result has just arrived
			err = g.putCall(ctx, cli, &p.runningCall, p.key, &LogLine{ID: p.Record, Result: result}, func(*turn) []Step {
				return []Step{p.unresolved(result, reason)}
			})
		}

		held.unlock()
		if err != nil {
			return err
		}
	}

	return nil
}

// ResolveRefused records the calls that were refused without a report. Otherwise they seem to wait until the end of
// their turn.
func (g *Governor) ResolveRefused(ctx context.Context, refused RefusalFinder) error {
	for _, path := range g.glob(dirPending, "*", "*.json") {
		var n runningCall
		if found, err := readIfWhole(path, &n); err != nil || !found {
			continue // its result has arrived
		}
		if result, _ := n.ending(refused); result == ResultUnknown {
			continue
		}

		cli, _ := n.Data.Meta["cli_session"].(string)
		if err := errors.Join(g.resolve(ctx, Session{ID: cli, Refused: refused}, true), g.submitNow(ctx)); err != nil {
			return err
		}
	}
	return nil
}

func (g *Governor) logProofs(i *OutboxItem) {
	if i.Record != "" {
		g.log(&LogLine{ID: i.Record, Proofs: i.Proofs})
	}
}
