package callindex

import (
	"cmp"
	"context"
	"encoding/json"
	"reflect"
	"strings"
	"time"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard/secret"
	"github.com/bizra/bizra/protocol/outcome"
)

// A workstation also indexes its own log, which alone has the commands and directories of private calls. Unlike the row
// of an entry, such a row is completed by later lines. If the workstation runs its own region, the row of the log
// takes the place of its entry's row, with that entry's verdict.

// joinWindow is how long an entry's row is left out of lists if it names a call of the log that has no entry yet. The
// outbox logs the entry a moment after the commit, and the call would be listed twice in between. The sender chooses
// that name, so it must not be able to hide a row for longer.
const joinWindow = 10 * time.Second

// FindRecord returns the call with an id in the machine's log, or nil.
func (w *Writer) FindRecord(id string) *Row { return w.find(`WHERE record = ?`, id) }

// FindRequest returns the call of the machine's log that made the request for a call ID in an entry, or nil.
func (w *Writer) FindRequest(entry int64, call string) *Row {
	return w.findInEntry(entry, func(r *Row) bool { return r.Record != "" && r.Request == call })
}

// findProof returns the call in a ledger entry, or nil. The digest must match too, because an older ledger of this
// machine may have had another call at the same index.
func (w *Writer) findProof(entry int64, digest string) *Row {
	return w.findInEntry(entry, func(r *Row) bool { return r.Digest == digest })
}

// findInEntry returns the latest call that names an entry and matches, or nil.
func (w *Writer) findInEntry(entry int64, matches func(*Row) bool) *Row {
	row := w.find(`WHERE entry = ?`, entry)
	for row != nil && !matches(row) {
		row = w.find(`WHERE entry = ? AND ran < ?`, entry, row.Ran)
	}
	return row
}

// find returns the latest call that the condition selects, as it is stored, or nil.
func (w *Writer) find(condition string, args ...any) *Row {
	w.flushCalls()

	var r Row
	if !w.queryValue(w.index.packer.scannerFor(&r),
		`SELECT call FROM calls `+condition+` ORDER BY ran DESC LIMIT 1`, args...) {
		return nil
	}
	return &r
}

// Change changes a call of the machine's log. It does nothing if r is nil.
func (w *Writer) Change(r *Row, change func(*Row)) error {
	if r == nil {
		return w.err
	}

	was := wordsOf(r, nil)
	w.addToCounts(r, -1)
	change(r)
	if is := wordsOf(r, nil); is != was {
		w.setWords(r.Ran, is)
	}
	w.followed[r.Awaits] = true

	w.flushCalls()
	w.exec(`INSERT OR REPLACE INTO calls VALUES `+callColumns, w.appendColumns(nil, r)...)
	w.newProbes = append(w.newProbes, r.Ran, probeOf(r, nil))
	w.addToCounts(r, 1)
	return w.err
}

// changeWithoutExport is [Writer.Change] for a change that a receiver must not get the call again for.
func (w *Writer) changeWithoutExport(r *Row, change func(*Row)) error {
	w.flushCalls()
	isSent := w.queryValue(new(int), `SELECT 1 FROM sqlite_schema WHERE name = 'unsent'`) &&
		!w.queryValue(new(int), `SELECT 1 FROM unsent WHERE number = ?`, r.Number)

	err := w.Change(r, change)
	if isSent {
		w.exec(`DELETE FROM unsent WHERE number = ?`, r.Number)
	}
	return cmp.Or(err, w.err)
}

// Join connects a call of the machine's log with its ledger entry. If the index has that entry's row, the call takes
// its place. Otherwise it takes what the log says about the entry, which is in logged.
func (w *Writer) Join(r, logged *Row) error {
	ledger := w.findProof(*logged.Entry, logged.Digest)
	if ledger == nil || ledger.Record != "" {
		return w.Change(r, func(r *Row) { r.copyVerdictFrom(logged) })
	}

	w.remove(ledger)
	return w.Change(r, func(r *Row) { r.mergeEntryRow(ledger) })
}

// maskLocalArguments hides in the arguments what the machine's log hides in its summary. The region has a payment's
// exact arguments, which may include a password.
func (r *Row) maskLocalArguments() {
	if r.Record == "" || r.Arguments == "" {
		return
	}

	var arguments any
	decoder := json.NewDecoder(strings.NewReader(r.Arguments))
	decoder.UseNumber()
	if decoder.Decode(&arguments) != nil {
		r.Arguments = secret.Mask(r.Arguments)
		return
	}

	if masked := secret.MaskValue(arguments); !reflect.DeepEqual(masked, arguments) {
		text, _ := json.Marshal(masked) // it was decoded from JSON
		r.Arguments = string(text)
	}
}

// copyVerdictFrom replaces the decision of this machine's guard by that of the region. A denial stays if the region
// has only recorded it, as it does after an outage or for a rule of this machine.
func (r *Row) copyVerdictFrom(of *Row) {
	r.Entry = of.Entry
	r.Digest = of.Digest
	r.Session = of.Session
	if r.Verdict != outcome.Denied || of.Verdict != outcome.Recorded {
		r.Verdict = of.Verdict
	}
	r.RequestEntry = of.RequestEntry
	r.Result = cmp.Or(r.Result, of.Result)

	// The region has made no request, so nobody can approve the call.
	if of.RequestEntry == 0 {
		r.RequestState = ""
	}
}

// mergeEntryRow adds the row of its entry to a call of this machine's log.
func (r *Row) mergeEntryRow(of *Row) {
	r.copyVerdictFrom(of)
	r.Awaits = of.Awaits
	r.Instances = of.Instances
	r.Generation = of.Generation
	r.Policy = of.Policy
	r.PolicyVersion = of.PolicyVersion

	r.Effects = effect.Union(r.Effects, of.Effects)
	r.Cleared = of.Cleared
	r.ClaimedCleared = of.ClaimedCleared
	r.Amounts = of.Amounts
	r.AuditRules = of.AuditRules
	r.Gate = of.Gate
	r.OtherRules = of.OtherRules
	r.Retries = of.Retries
	r.Repeats = of.Repeats
	if of.Rule != "" && of.Rule != r.Rule {
		r.Rule = of.Rule
		r.Main = of.Main
		r.Established = of.Established
		r.Message = cmp.Or(of.Message, r.Message)
	}

	if of.InputSum != nil {
		r.InputSum = of.InputSum
		r.ArgumentsState = of.ArgumentsState
	}
	r.ConversationSum = of.ConversationSum
	r.OutputSum = of.OutputSum

	r.Grant = of.Grant
	r.Standing = of.Standing
	r.Approver = cmp.Or(of.Approver, r.Approver)
	r.ApprovedBy = cmp.Or(of.ApprovedBy, r.ApprovedBy)
	r.AlsoApprovedBy = of.AlsoApprovedBy
	r.Request = cmp.Or(of.Request, r.Request)
	r.Expires = cmp.Or(of.Expires, r.Expires)

	r.Response = cmp.Or(of.Response, r.Response)
	r.ResponseDigest = cmp.Or(of.ResponseDigest, r.ResponseDigest)
}

// remove deletes a call.
func (w *Writer) remove(r *Row) {
	w.flushCalls()
	w.exec(`DELETE FROM calls WHERE number = ?`, r.Number)
	w.exec(`DELETE FROM probes WHERE ran = ?`, r.Ran)
	if _, added := w.words[r.Ran]; !added {
		w.exec(`DELETE FROM words WHERE rowid = ?`, r.Ran)
	}
	delete(w.words, r.Ran)
	delete(w.replace, r.Ran)
	w.addToCounts(r, -1)
}

// awaitsJoin reports whether a row is in its [joinWindow].
func (x *Index) awaitsJoin(ctx context.Context, row *Row) (bool, error) {
	age := time.Since(time.UnixMilli(row.Ran / numbersPerMilli))
	if row.LogID == "" || age.Abs() > joinWindow {
		return false, nil
	}

	const query = `SELECT count(*) FROM calls WHERE record = ? AND agent = ? AND entry IS NULL`
	count, err := x.queryNumber(ctx, query, row.LogID, row.AgentID)
	return count > 0, err
}
