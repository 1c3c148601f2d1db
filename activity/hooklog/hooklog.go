// Package hooklog adds the calls of this machine's agents to the index. It reads them from the machine's log, because only that
// has their folders and commands.
package hooklog

import (
	"cmp"
	"context"
	"os"
	"time"

	"github.com/bizra/bizra/activity"
	"github.com/bizra/bizra/client"
	"github.com/bizra/bizra/fsm/effect"
	"github.com/bizra/bizra/hook"
)

const (
	place        = "log"
	linesAtATime = 1000 // in one transaction
)

// Read adds the new lines in the log of a home to the index.
func Read(ctx context.Context, x *activity.Index, h *hook.Home) error {
	host, _ := os.Hostname() // without a host name, the person's name must do
	for lines := linesAtATime; lines == linesAtATime; {
		lines = 0
		err := x.Write(ctx, func(w *activity.Writer) error {
			from, err := w.Place(place)
			if err != nil {
				return err
			}
			next, err := h.ReadLog(from, linesAtATime, func(r *hook.Record) error {
				lines++
				return add(w, h, host, r)
			})
			if err != nil || next == from {
				return err
			}
			return w.SetPlace(place, next)
		})
		if err != nil {
			return err
		}
	}
	return nil
}

func add(w *activity.Writer, h *hook.Home, host string, r *hook.Record) error {
	if r.At != "" {
		at, err := time.Parse(time.RFC3339, r.At)
		if err != nil {
			return nil //nolint:nilerr // another program wrote the line
		}
		if _, known, err := w.FindRecord(r.ID); known || err != nil {
			return err // somebody changed the file, so it is read again
		}
		row := &activity.Row{Record: r.ID, Awaits: r.Awaits, Call: client.Call{At: r.At, AgentID: h.Config.Name + "." + r.Agent, Agent: r.Agent, Subagent: r.SubagentType, Person: h.Config.Person,
			Host: host, Effects: append([]effect.Effect{}, r.Effects...), Main: r.Main}}
		if r.Approval != hook.ApprovalClick {
			row.Used = r.Approval
		}
		describe(&row.Call, r)
		apply(&row.Call, r)
		if err := w.Add(at, row); err != nil {
			return err
		}
		return join(w, row.Number, r)
	}
	change := func(row *activity.Row) { apply(&row.Call, r) }
	if r.Awaits != "" && r.Approval != "" {
		return w.Grant("", r.Awaits, change)
	}
	if r.Awaits != "" { // a person refused the newest attempt, which may have another id
		return w.Answer("", r.Awaits, change)
	}
	r.Decision, r.Observed = "", false // only the first line, which is in the proof, says these
	number, found, err := w.FindRecord(r.ID)
	if err != nil || !found {
		return err
	}
	if err := w.Change(number, change); err != nil {
		return err
	}
	return join(w, number, r)
}

// join connects a call with its ledger entry if the line has it.
func join(w *activity.Writer, number int64, r *hook.Record) error {
	for _, p := range r.Proofs {
		if p.Index != nil && (p.To == "computing" || p.To == "suspended") {
			return w.Join(number, *p.Index, p.Digest, p.Session)
		}
	}
	return nil
}

// describe adds what only the first line of a call may say, because only that is in the proof.
func describe(c *client.Call, r *hook.Record) {
	c.Folder, c.Project, c.Tool, c.Command, c.Rule, c.Message, c.Part = r.Folder, r.Project, r.Tool, r.Command, r.Rule, r.Message, r.Part
}

// apply adds what a log line says about the decision and the result.
func apply(c *client.Call, r *hook.Record) {
	set := func(to *string, text string) {
		if text != "" {
			*to = text
		}
	}
	set(&c.Approve, r.Waiting)
	set(&c.Result, r.Result)
	set(&c.Decision, decision(c, r))
	if r.Error != "" && c.Message == "" {
		c.Message = r.Error
	}
	if r.Millis != 0 {
		c.TookMillis = r.Millis
	}
	if r.Approval != "" && c.Approver == "" {
		c.Approver, c.ApprovedBy = cmp.Or(r.Approver, client.ApprovalSigned), r.ApprovedBy // the ledger has the signer too
		if r.Approval == hook.ApprovalClick {
			c.Approver = hook.ApprovalClick
		}
	}
	if c.Decision != client.CallWaiting {
		c.Approve = ""
	}
}

// decision returns the decision in a log line, or "" if it has none.
func decision(c *client.Call, r *hook.Record) string {
	switch {
	case r.Observed:
		return client.CallObserved
	case r.Approval != "":
		return client.CallApproved
	case r.Decision == effect.Allow:
		return client.CallAllowed
	case r.Decision == effect.Ask:
		return client.CallWaiting
	case r.Decision == effect.Deny:
		return client.CallStopped
	case r.Result == hook.ResultUnknown && c.Decision == client.CallWaiting, // the user refused the call in the CLI
		(r.Result == hook.ResultRefused || r.Result == hook.ResultBlocked) && c.Decision != client.CallObserved:
		return client.CallStopped
	case r.At != "":
		return client.CallUnchecked
	}
	return ""
}

// Find returns the newest record of the log that matches, or nil. The log does not keep records for ever.
func Find(h *hook.Home, matches func(*hook.Record) bool) (*hook.Record, error) {
	for r, err := range h.Records() {
		if err != nil || matches(r) {
			return r, err
		}
	}
	return nil, nil //nolint:nilnil // there is none
}
