package sql

import (
	"slices"
	"strings"
	"unicode"

	"github.com/bizra/bizra/guard/internal/lexicon"
	"github.com/bizra/bizra/guard/internal/match"
)

var (
	// sentenceWords are common in English. They are neither keywords of SQL nor likely names of tables.
	sentenceWords = lexicon.List("sentence-words")
	// clauseWords can continue a statement, so that the next word may be a name or a parameter.
	clauseWords = lexicon.List("clause-words")
	// linkWords join the parts of an English phrase.
	linkWords = lexicon.List("link-words")
	// dialectWords follow a table's name in some dialect, or begin a statement that needs no semicolon before it.
	dialectWords = lexicon.List("dialect-words")
)

// IsProse reports whether a text is a sentence that a database would refuse, although it may begin like a statement:
// "Delete from my wishlist, is that possible?" In doubt it reports false.
func IsProse(text string) bool {
	text = strings.ToLower(strings.TrimSpace(text))

	// Any other character could end a statement, or begin a comment that hides the sentence from the database.
	isSyntax := func(r rune) bool {
		return !unicode.IsLetter(r) && !unicode.IsDigit(r) && !strings.ContainsRune(" ,.:?!'’-", r)
	}
	if strings.ContainsFunc(text, isSyntax) || match.Contains(text, "--", " '", " ,", " .") {
		return false
	}

	words := strings.Fields(text)
	if len(words) < 3 {
		return false
	}
	if clause := slices.IndexFunc(words, func(w string) bool { return match.In(w, clauseWords...) }); clause >= 0 {
		words = words[:clause]
	} else if match.HasSuffix(text, "?", "!", ".") || continuesInEnglish(words) {
		return true
	}

	// As the last word or before a comma, such a word could be a name or an alias.
	return len(words) > 0 && match.Any(words[:len(words)-1], sentenceWords...)
}

// continuesInEnglish reports whether the words after a statement's table are a phrase that no dialect allows there:
// "drop table decorations for a wedding".
func continuesInEnglish(words []string) bool {
	const statementWords = 3 // drop table decorations
	isList := strings.Contains(strings.Join(words, ""), ",")
	if isList || len(words) < statementWords+2 || !match.In(words[0], "drop", "delete", "truncate") {
		return false
	}

	rest := words[statementWords:]
	return match.In(rest[0], linkWords...) && !match.Any(rest, dialectWords...)
}
