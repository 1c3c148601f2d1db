package effect

import (
	"fmt"
	"slices"
	"strings"
)

// Verb is the action that an effect performs.
type Verb string

// The values of [Effect.Does].
const (
	Read   Verb = "read"
	Write  Verb = "write"
	Delete Verb = "delete"
	Run    Verb = "run"
	Send   Verb = "send"
)

// Noun is the kind of object that an effect acts on.
type Noun string

// The values of [Effect.What].
const (
	Files       Noun = "files"
	Source      Noun = "source" // an entire working directory
	Edits       Noun = "edits"  // uncommitted work
	Code        Noun = "code"
	History     Noun = "history" // version control history
	Secret      Noun = "secret"
	Personal    Noun = "personal"
	Data        Noun = "data"
	Service     Noun = "service"
	System      Noun = "system"
	Guard       Noun = "guard" // any program that monitors or restricts the agent
	Money       Noun = "money"
	Message     Noun = "message" // a message sent to people
	Memory      Noun = "memory"  // text that agents recall in later sessions
	UnknownNoun Noun = "unknown" // the call's effects are unknown; see [UnknownProgram] and [UnknownTool]
)

// Place is the location where an effect occurs.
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
	verbs = [...]Verb{Read, Write, Delete, Run, Send}
	nouns = [...]Noun{
		Files, Source, Edits, Code, History, Secret, Personal, Data, Service, System, Guard, Money, Message, Memory,
		UnknownNoun,
	}
	places = [...]Place{InProject, InTemp, InCache, InHome, InSystem, Local, Remote, UnknownPlace}
)

// Verbs lists the values of [Effect.Does].
func Verbs() []Verb { return verbs[:] }

// Nouns lists the values of [Effect.What].
func Nouns() []Noun { return nouns[:] }

// Places lists the values of [Effect.Where].
func Places() []Place { return places[:] }

// Strings converts a slice of verbs, nouns, or places to strings.
func Strings[T ~string](values []T) []string {
	words := make([]string, len(values))
	for i, value := range values {
		words[i] = string(value)
	}
	return words
}

// validateField returns an error for the first of the given values that is not in valid. The error lists the valid
// values.
func validateField[T ~string](field string, valid []T, given ...T) error {
	for _, value := range given {
		if !slices.Contains(valid, value) {
			last := len(valid) - 1
			others := strings.Join(Strings(valid[:last]), ", ")
			return fmt.Errorf("%s is %.40q, but must be %s or %s", field, value, others, valid[last])
		}
	}
	return nil
}
