package callindex

import (
	"encoding/hex"
	"hash/fnv"
	"strconv"
	"strings"
	"time"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/calls"
	"github.com/bizra/bizra/sdk/wire"
)

// Facets are stored as words. After facetMark comes a letter for the kind of the facet.
const (
	facetMark = "__"

	facetAgent    = 'a'
	facetPerson   = 'p'
	facetVerdict  = 'd'
	facetEffect   = 'e'
	facetApprover = 'b'
	facetTool     = 't'
	facetRule     = 'u'
	facetSession  = 's'
	facetResult   = 'r'
	facetNamed    = 'n' // the call's conversation is in an attachment
	facetAttached = 'x' // see [wordsOf]

	// These are not hashed, so that a prefix finds them.
	facetDigest   = 'g'
	facetToolName = 'l'
	facetDir      = 'w'
)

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

// digestFacet returns the word for the first digits of a proof's digest.
func digestFacet(digest string) string { return facetMark + string(facetDigest) + wire.ShortID(digest) }

// prefixFacet returns a word that begins with the word of each prefix of the value.
func prefixFacet(kind rune, value string) string {
	const bytesMax = 256
	return facetMark + string(kind) + hex.EncodeToString([]byte(value[:min(len(value), bytesMax)]))
}

// wordsOf returns the facets of a call, with spaces between them. Its followup may be nil.
func wordsOf(call *Row, followup *calls.Followup) string {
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
	add(facetApprover, call.Approvers()...)
	add(facetTool, toolKey(call.Tool))
	add(facetRule, calls.RuleNames(&call.Call)...)
	add(facetSession, call.Session, call.Conversation)
	add(facetEffect, calls.EffectWords(call.Effects)...)
	add(facetResult, call.Result)
	if call.ConversationSum != nil {
		add(facetNamed, attached)
	}

	// The usual followup then changes no word; see [changesFacets].
	if call.Awaits != 0 && !wire.IsFinished(call.Result) {
		add(facetResult, wire.ResultDone)
	}
	if followup != nil {
		completed := call.Row
		completed.Complete(followup, time.Time{})
		add(facetResult, completed.Result)
		add(facetApprover, completed.Approvers()...)
	}

	// After a rollback, 0.1.0 searches the texts and followups only of the calls with these two.
	add(facetAttached, attached)
	if (call.RequestEntry != 0 || call.Awaits != 0) && call.Verdict != outcome.Allowed {
		add(facetApprover, ":later")
	}

	text = append(text, prefixFacet(facetToolName, toolKey(call.Tool))...)
	if call.Digest != "" {
		text = append(append(text, ' '), digestFacet(call.Digest)...)
	}
	if call.Dir != "" {
		text = append(append(text, ' '), prefixFacet(facetDir, call.Dir+"/")...)
	}
	return string(text)
}

// changesFacets reports whether a followup, which may be nil, gives its call a facet that it lacks without it.
func changesFacets(followup *calls.Followup) bool {
	if followup == nil {
		return false
	}
	isSigned := followup.Approver != "" || len(followup.Signed) > 0
	return isSigned || (followup.Result != "" && followup.Result != wire.ResultDone)
}

// toolKey is equal for all names that [effect.ToolMatches] takes for the same tool.
func toolKey(tool string) string { return strings.ToLower(effect.VisibleName(tool)) }

// fullTextQuery returns the full-text query for the candidates of a search, or "" if all calls are candidates. They
// include every call that [calls.Matches] and [calls.Row.MatchesSession] select.
func fullTextQuery(query *wire.CallQuery) string {
	var terms []string
	add := func(kind byte, value string, others ...string) {
		if value != "" {
			terms = append(terms, "("+strings.Join(append(others, facetTerm(kind, value)), " OR ")+")")
		}
	}

	add(facetAgent, query.Agent)
	add(facetPerson, query.Person)
	add(facetApprover, query.By)
	add(facetResult, query.Result)
	add(facetRule, query.Rule, facetTerm(facetRule, outcome.AnyRule))
	add(facetSession, query.LedgerSession)
	add(facetSession, calls.SessionKey(query.Session),
		facetTerm(facetSession, wire.HashedName(query.Session)), facetTerm(facetNamed, attached))
	for word := range strings.FieldsSeq(strings.ToLower(query.Effect)) {
		add(facetEffect, word)
	}

	var verdicts []string
	for _, verdict := range calls.Verdicts(query) {
		verdicts = append(verdicts, facetTerm(facetVerdict, string(verdict)))
	}
	if len(verdicts) > 0 {
		terms = append(terms, "("+strings.Join(verdicts, " OR ")+")")
	}

	if prefix, isPattern := strings.CutSuffix(query.Tool, "*"); !isPattern {
		add(facetTool, toolKey(query.Tool))
	} else if key := toolKey(prefix); key != "" {
		terms = append(terms, prefixFacet(facetToolName, key)+" *")
	}
	if query.Dir != "" {
		terms = append(terms, prefixFacet(facetDir, strings.TrimSuffix(query.Dir, "/")+"/")+" *")
	}
	return strings.Join(terms, " AND ")
}

// withoutInexactFilters returns a query without the filters for which [fullTextQuery] may select other calls too.
// Those are also the ones whose facets a call may lack until [Index.Convert] has reached it.
func withoutInexactFilters(query wire.CallQuery) wire.CallQuery {
	query.Text, query.Session, query.LedgerSession, query.By, query.Result, query.Dir = "", "", "", "", "", ""
	if strings.HasSuffix(query.Tool, "*") {
		query.Tool = ""
	}
	return query
}

// buildClauses returns the FROM and WHERE clauses of a query. The table is named c. It is calls, or probes unless the
// calls are [inOrderOfArrival].
func buildClauses(table string, query *wire.CallQuery) (clause string, args []any) {
	clause = "FROM " + table + " c WHERE true"
	ran := "c.ran"
	where := func(condition string, arg any) {
		args = append(args, arg)
		clause += " AND " + strings.ReplaceAll(condition, "?", "?"+strconv.Itoa(len(args)))
	}

	facets := fullTextQuery(query)
	if facets != "" {
		clause = "FROM words CROSS JOIN " + table + " c ON c.ran = words.rowid WHERE true"
		ran = "words.rowid"
		where("words MATCH ?", facets)
	}

	const ranOfNumber = "coalesce((SELECT ran FROM calls WHERE number = ?), ?)"
	if !query.Since.IsZero() {
		where(ran+" >= ?", Number(query.Since))
	}
	if !query.Until.IsZero() {
		where(ran+" < ?", Number(query.Until))
	}
	if query.Before != 0 {
		where(ran+" < "+ranOfNumber, query.Before)
	}

	switch {
	case query.After == 0:
		return clause + " ORDER BY " + ran + " DESC", args
	case query.ByTime:
		where(ran+" > "+ranOfNumber, query.After)
		return clause + " ORDER BY " + ran, args
	case facets != "": // this selects nothing, but tells the full-text search where it can begin
		firstLate := "SELECT min(ran) FROM calls INDEXED BY calls_late WHERE " + isLate + " AND number > ?"
		where(ran+" >= min(? - "+lateBy+", coalesce(("+firstLate+"), ?))", query.After)
	}

	where("c.number > ?", query.After)
	return clause + " ORDER BY c.number", args
}

func inOrderOfArrival(query *wire.CallQuery) bool { return query.After != 0 && !query.ByTime }
