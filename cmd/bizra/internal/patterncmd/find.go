package patterncmd

import (
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/cmd/bizra/internal/signing"
	"github.com/bizra/bizra/cmd/bizra/internal/target"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/protocol/pattern"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/operate"
)

type findOptions struct {
	signing.AgentOptions

	watch bool
}

func newCmdFind() *cobra.Command {
	opts := &findOptions{}
	cmd := &cobra.Command{
		Use:   "find",
		Short: "Find and publish passages common to injection reports",
		Args:  cli.ExactArgs(),
		Long: `Search the region's prompt injection reports for passages of at least 12 words that were reported from
four sessions and by two owners. This requires the reader role. With --key or --watch, the passages'
fingerprints are published to all regions. Their text is never published.

A passage triggers approval requests only if the constitution lists the publishing key under finders.
Otherwise, it only produces a warning. A published passage is active for one day. --watch republishes it
hourly until seven days after its last report.

Patterns match only copied text, so an attacker can evade them by rewording it.`,
		Example: `  bizra pattern find                             # search without publishing
  bizra keygen --out finder.key
  bizra access register --owner security finder=finder.key
  bizra pattern find --watch --key finder.key    # with a reader's token in $BIZRA_TOKEN`,
		RunE: opts.run,
	}

	opts.AddNodeFlag(cmd)
	opts.AddSignerFlags(cmd)
	signing.HideClaims(cmd)
	cmd.Flags().BoolVar(&opts.watch, "watch", false, "search again after each new report, until interrupted")
	return cmd
}

func (opts *findOptions) run(cmd *cobra.Command, _ []string) error {
	search, err := opts.newFinder(cmd)
	if err != nil {
		return err
	}

	result, err := search.RunRound(cmd.Context())
	if err == nil {
		err = showFound(cmd, result)
	}
	if err != nil || !opts.watch {
		return err
	}

	search.Watch(cmd.Context(), func(result operate.FinderResult, err error) {
		if err == nil {
			err = showFound(cmd, result)
		}
		if err != nil {
			cli.Note(cmd, "bizra: %v; retrying", err)
		}
	})
	return nil
}

func (opts *findOptions) newFinder(cmd *cobra.Command) (*operate.PassageFinder, error) {
	if err := opts.RequireKey(cmd, "specify the publishing agent's key file"); err != nil && opts.watch {
		return nil, err
	}
	signer, err := opts.Signer()
	if err != nil {
		return nil, err
	}
	region, err := opts.Dial(cmd, target.SubmitRetriesMax)
	if err != nil {
		return nil, err
	}
	if signer.Key == nil && !opts.watch {
		return &operate.PassageFinder{Region: region}, nil
	}

	if signer, err = signing.CompleteSender(cmd, region, signer); err != nil {
		return nil, err
	}
	named, err := namedFinders(cmd, region)
	if key := fmt.Sprintf("%x", signer.Key.Public()); err == nil && !slices.Contains(named, key) {
		cli.Note(cmd, "Passages published with this key only produce warnings. To require approval, add the "+
			"following to the constitution and run `bizra constitution apply FILE`:\n  finders: [%q]", key)
	}
	return &operate.PassageFinder{Region: region, Sender: signer}, err
}

// namedFinders returns the keys whose passages cause questions.
func namedFinders(cmd *cobra.Command, region *client.Client) ([]string, error) {
	policy, err := region.Policy(cmd.Context())
	if err != nil {
		return nil, err
	}
	law, _, err := operate.ParseLayers(policy)
	if err != nil {
		return nil, err
	}
	return law.Finders, nil
}

func showFound(cmd *cobra.Command, result operate.FinderResult) error {
	return cli.Show(cmd, result, func(w io.Writer) {
		reports := format.Count(result.Reports, "report", "reports")
		if len(result.Passages) == 0 {
			fmt.Fprintf(w, "Searched %s. No recent passage of %d words was reported from %d sessions and by %d "+
				"owners.\n",
				reports, pattern.WordsMin, pattern.SessionsMin, pattern.OwnersMin)
			return
		}

		fmt.Fprintln(w, "NAME\tWORDS\tREPORTS\tOWNERS")
		for _, passage := range result.Passages {
			fmt.Fprintf(w, "%s\t%d\t%d\t%d\n", passage.Name, passage.Words, passage.Reports, passage.Owners)
		}
		fmt.Fprintf(w, "Searched %s and published %s.\n", reports,
			format.Count(result.Published, "passage", "passages"))
	})
}

// effectOfPassage says what happens after a session has read a passage.
func effectOfPassage(row outcome.Pattern, finders []string) string {
	switch known := pattern.Select([]outcome.Pattern{row}, finders, time.Now().UnixMilli()); {
	case len(known) == 0:
		return "not in use"
	case known[0].Asks:
		return "asks"
	default:
		return "only warns"
	}
}

func printPassages(w io.Writer, rows []outcome.Pattern, finders []string) {
	fmt.Fprintln(w, "NAME\tFOUND BY\tREPORTS\tEFFECT")
	for _, row := range rows {
		author := row.From
		reports := "-"
		if row.Digest != "" {
			author = row.Region + "." + row.Agent
			reports = fmt.Sprint(row.Observations)
		}
		fmt.Fprintf(w, "%s\t%s\t%s\t%s\n", oneLine(row.Name), oneLine(author), reports, effectOfPassage(row, finders))
	}
}
