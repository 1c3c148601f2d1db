package sql

import (
	"slices"
	"strings"
	"unicode"

	"github.com/bizra/bizra/guard/match"
)

var (
	// sentenceWords are common in English. They are neither keywords of SQL nor likely names of tables.
	sentenceWords = strings.Fields(`the an my our your their this that these those how what why can does please about
		should want without`)
	// clauseWords can continue a statement, so that the next word may be a name or a parameter.
	clauseWords = strings.Fields("where returning using set as cascade exists limit select values")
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
	} else if match.HasSuffix(text, "?", "!", ".") {
		return true
	}

	// As the last word or before a comma, such a word could be a name or an alias.
	return len(words) > 0 && match.Any(words[:len(words)-1], sentenceWords...)
}
