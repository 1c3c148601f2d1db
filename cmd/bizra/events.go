package main

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
)

type eventsOptions struct {
	clientOptions

	from       int64
	generation string
	kind       []string
	limit      int
}

func newEventsCommand() *cobra.Command {
	opts := &eventsOptions{}
	cmd := &cobra.Command{
		Use:   "watch",
		Short: "Show what happens in a region, live",
		Args:  takes(),
		Long: `watch prints a line for each new entry and each certificate, for alarms about regions, and when the
node loses or regains contact with the other regions. With --json, it prints the events as the node sends them.

It runs until you interrupt it. If the connection breaks, it connects again and continues with the next event. If the
region was restored, it says so, and continues with the first entry that may have changed.`,
		Example: `  bizra ledger watch
  bizra ledger watch --from 0 --kind receipt --json`,
		RunE: opts.run,
	}

	opts.addNodeFlag(cmd)
	cmd.Flags().Int64Var(&opts.from, "from", 0, "start with the entry of this index (default: only new events)")
	restrict(cmd, "from", &opts.from, "the first entry has index 0", atLeast[int64](0))
	cmd.Flags().StringVar(&opts.generation, "generation", "",
		"the generation to which --from belongs, as --json prints it (default: the present one)")
	cmd.Flags().StringSliceVar(&opts.kind, "kind", nil,
		"print only these kinds: "+strings.Join(eventKinds(), ", ")+" (default: all)")
	cmd.Flags().IntVar(&opts.limit, "limit", 0, "stop after this many events (default: never)")
	restrict(cmd, "limit", &opts.limit, "it must not be negative", atLeast(0))
	return cmd
}

func eventKinds() []string {
	return []string{wire.EventReceipt, wire.EventCertificate, wire.EventLocal, wire.EventAlarm}
}

func (opts *eventsOptions) run(cmd *cobra.Command, _ []string) error {
	from := client.EventsFrom{Kinds: opts.kind, Generation: opts.generation}
	if isGiven(cmd, "from") {
		from.Index = new(opts.from)
	}

	for _, k := range from.Kinds {
		if !slices.Contains(eventKinds(), k) {
			return usagef("--kind %q: it must be one of %s", k, strings.Join(eventKinds(), ", "))
		}
	}

	region, err := opts.dial(cmd, submitRetriesMax)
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

		if err := printEvent(out, &event, asJSON(cmd)); err != nil {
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
		return newJSONEncoder(out).Encode(event)
	}

	var text string
	switch event.Kind {
	case wire.EventReceipt:
		r := event.Receipt
		text = fmt.Sprintf("%s %d  %s by %s: %s",
			r.RecordedAt(), event.Index, r.Action, r.AgentID, r.Name)
		if r.Session != "" {
			text += ", session " + r.Session
		}
		if r.State != "" {
			text += " is " + r.State
		}
	case wire.EventRestored:
		text = "RESTORED: " + event.Restored.String()
	case wire.EventCertificate:
		text = fmt.Sprintf("certificate of region %s: %d entries", event.Certificate.Region, event.Certificate.Size)
	case wire.EventLocal:
		text = "contact with other regions again"
		if event.Local.Local {
			text = "LOCAL ONLY: no contact with other regions; proofs are committed now and attested later"
		}
	case wire.EventAlarm:
		a := event.Alarm
		text = fmt.Sprintf("ALARM %s, region %s: %s", a.Kind, a.Region, a.Detail)
		if a.Over {
			text = fmt.Sprintf("alarm over: %s, region %s", a.Kind, a.Region)
		}
	}

	_, err := fmt.Fprintln(out, visible(text))
	return err
}
