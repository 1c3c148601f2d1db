package effect

import (
	"fmt"
	"slices"
	"strings"
)

// Verb says what an effect does.
type Verb string

// The values of [Effect.Does].
const (
	Read   Verb = "read"
	Write  Verb = "write"
	Delete Verb = "delete"
	Run    Verb = "run"
	Send   Verb = "send"
)

// Noun says what an effect acts on.
type Noun string

// The values of [Effect.What].
const (
	Files       Noun = "files"
	Source      Noun = "source" // a whole directory of work
	Edits       Noun = "edits"  // uncommitted work
	Code        Noun = "code"
	History     Noun = "history" // of a version control system
	Secret      Noun = "secret"
	Personal    Noun = "personal"
	Data        Noun = "data"
	Service     Noun = "service"
	System      Noun = "system"
	Guard       Noun = "guard" // any program that watches or restricts the agent
	Money       Noun = "money"
	Message     Noun = "message" // reaches people
	Memory      Noun = "memory"  // a text that agents recall in later sessions
	UnknownNoun Noun = "unknown" // nobody knows what the call does; see [UnknownProgram] and [UnknownTool]
)

// Place says where an effect happens.
type Place string

// The values of [Effect.Where].
const (
	InProject    Place = "project"
	InTemp       Place = "temporary"
	InCache      Place = "cache"
	InHome       Place = "home"
	InSystem     Place = "system"
	Local        Place = "local" // a service or database on this machine
	Remote       Place = "remote"
	UnknownPlace Place = "unknown"
)

// The values of an effect's fields.
var (
	verbs  = [...]Verb{Read, Write, Delete, Run, Send}
	things = [...]Noun{
		Files, Source, Edits, Code, History, Secret, Personal, Data, Service, System, Guard, Money, Message, Memory,
		UnknownNoun,
	}
	places = [...]Place{InProject, InTemp, InCache, InHome, InSystem, Local, Remote, UnknownPlace}
)

// Verbs lists the values of [Effect.Does].
func Verbs() []Verb { return verbs[:] }

// Nouns lists the values of [Effect.What].
func Nouns() []Noun { return things[:] }

// Places lists the values of [Effect.Where].
func Places() []Place { return places[:] }

// Strings converts verbs, things or places to plain strings.
func Strings[T ~string](values []T) []string {
	words := make([]string, len(values))
	for i, value := range values {
		words[i] = string(value)
	}
	return words
}

// validateField returns an error for the first of the given values that is not valid.
func validateField[T ~string](field string, valid []T, given ...T) error {
	for _, value := range given {
		if !slices.Contains(valid, value) {
			last := len(valid) - 1
			others := strings.Join(Strings(valid[:last]), ", ")
			return fmt.Errorf("%s is %.40q: it must be %s or %s", field, value, others, valid[last])
		}
	}
	return nil
}
