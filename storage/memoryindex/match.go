package memoryindex

import (
	"context"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode"
)

// How parts of words match. The lengths are in characters.
const (
	partWeight      = 0.4 // of a part, where the whole word has 1
	partMin         = 3
	abbreviationMin = 4
	abbreviationMax = 12
	scannedTermsMax = 2 // only so short a query is looked for inside words, because that reads every text
)

// An embedding says little about an ID, so such a term counts more in a memory's coverage of a query.
const (
	identifierWeight = 64 // where a word has 1
	identifierMin    = 4  // bytes; a shorter number is usually an amount
)

// quantity matches the terms with digits that are rarely an ID: a year, a round number, or a number with a unit.
var quantity = regexp.MustCompile(`^((19|20)\d\d|\d{1,2}00+|\d{1,4}\pL{1,3})$`)

// These return places in one string, which is several times faster than a row for each.
const (
	selectMatching   = `SELECT ifnull(group_concat(rowid), '') FROM words WHERE words MATCH ? AND rowid BETWEEN ? AND ?`
	selectContaining = `SELECT ifnull(group_concat(m.place), '') FROM memories m JOIN texts USING (entry)
		WHERE instr(terms, CAST(? AS BLOB)) AND m.place BETWEEN ? AND ?`
)

// A matcher scores the rows of a view by the terms of one query.
type matcher struct {
	index     *Index
	visible   view
	live      float64 // number of rows that can be found
	length    float64 // number of their terms
	low, high int64   // their first and last place
	scores    []float64
	covered   []float64 // weight of the query's terms that each row has
	total     float64   // weight of all of them
}

// scoreByWords computes BM25, with each term counted once in a text. The function of FTS5 would take its statistics
// from all scopes. A row's coverage is the share of the terms that it has, from 0 to 1, where rare terms count more.
func (x *Index) scoreByWords(
	ctx context.Context, visible view, terms []string,
) (scores, coverage []float64, err error) {
	match := matcher{index: x, visible: visible, low: math.MaxInt64, scores: make([]float64, len(visible.rows))}
	match.covered = make([]float64, len(visible.rows))
	for _, r := range visible.rows {
		if r != nil {
			match.live++
			match.length += float64(r.terms)
			match.low = min(match.low, r.place)
			match.high = max(match.high, r.place)
		}
	}

	for _, term := range terms {
		whole, err := match.find(ctx, selectMatching, `"`+term+`"`)
		if err != nil {
			return nil, nil, err
		}
		match.addScores(whole, match.rarity(len(whole)))

		partial, err := match.findParts(ctx, term, whole, len(terms) <= scannedTermsMax)
		if err != nil {
			return nil, nil, err
		}
		match.addScores(partial, partWeight*match.rarity(len(whole)+len(partial)))
		match.addCoverage(term, whole, partial)
	}

	for i, weight := range match.covered {
		if weight > 0 {
			match.covered[i] = weight / match.total
		}
	}
	return match.scores, match.covered, nil
}

// addCoverage counts a term for the rows that have all of it. An identifier may be shortened, as a commit hash is.
func (m *matcher) addCoverage(term string, whole, partial []int) {
	weight := m.rarity(len(whole))
	if len(term) >= identifierMin && strings.ContainsFunc(term, unicode.IsDigit) && !quantity.MatchString(term) {
		weight *= identifierWeight
		if len(whole) == 0 {
			whole = partial
		}
	}

	m.total += weight
	for _, i := range whole {
		m.covered[i] += weight
	}
}

// findParts returns the rows, other than whole, with a word that begins with a term. If no row has the term itself,
// its abbreviations match too. The last resort is a scan for the term inside words.
func (m *matcher) findParts(ctx context.Context, term string, whole []int, mayScan bool) ([]int, error) {
	letters := []rune(term)

	// A common word has enough matches, and a part of a number is another number.
	if len(whole) >= candidates || len(letters) < partMin || !hasLetter(term) {
		return nil, nil
	}

	forms := []string{`"` + term + `"*`}
	if len(whole) == 0 {
		for n := abbreviationMin; n < len(letters) && n <= abbreviationMax; n++ {
			forms = append(forms, `"`+string(letters[:n])+`"`)
		}
	}

	found, err := m.find(ctx, selectMatching, strings.Join(forms, " OR "))
	if err == nil && len(found) == 0 && mayScan {
		return m.find(ctx, selectContaining, term)
	}
	return slices.DeleteFunc(found, func(i int) bool { return slices.Contains(whole, i) }), err
}

// find returns the positions of the visible rows that a statement selects.
func (m *matcher) find(ctx context.Context, statement, wanted string) (found []int, err error) {
	var places string
	if err := m.index.db.QueryRowContext(ctx, statement, wanted, m.low, m.high).Scan(&places); err != nil {
		return nil, err
	}

	for number := range strings.SplitSeq(places, ",") {
		place, err := strconv.ParseInt(number, 10, 64)
		if i, ok := m.visible.position(place); ok && err == nil {
			found = append(found, i)
		}
	}
	return found, nil
}

func (m *matcher) rarity(matches int) float64 {
	return math.Log(1 + (m.live-float64(matches)+0.5)/(float64(matches)+0.5))
}

func (m *matcher) addScores(matches []int, weight float64) {
	for _, i := range matches {
		relativeLength := float64(m.visible.rows[i].terms) * m.live / m.length
		m.scores[i] += weight / (1 - lengthWeight + lengthWeight*relativeLength)
	}
}
