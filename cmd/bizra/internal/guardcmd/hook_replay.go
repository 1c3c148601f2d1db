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
		Short: "Show how the guard decides about recorded events",
		Args:  cli.ExactArgs("a file of hook events, or - for standard input"),
		Long: `test reads hook events of agent CLIs, one JSON object a line, and prints a decision for each:

  {"id":"3","decision":"deny","rule":"home-or-system","effects":[…]}

A line is an event, or has the event in its member "event" and a name for it in "id". Its member "files" can bring
files, which are laid over the disk: {"package.json": "…"}. Their names are relative to the event's folder.

Prompts and results count for the later calls of their session. Such a call also gets "targets", and a "reason" if one
of them comes from outside text. A call that has a result counts as approved.

Nothing is recorded, no node is needed, and the folders of the events need not exist. If they do, the guard reads them
as the hook does. The hook denies an event that it cannot read. If no line is an event, the exit code is 1.`,
		Example: `  bizra hook test events.jsonl
  bizra hook test --constitution constitution.yaml - < events.jsonl`,
		RunE: opts.run,
	}

	cmd.Flags().StringVar(&opts.constitution, "constitution", "",
		"constitution to use (file; default: the built-in one)")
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

	unread, err := replayTo(out, cmd.ErrOrStderr(), policy.NewEvaluator(settings.PolicyOf(chosen)), in)
	if errors.Is(err, errNoEvents) {
		var text []byte
		if args[0] != "-" {
			text, _ = cli.ReadInput(cmd, args[0], constitution.DocumentBytesMax, "file", "") // only to say what it is
		}
		return userfile.ParseError(args[0], text, userfile.Events, fmt.Errorf("%s: %w", args[0], err))
	}

	if unread > problemsShown {
		cli.Note(cmd, "%d events cannot be read; the first %d are listed above", unread, problemsShown)
	}
	return err
}

var errNoEvents = errors.New("no line can be read")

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
