// Package calllog indexes and searches the tool calls of local agents. It reads the local log, the only source of their
// directories and commands. Indexing is lazy, so it adds no cost until a query is made.
//
// While the service is running, it is the only writer, and a [Log] queries it. Otherwise a Log updates the index
// directly. The package does not record calls or submit proofs.
package calllog

import (
	"cmp"
	"context"
	"os"
	"time"

	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/sdk/wire/describe"
	"github.com/bizra/bizra/storage/callindex"
)

const (
	cursorLog    = "log"
	linesAtATime = 1000 // in one transaction
)

// UpdateIndex adds the new lines in the log of a home to the index.
func UpdateIndex(ctx context.Context, index *callindex.Index, home *homedir.Home) error {
	for isBuild := false; ; isBuild = true {
		lines := 0
		err := index.Write(ctx, func(writer *callindex.Writer) (err error) {
			lines, err = readSome(writer, home)
			return err
		})

		switch {
		case err == nil && lines == linesAtATime:
		case err == nil && isBuild:
			return index.Shrink(ctx)
		default:
			return err
		}
	}
}

// readSome adds the lines after the index's cursor, at most [linesAtATime], and returns their number.
func readSome(writer *callindex.Writer, home *homedir.Home) (lines int, err error) {
	host, _ := os.Hostname() // without a host name, the person's name is enough
	cursor := writer.Cursor(cursorLog)

	var added []string
	next, err := home.Store.ReadLog(cursor, linesAtATime, func(line *store.LogLine) error {
		lines++
		if line.At == "" {
			return addLaterLine(writer, line)
		}
		added = append(added, line.ID)
		return addFirstLine(writer, &home.Config, host, line)
	})
	if err != nil || next == cursor {
		return lines, err
	}

	// The index may have read the proofs of these calls from the ledger already.
	for _, id := range added {
		if err := writer.JoinProof(id); err != nil {
			return lines, err
		}
	}
	return lines, writer.SetCursor(cursorLog, next)
}

// addFirstLine adds a call. Only this line is in the proof, so later lines cannot change the fields that it sets here.
func addFirstLine(writer *callindex.Writer, config *settings.Config, host string, line *store.LogLine) error {
	at, err := time.Parse(time.RFC3339, line.At)
	if err != nil || writer.FindRecord(line.ID) != nil {
		return nil //nolint:nilerr // another program wrote the line, or the log is read again after a change
	}

	row := &callindex.Row{Record: line.ID, Line: callindex.LineKey(line.At, line.ID), Awaits: line.Awaits}
	row.Call = wire.Call{
		At:        line.At,
		AgentID:   config.Name + "." + line.Agent,
		Agent:     line.Agent,
		Subagent:  line.SubagentType,
		Person:    config.Person,
		Host:      host,
		Dir:       line.Dir,
		Project:   line.Project,
		Tool:      line.Tool,
		Command:   line.Command,
		Effects:   line.Effects,
		Targets:   line.Targets,
		Main:      line.Main,
		Rule:      line.Rule,
		Message:   line.Message,
		Trials:    line.Trials,
		Part:      line.Part,
		Request:   line.Awaits,
		Inference: line.Model,
		Audit:     line.Audit,
	}
	row.Conversation = line.Session
	row.Command = cmp.Or(row.Command, describe.ModelCommand(&row.Call))
	if line.Approval != outcome.ApprovalClick {
		row.Used = line.Approval
	}
	apply(&row.Call, line)

	if err := writer.Add(at, row); err != nil {
		return err
	}
	return join(writer, row, line)
}

// addLaterLine adds a person's answer, a result or the proofs to a call.
func addLaterLine(writer *callindex.Writer, line *store.LogLine) error {
	change := func(row *callindex.Row) { apply(&row.Call, line) }
	switch isAnswer := line.Awaits != ""; {
	case isAnswer && line.Approval != "":
		return writer.Grant("", line.Awaits, change)
	case isAnswer:
		return writer.ResolvePending("", line.Awaits, change)
	}

	// Only the first line, which is in the proof, may say these.
	line.Decision = ""
	line.Observed = false

	row := writer.FindRecord(line.ID)
	if err := writer.Change(row, change); err != nil || row == nil {
		return err
	}
	return join(writer, row, line)
}

// join connects a call with its ledger entry if the line has it.
func join(w *callindex.Writer, row *callindex.Row, line *store.LogLine) error {
	for _, p := range line.Proofs {
		if p.Index != nil && (p.To == "computing" || p.To == "suspended") {
			return w.Join(row, *p.Index, p.Digest, p.Session)
		}
	}
	return nil
}

// apply adds what a log line says about the decision and the result.
func apply(call *wire.Call, line *store.LogLine) {
	call.Result = cmp.Or(line.Result, call.Result)
	call.TookMillis = cmp.Or(line.Millis, call.TookMillis)
	call.Decision = cmp.Or(decision(call, line), call.Decision)
	call.Message = cmp.Or(call.Message, line.Error)

	call.Approve = cmp.Or(line.PendingID, call.Approve)
	if call.Decision != wire.CallPending {
		call.Approve = ""
	}

	// The ledger may have been read first. Its counts and its signer stay, but it does not always name the person.
	call.Response = cmp.Or(call.Response, line.Response)
	call.ApprovedBy = cmp.Or(call.ApprovedBy, line.ApprovedBy)
	if line.Approval != "" && call.Approver == "" {
		call.Standing = line.Standing
		call.Approver = cmp.Or(line.Approver, outcome.ApprovalSigned)
		if line.Approval == outcome.ApprovalClick {
			call.Approver = outcome.ApprovalClick
		}
	}

	for _, proof := range line.Proofs {
		if call.Response != nil && proof.Index != nil {
			call.ResponseDigest = proof.Digest
		}
	}
}

// decision returns the decision in a log line, or "" if it has none.
func decision(call *wire.Call, line *store.LogLine) string {
	didNotRun := line.Result == store.ResultRefused || line.Result == store.ResultBlocked
	switch {
	case line.Observed:
		return wire.CallObserved
	case line.Approval != "":
		return wire.CallApproved
	case line.Decision == effect.Allow:
		return wire.CallAllowed
	case line.Decision == effect.Ask:
		return wire.CallPending
	case line.Decision == effect.Deny && line.At == "": // a person's answer
		return wire.CallRejected
	case line.Decision == effect.Deny:
		return wire.CallDenied
	case line.Result == store.ResultUnknown && call.Decision == wire.CallPending:
		// The CLI asked, and then no result came, so the user said no.
		return wire.CallDenied
	case didNotRun && call.Decision != wire.CallObserved:
		return wire.CallDenied
	case line.At != "":
		return wire.CallUnchecked
	}
	return ""
}

// Find returns the latest record of the log that matches, or nil. The log does not keep records for ever.
func Find(h *homedir.Home, matches func(*store.LogLine) bool) (*store.LogLine, error) {
	for r, err := range h.Store.Records() {
		if err != nil || matches(r) {
			return r, err
		}
	}
	return nil, nil //nolint:nilnil // there is none
}
