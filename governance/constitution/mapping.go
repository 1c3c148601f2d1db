package constitution

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// mapping reads the fields of a YAML mapping or JSON object, and records problems in r. A method that stores into a
// destination does nothing if its field is missing, so the destination keeps its default.
type mapping struct {
	r    *reader
	n    *node
	path string
}

// asMapping returns n as a [mapping]. It returns nil if n is nil, or records a problem and returns nil if n is of
// another kind. If known lists any names, it reports all other fields as unknown.
func (r *reader) asMapping(n *node, path string, known ...string) *mapping {
	if n == nil {
		return nil
	}

	m := &mapping{r, n, path}
	switch {
	case n.kind != mapNode && len(known) == 0:
		r.addProblem(n, path, "must be a mapping, not %s", n.describe())
		return nil
	case n.kind != mapNode:
		r.addProblem(n, path, "must be a mapping with the fields %s, not %s", strings.Join(known, ", "), n.describe())
		return nil
	case len(known) == 0:
		return m
	}

	for _, name := range n.keys {
		if !slices.Contains(known, name.text) {
			r.addProblem(name, m.fieldPath(truncate(name.text)), "unknown field: valid fields are %s",
				strings.Join(known, ", "))
		}
	}

	return m
}

// asSequence returns the elements of n, or nil if n is nil. It records a problem and returns nil unless n is a sequence
// of at most countMax elements.
func (r *reader) asSequence(n *node, path string, countMax int) []*node {
	if n == nil {
		return nil
	}
	if n.kind != listNode {
		r.addProblem(n, path, "must be a sequence, not %s", n.describe())
		return nil
	}
	if len(n.values) > countMax {
		r.addProblem(n.values[countMax], path, "has %d elements, but the limit is %d", len(n.values), countMax)
		return nil
	}
	return n.values
}

// fieldPath returns the dotted path of the named field, for a [Problem].
func (m *mapping) fieldPath(name string) string {
	if m.path == "" {
		return name
	}
	return m.path + "." + name
}

// get returns the value of the named field, or nil if it is missing.
func (m *mapping) get(name string) *node {
	for i, n := range m.n.keys {
		if n.text == name {
			return m.n.values[i]
		}
	}
	return nil
}

// requireFields records a problem for each named field that is missing. It returns the value of names[0], or nil.
func (m *mapping) requireFields(names ...string) (first *node) {
	for _, name := range names {
		if m.get(name) == nil {
			m.r.addProblem(m.n, m.fieldPath(name), "is required")
		}
	}
	return m.get(names[0])
}

// readString reads an optional field that must be a non-blank string of at most bytesMax bytes.
func (m *mapping) readString(name string, to *string, bytesMax int) {
	if n := m.get(name); n != nil {
		m.r.readStringNode(n, m.fieldPath(name), to, bytesMax)
	}
}

// readStringNode stores n in to if it is a non-blank scalar of at most bytesMax bytes, and records a problem otherwise.
func (r *reader) readStringNode(n *node, path string, to *string, bytesMax int) {
	switch {
	case n.kind == mapNode || n.kind == listNode:
		r.addProblem(n, path, "must be a string, not %s", n.describe())
	case trimASCIISpace(n.text) == "":
		r.addProblem(n, path, "is empty")
	case len(n.text) > bytesMax:
		r.addProblem(n, path, "is %d bytes, but the limit is %d", len(n.text), bytesMax)
	default:
		*to = n.text
	}
}

// trimASCIISpace removes leading and trailing ASCII whitespace. Unicode's definition of whitespace can change with a Go
// release, and regions must agree on which documents are valid.
func trimASCIISpace(text string) string { return strings.Trim(text, " \t\n\v\f\r") }

// readStringSet reads an optional field that is either one string or a non-empty list of distinct strings. It returns
// them sorted, because their order has no meaning.
func (m *mapping) readStringSet(name string, countMax, bytesMax int) []string {
	n := m.get(name)
	if n == nil {
		return nil
	}
	if n.kind != listNode {
		var value string
		m.readString(name, &value, bytesMax)
		if value == "" {
			return nil
		}
		return []string{value}
	}

	if len(n.values) == 0 {
		m.r.addProblem(n, m.fieldPath(name), "is empty: add a value, or omit the field")
	}

	values := make([]string, 0, len(n.values))
	seen := map[string]bool{}
	for i, v := range m.r.asSequence(n, m.fieldPath(name), countMax) {
		path := fmt.Sprintf("%s[%d]", m.fieldPath(name), i)
		var value string
		m.r.readStringNode(v, path, &value, bytesMax)
		if seen[value] {
			m.r.addProblem(v, path, "is listed twice")
		}
		seen[value] = true
		values = append(values, value)
	}

	slices.Sort(values)
	return values
}

// readInt reads an optional integer from low to high, inclusive. It may contain underscores, as in 2_000_000.
func (m *mapping) readInt(name string, to *int64, low, high int64) {
	n := m.get(name)
	if n == nil {
		return
	}

	v, err := strconv.ParseInt(strings.ReplaceAll(n.text, "_", ""), 10, 64)
	if n.kind != scalarNode || err != nil {
		m.r.addProblem(n, m.fieldPath(name), "must be an integer, not %s", n.describe())
		return
	}
	if v < low || v > high {
		m.r.addProblem(n, m.fieldPath(name), "is %d, but must be from %d to %d", v, low, high)
		return
	}
	*to = v
}

var floatPattern = regexp.MustCompile(`^-?[0-9]+(\.[0-9]+)?([eE][-+]?[0-9]+)?$`)

// readFloat reads an optional decimal number from 0 to high, inclusive.
func (m *mapping) readFloat(name string, to *float64, high float64) {
	n := m.get(name)
	if n == nil {
		return
	}

	v, err := strconv.ParseFloat(n.text, 64)

	// ParseFloat alone would also accept NaN, infinities and hexadecimal notation.
	if n.kind != scalarNode || err != nil || !floatPattern.MatchString(n.text) {
		m.r.addProblem(n, m.fieldPath(name), "must be a number, not %s", n.describe())
		return
	}
	if !(v >= 0 && v <= high) {
		m.r.addProblem(n, m.fieldPath(name), "is %s, but must be from 0 to %v", n.text, high)
		return
	}
	*to = v + 0 // normalize -0, which has a different canonical form
}

// readTrueOnlyFlag reads an optional selector of a rule, such as "whole", whose only valid value is true. A selector
// that is false is the same as an absent one and matches every call, which its author would not expect.
func (m *mapping) readTrueOnlyFlag(name string, to *bool) {
	n := m.get(name)
	if n == nil {
		return
	}
	*to = n.kind == scalarNode && n.text == "true"
	if !*to {
		m.r.addProblem(n, m.fieldPath(name), "must be true, not %s: omit the field to match both", n.describe())
	}
}

// readBool reads an optional field that must be an unquoted true or false.
func (m *mapping) readBool(name string, to *bool) {
	n := m.get(name)
	if n == nil {
		return
	}

	isBool := n.text == "true" || n.text == "false"
	if n.kind != scalarNode || !isBool {
		m.r.addProblem(n, m.fieldPath(name), "must be true or false, not %s", n.describe())
		return
	}
	*to = n.text == "true"
}
