// Package calllog indexes and searches the tool calls of local agents. It reads the local log, the only source of their
// directories and commands. Indexing is lazy, so it adds no cost until a query is made.
//
// While the service is running, it is the only writer, and a [Log] queries it. Otherwise a Log updates the index
// directly. The package does not record calls or submit proofs.
package calllog

import (
	"cmp"
	"context"
	"iter"
	"os"
	"slices"
	"strings"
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
	if cursor == "" {
		if err := noteOlderCalls(writer, home); err != nil {
			return 0, err
		}
	}

	next, err := home.Store.ReadLog(cursor, linesAtATime, func(line *store.LogLine) error {
		lines++
		return addLine(writer, &home.Config, host, line)
	})
	if err != nil || next == cursor {
		return lines, err
	}
	return lines, writer.SetCursor(cursorLog, next)
}

func addLine(writer *callindex.Writer, config *settings.Config, host string, line *store.LogLine) (err error) {
	switch {
	case line.ID == "":
	case line.At == "":
		err = addLaterLine(writer, line)
	default:
		err = addFirstLine(writer, config, host, line)
	}

	if err == nil && line.IsDamaged {
		return noteDamagedLine(writer, config, line)
	}
	return err
}

// addFirstLine adds a call. Only this line and a [store.Rewrite] are in the proof, so nothing else can change the
// fields that it sets here.
func addFirstLine(writer *callindex.Writer, config *settings.Config, host string, line *store.LogLine) error {
	at, err := time.Parse(time.RFC3339, line.At)
	if err != nil || writer.FindRecord(line.ID) != nil {
		return nil //nolint:nilerr // another program wrote the line, or the log is read again after a change
	}

	row := &callindex.Row{Record: line.ID}
	row.Call = wire.Call{
		At:         line.At,
		AgentID:    config.Name + "." + line.Agent,
		Agent:      line.Agent,
		Subagent:   line.SubagentType,
		Person:     config.Person,
		Host:       host,
		Dir:        line.Dir,
		Project:    line.Project,
		Tool:       line.Tool,
		Command:    line.Command,
		Effects:    line.Effects,
		Targets:    line.Targets,
		Main:       line.Main,
		Rule:       line.Rule,
		Message:    line.Message,
		AuditRules: line.AuditRules,
		Part:       line.Part,
		Inference:  line.Model,
		Audit:      line.Audit,
	}
	row.Conversation = cmp.Or(line.Conversation, line.Session)
	row.Key = line.Key
	if line.Erased != nil {
		row.ArgumentsState = stateOf(line.Erased)
	} else {
		row.Command = cmp.Or(row.Command, describe.ModelCommand(&row.Call))
	}
	addDecision(&row.Call, line, at)
	addReport(&row.Call, line)

	if err := writer.Add(at, row); err != nil {
		return err
	}
	return joinLedgerVerdict(writer, row, line)
}

// waitMax is how long a request waits unless a rule says otherwise. Only the region knows when it really expires.
const waitMax = 24 * time.Hour

// addDecision adds the guard's decision, which is the call's verdict until it has an entry.
func addDecision(call *wire.Call, line *store.LogLine, at time.Time) {
	switch {
	case line.Observed:
		call.Verdict = outcome.Recorded
		call.Message = strings.TrimSpace("The guard was in audit mode, so it did not stop the call. " + call.Message)
	case line.Approval != "", line.Decision == effect.Allow:
		call.Verdict = outcome.Allowed
	case line.Decision == effect.Ask:
		call.Verdict = outcome.Held
	case line.Decision == effect.Deny:
		call.Verdict = outcome.Denied
	default:
		call.Verdict = outcome.Recorded
		call.Message = "The guard has no record that it allowed this call before it ran."
	}

	if line.Awaits != "" {
		call.Request = line.Awaits
		call.RequestState = outcome.RequestPending
		call.Expires = store.FormatTime(at.Add(waitMax))
	}
	if line.Approval != outcome.ApprovalPrompt && !line.Standing {
		call.Request = cmp.Or(call.Request, line.Approval)
	}
}

// addLaterLine adds a person's decision, a result or the proofs to a call.
func addLaterLine(writer *callindex.Writer, line *store.LogLine) error {
	row := writer.FindRecord(line.ID)
	if line.Erased != nil {
		if err := writer.EraseTexts(row, stateOf(line.Erased)); err != nil || line.OnlyErases() {
			return err
		}
	}
	if line.Awaits != "" {
		return writer.Change(row, func(row *callindex.Row) { addRequestOutcome(&row.Call, line) })
	}

	err := writer.Change(row, func(row *callindex.Row) { addReport(&row.Call, line) })
	if err != nil || row == nil {
		return err
	}
	return joinLedgerVerdict(writer, row, line)
}

// addRequestOutcome adds what has become of a call's request.
func addRequestOutcome(call *wire.Call, line *store.LogLine) {
	if call.RequestState == "" {
		return
	}

	call.SetApprover(line.Approver, line.ApprovedBy)
	switch {
	case line.Approval != "":
		call.RequestState = outcome.RequestApproved
	case line.Approver != "":
		call.RequestState = outcome.RequestRejected
	default:
		call.RequestState = outcome.RequestWithdrawn
	}
}

// joinLedgerVerdict gives a call the verdict of its first ledger entry, if the line has that.
func joinLedgerVerdict(writer *callindex.Writer, row *callindex.Row, line *store.LogLine) error {
	at := slices.IndexFunc(line.Proofs, func(proof store.Proof) bool { return proof.Verdict != "" })
	if at < 0 || row.Entry != nil || line.Proofs[at].Index == nil {
		return nil
	}

	proof := &line.Proofs[at]
	logged := &callindex.Row{}
	logged.Call = wire.Call{
		Entry: proof.Index, Digest: proof.Digest, Session: proof.Session,
		Verdict: proof.Verdict, RequestEntry: proof.Request,
	}

	// If this machine has stopped a call for a reason of its own, the region only records it. But a call that is held
	// without a request is at the agent CLI's prompt, and may still run.
	isPrompted := row.Verdict == outcome.Held && row.Request == ""
	if row.IsStopped() && !isPrompted && logged.MayHaveRun() {
		logged.Result = wire.ResultBlocked
	}

	// An approver on another machine leaves no line in this log, but the call that uses the approval does.
	if proof.Verdict == outcome.Allowed && proof.Request != 0 {
		held := writer.FindRequest(proof.Request, row.Request)
		if err := writer.Change(held, func(held *callindex.Row) { addRequestOutcome(&held.Call, line) }); err != nil {
			return err
		}
	}
	return writer.Join(row, logged)
}

// addReport adds what a log line says about the approval and the result.
func addReport(call *wire.Call, line *store.LogLine) {
	// After a rebuild, a call already has what its lines say, and a second rewrite would drop the original command.
	if line.Ran != nil && (call.Result != line.Result || call.Command != line.Ran.Command) {
		addRewrite(call, line.Ran)
	}
	call.Result = cmp.Or(line.Result, call.Result)
	call.TookMillis = cmp.Or(line.Millis, call.TookMillis)
	call.Message = cmp.Or(call.Message, line.Error)

	// The ledger may have been read first. Its counts and its signer stay, but it does not always name the person.
	call.Response = cmp.Or(call.Response, line.Response)
	call.ApprovedBy = cmp.Or(call.ApprovedBy, line.ApprovedBy)
	if line.Approval != "" && call.Approver == "" {
		call.Standing = line.Standing
		call.Approver = cmp.Or(line.Approver, outcome.ApprovalSigned)
		if line.Approval == outcome.ApprovalPrompt {
			call.Approver = outcome.ApprovalPrompt
		}
	}

	// The call has run, so the agent CLI's prompt has let it through.
	if call.Entry == nil && call.Verdict == outcome.Held && line.Approval == outcome.ApprovalPrompt {
		call.Verdict = outcome.Allowed
	}

	for _, proof := range line.Proofs {
		if call.Response != nil && proof.Index != nil {
			call.ResponseDigest = proof.Digest
		}
	}
}

// addRewrite makes a row describe the call that ran, and keeps the original command in its message.
func addRewrite(call *wire.Call, ran *store.Rewrite) {
	call.Message = "The input that ran differs from the one that the guard checked."
	if call.Command != ran.Command {
		call.Message += " The original was: " + call.Command
	}

	call.Command = ran.Command
	call.Effects = ran.Effects
	call.Main = ran.Main
	call.Rule = ran.Rule
	call.Part = ""
}

// Find returns the latest record of the log that matches, or nil. The log does not keep records forever.
func Find(h *homedir.Home, matches func(*store.LogLine) bool) (*store.LogLine, error) {
	return findIn(h.Store.Records(), matches)
}

// findByID is [Find] without parsing the lines of other calls.
func findByID(h *homedir.Home, id string) (*store.LogLine, error) {
	return findIn(h.Store.RecordsAmong(map[string]bool{id: true}), func(r *store.LogLine) bool { return r.ID == id })
}

func findIn(records iter.Seq2[*store.LogLine, error], matches func(*store.LogLine) bool) (*store.LogLine, error) {
	for r, err := range records {
		if err != nil || matches(r) {
			return r, err
		}
	}
	return nil, nil //nolint:nilnil // there is none
}
