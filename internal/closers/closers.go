// Package closers closes a group of resources in reverse order of opening.
package closers

import (
	"errors"
	"slices"
)

// List has Close functions, in the order in which their parts were opened.
type List []func() error

// Add appends the Close function of a part.
func (l *List) Add(f func() error) { *l = append(*l, f) }

// Close calls each function once, the last one first.
func (l *List) Close() (err error) {
	for _, f := range slices.Backward(*l) {
		err = errors.Join(err, f())
	}
	*l = nil
	return err
}
