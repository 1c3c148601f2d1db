package main

import (
	"cmp"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/bizra/bizra/internal/format"
)

// Each command binds its flags to the fields of a struct, such as backupOptions, and runs as a method of that struct.
// Flags that several commands share have a struct of their own, such as clientOptions, which the others embed.

// valuesOf returns the values of a repeatable flag, or the only value of another flag.
func valuesOf(f *pflag.Flag) []string {
	if list, ok := f.Value.(pflag.SliceValue); ok {
		return list.GetSlice()
	}
	return []string{f.Value.String()}
}

// must returns the result of a call that fails only because of a bug.
func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// isGiven reports whether a flag is on the command line, even if its value is empty or the default. It panics if the
// command has no such flag.
func isGiven(cmd *cobra.Command, name string) bool { return cmd.Flag(name).Changed }

// checkFirst adds a check of the command line. The checks run in this order before the command does.
func checkFirst(c *cobra.Command, check func() error) {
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

// restrict refuses a command line that sets a flag to a value that is not valid. rule tells the user what is valid.
func restrict[T any](c *cobra.Command, name string, value *T, rule string, valid func(T) bool) {
	checkFirst(c, func() error {
		if !c.Flags().Changed(name) || valid(*value) {
			return nil
		}
		if text, isText := any(*value).(string); isText {
			return usagef("--%s %q: %s", name, text, rule)
		}
		return usagef("--%s %v: %s", name, *value, rule)
	})
}

func between[T cmp.Ordered](least, most T) func(T) bool {
	return func(v T) bool { return least <= v && v <= most }
}

func atLeast[T cmp.Ordered](least T) func(T) bool { return func(v T) bool { return least <= v } }

func oneOf[T comparable](values ...T) func(T) bool {
	return func(v T) bool { return slices.Contains(values, v) }
}

// neededFlag declares a flag without which the command cannot run. what tells the user what to give.
func neededFlag(c *cobra.Command, value *string, name, usage, what string) {
	c.Flags().StringVar(value, name, "", usage)
	checkFirst(c, func() error { return need(name, *value, what) })
}

// need returns a usage error if the value of a required flag is empty. what tells the user what to give.
func need(name, value, what string) error {
	if value == "" {
		return usagef("--%s is missing: %s", name, what)
	}
	return nil
}

// widenValues lets the durations of a command and those below it take days, and the lists commas.
func widenValues(c *cobra.Command) {
	c.Flags().VisitAll(widenValue)
	for _, below := range c.Commands() {
		widenValues(below)
	}
}

func widenValue(f *pflag.Flag) {
	// A single value of these flags may contain commas.
	keepsCommas := slices.Contains([]string{"header", "oidc-role", "cosigner", "agent", "approver-agent"}, f.Name)

	switch {
	case f.Value.Type() == "duration":
		f.Value = durationValue{f.Value}
	case f.Value.Type() == "stringArray" && !keepsCommas:
		list, _ := f.Value.(pflag.SliceValue)
		f.Value = listValue{f.Value, list}
	default:
		return
	}

	// The help hides these empty defaults only for pflag's own types.
	if f.DefValue == "0s" || f.DefValue == "[]" {
		f.DefValue = ""
	}
}

type durationValue struct{ pflag.Value }

func (v durationValue) Set(text string) error {
	d, err := format.ParseDuration(text)
	if err != nil {
		return err
	}
	return v.Value.Set(d.String())
}

// listValue differs from pflag's StringSlice in that it keeps an empty value. So an unset variable in a script is
// noticed.
type listValue struct {
	pflag.Value
	pflag.SliceValue
}

func (listValue) Type() string { return "strings" }

func (v listValue) Set(text string) error {
	for part := range strings.SplitSeq(text, ",") {
		_ = v.Value.Set(part) // any text is valid
	}
	return nil
}

// refuseEmptyTrust makes a command and those below it refuse an empty value for an option that says what to trust. An
// unset variable in a script would otherwise switch the check off.
func refuseEmptyTrust(c *cobra.Command) {
	for _, name := range []string{"federation", "digest", "pin"} {
		if f := c.Flags().Lookup(name); f != nil {
			checkFirst(c, func() error {
				if f.Changed && f.Value.String() == "" {
					return usagef("--%s is empty, so nothing would be checked: give it a value", name)
				}
				return nil
			})
		}
	}
	for _, below := range c.Commands() {
		refuseEmptyTrust(below)
	}
}
