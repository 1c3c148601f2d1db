// Package cli handles command arguments, output, prompts and input files.
//
// [Show] writes results to standard output as text or JSON, and [Note] writes everything else to standard error. All
// I/O uses the cobra command's streams, so tests can run commands in process. Node connections are handled by package
// target.
package cli

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/bizra/bizra/cmd/bizra/internal/suggest"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/internal/usage"
)

// Group returns a command that only has subcommands.
func Group(use, short, long, example string, subs ...*cobra.Command) *cobra.Command {
	c := &cobra.Command{
		Use:     use,
		Short:   short,
		Long:    long,
		Example: example,
		Args: func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 {
				return nil
			}
			return usage.Errorf("unknown command %[2]q for "+
				"%[1]q%[3]s", cmd.CommandPath(), args[0], suggest.Alternative(cmd, args))
		},
		RunE: func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}

	c.SuggestionsMinimumDistance = 2
	c.AddCommand(subs...)
	return c
}

// ExactArgs requires exactly these arguments.
func ExactArgs(names ...string) cobra.PositionalArgs {
	return func(_ *cobra.Command, args []string) error {
		switch {
		case len(args) == len(names):
			return nil
		case len(args) < len(names):
			return usage.Errorf("missing argument: specify %s", format.List(names[len(args):]))
		case len(names) == 0:
			return usage.Errorf("this command accepts no arguments, but got %q", args[0])
		default:
			return usage.Errorf("too many arguments: specify only %s", format.List(names))
		}
	}
}

// OptionalArg allows one optional argument.
func OptionalArg(name string) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if len(args) == 0 {
			return nil
		}
		return ExactArgs(name)(cmd, args)
	}
}

// ErrDenied is wrapped by errors about a denied proof.
var ErrDenied = errors.New("denied")

// ErrHeld is an [ErrDenied] for a call that requires approval.
var ErrHeld error = heldError{}

type heldError struct{}

func (heldError) Error() string { return "held" }

func (heldError) Unwrap() error { return ErrDenied }

// ErrDeniedSilently is an [ErrDenied] that is not printed, because the command has printed the details already.
var ErrDeniedSilently = fmt.Errorf("%w by the rules", ErrDenied)

// Version returns the version of the program.
func Version(cmd *cobra.Command) string { return cmd.Root().Version }

// UserAgent returns the User-Agent of the program's HTTP requests.
func UserAgent(cmd *cobra.Command) string { return "bizra/" + Version(cmd) }

// WithTimeout returns a context with a time limit for a command that waits.
func WithTimeout(cmd *cobra.Command, limit time.Duration) (context.Context, context.CancelFunc) {
	return context.WithTimeoutCause(cmd.Context(), limit, fmt.Errorf("timed out after %v", limit))
}

// Must returns the result of a call that fails only because of a bug.
func Must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// exclusiveAnnotation is where [cobra.Command.MarkFlagsMutuallyExclusive] stores a flag's groups, each as names that
// are separated by spaces.
const exclusiveAnnotation = "cobra_annotation_mutually_exclusive"

// CheckExclusiveFlags returns a usage error if the command line has flags that exclude each other. Cobra checks that
// too, but its error is hard to read and has no type.
func CheckExclusiveFlags(cmd *cobra.Command) (err error) {
	cmd.Flags().Visit(func(flag *pflag.Flag) {
		for _, group := range flag.Annotations[exclusiveAnnotation] {
			for other := range strings.FieldsSeq(group) {
				if err == nil && other != flag.Name && cmd.Flags().Changed(other) {
					err = usage.Errorf("--%s cannot be combined with --%s", flag.Name, other)
				}
			}
		}
	})
	return err
}
