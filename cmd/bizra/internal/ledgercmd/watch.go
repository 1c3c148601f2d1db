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
		Short: "Show what happens in a region, live",
		Args:  cli.ExactArgs(),
		Long: `watch prints a line for each new entry and each certificate, for alarms about regions, and when the
node loses or regains contact with the other regions. With --json, it prints the events as the node sends them.

It runs until you interrupt it. If the connection breaks, it connects again and continues with the next event. If the
region was restored, it says so, and continues with the first entry that may have changed.`,
		Example: `  bizra ledger watch
  bizra ledger watch --from 0 --kind receipt --json`,
		RunE: opts.run,
	}

	opts.AddNodeFlag(cmd)
	cmd.Flags().Int64Var(&opts.from, "from", 0, "start with the entry of this index (default: only new events)")
	option.Restrict(cmd, "from", &opts.from, "the first entry has index 0", option.AtLeast[int64](0))
	cmd.Flags().StringVar(&opts.generation, "generation", "",
		"the generation to which --from belongs, as --json prints it (default: the present one)")
	cmd.Flags().StringSliceVar(&opts.kind, "kind", nil,
		"print only these kinds: "+strings.Join(eventKinds(), ", ")+" (default: all)")
	cmd.Flags().IntVar(&opts.limit, "limit", 0, "stop after this many events (default: never)")
	option.Restrict(cmd, "limit", &opts.limit, "it must not be negative", option.AtLeast(0))
	return cmd
}

func eventKinds() []string {
	return []string{wire.EventReceipt, wire.EventCertificate, wire.EventLocal, wire.EventAlarm}
}

func (opts *watchOptions) run(cmd *cobra.Command, _ []string) error {
	from := client.EventsFrom{Kinds: opts.kind, Generation: opts.generation}
	if option.Given(cmd, "from") {
		from.Index = new(opts.from)
	}

	for _, k := range from.Kinds {
		if !slices.Contains(eventKinds(), k) {
			return usage.Errorf("--kind %q: it must be one of %s", k, strings.Join(eventKinds(), ", "))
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

	return errors.New("the stream of events ended")
}

func printEvent(out io.Writer, event *client.Event, raw bool) error {
	if raw {
		return terminal.NewJSONEncoder(out).Encode(event)
	}

	_, err := fmt.Fprintln(out, terminal.Escape(event.String()))
	return err
}
