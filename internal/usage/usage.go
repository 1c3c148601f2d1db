// Package usage marks errors as usage errors, such as an invalid flag value, which cause the binaries to exit with code
// 2. The error message is unchanged.
package usage

import (
	"errors"
	"fmt"
)

type mistake struct{ error }

func (m mistake) Unwrap() error { return m.error }

// Errorf is [fmt.Errorf] for a mistake of the caller.
func Errorf(format string, args ...any) error { return mistake{fmt.Errorf(format, args...)} }

// Mark marks an error as a mistake of the caller. It returns nil for nil.
func Mark(err error) error {
	if err == nil {
		return nil
	}
	return mistake{err}
}

// Is reports whether an error is a mistake of the caller, or wraps one.
func Is(err error) bool {
	_, ok := errors.AsType[mistake](err)
	return ok
}
