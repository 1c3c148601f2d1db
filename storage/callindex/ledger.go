package callindex

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/documents"
	"github.com/bizra/bizra/fsm/registry"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/governance/session"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/memory"
	"github.com/bizra/bizra/protocol/merkle"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/sdk/wire/describe"
)

const (
	cursorLedger   = "ledger"
	entriesAtATime = 4000    // in one transaction
	bytesAtATime   = 8 << 20 // of those entries
	// followPause lies between transactions, so that each has many entries when the ledger is busy.
	followPause = 500 * time.Millisecond
	retryAfter  = time.Second
	// shrinkAfter is how long the ledger must rest before the write-ahead log is truncated. A busy index would only
	// have to allocate it again.
	shrinkAfter = 10 * time.Second
)

// Ledger is the source of [Index.Follow].
type Ledger interface {
	// View opens the state. The caller must close it.
	View() (*fsm.View, error)
	// Changed returns a channel that is closed when the ledger next grows.
	Changed() <-chan struct{}
}

// Follow adds new ledger entries to the index until the context ends. It calls failed with each error, and tries again.
//
// An index that nobody uses costs nothing: Follow only starts reading after the first call of [Index.EnableFollowing]
// or [Index.Await]. After a restart, it continues at once.
func (x *Index) Follow(ctx context.Context, source Ledger, failed func(error)) {
	if err := x.Write(ctx, func(w *Writer) error {
		if place := w.Cursor(cursorLedger); place != "" {
			var next int64
			_, _ = fmt.Sscan(place, &next) // an unreadable cursor is handled later
			x.entries.Store(next)
			x.want()
		}
		return nil
	}); err != nil && ctx.Err() == nil {
		failed(err)
	}

	select {
	case <-x.wanted:
	case <-ctx.Done():
	}

	next := int64(-1)
	var shrinkDue <-chan time.Time // nil while nothing was written since the last time
	for ctx.Err() == nil {
		grown := source.Changed()
		changed := x.Changed()
		pause := followPause

		last := next
		var err error
		next, err = x.catchUp(ctx, source, last, failed)
		if next != last {
			shrinkDue = time.After(shrinkAfter)
		}

		if err == nil {
			select {
			case <-grown:
			case <-changed: // the index may have been replaced
			case <-shrinkDue:
				shrinkDue = nil
				err = x.Shrink(ctx)
			case <-ctx.Done():
			}
		}
		if err != nil && ctx.Err() == nil {
			failed(err)
			pause = retryAfter
		}

		select {
		case <-time.After(pause):
		case <-x.awaited:
		case <-ctx.Done():
		}
	}
}

// catchUp calls [Index.readOn] until the index has the whole ledger, and returns its number of entries.
func (x *Index) catchUp(ctx context.Context, l Ledger, last int64, failed func(error)) (next int64, err error) {
	next = last
	transactions := 0
	for more := true; more && err == nil; transactions++ {
		next, more, err = x.readOn(ctx, l, next)
		if x.missed > 0 && x.unsent.Load() {
			failed(fmt.Errorf("the calls in %d entries were not exported to the log receiver because this node "+
				"skipped those entries; they are in the archive: %w", x.missed, merkle.ErrPruned))
		}
		x.missed = 0
	}

	// The log of a build can be larger than the index, and the ledger may never rest.
	if isBuild := last < 0 && transactions > 1; isBuild && err == nil {
		err = x.Shrink(ctx)
	}
	return next, err
}

// EnableFollowing makes the index follow the ledger from now on, even after a restart.
func (x *Index) EnableFollowing(ctx context.Context) error {
	x.want()
	return x.Write(ctx, func(w *Writer) error {
		if w.Cursor(cursorLedger) != "" {
			return nil
		}
		return w.SetCursor(cursorLedger, "0 -")
	})
}

// A search waits for the index only briefly, and only if the index can catch up in that time.
const (
	awaitedMax   = 20_000 // entries
	awaitTimeout = 3 * time.Second
)

// Await gives the index a moment to reach the first size entries of the ledger, so that a search sees what was just
// written. It returns the number of entries that the index has then, which may be fewer.
func (x *Index) Await(ctx context.Context, size int64) (int64, error) {
	x.want()
	if err := x.renew(ctx); err != nil {
		return 0, err
	}

	timeout := time.After(awaitTimeout)
	for {
		changed := x.Changed()
		has := x.entries.Load()
		if has >= size || size-has > awaitedMax {
			return has, nil
		}

		periodic.Wake(x.awaited)
		select {
		case <-changed:
		case <-timeout:
			return x.entries.Load(), nil
		case <-ctx.Done():
			return 0, ctx.Err()
		}
	}
}

// Generation returns the id of the generation of the ledger with which the index was last compared.
func (x *Index) Generation() string {
	id, _ := x.generation.Load().(string)
	return cmp.Or(id, documents.FirstGeneration)
}

// generationOf returns the value of [wire.Call.Generation] for an entry.
func (w *Writer) generationOf(e *entry.Entry) string {
	if id := w.generations.Of(e.Index); id != documents.FirstGeneration {
		return id
	}
	return ""
}

// readOn adds the next entries. It returns the number of entries in the index, and whether there are more.
// last is the result of the previous call; if the ledger has not grown since, readOn does nothing.
func (x *Index) readOn(ctx context.Context, l fsm.ViewOpener, last int64) (next int64, more bool, err error) {
	view, err := l.View()
	if err != nil {
		return last, false, fmt.Errorf("read the ledger: %w", err)
	}
	defer func() { err = errors.Join(err, view.Close()) }()

	size, err := view.Ledger().Size()
	if err != nil || size == 0 {
		return last, false, err
	}

	generations, err := view.Documents().Generations()
	if err != nil {
		return last, false, err
	}

	upToDate := size == last && last == x.entries.Load() && generations.ID() == x.Generation()
	if upToDate {
		return last, false, nil
	}

	err = x.Write(ctx, func(w *Writer) (err error) {
		w.generations = generations
		if next, err = w.next(view, size); err != nil {
			return err
		}
		if next == size {
			return nil
		}

		batch, err := x.readBatch(view, next, size)
		if err != nil {
			return err
		}
		if err := w.entries(view, batch); err != nil {
			return err
		}

		next += int64(len(batch))
		more = next < size
		sum, err := sumOf(view, next-1)
		if err != nil {
			return err
		}
		return w.SetCursor(cursorLedger, fmt.Sprintf("%d %s", next, sum))
	})
	if err != nil {
		return last, false, err
	}

	if generations.ID() != x.Generation() {
		// The count of one generation must never be seen with the id of another.
		x.entries.Store(0)
		x.generation.Store(generations.ID())
	}

	x.entries.Store(next)
	// Await may have checked before the count was stored, so it is woken again.
	x.signal()
	return next, more, nil
}

// next returns the first entry that the ledger has and the index lacks. If the index belongs to another ledger, next
// clears it.
func (w *Writer) next(v *fsm.View, size int64) (int64, error) {
	first, err := v.Ledger().First()
	if err != nil {
		return 0, err
	}

	var next int64
	var was string
	_, unreadable := fmt.Sscanf(cmp.Or(w.Cursor(cursorLedger), "0 -"), "%d %s", &next, &was)

	// If the last entry of the index is pruned, nothing shows that it belongs to another ledger. So it keeps its rows.
	if unreadable == nil && next <= first {
		if next > 0 {
			w.index.missed = first - next
		}
		return first, w.advance(cursorFirst, first)
	}

	if unreadable == nil && next <= size {
		if is, err := sumOf(v, next-1); err != nil || is == was {
			return next, err
		}
	}

	if err := w.Clear(); err != nil {
		return 0, err
	}
	return first, w.advance(cursorFirst, first)
}

func sumOf(v *fsm.View, index int64) (string, error) {
	text, err := v.Ledger().Entry(index)
	sum := sha256.Sum256(text)
	return hex.EncodeToString(sum[:]), err
}

// readBatch returns the entries for one transaction, from an index on.
func (x *Index) readBatch(v *fsm.View, from, size int64) ([]*entry.Entry, error) {
	var batch []*entry.Entry
	var decodeErr error
	bytes := 0

	end := min(size, from+entriesAtATime)
	err := v.Ledger().VisitEntries(from, end, func(raw []byte) bool {
		var entry *entry.Entry
		entry, decodeErr = x.offers.decode(from+int64(len(batch)), raw)
		if decodeErr != nil {
			return false
		}

		batch = append(batch, entry)
		bytes += len(raw)
		return bytes < bytesAtATime
	})
	if err := cmp.Or(err, decodeErr); err != nil {
		return nil, fmt.Errorf("entry %d: %w", from+int64(len(batch)), err)
	}

	x.offers.dropBefore(from + int64(len(batch)))
	return batch, nil
}

const hasLoggedCalls = `SELECT EXISTS (SELECT 1 FROM calls WHERE record IS NOT NULL)`

// entries adds consecutive entries of the ledger.
func (w *Writer) entries(view *fsm.View, entries []*entry.Entry) error {
	batch := make([]*parsedEntry, len(entries))
	for i, e := range entries {
		batch[i] = parseEntry(e)
	}

	w.one(&w.hasLog, hasLoggedCalls)
	w.agents = map[string]registration{}

	w.results = map[string]*parsedEntry{}
	for _, e := range batch {
		if e.parentResult() == "" {
			continue
		}
		for _, head := range e.keys.Parents {
			w.results[head] = e
		}
	}

	keys := make([]wire.Entry, len(batch))
	for i, e := range batch {
		keys[i] = e.keys
		w.addProgress(view, e)
		w.addModel(e)
		w.endCalls(e)
		if e.Envelope == nil || e.keys.Action == action.FederationAdopt || e.keys.Action == action.RegionRecover {
			w.version = 0 // the entry may activate another document
		}
		if err := w.entry(view, e); err != nil {
			return fmt.Errorf("entry %d: %w", e.Index, err)
		}
	}
	w.addEntries(keys)
	return w.err
}

// endCalls adds the result in an entry to the calls that it ends, unless they have taken it already.
func (w *Writer) endCalls(e *parsedEntry) {
	for _, head := range e.keys.Parents {
		if w.results[head] == e {
			// The column has only the beginning of a head.
			if call := w.find(`WHERE head = ?`, short(head)); call != nil && call.Head == head {
				_ = w.Change(call, func(r *Row) { r.addResult(e) }) // the writer keeps the error
			}
		}
	}
}

// onlyEnvelopeRefused reports whether a refusal says nothing about a call, because its sender signs the step again.
// That is so after a new constitution, and for the stand-in of a record.
func onlyEnvelopeRefused(e *parsedEntry) bool {
	if e.Outcome.Code == pci.Success {
		return false
	}
	if e.Outcome.Code == pci.RejectPolicyMismatch {
		return true
	}

	// The other steps may be repeated in any session, so only meta.log.id links them to their call. Without it, a step
	// needs its own row, or nothing would show that its arguments remain after the call's erasure.
	if _, isAttached := attachment.ParseDigest(e.at("input")); isAttached && e.meta.Log.ID == "" {
		return false
	}

	// Any sender can write stand_in, so it must not hide what FATE denied.
	isStandIn := e.meta.StandIn && e.Outcome.Code != pci.RejectFateViolation
	return isStandIn || onlyTried(e.Entry, &e.meta)
}

func (w *Writer) entry(view *fsm.View, parsed *parsedEntry) error {
	if s := parsed.Outcome.Step; s != nil && s.Step == entry.StepAdopt {
		return w.newRules(view, parsed.Entry, "the regions", s.Version)
	}
	if parsed.Envelope == nil {
		return nil
	}

	data := parsed.Envelope.Payload.Data
	to, _ := session.ParseState(parsed.keys.To) // the state machine has checked this
	switch actionName := parsed.Envelope.Payload.Action; {
	case onlyEnvelopeRefused(parsed):
		w.addRetried(parsed)
	case parsed.recordsCall():
		return w.call(view, parsed, to)
	case actionName == action.MemoryStore && (parsed.Outcome.Ruling != nil || len(parsed.Outcome.Trials) > 0):
		// Memories have a list of their own, but what a rule decides is counted here.
		return w.call(view, parsed, session.Computing)
	case parsed.Outcome.Code != pci.Success:
	case actionName == action.FederationAdopt:
		return w.newRules(view, parsed.Entry, parsed.Envelope.Sender.AgentID, number(data, "version"))
	case actionName == action.RegionRules:
		return w.regionCall(parsed.Entry, parsed.Envelope.Sender.AgentID, "replaced the regional rules")
	case actionName == action.RegionRecover:
		return w.regionCall(parsed.Entry, parsed.Envelope.Sender.AgentID,
			fmt.Sprintf("restored the region; earlier entries from %d onward may be lost",
				cmp.Or(number(data, "kept"), parsed.Index)))
	case actionName == action.ApprovalEnd, actionName == action.ApprovalGrant:
		return w.answer(view, parsed.Entry)
	case actionName == action.AttachmentErase:
		w.addErasure(parsed.Entry)
	}

	return nil
}

// newRules adds the adoption of a federation document, because later calls may be evaluated by other rules.
func (w *Writer) newRules(view *fsm.View, e *entry.Entry, by string, version int64) error {
	before, beforeErr := view.DocumentAt(e.Index)
	after, afterErr := view.DocumentAt(e.Index + 1)
	if err := errors.Join(beforeErr, afterErr); err != nil {
		return err
	}

	hash := after.Constitution.PolicyHash()
	event := fmt.Sprintf("activated version %d of the federation document with constitution %.8s", version, hash)
	if replaced := before.Constitution.PolicyHash(); replaced != hash {
		event += fmt.Sprintf(" instead of %.8s", replaced)
	}
	return w.regionCall(e, by, event)
}

// regionCall adds an entry that concerns the whole region.
func (w *Writer) regionCall(e *entry.Entry, by, command string) error {
	r := &Row{Call: wire.Call{
		Entry:      &e.Index,
		AgentID:    by,
		Tool:       "federation",
		Decision:   wire.CallAllowed,
		Command:    command,
		Generation: w.generationOf(e),
	}}
	if e.Envelope != nil {
		digest := e.Envelope.Digest()
		r.Digest = hex.EncodeToString(digest[:])
	}
	return w.Add(r.setTimes(e, ""), r)
}

// The time that an agent claims for a call is plausible within these limits around the time of its entry.
const (
	lateMax  = 30 * 24 * time.Hour // a workstation was offline
	earlyMax = 2 * time.Minute     // its clock is fast; the region refuses proofs from a faster one
)

// setTimes sets the times of a call, and returns the one under which it is listed. That is the claimed time only if it
// is plausible, so that an agent cannot put a call where nobody looks. The entry counts with the leader's clock,
// because log time can be ahead.
func (r *Row) setTimes(e *entry.Entry, claim string) time.Time {
	at := time.UnixMilli(e.ClockMillis())
	r.RecordedAt = timeText(at)
	switch claimed, err := time.Parse(time.RFC3339, claim); {
	case err != nil:
	case claimed.Before(at.Add(-lateMax)) || claimed.After(at.Add(earlyMax)):
		r.Claimed = timeText(claimed)
	default:
		at = claimed
	}

	r.At = timeText(at)
	return at
}

// text returns a string field, which may be inside several objects. It returns "" if there is none.
func text(v pci.Value, path ...string) string { return v.At(path...).String() }

// call adds the transition with which an agent made a call.
func (w *Writer) call(view *fsm.View, entry *parsedEntry, to session.State) error {
	data := entry.Envelope.Payload.Data
	receipt := view.ReceiptOf(entry.Entry)
	meta := &entry.meta
	digest := entry.Envelope.Digest()
	row := &Row{Call: wire.Call{
		Entry:    &entry.Index,
		Digest:   hex.EncodeToString(digest[:]),
		AgentID:  entry.Envelope.Sender.AgentID,
		Agent:    programOf(view, entry),
		Subagent: meta.SubagentType,
		Person:   meta.Person,
		Host:     meta.Host,
		Session:  receipt.Session,
		Tool:     entry.at("tool").String(),
		Effects:  entry.Effects(),
		Result:   meta.Result,
	}}

	row.Conversation = format.Truncate(meta.CLISession, nameBytesMax)
	row.addClaims(entry)
	w.addPolicy(view, entry, row)
	row.addAnalysis(entry.Analysis)
	if entry.Envelope.Payload.Action == action.MemoryStore {
		row.Tool = effect.MemoryTool
		row.Effects = memory.Effects(text(data, "scope"))
	}
	row.Trials = receipt.Trials
	if receipt.Targets != nil {
		row.Targets = receipt.Targets.Targets
	}
	row.Session = cmp.Or(row.Session, entry.at("session").String())

	// The registered owner comes first, because the name in the proof is only the agent's claim.
	row.Person = cmp.Or(w.registrationOf(view, row.AgentID).owner, row.Person)
	row.TookMillis = entry.tookMillis()
	row.Line = LineKey(meta.At, meta.Log.ID)
	row.decide(&receipt, entry, to)
	row.addInference(entry)
	row.Command = describe.ModelCommand(&row.Call)
	row.addTexts(entry)
	w.takeRetried(row)
	row.Instances = w.registrationOf(view, row.AgentID).replicas
	row.ApprovedBy = w.registrationOf(view, row.Approver).owner
	row.Generation = w.generationOf(entry.Entry)

	at := row.setTimes(entry.Entry, meta.At)
	w.score(&receipt, at)
	if row.Decision == wire.CallPending {
		row.addWait(entry.Entry, meta.Awaits)
	}
	// The rest of the receipt's message tells a programmer how to ask, which this call has done.
	if row.Request != "" {
		row.Message = receipt.RuleMessage
	}
	if to == session.Computing && receipt.Code == pci.Success {
		row.Head = receipt.Head
		if receipt.Ruling != nil && receipt.Ruling.Approval == outcome.ApprovalSigned {
			row.Used = text(data, "approval")
		}
	}

	// The next step can only repeat this result, so the row need not be found again.
	if wire.IsFinished(row.Result) {
		delete(w.results, row.Head)
		row.Head = ""
	}

	if w.hasLog {
		logged := cmp.Or(w.FindProof(entry.Index, row.Digest), w.otherHalf(row))
		// If the log of this machine was read first, the call has its row already.
		if logged != nil {
			return w.Change(logged, func(m *Row) { m.addProof(row) })
		}
	}

	if to == session.Suspended && w.repeatsRequest(row, meta.Awaits) {
		row.Decision = superseded
	}

	// Under load, most results are in the same batch as their calls. The row is then written only once.
	result := w.results[row.Head]
	if result != nil {
		delete(w.results, row.Head)
		row.addResult(result)
	}
	return w.Add(at, row)
}

// programOf returns the program that the sender of a call claims to be. It drops a claim to be another agent or
// invitation of the region, which would put the call among theirs.
func programOf(view *fsm.View, entry *parsedEntry) string {
	claim := entry.meta.CLI
	agentID := entry.Envelope.Sender.AgentID
	if claim == "" || claim == agentID || strings.HasSuffix(agentID, "."+claim) {
		return claim
	}

	if sender, err := view.Registry().Agent(agentID); err == nil && sender.Name == claim {
		return claim
	}

	// With a space, or an invisible or foreign letter, a claim could look like a name that the lookups do not find.
	if strings.ContainsFunc(claim, func(r rune) bool { return r <= ' ' || r > '~' }) {
		return ""
	}

	_, agentErr := view.Registry().Agent(claim)
	_, grantErr := view.Registry().Grant(claim)
	if agentErr == nil || grantErr == nil {
		return ""
	}
	return claim
}

// policyDigits is the length of [wire.Call.Policy]. A whole hash would make each row a fifth longer.
const policyDigits = 16

// addPolicy adds the constitution by which the region evaluated a call. The region has checked the proof's hash.
func (w *Writer) addPolicy(view *fsm.View, entry *parsedEntry, row *Row) {
	hash := entry.Envelope.Payload.PolicyHash
	row.Policy = hash[:min(len(hash), policyDigits)]

	if w.version == 0 {
		document, err := view.Documents().At(entry.Index)
		if err != nil {
			w.err = cmp.Or(w.err, err)
			return
		}
		w.version = document.Version
	}
	row.PolicyVersion = w.version
}

// addClaims adds what a step gives to the rules, beside its effects. The state machine has checked the sizes.
func (r *Row) addClaims(entry *parsedEntry) {
	for _, id := range entry.at("cleared").Elems() {
		r.Cleared = append(r.Cleared, id.String())
	}

	if amounts := entry.at("amounts").Fields(); len(amounts) > 0 {
		r.Amounts = map[string]int64{}
		for _, amount := range amounts {
			r.Amounts[amount.Name] = number(amount.Value)
		}
	}
}

// addAnalysis corrects the sender's claims as the state machine does. The analysis may be nil.
func (r *Row) addAnalysis(analysis *outcome.Analysis) {
	if analysis == nil {
		return
	}

	cleared := slices.Concat(r.Cleared, analysis.Cleared)
	cleared = slices.DeleteFunc(cleared, func(id string) bool { return slices.Contains(analysis.Held, id) })
	slices.Sort(cleared)
	r.Cleared = slices.Compact(cleared)

	for _, amount := range analysis.Amounts {
		if !amount.Valid() {
			continue
		}
		if r.Amounts == nil {
			r.Amounts = map[string]int64{}
		}
		r.Amounts[amount.Argument] = max(r.Amounts[amount.Argument], amount.Millionths)
	}
}

// decide sets the decision. If a hook evaluated the call by an older constitution than the region, the hook's decision
// says whether it ran.
func (r *Row) decide(receipt *fsm.Receipt, entry *parsedEntry, to session.State) {
	meta := &entry.meta
	ruling := receipt.Ruling
	if ruling != nil {
		r.Rule = ruling.Rule
	}

	// A rule about agents or tools names no effect.
	if r.Rule != "" && ruling.Effect != (effect.Effect{}) {
		r.Main = &ruling.Effect
	} else if len(r.Effects) > 0 {
		r.Main = new(slices.MinFunc(r.Effects, effect.BySeverity))
	}

	verdict := meta.Verdict

	// A hook submits a call after it has run, so no refusal of the region has stopped it.
	notRun := wire.IsNotRun(r.Result)
	ran := meta.EvaluatedBy != "" && r.Result != "" && !notRun
	switch {
	case receipt.Code != pci.Success && ran:
		r.Decision = wire.CallObserved
		r.Rule = cmp.Or(r.Rule, receipt.Reason)
	case receipt.Code != pci.Success:
		r.setDenied(receipt)
		r.Rule = cmp.Or(r.Rule, meta.Rule) // without a ruling, a rule of the agent's machine asks
	case to == session.Computing:
		r.setAccepted(ruling, meta)

	// The other steps are mere records. The region did not evaluate them, so only the sender's word is known.
	case verdict == wire.VerdictDenied, verdict == wire.VerdictWithheld:
		r.Decision = wire.CallDenied
		r.Rule = meta.Rule
		r.Message = meta.Fault
	case verdict == "" && notRun:
		r.Decision = wire.CallDenied
	case verdict != "":
		r.Decision = wire.CallObserved
		r.Rule = meta.Rule
	default:
		r.Decision = wire.CallUnevaluated
	}
}

// setAccepted sets the decision of a call that passed FATE. Its sender has a receipt that says so, and cannot relabel
// the call as denied: its own verdict only counts as a report that the call did not run.
func (r *Row) setAccepted(ruling *outcome.RuleDecision, meta *wire.CallMeta) {
	if meta.Verdict == wire.VerdictDenied || meta.Verdict == wire.VerdictWithheld {
		r.Message = fmt.Sprintf("The sender reports that rule %.80q blocked this call, although it was accepted.",
			meta.Rule)
		r.Result = cmp.Or(r.Result, wire.ResultBlocked)
	}

	r.Decision = wire.CallAllowed
	if ruling == nil || ruling.Approval == "" {
		return
	}

	r.Decision = wire.CallApproved
	r.Approver = ruling.Approver
	r.Grant = ruling.Grant
	r.Standing = ruling.Approval == outcome.ApprovalStanding
	if ruling.Approval == outcome.ApprovalClick {
		r.Approver = outcome.ApprovalClick
	}
}

// registration is what the index needs of an agent's record.
type registration struct {
	owner    string // as an operator registered it, or ""
	replicas string // see [Row.Instances]
}

// registrationOf reads an agent's record, and keeps it for the transaction.
func (w *Writer) registrationOf(v *fsm.View, agentID string) registration {
	found, known := w.agents[agentID]
	if known || agentID == "" {
		return found
	}

	agent, err := v.Registry().Agent(agentID)
	if err == nil {
		found = registrationIn(agent)
	}
	w.agents[agentID] = found
	return found
}

func registrationIn(agent *registry.Agent) (found registration) {
	if agent.SelfRegistered {
		return found
	}

	found.owner = agent.Owner
	if agent.Name != "" {
		found.replicas = agent.Owner + " " + agent.Name
	}
	return found
}

// setDenied sets the decision of a call that the region did not accept, and that did not run.
func (r *Row) setDenied(receipt *fsm.Receipt) {
	r.Decision = wire.CallDenied
	r.Message = receipt.Message()

	if receipt.Reason == outcome.ReasonApprovalNeeded {
		r.Decision = wire.CallPending
	} else if public := receipt.Public(0); !wire.DeniedByRule(public) {
		r.Rule = receipt.Reason
		r.Gate = wire.GateOf(public)
	}
}

// addResult adds what the step that ends a call says about it.
func (r *Row) addResult(e *parsedEntry) {
	r.Head = ""
	r.ResultEntry = e.Index

	// The row may have a result from its own step, or from the log of this machine.
	if result := e.parentResult(); r.Result == "" || result != wire.ResultUnknown {
		r.Result = result
	}

	// The meta of the next call is about that call.
	if e.recordsCall() {
		return
	}

	r.TookMillis = cmp.Or(e.tookMillis(), r.TookMillis)
	r.addInference(e)
}

// addInference adds what an entry says about a model call, or about an audit.
func (r *Row) addInference(e *parsedEntry) {
	meta := &e.meta
	if r.Tool == auditTool {
		r.Audit = cmp.Or(r.Audit, meta.Audit)
	}
	if meta.Inference == nil || r.Tool != effect.ModelTool {
		return
	}

	r.Inference = cmp.Or(r.Inference, &meta.Inference.Inference)
	if e.has("spent") {
		r.Response = meta.Inference.ModelResponse
		r.ResponseDigest = fmt.Sprintf("%x", e.Envelope.Digest())
	}
}

func number(v pci.Value, path ...string) int64 {
	n, _ := v.At(path...).Int64()
	return n
}

func timeText(at time.Time) string { return outcome.Time(at.UnixMilli()).String() }

// addProof adds the information from the ledger to a call from this machine's log.
func (r *Row) addProof(of *Row) {
	r.Entry = of.Entry
	r.Digest = of.Digest
	r.Head = of.Head
	r.Line = ""
	r.Generation = of.Generation
	r.Policy = cmp.Or(of.Policy, r.Policy)
	r.PolicyVersion = cmp.Or(of.PolicyVersion, r.PolicyVersion)
	r.ResultEntry = cmp.Or(of.ResultEntry, r.ResultEntry)
	r.Response = cmp.Or(of.Response, r.Response)
	r.ResponseDigest = cmp.Or(of.ResponseDigest, r.ResponseDigest)
	r.RecordedAt = cmp.Or(of.RecordedAt, r.RecordedAt)
	r.AgentID = cmp.Or(of.AgentID, r.AgentID)
	r.Session = cmp.Or(of.Session, r.Session)
	r.Awaits = cmp.Or(of.Awaits, r.Awaits)
	if r.Approver == outcome.ApprovalSigned || r.Approver == "" {
		r.Approver = of.Approver
	}

	// The log may know a result that never reached the region.
	if r.Result == "" || of.Result != wire.ResultUnknown {
		r.Result = cmp.Or(of.Result, r.Result)
	}

	r.ApprovedBy = cmp.Or(of.ApprovedBy, r.ApprovedBy)
	r.Standing = of.Standing
	r.addEffects(of)
	r.Cleared = of.Cleared
	r.addDecisionEntries(of)
	r.Request = cmp.Or(of.Request, r.Request)
	r.Expires = cmp.Or(of.Expires, r.Expires)
	r.Amounts = of.Amounts
	r.Targets = cmp.Or(of.Targets, r.Targets)
	if of.Trials != nil {
		r.Trials = of.Trials
	}

	// A person has decided on another machine, so only the ledger knows it.
	unanswered := r.Decision == wire.CallPending || r.Decision == wire.CallExpired
	if unanswered && of.Request != "" {
		r.Decision = of.Decision
		r.Granted = of.Granted
	}

	// The region refused the call for a reason that the hook did not know.
	if of.Decision == wire.CallDenied && r.Decision == wire.CallAllowed {
		r.Decision = of.Decision
		r.Rule = of.Rule
		r.Gate = of.Gate
		r.Message = of.Message
	}
}

// addDecisionEntries adds the entries that decided about a call to its row from this machine's log.
func (r *Row) addDecisionEntries(of *Row) {
	r.Grant = max(of.Grant, r.Grant)
	r.Withdrawal = max(of.Withdrawal, r.Withdrawal)
	if of.Rejection > r.Rejection {
		r.Rejection = of.Rejection
		r.Reason = of.Reason
		r.ReasonSum = of.ReasonSum
	}
}

// addEffects adds the effects that only the region has found to a call from this machine's log.
func (r *Row) addEffects(of *Row) {
	r.Effects = effect.Union(r.Effects, of.Effects)
	if r.Rule == "" {
		r.Main = cmp.Or(of.Main, r.Main)
	}
}
