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
	"github.com/bizra/bizra/governance/constitution"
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
		Short: "Find the passages that reports of injections share, and publish their fingerprints",
		Args:  cli.ExactArgs(),
		Long: `find searches the region's reports for passages of at least 12 words that come from four sessions and two
owners. It needs the role reader. With --key or --watch, it publishes their fingerprints to all regions, but never
their text.

A passage causes questions only if the constitution lists the key under finders. Otherwise it only warns. It is used
for a day. --watch publishes it hourly, until seven days after its last report.

Patterns recognize only copied text. An attacker who rewords it gets past them.`,
		Example: `  bizra pattern find                             # only look
  bizra keygen --out finder.key
  bizra agent register --owner security --agent finder=finder.key
  bizra pattern find --watch --key finder.key    # with a reader's token in $BIZRA_TOKEN`,
		RunE: opts.run,
	}

	opts.AddNodeFlag(cmd)
	opts.AddSignerFlags(cmd)
	signing.HideClaims(cmd)
	cmd.Flags().BoolVar(&opts.watch, "watch", false, "search again after each new report, until the command is stopped")
	return cmd
}

func (opts *findOptions) run(cmd *cobra.Command, _ []string) error {
	search, err := opts.finder(cmd)
	if err != nil {
		return err
	}

	result, err := search.Round(cmd.Context())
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
			cli.Note(cmd, "bizra: %v; trying again", err)
		}
	})
	return nil
}

func (opts *findOptions) finder(cmd *cobra.Command) (*operate.PassageFinder, error) {
	if err := opts.RequireKey("name the key file of the agent that publishes"); err != nil && opts.watch {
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
		cli.Note(cmd, "The passages of this key only warn. For questions, add this to the constitution, "+
			"and run `bizra constitution apply FILE`:\n  finders: [%q]", key)
	}
	return &operate.PassageFinder{Region: region, Sender: signer}, err
}

// namedFinders returns the keys whose passages cause questions.
func namedFinders(cmd *cobra.Command, region *client.Client) ([]string, error) {
	policy, err := region.Policy(cmd.Context())
	if err != nil {
		return nil, err
	}
	law, err := constitution.ParseCanonical(policy.Constitution)
	if err != nil {
		return nil, err
	}
	return law.Finders, nil
}

func showFound(cmd *cobra.Command, result operate.FinderResult) error {
	return cli.Show(cmd, result, func(w io.Writer) {
		reports := format.Count(result.Reports, "report", "reports")
		if len(result.Passages) == 0 {
			fmt.Fprintf(w, "Searched %s. No current passage of %d words comes from %d sessions and %d owners.\n",
				reports, pattern.WordsMin, pattern.SessionsMin, pattern.OwnersMin)
			return
		}

		fmt.Fprintln(w, "NAME\tWORDS\tREPORTS\tOWNERS")
		for _, passage := range result.Passages {
			fmt.Fprintf(w, "%s\t%d\t%d\t%d\n", passage.Name, passage.Words, passage.Reports, passage.Owners)
		}
		fmt.Fprintf(w, "Searched %s, and published %s.\n", reports,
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
