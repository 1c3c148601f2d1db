package cli

import (
	"io"
	"log/slog"
	"os/signal"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/internal/asynclog"
)

// NewLogger returns a logger for standard error. It never blocks, and the program continues if nobody reads the log any
// more. From now on, all output to standard error passes through the same queue, until [FlushLog].
func NewLogger(cmd *cobra.Command, level slog.Leveler) *slog.Logger {
	signal.Ignore(syscall.SIGPIPE)
	out := asynclog.New(cmd.ErrOrStderr())
	cmd.Root().SetErr(out)
	return slog.New(slog.NewTextHandler(out, &slog.HandlerOptions{Level: level}))
}

// FlushLog writes the rest of a log from [NewLogger].
func FlushLog(errOut io.Writer) {
	if w, ok := errOut.(*asynclog.Writer); ok {
		_ = w.Close() // an error cannot be reported, because nobody reads the log
	}
}
