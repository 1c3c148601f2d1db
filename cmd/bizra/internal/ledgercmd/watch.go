package ledgercmd

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/cmd/bizra/internal/option"
	"github.com/bizra/bizra/cmd/bizra/internal/target"
	"github.com/bizra/bizra/cmd/bizra/internal/terminal"
	"github.com/bizra/bizra/internal/usage"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
)

type watchOptions struct {
	target.Options

	from       int64
	generation string
	kind       []string
	limit      int
}

func newCmdWatch() *cobra.Command {
	opts := &watchOptions{}
	cmd := &cobra.Command{
		Use:   "watch",
		Short: "Stream a region's events in real time",
		Args:  cli.ExactArgs(),
		Long: `Print a line for each new entry, certificate and region alarm, and whenever the node loses or regains
contact with the other regions. With --json, events are printed exactly as the node sends them.

The command runs until interrupted. If the connection drops, it reconnects and resumes from the next
event. If the region is restored, it prints a notice and resumes from the first entry that may have
changed.`,
		Example: `  bizra ledger watch
  bizra ledger watch --from 0 --kind receipt --json`,
		RunE: opts.run,
	}

	opts.AddNodeFlag(cmd)
	cmd.Flags().Int64Var(&opts.from, "from", 0, "start at this entry index (default: only new events)")
	option.Restrict(cmd, "from", &opts.from, "must be 0 or greater", option.AtLeast[int64](0))
	cmd.Flags().StringVar(&opts.generation, "generation", "",
		"generation that --from refers to, as shown by --json (default: the current generation)")
	cmd.Flags().StringSliceVar(&opts.kind, "kind", nil,
		"print only these kinds of events: "+strings.Join(eventKinds(), ", ")+" (default: all)")
	cmd.Flags().IntVar(&opts.limit, "limit", 0, "stop after this many events (default: no limit)")
	option.Restrict(cmd, "limit", &opts.limit, "must not be negative", option.AtLeast(0))
	return cmd
}

func eventKinds() []string {
	return []string{wire.EventReceipt, wire.EventCertificate, wire.EventLocal, wire.EventAlarm}
}

func (opts *watchOptions) run(cmd *cobra.Command, _ []string) error {
	from := client.EventsFrom{Kinds: opts.kind, Generation: opts.generation}
	if option.IsGiven(cmd, "from") {
		from.Index = new(opts.from)
	}

	for _, k := range from.Kinds {
		if !slices.Contains(eventKinds(), k) {
			return usage.Errorf("invalid --kind %q: must be one of %s", k, strings.Join(eventKinds(), ", "))
		}
	}

	region, err := opts.Dial(cmd, target.SubmitRetriesMax)
	if err != nil {
		return err
	}

	out := cmd.OutOrStdout()
	seen := 0
	for event, err := range region.Events(cmd.Context(), from) {
		if err != nil {
			if cmd.Context().Err() != nil {
				return nil // the user pressed Ctrl-C
			}
			return err
		}

		if err := printEvent(out, &event, cli.WantsJSON(cmd)); err != nil {
			return err
		}

		seen++
		if seen == opts.limit {
			return nil
		}
	}

	return errors.New("the event stream ended unexpectedly")
}

func printEvent(out io.Writer, event *client.Event, raw bool) error {
	if raw {
		return terminal.NewJSONEncoder(out).Encode(event)
	}

	_, err := fmt.Fprintln(out, terminal.Escape(event.String()))
	return err
}
