package root

import (
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/bizra/bizra/cmd/bizra/internal/option"
	"github.com/bizra/bizra/internal/flagvalue"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/internal/usage"
)

// widenValues lets the durations of a command and those below it take days, and the lists commas.
func widenValues(c *cobra.Command) {
	c.Flags().VisitAll(widenValue)
	for _, below := range c.Commands() {
		widenValues(below)
	}
}

func widenValue(f *pflag.Flag) {
	// A single value of these flags may contain commas.
	keepsCommas := slices.Contains([]string{"header", "oidc-role", "cosigner"}, f.Name)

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

// cleanValues makes every command clean its flags and arguments, before anything else reads them.
func cleanValues(root *cobra.Command) {
	next := root.PersistentPreRunE
	root.PersistentPreRunE = func(cmd *cobra.Command, args []string) error {
		if err := flagvalue.CleanCommandLine(cmd.Use, cmd.Flags(), args); err != nil {
			return usage.Mark(err)
		}
		return next(cmd, args)
	}
}

// refuseEmptyTrust makes a command and those below it refuse an empty value for an option that says what to trust, or
// whose rules apply. An unset variable in a script would otherwise switch the check off, or select the default rules.
func refuseEmptyTrust(c *cobra.Command) {
	refuse := func(advice string, names ...string) {
		for _, name := range names {
			if f := c.Flags().Lookup(name); f != nil {
				option.AddCheck(c, func() error {
					if f.Changed && f.Value.String() == "" {
						return usage.Errorf("--%s is empty%s", name, advice)
					}
					return nil
				})
			}
		}
	}
	refuse(", so nothing would be checked: specify a value", "federation", "digest", "pin")
	refuse(": specify a path, or omit the flag", "constitution", "cases", "data-dir")

	for _, below := range c.Commands() {
		refuseEmptyTrust(below)
	}
}
