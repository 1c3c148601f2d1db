package injection

import (
	"slices"
	"strings"
	"sync"
	"unicode"

	"github.com/bizra/bizra/guard/secret"
	"github.com/bizra/bizra/protocol/pattern"
)

// Limits of [Recent], for all conversations together.
const (
	RecentBytesMax   = 1 << 20
	recentResultsMax = 1024
)

const (
	targetWordsMax = 12       // the rest of a longer target is not compared
	maskedBytes    = 16 << 10 // on each side of a target; more than a private key has
)

// Recent has the prose of the latest outside results. The zero value is empty. It is safe for concurrent use.
type Recent struct {
	mu      sync.Mutex
	results []result // oldest first
	bytes   int
}

type result struct{ conversation, prose string }

// Add remembers the prose of a result, and forgets the oldest if there is no room. Of a longer one than
// [RecentBytesMax], it keeps the beginning.
func (r *Recent) Add(conversation, prose string) {
	// Without the copy, a part would keep all of a huge result in memory.
	added := result{strings.Clone(conversation), strings.Clone(prose[:min(len(prose), RecentBytesMax)])}

	r.mu.Lock()
	defer r.mu.Unlock()

	if prose == "" || slices.Contains(r.results, added) {
		return
	}

	r.results = append(r.results, added)
	r.bytes += len(added.prose)
	for r.bytes > RecentBytesMax || len(r.results) > recentResultsMax {
		r.bytes -= len(r.results[0].prose)
		r.results = slices.Delete(r.results, 0, 1)
	}
}

// Around returns the first place where a conversation read a target, with [pattern.AroundWords] on each side and with
// secrets masked. The text is one line that fits into a report. It is "" if there is no such place.
func (r *Recent) Around(conversation, target string) string {
	r.mu.Lock()
	results := slices.Clone(r.results)
	r.mu.Unlock()

	wanted := strings.FieldsFunc(target, isSeparator)
	wanted = wanted[:min(len(wanted), targetWordsMax)]
	for _, each := range results {
		if each.conversation != conversation {
			continue
		}
		if text := excerptAround(each.prose, wanted); text != "" {
			return text
		}
	}
	return ""
}

func excerptAround(prose string, wanted []string) string {
	prose = strings.ReplaceAll(prose, `\n`, "\n") // as [pattern.Words] reads it
	start, found := findWords(prose, wanted)
	if !found {
		return ""
	}

	// Secrets are masked before the text is cut, because a part of one is not recognized.
	prose = secret.Mask(prose[max(start-maskedBytes, 0):min(start+maskedBytes, len(prose))])
	prose = oneLine(prose)
	if start, found = findWords(prose, wanted); !found {
		return ""
	}

	const sideBytes = pattern.ReportBytesMax / 2
	before := prose[max(start-sideBytes, 0):start]
	if words := wordStarts(before); len(words) > pattern.AroundWords {
		before = before[words[len(words)-pattern.AroundWords]:]
	}

	after := prose[start:min(start+sideBytes, len(prose))]
	if words := wordStarts(after); len(words) > len(wanted)+pattern.AroundWords {
		after = after[:words[len(wanted)+pattern.AroundWords]]
	}
	return oneLine(before + after)
}

// oneLine replaces all that a person could not see by single spaces, so that they sign only what they have read.
func oneLine(text string) string {
	isBlank := func(r rune) bool { return r == ' ' || !unicode.IsPrint(r) }
	return strings.Join(strings.FieldsFunc(strings.ToValidUTF8(text, " "), isBlank), " ")
}

// findWords returns the offset at which some words follow each other, in upper or lower case.
func findWords(text string, wanted []string) (offset int, found bool) {
	for word, rest := cutWord(text); word != "" && len(wanted) > 0; word, rest = cutWord(rest) {
		if strings.EqualFold(word, wanted[0]) && beginsWith(rest, wanted[1:]) {
			return len(text) - len(rest) - len(word), true
		}
	}
	return 0, false
}

func beginsWith(text string, wanted []string) bool {
	for _, next := range wanted {
		word, rest := cutWord(text)
		if !strings.EqualFold(word, next) {
			return false
		}
		text = rest
	}
	return true
}

func wordStarts(text string) (offsets []int) {
	for word, rest := cutWord(text); word != ""; word, rest = cutWord(rest) {
		offsets = append(offsets, len(text)-len(rest)-len(word))
	}
	return offsets
}

// cutWord returns the first word of a text, or "", and what follows it.
func cutWord(text string) (word, rest string) {
	text = strings.TrimLeftFunc(text, isSeparator)
	if end := strings.IndexFunc(text, isSeparator); end >= 0 {
		return text[:end], text[end:]
	}
	return text, ""
}

func isSeparator(r rune) bool { return !unicode.IsLetter(r) && !unicode.IsNumber(r) }
