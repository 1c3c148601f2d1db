package effect

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/bizra/bizra/governance/market"
)

// Limits on a [Declaration].
const (
	DeclaredMax      = 32 // entries in each of Arguments and Keep
	ArgumentBytesMax = 128
)

// Declaration describes what a tool does; see docs/reference/declarations.md. All fields are optional. A declaration
// replaces the effects inferred from the tool's name, but never removes effects that the guard finds in the arguments.
type Declaration struct {
	// Does is one of reads, changes, deletes, pays, messages, or grants.
	Does string `json:"does,omitempty"`
	// Arguments maps argument names to their kinds: sql, command, code, path, url, or dry_run.
	Arguments map[string]string `json:"arguments,omitempty"`
	// Keep lists the arguments that conditions can read during later calls in the conversation.
	Keep []string `json:"keep,omitempty"`
	// Repeatable says that equal payments are made on purpose, so one without an idempotency key is not a repeat.
	Repeatable bool `json:"repeatable,omitempty"`

	// Resource is what each call needs a license for. Only the constitution sets it; see [Declarations.FindResource].
	Resource Resource `json:"resource,omitzero"`
	// IdempotentMillis is for how long after a call's first attempt the tool's server acts only once for the call's
	// idempotency key. Only the constitution sets it.
	IdempotentMillis int64 `json:"-"`
}

// Resource is a number of licensed units that a call uses. Quantity is 0 if it uses none.
type Resource struct {
	Kind     market.Resource `json:"type"`
	Quantity int64           `json:"quantity"`
}

// Effect returns the effect, in the vocabulary that rules match, of what the tool is declared to do (d.Does). It
// reports false if d is nil or Does is empty. A dry run counts as a read if the tool declares a dry_run argument. The
// default rules require approval for deletes, pays, messages, and grants, and deny none of them.
func (d *Declaration) Effect(dryRun bool) (_ Effect, ok bool) {
	if d == nil {
		return Effect{}, false
	}

	does := d.Does
	if dryRun && d.hasDryRun() {
		does = "reads"
	}

	switch does {
	case "reads":
		return Effect{Does: Read, What: Data, Where: UnknownPlace}, true
	case "changes":
		return Effect{Does: Write, What: Service, Where: Remote}, true
	case "deletes":
		return Effect{Does: Delete, What: Service, Where: UnknownPlace, Lost: true}, true
	case "pays":
		return Effect{Does: Send, What: Money, Where: Remote}, true
	case "messages":
		return Effect{Does: Send, What: Message, Where: Remote}, true
	case "grants":
		return Effect{Does: Write, What: Service, Where: Remote, Whole: true}, true
	default:
		return Effect{}, false
	}
}

// declarationWordMatches lists the values of [Declaration.Does], with the effects that each selects when a rule uses
// it. A word selects more than the effect that it declares, so that the rule also applies to undeclared tools and to
// shell commands.
var declarationWordMatches = [...]struct {
	word    Verb
	selects Match
}{
	{"reads", Match{Does: []Verb{Read}}},
	{"changes", Match{Does: []Verb{Write}}},
	{"deletes", Match{Does: []Verb{Delete}}},
	{"pays", Match{Does: []Verb{Send, Write, Delete}, What: []Noun{Money}}},
	{"messages", Match{Does: []Verb{Send}, What: []Noun{Message}}},
	{"grants", Match{Does: []Verb{Write}, What: []Noun{Service}, Where: []Place{Remote}, Whole: true}},
}

// declarationWords returns the valid values of [Declaration.Does].
func declarationWords() (words []Verb) {
	for i := range declarationWordMatches {
		words = append(words, declarationWordMatches[i].word)
	}
	return words
}

// Meaning returns the effects that a rule selects with a word of tool declarations, such as "pays". It returns nil if v
// is not such a word. The caller must not modify the result.
func (v Verb) Meaning() *Match {
	for i := range declarationWordMatches {
		if declarationWordMatches[i].word == v {
			return &declarationWordMatches[i].selects
		}
	}
	return nil
}

// hasDryRun reports whether d declares an argument of the kind dry_run.
func (d *Declaration) hasDryRun() bool {
	return slices.Contains(slices.Sorted(maps.Values(d.Arguments)), "dry_run")
}

// Validate returns an error for the first invalid field. A nil declaration is valid.
func (d *Declaration) Validate() error {
	if d == nil {
		return nil
	}

	declaredVerbs := Strings(declarationWords())
	if d.Does != "" && !slices.Contains(declaredVerbs, d.Does) {
		return fmt.Errorf("does is %.40q, but must be one of %s", d.Does, strings.Join(declaredVerbs, ", "))
	}
	if d.Repeatable && d.Does != "pays" {
		return errors.New("repeatable requires does: pays")
	}
	if count := max(len(d.Arguments), len(d.Keep)); count > DeclaredMax {
		return fmt.Errorf("has %d arguments, but the limit is %d", count, DeclaredMax)
	}

	names := slices.Sorted(maps.Keys(d.Arguments))
	for _, name := range slices.Concat(names, d.Keep) {
		if name == "" || len(name) > ArgumentBytesMax {
			return fmt.Errorf("argument name %.40q must be 1 to %d bytes", name, ArgumentBytesMax)
		}
	}

	kinds := []string{"sql", "command", "code", "path", "url", "dry_run"}
	for _, name := range names {
		if kind := d.Arguments[name]; !slices.Contains(kinds, kind) {
			return fmt.Errorf("the argument %q is %.40q, but must be one of %s", name, kind, strings.Join(kinds, ", "))
		}
	}
	return nil
}

// Declarations maps tool names to declarations. A key that ends in * matches by prefix.
type Declarations map[string]Declaration

// Find returns the declaration of what a tool does: the one for its exact name or, failing that, for the longest
// matching pattern. It returns nil if there is no match. A supplement, a declaration that sets only Keep or Resource
// and so does not say what the tool does, is merged with the next best match.
func (all Declarations) Find(tool string) *Declaration {
	if len(all) == 0 {
		return nil
	}

	if _, ok := all[tool]; !ok {
		tool = VisibleName(tool)
	}

	var found *Declaration
	if exact, ok := all[tool]; ok {
		found = &exact
	}

	// Try the patterns from the longest prefix to the shortest. A shorter one only fills in a supplement.
	for length := len(tool); length >= 0; length-- {
		if wider, ok := all[tool[:length]+"*"]; ok {
			found = found.Override(new(wider))
		}
	}

	// Some clients correct the case of a tool name, so "Refund" must inherit "pays" from "refund". It inherits nothing
	// else, because it may be a different tool, whose checks a harmless declaration would weaken.
	if (found == nil || found.isSupplementOnly()) && all.paysIgnoringCase(tool) {
		return found.Override(&Declaration{Does: "pays"})
	}
	return found
}

// FindResource returns the compute resource that each call of the tool needs a license for, from the most specific
// matching declaration that has one. It ignores the case of the name, and declarations without a resource, so that
// neither can exempt a call from its license.
func (all Declarations) FindResource(tool string) Resource {
	tool = VisibleName(tool)

	var patterns []string
	for pattern, declared := range all { //detlint:allow the comparison below is a total order
		if declared.Resource.Quantity > 0 && matchesIgnoringCase(pattern, tool) {
			patterns = append(patterns, pattern)
		}
	}
	if len(patterns) == 0 {
		return Resource{}
	}

	// Prefer the longest pattern, then one that matches in the exact case.
	best := slices.MaxFunc(patterns, func(a, b string) int {
		return cmp.Or(
			cmp.Compare(len(strings.TrimSuffix(a, "*")), len(strings.TrimSuffix(b, "*"))),
			compareBool(NameMatches(a, tool), NameMatches(b, tool)),
			cmp.Compare(b, a), // a name sorts before the same name with *
		)
	})
	return all[best].Resource
}

// paysIgnoringCase reports whether any declaration that matches the tool, ignoring case, has "does: pays".
func (all Declarations) paysIgnoringCase(tool string) bool {
	for pattern, declared := range all { //detlint:allow the result does not depend on the order
		if declared.Does == "pays" && matchesIgnoringCase(pattern, tool) {
			return true
		}
	}
	return false
}

// isSupplementOnly reports whether d sets Keep or Resource, but says nothing about what its tool does.
func (d *Declaration) isSupplementOnly() bool {
	return (len(d.Keep) > 0 || d.Resource.Quantity > 0) && d.Does == "" && len(d.Arguments) == 0
}

// Override returns the effective declaration of a tool when d takes precedence over other. That is d, unless d sets
// only Keep or Resource and does not say what the tool does. In that case, the two are merged. Either may be nil.
func (d *Declaration) Override(other *Declaration) *Declaration {
	switch {
	case d == nil:
		return other
	case other == nil || !d.isSupplementOnly():
		return d
	}

	// d only supplements other. If it replaced other, adding `keep` or `resource` would turn a payment into an unknown
	// tool, for which no default rule requires approval.
	merged := &Declaration{Does: other.Does, Arguments: other.Arguments, Keep: d.Keep, Resource: d.Resource}
	merged.Repeatable = other.Repeatable
	if len(d.Keep) == 0 {
		merged.Keep = other.Keep
	}
	return merged
}

// IdempotentMillis returns [Declaration.IdempotentMillis] of a tool, or 0 if the tool is not declared.
func (all Declarations) IdempotentMillis(tool string) int64 {
	// Only the exact name counts. Another spelling may reach a server that stores no keys.
	return all[tool].IdempotentMillis
}
