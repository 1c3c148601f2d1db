package callindex

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"hash/fnv"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/calls"
	"github.com/bizra/bizra/sdk/wire"
)

// Facets are stored as words. After facetMark comes a letter for the kind of the facet.
const (
	facetAgent    = 'a'
	facetPerson   = 'p'
	facetVerdict  = 'd'
	facetEffect   = 'e'
	facetApprover = 'b'
	facetTool     = 't'
	facetRule     = 'u'
	facetSession  = 's'
	facetAttached = 'x' // the call's arguments are in an attachment
	facetNamed    = 'n' // so is its conversation
	facetDigest   = 'g' // see digestFacet
)

// facetMark begins each facet, and no word of a text. It is as long as the longest prefix that the table words lists,
// so the facets of a call share their prefixes.
const facetMark = "__"

// attached is the only value of facetAttached and facetNamed.
const attached = "yes"

// facetTerm returns a word for a value. The value is hashed, because it may contain any characters.
func facetTerm(kind byte, value string) string { return string(appendFacet(nil, kind, value)) }

func appendFacet(text []byte, kind byte, value string) []byte {
	h := fnv.New64a()
	_, _ = h.Write([]byte(value)) // never fails

	text = append(text, facetMark...)
	text = append(text, kind)
	return strconv.AppendUint(text, h.Sum64(), 32)
}

// digestFacet returns the word for the first digits of a proof's digest. They are not hashed, so that a prefix finds
// them.
func digestFacet(digest string) string { return facetMark + string(facetDigest) + wire.ShortID(digest) }

// wordsOf returns the facets and the words of a call, with spaces between them. A stored row has only the arguments
// that are in the ledger itself.
func wordsOf(call *Row) string {
	text := make([]byte, 0, 512) // most calls fit on the stack
	add := func(kind byte, values ...string) {
		for _, value := range values {
			if value != "" {
				text = append(appendFacet(text, kind, value), ' ')
			}
		}
	}

	add(facetVerdict, string(call.Verdict))
	add(facetAgent, calls.AgentNames(call.AgentID, call.Agent)...)
	add(facetPerson, call.Person)
	add(facetApprover, call.Approver, call.ApprovedBy)
	add(facetTool, toolKey(call.Tool))
	add(facetRule, calls.RuleNames(&call.Call)...)
	add(facetSession, call.Session, call.Conversation)
	add(facetEffect, calls.EffectWords(call.Effects)...)
	if call.Digest != "" {
		text = append(text, digestFacet(call.Digest)...)
		text = append(text, ' ')
	}
	if call.InputSum != nil {
		add(facetAttached, attached)
	}
	if call.ConversationSum != nil {
		add(facetNamed, attached)
	}
	if (call.RequestEntry != 0 || call.Awaits != 0) && call.Verdict != outcome.Allowed {
		add(facetApprover, anyApprover)
	}

	for _, word := range calls.Tokens(&call.Call) {
		text = append(append(text, word...), ' ')
	}
	return string(text)
}

// anyApprover is the approver of a call for which a later entry may name one. No name has a colon.
const anyApprover = ":later"

// toolKey is equal for all names that [effect.ToolMatches] takes for the same tool.
func toolKey(tool string) string { return strings.ToLower(effect.VisibleName(tool)) }

// fullTextQuery returns the full-text query for the candidates of a search, or "" if all calls are candidates. They
// include every call that [calls.Matches] selects.
func fullTextQuery(query *wire.CallQuery) string {
	var terms []string
	add := func(kind byte, value string) {
		if value != "" {
			terms = append(terms, facetTerm(kind, value))
		}
	}

	add(facetAgent, query.Agent)
	add(facetPerson, query.Person)
	var verdicts []string
	for _, verdict := range calls.Verdicts(query) {
		verdicts = append(verdicts, facetTerm(facetVerdict, string(verdict)))
	}
	if len(verdicts) > 0 {
		terms = append(terms, "("+strings.Join(verdicts, " OR ")+")")
	}
	if query.Rule != "" {
		terms = append(terms, "("+facetTerm(facetRule, query.Rule)+" OR "+facetTerm(facetRule, outcome.AnyRule)+")")
	}
	if query.Session != "" {
		known := facetTerm(facetSession, calls.SessionKey(query.Session))
		terms = append(terms, "("+known+" OR "+facetTerm(facetNamed, attached)+")")
	}
	if !strings.HasSuffix(query.Tool, "*") {
		add(facetTool, toolKey(query.Tool))
	}
	for word := range strings.FieldsSeq(strings.ToLower(query.Effect)) {
		add(facetEffect, word)
	}
	if query.By != "" {
		terms = append(terms, "("+facetTerm(facetApprover, query.By)+" OR "+facetTerm(facetApprover, anyApprover)+")")
	}

	var words []string
	for _, term := range calls.ParseTerms(query.Text) {
		tokens := term.Tokens()
		for _, token := range tokens {
			words = append(words, `"`+token+`"`)
		}
		if term.IsOpenEnd && len(tokens) > 0 {
			words[len(words)-1] += " *"
		}
	}

	// The index lacks the words of attachments, so each call with one is a candidate; see [Index.scan].
	if len(words) > 0 {
		hasAttachments := facetTerm(facetAttached, attached) + " OR " + facetTerm(facetNamed, attached)
		terms = append(terms, "(("+strings.Join(words, " AND ")+") OR "+hasAttachments+")")
	}
	return strings.Join(terms, " AND ")
}

// hasOtherCandidates reports whether [fullTextQuery] may select calls that do not pass the filters.
func hasOtherCandidates(query *wire.CallQuery) bool {
	needsAttachments := query.Text != "" || query.Session != ""
	return needsAttachments || query.By != "" || query.Result != "" || strings.HasSuffix(query.Tool, "*")
}

// buildClauses returns the FROM and WHERE clauses of a query. The table of calls is named c.
func buildClauses(query *wire.CallQuery) (clause string, args []any) {
	clause = "FROM calls c WHERE true"
	ran := "c.ran"
	where := func(condition string, arg any) {
		args = append(args, arg)
		clause += " AND " + strings.ReplaceAll(condition, "?", "?"+strconv.Itoa(len(args)))
	}
	m := fullTextQuery(query)
	if m != "" {
		clause = "FROM words CROSS JOIN calls c ON c.ran = words.rowid WHERE true"
		ran = "words.rowid"
		where("words MATCH ?", m)
	}

	if !query.Since.IsZero() {
		where(ran+" >= ?", Number(query.Since))
	}
	if !query.Until.IsZero() {
		where(ran+" < ?", Number(query.Until))
	}
	if query.Before != 0 {
		where(ran+" < coalesce((SELECT ran FROM calls WHERE number = ?), ?)", query.Before)
	}

	after := query.After
	if after != 0 {
		where("c.number > ?", after)
	}
	if after != 0 && m != "" { // this selects nothing, but tells the full-text search where it can begin
		firstLate := "SELECT min(ran) FROM calls INDEXED BY calls_late WHERE " + isLate + " AND number > ?"
		where(ran+" >= min(? - "+lateBy+", coalesce(("+firstLate+"), ?))", after)
	}
	if query.After != 0 {
		return clause + " ORDER BY c.number", args
	}
	return clause + " ORDER BY " + ran + " DESC", args
}

// selectRows begins a query whose first columns match [Index.rowColumns].
const selectRows = `SELECT c.call, (SELECT followup FROM followups WHERE call = c.awaits) `

// storedRow is a result of [selectRows].
type storedRow struct {
	row      Row
	followup []byte // nil if there is none
}

func (x *Index) rowColumns(stored *storedRow) []any {
	return []any{x.packer.scannerFor(&stored.row), &stored.followup}
}

// complete returns the row with its followup, as it stands now.
func (s *storedRow) complete() (*Row, error) {
	var followup *calls.Followup
	if s.followup != nil && json.Unmarshal(s.followup, &followup) != nil {
		return nil, errUnreadableRow
	}

	s.row.Complete(followup, time.Now())
	return &s.row, nil
}

// queryRows returns the rows that a query selects, without their attachments. The query begins after the columns, and
// names the table c.
func (x *Index) queryRows(ctx context.Context, query string, args ...any) ([]*Row, error) {
	stored, err := queryAll(ctx, x, selectRows+query, args, x.rowColumns)
	if err != nil {
		return nil, err
	}

	rows := make([]*Row, len(stored))
	for i := range stored {
		if rows[i], err = stored[i].complete(); err != nil {
			return nil, x.noteDamage(err)
		}
	}
	return rows, nil
}

// Describe returns the call in an entry with its followup and its attachments, or nil if the entry is not a call. It
// also works for an entry that the index has not read yet.
func (x *Index) Describe(ctx context.Context, e *entry.Entry) (*wire.Call, error) {
	call := calls.Of(e)
	if call == nil {
		return nil, nil //nolint:nilnil // there is none
	}

	if err := x.recreateIfDeleted(ctx); err != nil {
		return nil, err
	}

	stored := storedRow{row: Row{Row: *call}}
	const query = `SELECT (SELECT followup FROM followups WHERE call = ?)`
	if err := x.queryValue(ctx, &stored.followup, query, call.Awaits); err != nil {
		return nil, err
	}

	row, err := stored.complete()
	if err != nil {
		return nil, x.noteDamage(err)
	}
	return &row.Call, x.readAttachments(ctx, row)
}

// Limits of a search among candidates, in calls.
const (
	scanBatch  = 1000   // read at a time
	scannedMax = 20_000 // read for one page
)

// scanResult says how far [Index.scan] got.
type scanResult struct {
	next       int64 // the number of the last call that was read, if scannedMax ended the scan
	unsearched int64 // see [wire.CallPage.Unsearched]
}

// scan calls visit for each call that a query selects, until visit returns false. It first reads batch calls.
func (x *Index) scan(
	ctx context.Context, query wire.CallQuery, batch int, visit func(*Row) bool,
) (result scanResult, err error) {
	for scanned := 0; scanned < scannedMax; batch = scanBatch {
		clause, args := buildClauses(&query)
		rows, err := x.queryRows(ctx, clause+" LIMIT ?", append(args, batch)...)
		if err != nil {
			return result, err
		}

		for _, row := range rows {
			matches, err := x.matches(ctx, &query, row, &result)
			if err != nil || (matches && !visit(row)) {
				return result, err
			}
		}
		if len(rows) < batch {
			return result, nil
		}

		scanned += batch
		if query.After != 0 {
			query.After = rows[batch-1].Number
		} else {
			query.Before = rows[batch-1].Number
		}
	}

	result.next = cmp.Or(query.After, query.Before)
	return result, nil
}

// matches decides about a candidate of a search. It may add the row's arguments and conversation.
func (x *Index) matches(ctx context.Context, query *wire.CallQuery, row *Row, result *scanResult) (bool, error) {
	if !calls.Matches(query, &row.Call) {
		return false, nil
	}
	if isDouble, err := x.awaitsJoin(ctx, row); isDouble || err != nil {
		return false, err
	}

	inSession, missing, err := row.MatchesSession(query.Session, x.attachmentReader(ctx))
	if missing == wire.ArgumentsUnavailable {
		result.unsearched++
	}
	if !inSession || err != nil {
		return false, err
	}

	terms := calls.ParseTerms(query.Text)
	if len(terms) == 0 {
		return true, nil
	}
	if err := row.ReadArguments(x.attachmentReader(ctx)); err != nil {
		return false, err
	}
	row.maskLocalArguments()
	if missing, err = row.ReadConversation(x.attachmentReader(ctx)); err != nil {
		return false, err
	}

	hasTerms := calls.HasTerms(&row.Call, terms)
	if !hasTerms && (row.ArgumentsState == wire.ArgumentsUnavailable || missing == wire.ArgumentsUnavailable) {
		result.unsearched++
	}
	return hasTerms, nil
}

// List returns the calls that a query selects. A search may return fewer than the limit, or none, although
// [wire.CallPage.Next] says that more follow.
func (x *Index) List(ctx context.Context, q wire.CallQuery) (*wire.CallPage, error) {
	limit := cmp.Or(q.Limit, wire.PageItemsDefault)
	var rows []*Row
	scanned, err := x.scan(ctx, q, limit+1, func(row *Row) bool {
		rows = append(rows, row)
		return len(rows) <= limit
	})
	if err != nil {
		return nil, err
	}

	page := &wire.CallPage{Calls: []wire.Call{}, Next: scanned.next, Unsearched: scanned.unsearched}
	if len(rows) > limit {
		rows = rows[:limit]
		page.Next = rows[limit-1].Number
	}

	for _, row := range rows {
		if err := x.readAttachments(ctx, row); err != nil {
			return nil, err
		}
		calls.Shorten(&row.Call)
		page.Calls = append(page.Calls, row.Call)
	}

	page.FirstEntry, err = x.First(ctx)
	return page, err
}

const countedMax = 100_000 // calls, for a list of agents

// Agents returns the agents whose calls a query selects, those with the most calls first. It counts only the latest
// 100,000 calls. A search that has to read its candidates counts those among [scannedMax] of them.
func (x *Index) Agents(ctx context.Context, q wire.CallQuery) ([]wire.AgentCalls, error) {
	if hasOtherCandidates(&q) {
		return x.scanAgents(ctx, q)
	}

	type agentRow struct {
		wire.AgentCalls
		latest Row
	}
	clause, args := buildClauses(&q)
	found, err := queryAll(ctx, x, `SELECT a.agent, n, denied, held, call FROM (
			SELECT agent, count(*) AS n, sum(verdict = 'denied') AS denied, sum(verdict = 'held') AS held,
				max(ran) AS newest
			FROM (SELECT c.agent, c.verdict, c.ran `+clause+` LIMIT ?) WHERE verdict != '' GROUP BY agent
		) a JOIN calls ON ran = newest ORDER BY n DESC, 1`, append(args, countedMax), func(a *agentRow) []any {
		return []any{&a.AgentID, &a.Calls, &a.Denied, &a.Held, x.packer.scannerFor(&a.latest)}
	})

	var agents []wire.AgentCalls
	for i := range found {
		agent := found[i].AgentCalls
		agent.Person = found[i].latest.Person
		agent.Last = found[i].latest.At
		agents = append(agents, agent)
	}
	return agents, err
}

// scanAgents is [Index.Agents] for a search that has to read its candidates.
func (x *Index) scanAgents(ctx context.Context, q wire.CallQuery) ([]wire.AgentCalls, error) {
	var agents []wire.AgentCalls
	places := map[string]int{}
	scanned, err := x.scan(ctx, q, scanBatch, func(row *Row) bool {
		if row.IsEvent() {
			return true
		}

		place, known := places[row.AgentID]
		if !known {
			place = len(agents)
			places[row.AgentID] = place
			agents = append(agents, wire.AgentCalls{AgentID: row.AgentID, Person: row.Person, Last: row.At})
		}

		agents[place].Calls++
		if row.Verdict == outcome.Denied {
			agents[place].Denied++
		}
		if row.Verdict == outcome.Held {
			agents[place].Held++
		}
		return true
	})

	// An empty list would say that nobody has made such a call.
	if err == nil && len(agents) == 0 && scanned.next != 0 {
		return nil, ErrSlow
	}

	slices.SortFunc(agents, func(a, b wire.AgentCalls) int {
		return cmp.Or(cmp.Compare(b.Calls, a.Calls), cmp.Compare(a.AgentID, b.AgentID))
	})
	return agents, err
}

// CountsMax is the largest number of counts in one result.
const CountsMax = 20_000

// ErrTooMany indicates that the result would be too long.
var ErrTooMany = errors.New("too many data points: use a longer step or a shorter time range")

// Counts counts the calls between two times for each time step, agent, verdict, rule, labels and audit rules. The step
// must be a multiple of [StepMin].
func (x *Index) Counts(ctx context.Context, since, until time.Time, step time.Duration) ([]wire.CallCount, error) {
	return queryTimeBuckets(ctx, x, since, until, step, `SELECT `+stepTime+`, agent, verdict, rule, labels,
		audit_rules, sum(n) AS calls FROM counts
		WHERE slot >= ?1 AND slot < ?2 GROUP BY (slot - ?1) / ?3, 2, 3, 4, 5, 6 HAVING calls > 0
		ORDER BY 1, 2 LIMIT ?4`,
		func(c *wire.CallCount) []any {
			return []any{&c.At, &c.AgentID, &c.Verdict, &c.Rule, &c.Labels, &c.AuditRules, &c.Calls}
		})
}

// stepTime is SQL for the time at which the step of a slot begins. A slot has 300 seconds.
const stepTime = `strftime('%Y-%m-%dT%H:%M:%fZ', 300 * (slot - (slot - ?1) % ?3), 'unixepoch')`

// queryTimeBuckets runs a query whose arguments are the first slot, the slot after the last, the number of slots in a
// step, and a limit.
func queryTimeBuckets[T any](
	ctx context.Context, x *Index, since, until time.Time, step time.Duration, query string, columns func(*T) []any,
) ([]T, error) {
	if step < StepMin || step%StepMin != 0 {
		return nil, fmt.Errorf("invalid step %v: must be a multiple of %v", step, StepMin)
	}

	args := []any{slotOf(since), slotOf(until) + 1, int64(step / StepMin), CountsMax + 1}
	list, err := queryAll(ctx, x, query, args, columns)
	if len(list) > CountsMax {
		return nil, ErrTooMany
	}
	return list, err
}

// ErrSlow indicates a search that takes too long.
var ErrSlow = errors.New("the search is taking too long: narrow the time range or search for whole words")

// queryNumber runs a query that always gives one number.
func (x *Index) queryNumber(ctx context.Context, query string, args ...any) (int64, error) {
	found, err := queryAll(ctx, x, query, args, func(n *int64) []any { return []any{n} })
	if err != nil {
		return 0, err
	}
	return found[0], nil
}

// queryValue runs a query that finds one value by its key. Unlike [queryAll], it spares the cost of a deadline.
func (x *Index) queryValue(ctx context.Context, into any, query string, args ...any) error {
	x.reading.RLock()
	defer x.reading.RUnlock()
	return x.noteDamage(x.db.QueryRowContext(ctx, query, args...).Scan(into))
}

// queryAll runs a query and returns a value for each row. columns returns the fields of a value for the columns of the
// row.
func queryAll[T any](
	ctx context.Context, index *Index, query string, args []any, columns func(*T) []any,
) (list []T, err error) {
	if err := index.recreateIfDeleted(ctx); err != nil {
		return nil, err
	}

	index.reading.RLock()
	defer index.reading.RUnlock()

	within, cancel := context.WithTimeout(ctx, searchTimeout)
	defer cancel()

	rows, err := index.db.QueryContext(within, query, args...)
	if err == nil {
		for err == nil && rows.Next() {
			var v T
			err = rows.Scan(columns(&v)...)
			list = append(list, v)
		}
		err = cmp.Or(err, rows.Err(), rows.Close())
	}

	if err != nil && ctx.Err() == nil && within.Err() != nil {
		err = ErrSlow
	}
	if err != nil {
		return nil, fmt.Errorf("search calls: %w", index.noteDamage(err))
	}
	return list, nil
}
