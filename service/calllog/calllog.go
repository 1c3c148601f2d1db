// Package calllog adds the calls of this machine's agents to the index, and searches them. It reads them from the
// machine's log, because only that has their folders and commands. It does so when somebody asks, so a call costs
// nothing here until then.
//
// While the service runs, only the service writes the index, and a [Log] asks it. Otherwise a Log updates the index
// itself. The package records no call and submits no proof.
package calllog

import (
	"cmp"
	"context"
	"os"
	"time"

	"github.com/bizra/bizra/fsm/effect"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire/describe"
	"github.com/bizra/bizra/service/govern"
	"github.com/bizra/bizra/service/store"
	"github.com/bizra/bizra/storage/activity"
)

const (
	cursorLog    = "log"
	linesAtATime = 1000 // in one transaction
)

// Read adds the new lines in the log of a home to the index.
func Read(ctx context.Context, x *activity.Index, h *govern.Governor) error {
	host, _ := os.Hostname() // without a host name, the person's name is enough
	for lines := linesAtATime; lines == linesAtATime; {
		lines = 0
		err := x.Write(ctx, func(w *activity.Writer) error {
			from := w.Cursor(cursorLog)
			var added []string
			next, err := h.Store.ReadLog(from, linesAtATime, func(r *store.LogLine) error {
				lines++
				if r.At != "" {
					added = append(added, r.ID)
				}
				return add(w, h, host, r)
			})
			if err != nil || next == from {
				return err
			}

			for _, id := range added {
				if err := w.JoinProof(id); err != nil {
					return err
				}
			}

			return w.SetCursor(cursorLog, next)
		})
		if err != nil {
			return err
		}
	}

	return nil
}

func add(w *activity.Writer, h *govern.Governor, host string, r *store.LogLine) error {
	if r.At != "" {
		at, err := time.Parse(time.RFC3339, r.At)
		if err != nil || w.FindRecord(r.ID) != nil {
			return nil //nolint:nilerr // another program wrote the line, or the file is read again after a change
		}

		// Only the first line is in the proof, so later lines cannot change these fields.
		row := &activity.Row{Record: r.ID, Line: activity.LineKey(r.At, r.ID), Awaits: r.Awaits, Call: client.Call{
			At:        r.At,
			AgentID:   h.Config.Name + "." + r.Agent,
			Agent:     r.Agent,
			Subagent:  r.SubagentType,
			Person:    h.Config.Person,
			Host:      host,
			Folder:    r.Folder,
			Project:   r.Project,
			Tool:      r.Tool,
			Command:   r.Command,
			Effects:   r.Effects,
			Main:      r.Main,
			Rule:      r.Rule,
			Message:   r.Message,
			Part:      r.Part,
			Inference: r.Model,
			Audit:     r.Audit,
		}}

		row.Command = cmp.Or(row.Command, describe.ModelCommand(&row.Call))
		if r.Approval != store.ApprovalClick {
			row.Used = r.Approval
		}

		apply(&row.Call, r)
		if err := w.Add(at, row); err != nil {
			return err
		}
		return join(w, row, r)
	}

	change := func(row *activity.Row) { apply(&row.Call, r) }
	if r.Awaits != "" && r.Approval != "" {
		return w.Grant("", r.Awaits, change)
	}
	if r.Awaits != "" { // a person refused the call
		return w.Answer("", r.Awaits, change)
	}

	r.Decision, r.Observed = "", false // only the first line, which is in the proof, says these
	row := w.FindRecord(r.ID)
	if err := w.Change(row, change); err != nil || row == nil {
		return err
	}
	return join(w, row, r)
}

// join connects a call with its ledger entry if the line has it.
func join(w *activity.Writer, row *activity.Row, r *store.LogLine) error {
	for _, p := range r.Proofs {
		if p.Index != nil && (p.To == "computing" || p.To == "suspended") {
			return w.Join(row, *p.Index, p.Digest, p.Session)
		}
	}
	return nil
}

// apply adds what a log line says about the decision and the result.
func apply(c *client.Call, r *store.LogLine) {
	c.Approve, c.Result, c.TookMillis = cmp.Or(r.Waiting, c.Approve), cmp.Or(r.Result, c.Result), cmp.Or(r.Millis, c.TookMillis)
	c.Answered = cmp.Or(c.Answered, r.Answer) // the ledger's counts come first
	for _, p := range r.Proofs {
		if c.Answered != nil && p.Index != nil && p.To != "computing" && p.To != "terminated" {
			c.AnswerDigest = p.Digest
		}
	}

	c.Decision, c.Message = cmp.Or(decision(c, r), c.Decision), cmp.Or(c.Message, r.Error)
	c.ApprovedBy = cmp.Or(c.ApprovedBy, r.ApprovedBy) // the ledger, which may have been read first, does not always name the person
	if r.Approval != "" && c.Approver == "" {
		c.Standing = r.Standing
		c.Approver = cmp.Or(r.Approver, client.ApprovalSigned) // the ledger has the signer too
		if r.Approval == store.ApprovalClick {
			c.Approver = store.ApprovalClick
		}
	}

	if c.Decision != client.CallWaiting {
		c.Approve = ""
	}
}

// decision returns the decision in a log line, or "" if it has none.
func decision(c *client.Call, r *store.LogLine) string {
	switch {
	case r.Observed:
		return client.CallObserved
	case r.Approval != "":
		return client.CallApproved
	case r.Decision == effect.Allow:
		return client.CallAllowed
	case r.Waiting != "" && r.Waiting != r.ID: // the first attempt waits
		return client.CallAsked
	case r.Decision == effect.Ask:
		return client.CallWaiting
	case r.Decision == effect.Deny:
		return client.CallStopped
	case r.Result == store.ResultUnknown && c.Decision == client.CallWaiting, // the user refused the call in the CLI
		(r.Result == store.ResultRefused || r.Result == store.ResultBlocked) && c.Decision != client.CallObserved:
		return client.CallStopped
	case r.At != "":
		return client.CallUnchecked
	}
	return ""
}

// Find returns the newest record of the log that matches, or nil. The log does not keep records for ever.
func Find(h *govern.Governor, matches func(*store.LogLine) bool) (*store.LogLine, error) {
	for r, err := range h.Store.Records() {
		if err != nil || matches(r) {
			return r, err
		}
	}
	return nil, nil //nolint:nilnil // there is none
}
