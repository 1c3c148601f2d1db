package guardcmd

import (
	"bufio"
	"errors"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/agent/hook"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/cmd/bizra/internal/rulefile"
	"github.com/bizra/bizra/cmd/bizra/internal/terminal"
	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/internal/usertext"
	"github.com/bizra/bizra/storage/userfile"
)

const (
	problemsShown = 10   // lines that cannot be read
	unreadMax     = 1000 // lines that cannot be read at the beginning of a file
)

type hookTestOptions struct {
	constitution string
}

func newCmdHookTest() *cobra.Command {
	opts := &hookTestOptions{}
	cmd := &cobra.Command{
		Use:   "test FILE",
		Short: "Test the guard against recorded hook events",
		Args:  cli.ExactArgs("a file of hook events, or - for standard input"),
		Long: `Read agent CLI hook events, one JSON object per line, and print the decision for each:

  {"id":"3","decision":"deny","rule":"home-or-system","effects":[…]}

Each line is either an event, or an object with the event in "event" and a label in "id". An
optional "files" field overlays files on the file system, as in {"package.json": "…"}. Paths are
relative to the event's working directory.

Prompts and results affect later calls in the same session. The output for those calls includes
"targets", plus a "reason" if a target came from untrusted input. A call that has a result is
treated as approved.

Nothing is recorded, and no node is required. The events' directories don't have to exist; if they
do, the guard reads them as the hook would. Malformed events are denied. The exit code is 1 if the
input contains no valid events.`,
		Example: `  bizra hook test events.jsonl
  bizra hook test --constitution constitution.yaml - < events.jsonl`,
		RunE: opts.run,
	}

	cmd.Flags().StringVar(&opts.constitution, "constitution", "",
		"path to a constitution (default: the built-in constitution)")
	return cmd
}

func (opts *hookTestOptions) run(cmd *cobra.Command, args []string) (err error) {
	chosen := rulefile.DefaultConstitution()
	if opts.constitution != "" {
		if chosen, err = rulefile.ReadConstitution(cmd, opts.constitution); err != nil {
			return err
		}
	}

	in, err := cli.OpenInput(cmd, args[0])
	if err != nil {
		return err
	}
	defer in.Close()

	out := bufio.NewWriter(cmd.OutOrStdout())
	defer func() { err = errors.Join(err, out.Flush()) }()

	evaluator := policy.NewEvaluator(settings.PolicyOf(chosen))
	unread, err := replayTo(out, cmd.ErrOrStderr(), evaluator, usertext.NewReader(in))
	if errors.Is(err, errNoEvents) {
		var text []byte
		if args[0] != "-" {
			text, _ = cli.ReadInput(cmd, args[0], constitution.DocumentBytesMax, "file", "") // only to say what it is
		}
		return userfile.ParseError(args[0], text, userfile.Events, fmt.Errorf("%s: %w", args[0], err))
	}

	if unread > problemsShown {
		cli.Note(cmd, "%d events could not be parsed; the first %d are listed above", unread, problemsShown)
	}
	return err
}

var errNoEvents = errors.New("no valid events found")

// replayTo prints the decision for each event. It returns errNoEvents if it can read no event, and then prints nothing.
func replayTo(out, errOut io.Writer, j *policy.Evaluator, in io.Reader) (unread int, err error) {
	enc := terminal.NewJSONEncoder(out)
	write := func(r hook.Replayed) error {
		if r.Problem != "" {
			unread++
			if unread <= problemsShown {
				fmt.Fprintf(errOut, "event %s: %s\n", r.ID, r.Problem)
			}
		}
		return enc.Encode(r)
	}

	// Lines are held back until the first event, because the input may be another kind of file.
	var held []hook.Replayed
	found := false
	err = hook.Replay(j, in, func(r hook.Replayed) error {
		held = append(held, r)
		found = found || r.Problem == ""
		if !found {
			if len(held) > unreadMax {
				return errNoEvents
			}
			return nil
		}

		for _, line := range held {
			if err := write(line); err != nil {
				return err
			}
		}
		held = held[:0]
		return nil
	})

	if !found && len(held) > 0 {
		err = fmt.Errorf("%w: %s", errNoEvents, held[0].Problem)
	}
	return unread, err
}
