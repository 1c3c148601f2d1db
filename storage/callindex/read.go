package callindex

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard/agents"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/wire"
)

// Facets are stored as words. After facetMark comes a letter for the kind of the facet.
const (
	facetAgent    = 'a'
	facetPerson   = 'p'
	facetDecision = 'd'
	facetEffect   = 'e'
	facetApprover = 'b'
	facetTool     = 't'
	facetRule     = 'u'
	facetSession  = 's'
	facetResult   = 'r'
	facetAttached = 'x' // the call's arguments are in an attachment
)

// facetMark begins each facet, and no word of a text. It is as long as the longest prefix that the table words lists,
// so the facets of a call share their prefixes.
const facetMark = "__"

// attached is the only value of facetAttached.
const attached = "yes"

// facet returns a word for a value. The value is hashed, because it may contain any characters.
func facet(kind byte, value string) string { return string(appendFacet(nil, kind, value)) }

func appendFacet(text []byte, kind byte, value string) []byte {
	h := fnv.New64a()
	_, _ = h.Write([]byte(value)) // never fails

	text = append(text, facetMark...)
	text = append(text, kind)
	return strconv.AppendUint(text, h.Sum64(), 36)
}

// appendFacets appends the facets of a call, with spaces between them.
func appendFacets(text []byte, call *Row) []byte {
	text = appendFacet(text, facetDecision, call.Decision)
	add := func(kind byte, values ...string) {
		for _, v := range values {
			if v != "" {
				text = append(text, ' ')
				text = appendFacet(text, kind, v)
			}
		}
	}

	sharedName := call.Instances[strings.LastIndex(call.Instances, " ")+1:]
	add(facetAgent, call.AgentID, call.Agent, sharedName, searchedAs(sharedName), searchedAs(call.AgentID))
	add(facetPerson, call.Person)
	add(facetApprover, call.Approver, call.ApprovedBy)
	add(facetTool, call.Tool)
	add(facetRule, call.Rule)
	add(facetRule, call.Trials...)
	add(facetSession, call.Session, call.Conversation)
	add(facetResult, call.Result)
	if call.argumentsRef() != nil {
		add(facetAttached, attached)
	}

	// The effects of a call share many words.
	words := make([]string, 0, 16)
	for _, e := range call.Effects {
		words = appendEffectWords(words, e)
	}
	slices.Sort(words)
	add(facetEffect, slices.Compact(words)...)

	return text
}

// searchedAs returns the name for which a command searches if an agent is named like the program of an agent CLI:
// `--agent claude` becomes claude-code, and must find the invitation claude too. It returns "" for any other name.
func searchedAs(name string) string {
	if cli := agents.Lookup(name); cli != nil && cli.Name == name {
		return cli.Agent
	}
	return ""
}

func appendEffectWords(words []string, e effect.Effect) []string {
	words = append(words, e.Words()...)
	words = append(words, e.Labels.Names()...)
	if e.Whole {
		words = append(words, "all", "whole")
	}
	if e.Lost {
		words = append(words, "lost")
	}
	if e.Origin != "" {
		words = append(words, string(e.Origin))
	}
	return words
}

// separates reports whether a character lies between words.
func separates(r rune) bool {
	return !unicode.IsLetter(r) && !unicode.IsNumber(r) && !unicode.IsMark(r)
}

// wordsOf returns the facets and the words of a call, with spaces between them. A stored row has only the arguments
// that are in the ledger itself.
func wordsOf(c *Row) string {
	if c.Decision == superseded {
		return ""
	}

	text := appendFacets(make([]byte, 0, 512), c) // most calls fit on the stack
	for _, field := range c.searchedTexts() {
		for word := range strings.FieldsFuncSeq(field, separates) {
			text = append(text, ' ')
			text = append(text, word...)
		}
	}
	return string(text)
}

// searchedTexts returns the texts in which a search for words looks.
func (r *Row) searchedTexts() []string {
	texts := []string{
		r.Command, r.Dir, r.Tool, r.AgentID, r.Agent, r.Person, r.Host, r.Rule, r.Approver, wire.ShortID(r.Request),
	}
	if r.Arguments == "" {
		return texts
	}

	// In JSON, an escape sequence would become part of the next word.
	arguments, _ := pci.Parse([]byte(r.Arguments), argumentLimits()) // it was encoded from a value
	return appendScalars(texts, arguments)
}

// appendScalars appends the names, strings and numbers in a JSON value.
func appendScalars(texts []string, value pci.Value) []string {
	switch value.Kind() {
	case pci.ObjectKind:
		for _, field := range value.Fields() {
			texts = appendScalars(append(texts, field.Name), field.Value)
		}
	case pci.ArrayKind:
		for _, element := range value.Elems() {
			texts = appendScalars(texts, element)
		}
	default:
		texts = append(texts, cmp.Or(value.String(), value.Canonical()))
	}
	return texts
}

// searchWord is a word of [wire.ActivityQuery.Text].
type searchWord struct {
	text     string
	isPrefix bool
}

func searchWords(text string) (words []searchWord) {
	isSeparator := func(r rune) bool { return separates(r) && r != '*' }
	for _, word := range strings.FieldsFunc(text, isSeparator) {
		if name := strings.ReplaceAll(word, "*", ""); name != "" {
			words = append(words, searchWord{text: name, isPrefix: strings.HasSuffix(word, "*")})
		}
	}
	return words
}

// hasWords reports whether each of the words is in a row whose arguments have been read. It ignores case.
func (r *Row) hasWords(wanted []searchWord) bool {
	words := strings.FieldsFunc(strings.ToLower(strings.Join(r.searchedTexts(), " ")), separates)
	for _, one := range wanted {
		text := strings.ToLower(one.text)
		matches := func(word string) bool { return word == text || (one.isPrefix && strings.HasPrefix(word, text)) }
		if !slices.ContainsFunc(words, matches) {
			return false
		}
	}
	return true
}

// match returns the full-text query for the filters, or "" without filters.
func match(q *wire.ActivityQuery) string {
	var terms []string
	for _, f := range []struct {
		kind  byte
		value string
	}{
		{facetAgent, q.Agent},
		{facetPerson, q.Person},
		{facetDecision, q.Decision},
		{facetApprover, q.By},
		{facetTool, q.Tool},
		{facetRule, q.Rule},
		{facetSession, q.Session},
		{facetResult, q.Result},
	} {
		if f.value != "" {
			terms = append(terms, facet(f.kind, f.value))
		}
	}

	for _, word := range strings.Fields(q.Effect) {
		terms = append(terms, facet(facetEffect, strings.ToLower(word)))
	}

	var words []string
	for _, word := range searchWords(q.Text) {
		term := `"` + word.text + `"`
		if word.isPrefix {
			term += " *"
		}
		words = append(words, term)
	}

	// The index lacks the words of attachments, so each call with one is a candidate; see [Index.scan].
	if len(words) > 0 {
		terms = append(terms, "(("+strings.Join(words, " AND ")+") OR "+facet(facetAttached, attached)+")")
	}
	return strings.Join(terms, " AND ")
}

// selection returns the FROM and WHERE clauses of a query. The table of calls is named c.
func selection(query *wire.ActivityQuery) (clause string, args []any) {
	clause = "FROM calls c WHERE " + isListed
	ran := "c.ran"
	where := func(condition string, arg any) {
		args = append(args, arg)
		clause += " AND " + strings.ReplaceAll(condition, "?", "?"+strconv.Itoa(len(args)))
	}
	m := match(query)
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
	if !query.RecordedSince.IsZero() {
		after = max(after, Number(query.RecordedSince)-1)
	}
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
const selectRows = `SELECT c.call, coalesce(c.thread, 0) `

func (x *Index) rowColumns(row *Row) []any { return []any{x.packer.into(row), &row.Thread} }

// rows returns the rows that a query selects. The query begins after the columns, and names the table c.
func (x *Index) rows(ctx context.Context, query string, args ...any) ([]Row, error) {
	return search(ctx, x, selectRows+query, args, x.rowColumns)
}

// Limits of a search for words, in calls.
const (
	scanBatch  = 1000   // read at a time
	scannedMax = 20_000 // read for one page
)

// scanResult says how far [Index.scan] got.
type scanResult struct {
	next       int64 // the number of the last call that was read, if scannedMax ended the scan
	unsearched int64 // see [wire.Activity.Unsearched]
}

// scan calls visit for each call that a query selects, until visit returns false. It first reads batch calls.
func (x *Index) scan(
	ctx context.Context, query wire.ActivityQuery, batch int, visit func(*Row) bool,
) (result scanResult, err error) {
	words := searchWords(query.Text)
	for scanned := 0; scanned < scannedMax; batch = scanBatch {
		clause, args := selection(&query)
		rows, err := x.rows(ctx, clause+" LIMIT ?", append(args, batch)...)
		if err != nil {
			return result, err
		}

		for i := range rows {
			matches, err := x.hasWords(ctx, &rows[i], words, &result)
			if err != nil || (matches && !visit(&rows[i])) {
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

// hasWords decides about a candidate of the full-text search. It does not change the row.
func (x *Index) hasWords(ctx context.Context, row *Row, words []searchWord, result *scanResult) (bool, error) {
	if len(words) == 0 || row.argumentsRef() == nil {
		return true, nil
	}

	candidate := *row
	if err := x.readArguments(ctx, &candidate); err != nil {
		return false, err
	}

	matches := candidate.hasWords(words)
	if !matches && candidate.ArgumentsState == wire.ArgumentsUnavailable {
		result.unsearched++
	}
	return matches, nil
}

// List returns the calls that a query selects. A search for words may return fewer than the limit, or none, although
// [wire.Activity.Next] says that more follow.
func (x *Index) List(ctx context.Context, q wire.ActivityQuery) (*wire.Activity, error) {
	limit := cmp.Or(q.Limit, wire.PageItemsDefault)
	var rows []Row
	scanned, err := x.scan(ctx, q, limit+1, func(row *Row) bool {
		rows = append(rows, *row)
		return len(rows) <= limit
	})
	if err != nil {
		return nil, err
	}

	page := &wire.Activity{Calls: []wire.Call{}, Next: scanned.next, Unsearched: scanned.unsearched}
	if len(rows) > limit {
		rows = rows[:limit]
		page.Next = rows[limit-1].Number
	}

	for i := range rows {
		if err := x.complete(ctx, &rows[i]); err != nil {
			return nil, err
		}
		rows[i].cutArguments()
		page.Calls = append(page.Calls, rows[i].Call)
	}

	page.FirstEntry, err = x.First(ctx)
	return page, err
}

// attemptsMax limits the earlier attempts in [wire.Call.Entries].
const attemptsMax = 100

// complete adds to a stored row what is kept elsewhere: its texts, and the entries of its earlier attempts.
func (x *Index) complete(ctx context.Context, row *Row) error {
	row.Entries = row.ownEntries()
	if row.Thread != 0 {
		const query = `FROM calls c WHERE thread = ? AND NOT ` + isListed + ` ORDER BY ran DESC LIMIT ?`
		attempts, err := x.rows(ctx, query, row.Thread, attemptsMax)
		if err != nil {
			return err
		}

		for i := range attempts {
			row.Entries = append(row.Entries, attempts[i].ownEntries()...)
		}
	}
	slices.Sort(row.Entries)
	row.Entries = slices.Compact(row.Entries)

	return x.readTexts(ctx, row)
}

func (r *Row) ownEntries() []int64 {
	var entries []int64
	if r.Entry != nil {
		entries = append(entries, *r.Entry)
	}

	for _, entry := range []int64{r.Grant, r.Rejection, r.Withdrawal, r.ResultEntry} {
		if entry != 0 {
			entries = append(entries, entry)
		}
	}
	return entries
}

const countedMax = 100_000 // calls, for a list of agents

// Agents returns the agents whose calls a query selects, those with the most calls first. It counts only the latest
// 100,000 calls. A search for words counts those among [scannedMax] candidates.
func (x *Index) Agents(ctx context.Context, q wire.ActivityQuery) ([]wire.AgentCalls, error) {
	if q.Text != "" {
		return x.agentsWithWords(ctx, q)
	}

	clause, args := selection(&q)
	return search(ctx, x, `SELECT a.agent, n, denied, waiting, call FROM (
			SELECT agent, count(*) AS n, sum(decision IN ('denied', 'rejected', 'expired')) AS denied,
				sum(decision = 'waiting') AS waiting, max(ran) AS newest
			FROM (SELECT c.agent, c.decision, c.ran `+clause+` LIMIT ?) GROUP BY agent
		) a JOIN calls ON ran = newest ORDER BY n DESC, 1`, append(args, countedMax), func(a *wire.AgentCalls) []any {
		newest := struct{ Person, At *string }{&a.Person, &a.Last}
		return []any{&a.AgentID, &a.Calls, &a.Denied, &a.Pending, x.packer.into(&newest)}
	})
}

// agentsWithWords is [Index.Agents] for a search that may have to read attachments.
func (x *Index) agentsWithWords(ctx context.Context, q wire.ActivityQuery) (agents []wire.AgentCalls, err error) {
	places := map[string]int{}
	_, err = x.scan(ctx, q, scanBatch, func(row *Row) bool {
		place, known := places[row.AgentID]
		if !known {
			place = len(agents)
			places[row.AgentID] = place
			agents = append(agents, wire.AgentCalls{AgentID: row.AgentID, Person: row.Person, Last: row.At})
		}

		agents[place].Calls++
		if wire.IsBlocked(row.Decision) {
			agents[place].Denied++
		}
		if row.Decision == wire.CallPending {
			agents[place].Pending++
		}
		return true
	})

	slices.SortFunc(agents, func(a, b wire.AgentCalls) int {
		return cmp.Or(cmp.Compare(b.Calls, a.Calls), cmp.Compare(a.AgentID, b.AgentID))
	})
	return agents, err
}

// CountsMax is the largest number of counts in one result.
const CountsMax = 20_000

// ErrTooMany indicates that the result would be too long.
var ErrTooMany = errors.New("too many data points: use a longer step or a shorter time range")

// Counts counts the calls between two times for each time step, agent, decision, rule, labels and trials. The step must
// be a multiple of [StepMin].
func (x *Index) Counts(ctx context.Context, since, until time.Time, step time.Duration) ([]wire.CallCount, error) {
	return searchSteps(ctx, x, since, until, step, `SELECT `+stepTime+`, agent, decision, rule, labels,
		trials, sum(n) AS calls FROM counts
		WHERE slot >= ?1 AND slot < ?2 GROUP BY (slot - ?1) / ?3, 2, 3, 4, 5, 6 HAVING calls > 0
		ORDER BY 1, 2 LIMIT ?4`,
		func(c *wire.CallCount) []any {
			return []any{&c.At, &c.AgentID, &c.Decision, &c.Rule, &c.Labels, &c.Trials, &c.Calls}
		})
}

// stepTime is SQL for the time at which the step of a slot begins. A slot has 300 seconds.
const stepTime = `strftime('%Y-%m-%dT%H:%M:%fZ', 300 * (slot - (slot - ?1) % ?3), 'unixepoch')`

// searchSteps runs a query whose arguments are the first slot, the slot after the last, the number of slots in a step,
// and a limit.
func searchSteps[T any](
	ctx context.Context, x *Index, since, until time.Time, step time.Duration, query string, columns func(*T) []any,
) ([]T, error) {
	if step < StepMin || step%StepMin != 0 {
		return nil, fmt.Errorf("invalid step %v: must be a multiple of %v", step, StepMin)
	}

	args := []any{slotOf(since), slotOf(until) + 1, int64(step / StepMin), CountsMax + 1}
	list, err := search(ctx, x, query, args, columns)
	if len(list) > CountsMax {
		return nil, ErrTooMany
	}
	return list, err
}

// ErrSlow indicates a search that takes too long.
var ErrSlow = errors.New("the search is taking too long: narrow the time range or search for whole words")

// searchNumber runs a query that always gives one number.
func (x *Index) searchNumber(ctx context.Context, query string, args ...any) (int64, error) {
	found, err := search(ctx, x, query, args, func(n *int64) []any { return []any{n} })
	if err != nil {
		return 0, err
	}
	return found[0], nil
}

// search runs a query and returns a value for each row. columns returns the fields of a value for the columns of the
// row.
func search[T any](
	ctx context.Context, x *Index, query string, args []any, columns func(*T) []any,
) (list []T, err error) {
	if err := x.renew(ctx); err != nil {
		return nil, err
	}

	within, cancel := x.withSearchTimeout(ctx)
	defer cancel()

	x.expireDue(within)
	rows, err := x.db.QueryContext(within, query, args...)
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
		return nil, fmt.Errorf("search calls: %w", x.explained(err))
	}
	return list, nil
}
