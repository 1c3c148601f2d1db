package effect

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
)

// Limits of an effect's labels.
const (
	LabelBytesMax = 32
	LabelsMax     = 65 // all labels of a federation and of a region, and the tier of a model or [Guessed]
)

// Labels is a set of labels. It holds their names in alphabetical order with a space between them, so that effects can
// be compared with ==. The zero value is the empty set, and a single name is a set of one. In JSON it is an array.
type Labels string

// Guessed is the label of an effect that the guard infers from a name, without evidence. A rule that would deny such an
// effect requires approval instead; see [Decide]. No constitution can define this label.
const Guessed Labels = "guessed"

// IsGuess reports whether the effect has the label [Guessed].
func (e Effect) IsGuess() bool {
	return strings.Contains(string(e.Labels), string(Guessed)) && e.Labels.Has(string(Guessed))
}

// Without returns the set without one label.
func (l Labels) Without(label Labels) Labels {
	names := slices.DeleteFunc(l.Names(), func(name string) bool { return name == string(label) })
	return Labels(strings.Join(names, " "))
}

// ParseLabels returns the set for a list as a proof has it. It fails unless the names are valid, sorted and distinct.
func ParseLabels(names []string) (Labels, error) {
	if err := validateLabels(names); err != nil {
		return "", err
	}
	return Labels(strings.Join(names, " ")), nil
}

func validateLabels(names []string) error {
	for i, name := range names {
		if err := validateLabel(name); err != nil {
			return err
		}
		if i > 0 && names[i-1] >= name {
			return fmt.Errorf("label %q is out of order or repeated: sort the labels", name)
		}
	}
	return nil
}

func validateLabel(name string) error {
	if name == "" || len(name) > LabelBytesMax || strings.Trim(name, "abcdefghijklmnopqrstuvwxyz0123456789-") != "" {
		return fmt.Errorf("label is %.40q: it must have 1 to %d lower-case letters, digits and '-'",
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

// Union returns the labels of both sets.
func (l Labels) Union(other Labels) Labels {
	if other == "" || other == l {
		return l
	}

	names := append(l.Names(), other.Names()...)
	slices.Sort(names)
	return Labels(strings.Join(slices.Compact(names), " "))
}

// String lists the labels for people: "billing, production".
func (l Labels) String() string { return strings.ReplaceAll(string(l), " ", ", ") }

// MarshalJSON writes an array of names.
func (l Labels) MarshalJSON() ([]byte, error) {
	return json.Marshal(append([]string{}, l.Names()...))
}

// UnmarshalJSON reads an array of names in any order.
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
