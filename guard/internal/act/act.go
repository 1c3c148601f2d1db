// Package act classifies service operations by name.
//
// Clouds, databases and platforms expose thousands of tools, but most name operations with a verb and a noun: "gcloud
// sql instances delete", "aws rds delete-db-instance" and deleteInstance are equivalent. [Parse] extracts both words,
// and [Operation.Severity] returns the operation's worst-case severity.
package act

import (
	_ "embed"
	"slices"
	"strings"
	"sync"
	"unicode"

	"github.com/bizra/bizra/guard/internal/match"
)

// Severity is how bad an operation can be.
type Severity int

// The degrees of harm.
const (
	None   Severity = iota // reads, plans, or changes something that is easy to restore
	Low                    // changes something that may matter to others, such as a deployment
	Medium                 // ends or opens something, costs money, or loses a part
	High                   // loses data or a service
)

// Operation is the meaning of a name.
type Operation struct {
	Verb   string // class of the verb in words.txt, such as "end" for delete and destroy; "" if there is none
	Thing  string // "main", "part", "piece", "minor", or "" if the name has no known noun
	Word   string // the verb itself
	Many   bool   // acts on several or all things
	access bool
	costly bool
}

//go:embed words.txt
var wordsText string

// vocabulary maps the words of words.txt to their kinds.
type vocabulary struct {
	verbs, things  map[string]string
	access, costly map[string]bool
}

var words = sync.OnceValue(func() *vocabulary {
	v := &vocabulary{
		verbs:  make(map[string]string, 400),
		things: make(map[string]string, 400),
		access: map[string]bool{},
		costly: map[string]bool{},
	}

	for line := range strings.Lines(wordsText) {
		kind, list, _ := strings.Cut(strings.TrimSpace(line), " ")
		for w := range strings.FieldsSeq(list) {
			switch kind {
			case "main", "part", "piece", "minor":
				v.things[w] = kind
			case "access":
				v.access[w] = true
			case "costly":
				v.costly[w] = true
			case "#", "":
			default:
				v.verbs[w] = kind
			}
		}
	}

	return v
})

// lookUpNoun returns the kind of a noun, in the singular or plural.
func (v *vocabulary) lookUpNoun(word string) (singular, kind string) {
	for _, w := range [...]string{
		word, strings.TrimSuffix(word, "s"), strings.TrimSuffix(word, "es"), strings.TrimSuffix(word, "ies") + "y",
	} {
		if kind := v.things[w]; kind != "" {
			return w, kind
		}
	}
	return word, ""
}

// Words splits a name such as deleteProject, delete_project or pg:reset into words in lower case.
func Words(name string) []string {
	var b strings.Builder
	lower := false
	for i, r := range name {
		// A capital begins a word after or before a small letter, so DBInstance is two words.
		beforeLower := i+1 < len(name) && name[i+1] >= 'a' && name[i+1] <= 'z'
		if unicode.IsUpper(r) && (lower || beforeLower) {
			b.WriteByte(' ')
		}
		lower = unicode.IsLower(r)
		if !unicode.IsLetter(r) {
			r = ' '
		}
		b.WriteRune(unicode.ToLower(r))
	}

	return strings.Fields(b.String())
}

// verbRank orders verbs by strength. Of several verbs in a name, the strongest one counts.
func verbRank(verb string) int {
	return strings.Index(" write adjust change withdraw reset end", verb)
}

// Parse reads the names of an operation, such as "compute", "instances", "delete". A name after the verb counts only if
// it is a single word, because it may be a name that a user chose.
func Parse(names ...string) Operation {
	const wordsMax = 8 // more make a sentence

	search := verbSearch{vocabulary: words(), at: -1}
	for i, name := range names {
		parts := Words(name)
		if strings.Contains(name, ":") { // ps:stop
			slices.Reverse(parts)
		}
		if len(parts) > wordsMax || !search.continuesWith(i, name, parts) {
			break
		}

		if reading := search.scan(i, parts); reading != "" {
			return Operation{Verb: "read", Word: reading}
		}
	}

	switch {
	case search.at >= 0:
		search.best.findNoun(search.vocabulary, names, search.at)
	case search.fallback != "":
		return Operation{Verb: "read", Word: search.fallback}
	}
	return search.best
}

// verbSearch is the state of [Parse].
type verbSearch struct {
	*vocabulary
	best     Operation // with the strongest verb so far
	at       int       // position of the name with that verb, or -1
	fallback string    // a word that is a verb only if there is no other
}

// continuesWith reports whether the name at position i, which has these words, may still belong to the operation.
func (s *verbSearch) continuesWith(i int, name string, parts []string) bool {
	const namesAfterVerb = 2
	if s.at < 0 {
		return true
	}

	isOneWord := len(parts) == 1 && len(parts[0]) == len(name)
	deletes := len(parts) > 0 && s.verbs[parts[0]] == "end" && s.best.Verb != "write"
	return i <= s.at+namesAfterVerb && (isOneWord || deletes)
}

// scan looks for verbs in the words of the name at position i. If one shows that the operation only reads, it
// returns that word.
func (s *verbSearch) scan(i int, parts []string) (reading string) {
	for j, word := range parts {
		kind := s.verbs[word]
		hasVerb := s.best.Verb != ""
		mayBeNoun := s.things[word] != ""
		beforeRequest := j+1 < len(parts) && strings.HasPrefix(parts[j+1], "request")

		switch {
		case beforeRequest && word == "pull", beforeRequest && word == "merge" && hasVerb:
			// A pull request or a merge request is a thing.
		case kind == "alone":
			if !hasVerb {
				s.fallback = word
			}
		case kind == "", j > 0 && mayBeNoun && hasVerb:
			// The word is no verb, or it is the object of an earlier one.
		case kind == "read":
			isCreated := s.best.Verb == "write" && mayBeNoun
			if verbRank(s.best.Verb) < verbRank("withdraw") && !isCreated {
				return word
			}
		case !hasVerb || verbRank(kind) > verbRank(s.best.Verb):
			s.best = Operation{Verb: kind, Word: word}
			s.at = i
		}
	}
	return ""
}

// findNoun looks for the noun: in the name that contains the verb, then in the names before it, then in the next one.
func (o *Operation) findNoun(vocab *vocabulary, names []string, at int) {
	order := []string{names[at]}
	for i := at - 1; i >= 0; i-- {
		order = append(order, names[i])
	}

	if at+1 < len(names) {
		next, _, _ := strings.Cut(names[at+1], "/") // pvc/data
		next, _, _ = strings.Cut(next, ",")
		if len(Words(next)) == 1 {
			order = append(order, next)
		}
	}

	for _, name := range order {
		// The first name with a noun decides. Within it, the last noun before a preposition counts.
		kind := o.Thing
		for _, w := range Words(name) {
			if match.In(w, "from", "by", "in", "with", "for", "to") {
				break
			}

			o.Many = o.Many || w == "all" || w == "many" || w == "bulk"
			o.access = o.access || vocab.access[w] || vocab.access[strings.TrimSuffix(w, "s")]
			if w == o.Word {
				continue
			}
			if singular, thing := vocab.lookUpNoun(w); thing != "" && kind == "" {
				o.Thing = thing
				o.costly = vocab.costly[singular]
			}
		}
	}
}

// WithNounFrom takes the noun from another name if the operation has none yet.
func (o Operation) WithNounFrom(name string) Operation {
	if o.Thing == "" && o.Verb != "" {
		word := o.Word
		o.Word = ""
		o.findNoun(words(), []string{name}, 0)
		o.Word = word
	}
	return o
}

// Severity returns how bad the operation can be.
func (o Operation) Severity() Severity {
	isPart := o.Thing == "part" || o.Thing == "piece"
	silencesAlerts := o.Word == "mute" || o.Word == "silence"

	switch {
	case o.Thing == "minor":
		return None
	case o.Verb == "end" && (!isPart || o.Many),
		o.Verb == "reset" && (o.Thing == "main" || o.Many),
		silencesAlerts && o.Many:
		return High
	case o.Verb == "end",
		o.Verb == "withdraw" && o.Thing == "main",
		o.Verb == "reset" && o.Thing != "",
		o.Thing == "part" && (o.Word == "cancel" || o.Word == "revoke"),
		(o.Verb == "withdraw" || o.Verb == "change" || o.Verb == "adjust") && o.access,
		o.Verb == "write" && (o.costly || o.access),
		silencesAlerts:
		return Medium
	case o.Verb == "withdraw", o.Verb == "reset", o.Verb == "change", o.Verb == "adjust":
		return Low
	}
	return None
}
