package memoryindex

import (
	"slices"
	"strings"
	"unicode"

	"golang.org/x/text/unicode/norm"
)

const stopWords = " a an and any are as at be been by can could did do does for from had has have he her his how i " +
	"if in is it its me my of on or our s she so" +
	" that the their them they this to was we were what when where which who whom why will with would you your "

// tokenize returns the terms of a text. They have no ASCII but small letters and digits, so none can be syntax of FTS5.
func tokenize(text string, indexing bool) (terms []string) {
	runes := []rune(norm.NFC.String(strings.Map(foldRune, norm.NFKD.String(text))))
	for len(runes) > 0 {
		n := 1
		for n < len(runes) && classOf(runes[n]) == classOf(runes[0]) {
			n++
		}

		word := runes[:n]
		switch runes = runes[n:]; classOf(word[0]) {
		case spaced:
			terms = appendWord(terms, word)
		case unspaced:
			for i := range word {
				if indexing || n == 1 {
					terms = append(terms, string(word[i]))
				}
				if i > 0 {
					terms = append(terms, string(word[i-1:i+1]))
				}
			}
		}
	}

	return terms
}

// The classes of characters.
const (
	separator = iota
	spaced

	// These are indexed alone and in pairs, because only a dictionary knows where a word ends.
	// Korean joins particles to its words.
	unspaced
)

func classOf(r rune) int {
	switch {
	case !unicode.IsLetter(r) && !unicode.IsDigit(r) && !unicode.IsMark(r):
		return separator
	case r == 'ー',
		r > unicode.MaxLatin1 &&
			unicode.In(r, unicode.Han, unicode.Hiragana, unicode.Katakana, unicode.Hangul, unicode.Thai):
		return unspaced
	}
	return spaced
}

// foldRune drops accents and Arabic vowel marks from decomposed text, and unifies the Arabic letters that writers
// exchange.
func foldRune(r rune) rune {
	switch {
	case r >= 0x300 && r <= 0x36f, r >= 0x64b && r <= 0x65f, r == 0x670, r == 0x640:
		return -1
	case r == 'ى':
		return 'ي'
	case r == 'ة':
		return 'ه'
	}
	return r
}

// appendWord appends a word, the parts of its camelCase, and its forms without an Arabic conjunction, preposition or
// article.
func appendWord(terms []string, word []rune) []string {
	whole := strings.ReplaceAll(strings.ToLower(string(word)), "ß", "ss")
	start := 0
	terms = append(terms, whole)
	for i := 1; i < len(word); i++ {
		if !unicode.IsUpper(word[i]) {
			continue
		}

		// Among capitals, a part begins where lower case follows, as in "HTTPServer".
		lowerFollows := i+2 < len(word) && unicode.IsLower(word[i+1])
		if !unicode.IsUpper(word[i-1]) || lowerFollows {
			terms = append(terms, strings.ToLower(string(word[start:i])))
			start = i
		}
	}

	if start > 0 {
		terms = append(terms, strings.ToLower(string(word[start:])))
	}

	// A first letter may as well belong to the word, so every form is kept.
	for _, prefixes := range [][]string{{"و", "ف"}, {"لل", "ب", "ك", "ل"}, {"ال"}} {
		removable := func(p string) bool { return strings.HasPrefix(whole, p) && len(whole)-len(p) >= len("ملف") }
		if i := slices.IndexFunc(prefixes, removable); i >= 0 {
			whole = whole[len(prefixes[i]):]
			terms = append(terms, whole)
		}
	}

	return terms
}

// queryTerms returns the first termsMax different terms of a query. It leaves out stop words, unless there is nothing
// else.
func queryTerms(query string) (terms []string) {
	all := append(tokenize(query, false), symbolTerms(query)...)
	written := splitSpellings(query)
	stop := func(term string) bool {
		if !isStopWord(term) {
			return false
		}
		capitals := strings.ToUpper(term)
		return isStopWord(capitals) || !slices.Contains(written, capitals)
	}

	onlyStop := !slices.ContainsFunc(all, func(term string) bool { return !stop(term) })
	for _, term := range all {
		if len(terms) < termsMax && (onlyStop || !stop(term)) && !slices.Contains(terms, term) {
			terms = append(terms, term)
		}
	}
	return terms
}

// isStopWord reports whether a word says too little to search for. Capitals make it a name, as in "IT" and "plan A".
func isStopWord(word string) bool {
	isName := word != "I" && word == strings.ToUpper(word)
	return !isName && strings.Contains(stopWords, " "+strings.ToLower(word)+" ")
}
