package effect

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
)

// Limits on an effect's labels.
const (
	LabelBytesMax = 32
	LabelsMax     = 65 // all federation and region labels, plus a model tier or [Guessed]
)

// Labels is a set of labels, stored as sorted, space-separated names so that effects can be compared with ==. The zero
// value is the empty set, and a single name is a one-element set. Labels is encoded as a JSON array.
type Labels string

// Guessed is the label of an effect that the guard infers from a name, without evidence. A rule that would deny such an
// effect requires approval instead; see [Decide]. No constitution can define this label.
const Guessed Labels = "guessed"

// Undeclared is the label of [UnknownTool] if nobody has declared or recognized the tool, and it may change something.
// The guard sets it only under a constitution that lists it. To the state machine, it is a label like any other.
const Undeclared Labels = "undeclared"

// IsGuess reports whether the effect has the label [Guessed].
func (e Effect) IsGuess() bool {
	// Contains is a fast path: Has splits the labels, which allocates.
	return strings.Contains(string(e.Labels), string(Guessed)) && e.Labels.Has(string(Guessed))
}

// Without returns l with the given label removed.
func (l Labels) Without(label Labels) Labels {
	names := slices.DeleteFunc(l.Names(), func(name string) bool { return name == string(label) })
	return Labels(strings.Join(names, " "))
}

// ParseLabels converts a proof's list of label names to a set. It returns an error unless the names are valid, sorted,
// and unique.
func ParseLabels(names []string) (Labels, error) {
	if err := validateLabels(names); err != nil {
		return "", err
	}
	return Labels(strings.Join(names, " ")), nil
}

// validateLabels returns an error unless the names are valid, sorted and unique.
func validateLabels(names []string) error {
	for i, name := range names {
		if err := validateLabel(name); err != nil {
			return err
		}
		if i > 0 && names[i-1] >= name {
			return fmt.Errorf("label %q is out of order or duplicated: sort the labels", name)
		}
	}
	return nil
}

func validateLabel(name string) error {
	if name == "" || len(name) > LabelBytesMax || strings.Trim(name, "abcdefghijklmnopqrstuvwxyz0123456789-") != "" {
		return fmt.Errorf("invalid label %.40q: must be 1 to %d lowercase letters, digits or '-'",
			name, LabelBytesMax)
	}
	return nil
}

// Names returns the labels in alphabetical order.
func (l Labels) Names() []string {
	if l == "" {
		return nil
	}
	return strings.Split(string(l), " ")
}

// Has reports whether the set contains a label.
func (l Labels) Has(name string) bool { return slices.Contains(l.Names(), name) }

// Union returns the union of l and other.
func (l Labels) Union(other Labels) Labels {
	if other == "" || other == l {
		return l
	}

	names := append(l.Names(), other.Names()...)
	slices.Sort(names)
	return Labels(strings.Join(slices.Compact(names), " "))
}

// String returns the labels as a comma-separated list, such as "billing, production".
func (l Labels) String() string { return strings.ReplaceAll(string(l), " ", ", ") }

// MarshalJSON encodes l as an array of names.
func (l Labels) MarshalJSON() ([]byte, error) {
	return json.Marshal(append([]string{}, l.Names()...)) // [] instead of null for the empty set
}

// UnmarshalJSON decodes an array of names in any order.
func (l *Labels) UnmarshalJSON(data []byte) (err error) {
	var names []string
	if err := json.Unmarshal(data, &names); err != nil {
		return fmt.Errorf("read labels: %w", err)
	}

	slices.Sort(names)
	*l, err = ParseLabels(slices.Compact(names))
	return err
}

// LabelsOf returns the labels of all effects.
func LabelsOf(effects []Effect) Labels {
	var all Labels
	for _, e := range effects {
		all = all.Union(e.Labels)
	}
	return all
}
