// Package enum maps enumeration values to names. Ledger entries and the HTTP API contain these names, so they must
// never change.
package enum

import (
	"fmt"
	"math"
)

// Names are the names of an enumeration whose values count from 0.
type Names[T ~uint8] struct {
	Kind string   // for unknown values, such as tier(99)
	List []string // by value
}

// String returns the name of a value.
func (n *Names[T]) String(v T) string {
	if int(v) < len(n.List) {
		return n.List[v]
	}
	return fmt.Sprintf("%s(%d)", n.Kind, uint8(v))
}

// Parse returns the value with a name, or false.
func (n *Names[T]) Parse(name string) (v T, ok bool) {
	for _, known := range n.List {
		if known == name {
			return v, true
		}
		v++
	}
	return 0, false
}

// Read sets v to the value with a name. A name that only newer programs know becomes a value that no constant has.
func (n *Names[T]) Read(name []byte, v *T) error {
	parsed, ok := n.Parse(string(name))
	if !ok {
		parsed = math.MaxUint8
	}
	*v = parsed
	return nil
}
