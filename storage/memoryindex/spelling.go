package memoryindex

import (
	"context"
	"encoding/json"
	"regexp"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"golang.org/x/text/unicode/norm"
)

// A spelling is a word as it was written. It keeps what its terms lose: the symbols of C++, the ending of HTTPS, the
// case of -F and the accent of résumé.

const (
	spellingBytesMax = 64  // a longer one gets no term of its own
	spelledMin       = 20  // candidates whose spelling is compared
	otherCaseWeight  = 0.7 // of a spelling that differs only in case
)

// innerSpelling finds the spellings in a longer one, such as C/C++17, python3.11, --color=never and config/.env. It
// also finds each emoji.
var innerSpelling = regexp.MustCompile(`\pL+[+#]+|\d+(\.\d+)+|^--?[\w-]+|\.\pL+$|\p{So}`)

// splitSpellings returns the words of a text without the punctuation of its sentences.
func splitSpellings(text string) (all []string) {
	for word := range strings.FieldsFuncSeq(norm.NFC.String(text), endsSpelling) {
		// An operator such as ?? has nothing but punctuation.
		if trimmed := strings.TrimRight(word, ".:!?"); trimmed != "" || len(word) == 1 {
			word = trimmed
		}
		if word == "" {
			continue
		}

		all = append(all, word)
		if hasSymbol(word) {
			inner := innerSpelling.FindAllString(word, -1)
			all = append(all, slices.DeleteFunc(inner, func(part string) bool { return part == word })...)
		}
	}
	return all
}

func endsSpelling(r rune) bool {
	if r < utf8.RuneSelf {
		return r <= ' ' || strings.ContainsRune(",;()[]{}\"'`", r)
	}
	return classOf(r) != spaced && !unicode.IsSymbol(r)
}

func hasSymbol(word string) bool {
	return strings.ContainsFunc(word, func(r rune) bool { return classOf(r) == separator })
}

// symbolTerms returns a term for each spelling with a symbol, so that one C++ is found among thousands of C. It also
// joins the parts of such a word, so that utf-8 and utf8 find each other.
func symbolTerms(text string) (terms []string) {
	for _, word := range splitSpellings(text) {
		if len(word) == 1 || len(word) > spellingBytesMax || !hasSymbol(word) {
			continue
		}

		word = strings.ToLower(word)
		terms = append(terms, strings.Map(escapeSymbol, word))
		if parts := tokenize(word, false); len(parts) > 1 && hasLetter(word) {
			terms = append(terms, strings.Join(parts, ""))
		}
	}
	return terms
}

// escapeSymbol moves a symbol out of ASCII, where FTS5 would end the word at it.
func escapeSymbol(r rune) rune {
	if r < utf8.RuneSelf && classOf(r) == separator {
		return r + utf8.RuneSelf
	}
	return r
}

func hasLetter(word string) bool { return strings.ContainsFunc(word, unicode.IsLetter) }

// boostExactSpellings raises the best candidates that spell words as the query does. Having them all doubles a score.
// Having a few counts little, because the words of a query often have other endings in the text that it should find.
func (x *Index) boostExactSpellings(ctx context.Context, visible view, scores []float64, query string) error {
	wanted := slices.DeleteFunc(splitSpellings(query), isStopWord)
	wanted = wanted[:min(len(wanted), termsMax)]
	if len(wanted) == 0 {
		return nil
	}

	// Reading texts is slow, and a longer query leaves fewer of them with the same terms.
	places := []int64{}
	for _, i := range visible.topK(scores, max(candidates/len(wanted), spelledMin)) {
		places = append(places, visible.rows[i].place)
	}
	list, _ := json.Marshal(places) // numbers can always be encoded

	const selectTexts = `SELECT m.place, text FROM memories m JOIN texts USING (entry)
		WHERE m.place IN (SELECT value FROM json_each(?))`
	var place int64
	var text string
	return x.query(ctx, selectTexts, []any{string(list)}, []any{&place, &text}, func() error {
		if i, ok := visible.position(place); ok {
			share := spellingOverlap(wanted, splitSpellings(text))
			scores[i] *= 1 + share*share
		}
		return nil
	})
}

// spellingOverlap returns how much of the wanted spellings a text has, from 0 to 1.
func spellingOverlap(wanted, written []string) float64 {
	sum := 0.0
	for _, word := range wanted {
		if !slices.ContainsFunc(written, func(other string) bool { return strings.EqualFold(word, other) }) {
			continue
		}

		// People type plain words in lower case, however they are written.
		anyCase := word == strings.ToLower(word) && !hasSymbol(word)
		if anyCase || slices.Contains(written, word) {
			sum++
		} else {
			sum += otherCaseWeight
		}
	}
	return sum / float64(len(wanted))
}
