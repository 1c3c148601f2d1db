// Package option declares and validates flags, and defines the flags shared by command groups so their names and types
// stay consistent.
//
// Each command binds its flags to the fields of a struct, such as backupOptions, and runs as a method of that struct. A
// validation failure is a usage error, and is reported before the command runs.
package option

import (
	"cmp"
	"slices"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/bizra/bizra/internal/usage"
)

// Values returns the values of a repeatable flag, or the only value of another flag.
func Values(f *pflag.Flag) []string {
	if list, ok := f.Value.(pflag.SliceValue); ok {
		return list.GetSlice()
	}
	return []string{f.Value.String()}
}

// IsGiven reports whether a flag is on the command line, even if its value is empty or the default. It panics if the
// command has no such flag.
func IsGiven(cmd *cobra.Command, name string) bool { return cmd.Flag(name).Changed }

// AddCheck adds a check of the command line. The checks run in this order before the command does.
func AddCheck(c *cobra.Command, check func() error) {
	earlier := c.PreRunE
	c.PreRunE = func(cmd *cobra.Command, args []string) error {
		if earlier != nil {
			if err := earlier(cmd, args); err != nil {
				return err
			}
		}
		return check()
	}
}

// Restrict refuses a command line that sets a flag to a value that is not valid. rule tells the user what is valid.
func Restrict[T any](c *cobra.Command, name string, value *T, rule string, valid func(T) bool) {
	AddCheck(c, func() error {
		if !c.Flags().Changed(name) || valid(*value) {
			return nil
		}
		if text, isText := any(*value).(string); isText {
			return usage.Errorf("invalid --%s %q: %s", name, text, rule)
		}
		return usage.Errorf("invalid --%s %v: %s", name, *value, rule)
	})
}

// Between returns a test for [Restrict] that accepts least, most and all values between them.
func Between[T cmp.Ordered](least, most T) func(T) bool {
	return func(v T) bool { return least <= v && v <= most }
}

// AtLeast returns a test for [Restrict] that accepts least and all values above it.
func AtLeast[T cmp.Ordered](least T) func(T) bool { return func(v T) bool { return least <= v } }

// OneOf returns a test for [Restrict] that accepts only these values.
func OneOf[T comparable](values ...T) func(T) bool {
	return func(v T) bool { return slices.Contains(values, v) }
}

// AddRequired declares a flag without which the command cannot run. what tells the user what to give.
func AddRequired(c *cobra.Command, value *string, name, usage, what string) {
	c.Flags().StringVar(value, name, "", usage)
	AddCheck(c, func() error { return Require(name, *value, what) })
}

// Require returns a usage error if the value of a required flag is empty. what tells the user what to give.
func Require(name, value, what string) error {
	if value == "" {
		return usage.Errorf("--%s is required: %s", name, what)
	}
	return nil
}
