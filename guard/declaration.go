package guard

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"

	"github.com/bizra/bizra/fsm/effect"
)

// Limits of a [Declaration].
const (
	declaredMax       = 32 // arguments, and labels
	argumentBytesMax  = 128
	declaredVerbs     = "reads changes deletes pays messages grants"
	declaredArguments = "sql command code path url dry_run"
)

// Declaration is what a developer says about a tool; see docs/reference/declarations.md. All fields are optional. It
// replaces the guess from the tool's name, and never removes what the guard finds in the arguments.
type Declaration struct {
	// Does is one of reads, changes, deletes, pays, messages and grants.
	Does string `json:"does,omitempty" yaml:"does"`
	// Arguments has the kinds of arguments by their names: sql, command, code, path, url or dry_run.
	Arguments map[string]string `json:"arguments,omitempty" yaml:"arguments"`
	// Label is for a call that none of Labels matches.
	Label string `json:"label,omitempty" yaml:"label"`
	// Labels are tried in order, and the first match counts.
	Labels []AmountLabel `json:"labels,omitempty" yaml:"labels"`
}

// AmountLabel labels a call in which an argument is a number within bounds. It needs at least one bound.
type AmountLabel struct {
	Label    string   `json:"label"             yaml:"label"`
	Argument string   `json:"argument"          yaml:"argument"`
	Above    *float64 `json:"above,omitempty"   yaml:"above"`
	AtMost   *float64 `json:"at_most,omitempty" yaml:"at_most"`
}

// Validate returns an error for the first invalid field. A nil declaration is valid.
func (d *Declaration) Validate() error {
	switch {
	case d == nil:
		return nil
	case d.Does != "" && !isWord(d.Does, declaredVerbs):
		return fmt.Errorf("does is %.40q: it must be one of %s", d.Does, strings.ReplaceAll(declaredVerbs, " ", ", "))
	case len(d.Arguments) > declaredMax || len(d.Labels) > declaredMax:
		return fmt.Errorf("it has %d arguments and %d labels: at most %d of each are allowed",
			len(d.Arguments), len(d.Labels), declaredMax)
	}

	for _, name := range slices.Sorted(maps.Keys(d.Arguments)) {
		if name == "" || len(name) > argumentBytesMax {
			return fmt.Errorf("the argument %.40q needs a name of 1 to %d bytes", name, argumentBytesMax)
		}
		if kind := d.Arguments[name]; !isWord(kind, declaredArguments) {
			return fmt.Errorf("the argument %q is %.40q: it must be one of %s",
				name, kind, strings.ReplaceAll(declaredArguments, " ", ", "))
		}
	}

	var labels effect.Match
	if d.Label != "" {
		labels.Label = []string{d.Label}
	}

	notFinite := func(bound *float64) bool { return bound != nil && (math.IsNaN(*bound) || math.IsInf(*bound, 0)) }
	for i, l := range d.Labels {
		hasName := l.Argument != "" && len(l.Argument) <= argumentBytesMax
		hasBound := l.Above != nil || l.AtMost != nil
		if !hasName || !hasBound || notFinite(l.Above) || notFinite(l.AtMost) {
			return fmt.Errorf("labels[%d] needs an argument of 1 to %d bytes, and a number in at_most or above",
				i, argumentBytesMax)
		}
		labels.Label = append(labels.Label, l.Label)
	}

	return labels.Validate()
}
