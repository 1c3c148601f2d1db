// Package lexicon holds the guard's shared word lists.
//
// Operation verbs and nouns are in package act. Program-specific flags are defined next to that program's code.
package lexicon

import (
	_ "embed"
	"slices"
	"strings"
	"sync"
)

//go:embed words.txt
var text string

// lists has the words of each list, with spaces between them.
var lists = sync.OnceValue(func() map[string]string {
	all := map[string]string{}
	for line := range strings.Lines(text) {
		name, words, _ := strings.Cut(strings.TrimSpace(line), " ")
		if name != "" && name != "#" {
			all[name] = strings.TrimSpace(all[name] + " " + words)
		}
	}
	return all
})

// Text returns the words of a list, with spaces between them. It panics if there is no such list.
func Text(name string) string {
	words, found := lists()[name]
	if !found {
		panic("words.txt has no list " + name)
	}
	return words
}

// List returns the words of a list. It panics if there is no such list.
func List(name string) []string { return strings.Fields(Text(name)) }

var production = List("production")

// IsProduction reports whether a word in lower case names production.
func IsProduction(word string) bool { return slices.Contains(production, word) }
