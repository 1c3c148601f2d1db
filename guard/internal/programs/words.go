package programs

import (
	"slices"
	"strings"

	"github.com/bizra/bizra/guard/internal/match"
)

// Sets of characters.
const (
	lowercase = "abcdefghijklmnopqrstuvwxyz"
	uppercase = "ABCDEFGHIJKLMNOPQRSTUVWXYZ"
	digits    = "0123456789"
)

// wordAt returns the word at an index, or "" if there is none.
func wordAt(words []string, i int) string {
	if i < 0 || i >= len(words) {
		return ""
	}
	return words[i]
}

func first(words []string) string { return wordAt(words, 0) }

func last(words []string) string { return wordAt(words, len(words)-1) }

// indexOfAny returns the index of the first word that is wanted, or -1.
func indexOfAny(words []string, wanted ...string) int {
	return slices.IndexFunc(words, func(word string) bool { return match.In(word, wanted...) })
}

func anyHasPrefix(words []string, prefixes ...string) bool {
	return slices.ContainsFunc(words, func(word string) bool { return match.HasPrefix(word, prefixes...) })
}

// without returns a copy of the words without the unwanted one.
func without(words []string, unwanted string) []string {
	return slices.DeleteFunc(slices.Clone(words), func(word string) bool { return word == unwanted })
}

// afterLast returns the text after the last separator, or all of it if there is none.
func afterLast(text string, separator byte) string {
	return text[strings.LastIndexByte(text, separator)+1:]
}

// consistsOf reports whether a text has no other characters than these.
func consistsOf(text, chars string) bool { return strings.Trim(text, chars) == "" }

// isOptionOf reports whether an argument is a dash and one or more of these letters.
func isOptionOf(arg, letters string) bool {
	return len(arg) > 1 && arg[0] == '-' && consistsOf(arg[1:], letters)
}

// oneOf returns a test for these characters, as [strings.FieldsFunc] takes it.
func oneOf(chars string) func(rune) bool {
	return func(r rune) bool { return strings.ContainsRune(chars, r) }
}

// noneOf returns a test for all other characters than these.
func noneOf(chars string) func(rune) bool {
	return func(r rune) bool { return !strings.ContainsRune(chars, r) }
}
