package secret

import (
	"cmp"
	"slices"
	"sort"
	"strings"
)

// hitsMax limits the matches that one search collects.
const hitsMax = 10_000

// hit is a credential with the places of its parts. It has several if it takes several lines.
type hit struct {
	kind, value string
	parts       []span
}

func (h hit) start() int { return h.parts[0].start }
func (h hit) end() int   { return h.parts[len(h.parts)-1].end }

// covers reports whether the other hit begins and ends in parts of this one, and not in the text between them.
func (h hit) covers(other hit) bool {
	// The short words before a key's footer are parts of the key, but not of its value. If the key is a false alarm,
	// a password among them must still count.
	if h.kind == kindPrivateKey && other.kind != kindPrivateKey && other.end() > h.valueEnd() {
		return false
	}
	return h.has(other.start()) && h.has(other.end()-1)
}

// valueEnd returns the end of a private key's last long line.
func (h hit) valueEnd() int {
	for _, part := range slices.Backward(h.parts) {
		if part.end-part.start >= lineBytesMin {
			return part.end
		}
	}
	return h.start()
}

func (h hit) has(position int) bool {
	i := sort.Search(len(h.parts), func(i int) bool { return h.parts[i].end > position })
	return i < len(h.parts) && h.parts[i].start <= position
}

// Find returns the credentials in a text, in order and without overlap. If a text has 10,000 or more, some may be
// missing.
func Find(text string) (found []Match) {
	hits, _ := locate(text)

	end := 0
	for _, h := range hits {
		if h.start() >= end {
			end = h.end()
			found = append(found, Match{h.start(), end, h.kind})
		}
	}
	return found
}

// Contains reports whether a text contains a credential.
func Contains(text string) bool { return len(Find(text)) > 0 }

// ContainsExcept is like [Contains], but ignores the harmless credentials. It asks about each one, without
// [Credential.Line]. If there are too many to list, it reports true.
func ContainsExcept(text string, harmless func(Credential) bool) bool {
	hits, complete := search(unescapedView(text, false).text, false)
	if !complete {
		return true
	}

	hits = slices.DeleteFunc(hits, func(h hit) bool { return harmless(Credential{Kind: h.kind, Value: h.value}) })
	return len(hits) > 0
}

// Credential is a credential apart from the form in which a text shows it.
type Credential struct {
	Kind  string
	Value string // without escapes, line numbers and the like
	Line  int    // of its first occurrence, from 1; escaped line breaks count
}

// InJSON returns the different credentials in a JSON text. It ignores a match that begins in the middle of base64,
// because a large image may have one by chance. If complete is false, there were too many to list.
// Unlike [Find], it also reads hex dumps, text in base64, and lines that a terminal has wrapped.
func InJSON(text []byte) (found []Credential, complete bool) {
	plain := unescapedView(string(text), false).text
	hits, complete := searchOutput(plain)

	seen := map[string]bool{}
	line := 1
	counted := 0
	for _, h := range hits {
		line += strings.Count(plain[counted:h.start()], "\n")
		counted = h.start()
		if !seen[h.value] {
			seen[h.value] = true
			found = append(found, Credential{h.kind, h.value, line})
		}
	}
	return found, complete
}

// KindInJSON returns the kind of the first credential that [InJSON] finds, or "".
func KindInJSON(data []byte) string {
	found, _ := InJSON(data)
	if len(found) == 0 {
		return ""
	}
	return found[0].Kind
}

// locate returns the credentials in a text that may have escapes.
func locate(text string) (hits []hit, complete bool) {
	hits, complete = search(unescapedView(text, false).text, false)
	if len(hits) == 0 {
		return nil, complete
	}

	plain := unescapedView(text, true) // with the positions, which cost more than the text
	for i := range hits {
		hits[i].parts = plain.inSource(hits[i].parts)
	}
	return hits, complete
}

// search returns the credentials in a text without escapes, in order.
func search(text string, skipData bool) (hits []hit, complete bool) {
	all := append(findPrivateKeys(text), findTokens(text, skipData)...)
	if whole := joinedView(text); len(whole.shifts) > 0 {
		for _, h := range append(findPrivateKeys(whole.text), findTokens(whole.text, skipData)...) {
			h.parts = whole.inSource(h.parts)
			all = append(all, h)
		}
	}

	// Several searches may find the same credential, or a piece of it. The longest match counts.
	slices.SortStableFunc(all, func(a, b hit) int { return cmp.Or(a.start()-b.start(), b.end()-a.end()) })
	for _, h := range all {
		if len(hits) == 0 || !hits[len(hits)-1].covers(h) {
			hits = append(hits, h)
		}
	}
	return hits, len(all) < hitsMax
}

// findTokens returns the credentials that are one word.
func findTokens(text string, skipData bool) (hits []hit) {
	matches := ownMatches(text, skipData)
	if hasToken(text) { // most commands have none, and a process that evaluates only one need not read the rules
		matches = append(matches, gitleaksRules().find(text)...)
	}

	for _, m := range matches {
		value := strings.TrimRight(text[m.Start:m.End], ".") // it may end a sentence
		hits = append(hits, hit{m.Kind, value, []span{{start: m.Start, end: m.End}}})
	}
	return hits
}
