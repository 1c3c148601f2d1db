// Package match matches a string against a set of candidates.
package match

import (
	"slices"
	"strings"
)

// In reports whether a word is in a list.
func In[T ~string](word T, list ...T) bool { return slices.Contains(list, word) }

// Any reports whether two lists have a common word.
func Any(words []string, wanted ...string) bool {
	return slices.ContainsFunc(words, func(w string) bool { return slices.Contains(wanted, w) })
}

// Contains reports whether a text contains one of the parts.
func Contains(text string, parts ...string) bool {
	return slices.ContainsFunc(parts, func(p string) bool { return strings.Contains(text, p) })
}

// HasPrefix reports whether a text begins with one of the parts.
func HasPrefix(text string, parts ...string) bool {
	return slices.ContainsFunc(parts, func(p string) bool { return strings.HasPrefix(text, p) })
}

// HasSuffix reports whether a text ends with one of the parts.
func HasSuffix(text string, parts ...string) bool {
	return slices.ContainsFunc(parts, func(p string) bool { return strings.HasSuffix(text, p) })
}
