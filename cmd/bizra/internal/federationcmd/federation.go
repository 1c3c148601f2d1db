// Package federationcmd implements `bizra federation`, which shows and changes the federation document, and manages
// child federations.
package federationcmd

import (
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/cmd/bizra/internal/target"
	"github.com/bizra/bizra/cmd/bizra/internal/trust"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/internal/usage"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/operate"
	"github.com/bizra/bizra/storage/userfile"
)

// NewCmdFederation returns `bizra federation`.
func NewCmdFederation() *cobra.Command {
	return cli.Group("federation", "View and change the federation document", "",
		`  bizra federation show
  bizra federation propose --operators-needed 2`,
		newCmdShow(),
		newCmdChild(),
		newCmdPropose(), newCmdApprove())
}

type federationShowOptions struct {
	target.Options

	pin       string
	proposals bool
	follow    bool
}

func newCmdShow() *cobra.Command {
	opts := &federationShowOptions{}
	cmd := &cobra.Command{
		Use:   "show [FILE]",
		Short: "Show the federation document and pending proposals",
		Args:  cli.OptionalArg("a federation document"),
		Long: `Show the federation document in FILE, or a node's current document. Use --json to print the raw
document. Before trusting a node's document, compare its digest with one from an independent source,
or pass that digest to --pin.

When querying a node, the output also includes the version each region is using, any pending
proposals, and the approvals they still need. Use --proposals to show only this information, with or
without --json.

The document lists each region's initial voters. Run "bizra status" to see the current voters.

With --follow, the command fetches the successors of FILE from a node, verifies the signatures of each,
and shows the latest. The node can withhold a version, but cannot forge one. A server that requires
proof should update its document this way, for example every hour.`,
		Example: "  bizra federation show demo/federation.json\n" +
			"  bizra federation show --json --node http://10.0.0.7:8420 > acme.json\n" +
			"  bizra federation show acme.json --follow --json > next.json && mv next.json acme.json",
		RunE: opts.run,
	}

	opts.AddNodeFlag(cmd)
	trust.AddPinFlag(cmd, &opts.pin)
	cmd.Flags().BoolVar(&opts.proposals, "proposals", false, "show only pending proposals and each region's progress")
	cmd.Flags().BoolVar(&opts.follow, "follow", false, "show the latest signed successor of FILE, fetched from a node")
	return cmd
}

// fetchLatestSuccessor does not trust the node, because it verifies the signatures of each version.
func (opts *federationShowOptions) fetchLatestSuccessor(
	cmd *cobra.Command, trusted *federation.Document,
) (*federation.Document, error) {
	region, served, err := opts.DialForDocument(cmd)
	if err != nil {
		return nil, err
	}

	// Without this check, the node of another federation would seem to have no later version.
	if served.Name != trusted.Name {
		return nil, fmt.Errorf("the node belongs to federation %q, not %q: choose another with --node",
			served.Name, trusted.Name)
	}

	light := certificate.NewClient(trusted)
	if err := light.Follow(cmd.Context(), region, served.Version); err != nil {
		return nil, fmt.Errorf("cannot follow the document to the node's version %d: %w", served.Version, err)
	}
	return light.Latest().Federation(), nil
}

func (opts *federationShowOptions) run(cmd *cobra.Command, args []string) (err error) {
	if opts.proposals && len(args) == 1 {
		return usage.Errorf("--proposals queries a node and cannot be used with the file %s", args[0])
	}
	if opts.follow && len(args) == 0 {
		return usage.Errorf("--follow requires the FILE of a document that you trust")
	}

	var region *client.Client
	var doc *federation.Document
	if len(args) == 1 {
		doc, err = userfile.ReadDocument(args[0])
	} else {
		region, doc, err = opts.DialForDocument(cmd)
	}

	if err != nil {
		return err
	}
	if err := trust.CheckPin(opts.pin, doc); err != nil {
		return err
	}
	if opts.follow {
		if doc, err = opts.fetchLatestSuccessor(cmd, doc); err != nil {
			return err
		}
	}
	if opts.proposals {
		return showProposals(cmd, region, doc)
	}
	if cli.WantsJSON(cmd) {
		_, err := fmt.Fprintf(cmd.OutOrStdout(), "%s\n", doc.Canonical())
		return err
	}

	err = cli.Show(cmd, doc, func(w io.Writer) {
		trust.Summarize(doc, "").WriteText(w)
		printRegions(w, doc)
	})
	if err != nil || region == nil {
		return err
	}

	fmt.Fprintln(cmd.OutOrStdout())
	return showProposals(cmd, region, doc)
}

func printRegions(w io.Writer, doc *federation.Document) {
	c := doc.Constitution
	registration := "closed"
	if c.Limits.OpenRegistration {
		registration = "open"
	}

	fmt.Fprintf(w, "policy       %s, %s for disclosing inputs, %s registration\n",
		format.Count(len(c.Rules), "rule", "rules"), format.Count(len(c.Disclose), "condition", "conditions"),
		registration)
	fmt.Fprintf(w, "thresholds   ihsan_score ≥ %v, snr_score ≥ %v, FATE ≥ %v, timestamps within %v\n",
		c.Thresholds.IhsanMin, c.Thresholds.SNRMin, c.Thresholds.FateMin,
		time.Duration(c.Thresholds.TimestampWindowMillis)*time.Millisecond)
	fmt.Fprintf(w, "gates        budget up to %v, breaker opens below %v and closes at %v\n",
		c.Budget.TierMax, c.Breaker.OpenBelow, c.Breaker.CloseAt)

	for _, r := range doc.Regions {
		fmt.Fprintf(w, "\nregion %s\n  log key\t%v\n  cosign key\t%v\n", r.Name, r.LogKey, r.CosignKey)
		for _, k := range r.Operators {
			fmt.Fprintf(w, "  operator\t%v\n", k)
		}

		if r.OperatorsNeeded > 1 {
			fmt.Fprintf(w, "  operators needed\t%d to change the document or voters\n", r.OperatorsNeeded)
		}
		if r.RecoveryKey != (federation.Key{}) {
			fmt.Fprintf(w, "  recovery key\t%v\n", r.RecoveryKey)
		}

		for _, v := range r.Voters {
			fmt.Fprintf(w, "  bootstrap voter %s\t%v\n", v.Name, v.NodeKey)
			for _, a := range v.Addresses {
				fmt.Fprintf(w, "    address\t%s/p2p/%v\n", a, p2p.PeerID(v.NodeKey))
			}
		}

		if r.Market != nil {
			fmt.Fprintf(w, "  market\t%s\n", operate.DescribeMarket(r.Market))
		}
	}
}
