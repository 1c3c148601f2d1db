package cli

import (
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/cmd/bizra/internal/terminal"
)

// JSONFlag is the name of the root's flag that every command inherits.
const JSONFlag = "json"

// WantsJSON reports whether the command line has --json.
func WantsJSON(cmd *cobra.Command) bool {
	on, _ := cmd.Flags().GetBool(JSONFlag) // false if the command line was never parsed
	return on
}

// Show prints v as JSON if there is --json, otherwise the output of text. Tabs in the text separate columns.
func Show(cmd *cobra.Command, v any, text func(w io.Writer)) error {
	if WantsJSON(cmd) {
		return terminal.NewJSONEncoder(cmd.OutOrStdout()).Encode(v)
	}
	var b strings.Builder
	text(&b)
	_, err := io.WriteString(cmd.OutOrStdout(), terminal.Layout(b.String(), terminal.Width(cmd.OutOrStdout())))
	return err
}

// Showf is [Show] with a format instead of a function.
func Showf(cmd *cobra.Command, v any, format string, args ...any) error {
	return Show(cmd, v, func(w io.Writer) { fmt.Fprintf(w, format, args...) })
}

// Note prints a remark to standard error.
func Note(cmd *cobra.Command, format string, args ...any) {
	fmt.Fprintln(cmd.ErrOrStderr(), terminal.Fold(fmt.Sprintf(format, args...), terminal.Width(cmd.ErrOrStderr())))
}

// Remark is [Note], except with --json.
func Remark(cmd *cobra.Command, format string, args ...any) {
	if !WantsJSON(cmd) {
		Note(cmd, format, args...)
	}
}

// Noter returns [Note] as a callback for a library.
func Noter(cmd *cobra.Command) func(format string, args ...any) {
	return func(format string, args ...any) { Note(cmd, format, args...) }
}

// OrZero returns an optional number of a receipt, or 0 if it is missing.
func OrZero(number *int64) int64 {
	if number == nil {
		return 0
	}
	return *number
}
