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

// Thing says what an effect acts on.
type Thing string

// The values of [Effect.What].
const (
	Files        Thing = "files"
	Source       Thing = "source" // a whole folder of work
	Edits        Thing = "edits"  // uncommitted work
	Code         Thing = "code"
	History      Thing = "history" // of a version control system
	Secret       Thing = "secret"
	Personal     Thing = "personal"
	Data         Thing = "data"
	Service      Thing = "service"
	System       Thing = "system"
	Guard        Thing = "guard" // any program that watches or restricts the agent
	Money        Thing = "money"
	Message      Thing = "message" // reaches people
	Memory       Thing = "memory"  // a text that agents recall in later sessions
	UnknownThing Thing = "unknown" // nobody knows what the call does; see [UnknownProgram] and [UnknownTool]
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
	things = [...]Thing{
		Files, Source, Edits, Code, History, Secret, Personal, Data, Service, System, Guard, Money, Message, Memory,
		UnknownThing,
	}
	places = [...]Place{InProject, InTemp, InCache, InHome, InSystem, Local, Remote, UnknownPlace}
)

// Verbs lists the values of [Effect.Does].
func Verbs() []Verb { return verbs[:] }

// Things lists the values of [Effect.What].
func Things() []Thing { return things[:] }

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
