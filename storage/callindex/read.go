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
)

// facetMark begins each facet, and no word of a text. It is as long as the longest prefix that the table words lists,
// so the facets of a call share their prefixes.
const facetMark = "__"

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
	add(facetAgent, call.AgentID, call.Agent, sharedName)
	add(facetPerson, call.Person)
	add(facetApprover, call.Approver, call.ApprovedBy)
	add(facetTool, call.Tool)
	add(facetRule, call.Rule)
	add(facetRule, call.Trials...)
	add(facetSession, call.Session)
	add(facetResult, call.Result)

	// The effects of a call share many words.
	words := make([]string, 0, 16)
	for _, e := range call.Effects {
		words = appendEffectWords(words, e)
	}
	slices.Sort(words)
	add(facetEffect, slices.Compact(words)...)

	return text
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

// wordsOf returns the facets and the words of a call, with spaces between them.
func wordsOf(c *Row) string {
	fields := []string{c.Command, c.Dir, c.Tool, c.AgentID, c.Agent, c.Person, c.Host, c.Rule, c.Approver}

	text := appendFacets(make([]byte, 0, 512), c) // most calls fit on the stack
	for _, field := range fields {
		for word := range strings.FieldsFuncSeq(field, separates) {
			text = append(text, ' ')
			text = append(text, word...)
		}
	}
	return string(text)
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

	isSeparator := func(r rune) bool { return separates(r) && r != '*' }
	for _, word := range strings.FieldsFunc(q.Text, isSeparator) {
		name, beginning := strings.CutSuffix(word, "*")
		name = strings.ReplaceAll(name, "*", "")
		if name == "" {
			continue
		}
		term := `"` + name + `"`
		if beginning {
			term += " *"
		}
		terms = append(terms, term)
	}

	return strings.Join(terms, " AND ")
}

// selection returns the FROM and WHERE clauses of a query. The table of calls is named c.
func selection(query *wire.ActivityQuery) (clause string, args []any) {
	clause = "FROM calls c WHERE true"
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

// List returns the calls that a query selects.
func (x *Index) List(ctx context.Context, q wire.ActivityQuery) (*wire.Activity, error) {
	limit := cmp.Or(q.Limit, wire.PageItemsDefault)
	clause, args := selection(&q)
	calls, err := search(ctx, x, "SELECT c.call "+clause+" LIMIT ?", append(args, limit+1), x.callColumn)
	if err != nil {
		return nil, err
	}

	a := &wire.Activity{Calls: append([]wire.Call{}, calls...)}
	if len(a.Calls) > limit {
		a.Calls = a.Calls[:limit]
		a.Next = a.Calls[limit-1].Number
	}

	a.FirstEntry, err = x.First(ctx)
	return a, err
}

func (x *Index) callColumn(c *wire.Call) []any { return []any{x.packer.into(c)} }

// Get returns a call by its [wire.Call.ID], or the latest attempt that has asked or run under a short id.
// The error matches [ErrNotFound] if there is none.
func (x *Index) Get(ctx context.Context, id string) (*wire.Call, error) {
	where := "record = ?"
	arg := any(id)
	if len(id) == wire.ShortIDDigits {
		where = "record = ?1 OR request = ?1"
	} else if entry, err := strconv.ParseInt(id, 10, 64); err == nil {
		where = "entry = ?"
		arg = entry
	}

	calls, err := search(ctx, x, "SELECT call FROM calls WHERE "+where+" ORDER BY ran DESC LIMIT 1", []any{arg},
		x.callColumn)
	if len(calls) == 0 {
		return nil, cmp.Or(err, fmt.Errorf("call %.40q: %w", id, ErrNotFound))
	}
	return &calls[0], nil
}

const countedMax = 100_000 // calls, for a list of agents

// Agents returns the agents whose calls a query selects, those with the most calls first. It counts only the latest
// 100,000 calls.
func (x *Index) Agents(ctx context.Context, q wire.ActivityQuery) ([]wire.AgentCalls, error) {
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

// CountsMax is the largest number of counts in one result.
const CountsMax = 20_000

// ErrTooMany indicates that the result would be too long.
var ErrTooMany = errors.New("there are too many counts: choose a longer step or a shorter time")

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
		return nil, fmt.Errorf("count in steps of %v: it must be a multiple of %v", step, StepMin)
	}

	args := []any{slotOf(since), slotOf(until) + 1, int64(step / StepMin), CountsMax + 1}
	list, err := search(ctx, x, query, args, columns)
	if len(list) > CountsMax {
		return nil, ErrTooMany
	}
	return list, err
}

// ErrSlow indicates a search that takes too long.
var ErrSlow = errors.New("this search takes too long: choose a shorter time or whole words")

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

	within, cancel := context.WithTimeout(ctx, searchTimeout)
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
		return nil, fmt.Errorf("search the calls: %w", x.explained(err))
	}
	return list, nil
}
