package guard

import "golang.org/x/text/unicode/norm"

// Decompose returns a text with plain letters for wide or styled ones, and with accents apart from their letters.
func Decompose(text string) string { return norm.NFKD.String(text) }
