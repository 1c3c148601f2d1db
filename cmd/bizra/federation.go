package main

import (
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/operate"
	"github.com/bizra/bizra/storage/userfile"
)

func newFederationCommand() *cobra.Command {
	return group("federation", "Create, show and change federation documents", "",
		`  bizra federation new --name demo --regions eu --voters 3 --out demo
  bizra federation show demo/federation.json`,
		newFederationNewCommand(), newFederationShowCommand(),
		newChildCommand(),
		newFederationProposeCommand(), newFederationApproveCommand())
}

// trustedDocument reads the document in --federation. Without the flag, it returns nil.
func trustedDocument(path string) (*federation.Document, error) {
	if path != "" {
		return userfile.ReadDocument(path)
	}
	return nil, nil //nolint:nilnil // the user trusts the node
}

// documentSummary has the properties by which people compare documents.
type documentSummary struct {
	Name            string `json:"name"`
	Version         int64  `json:"version"`
	Digest          string `json:"digest"`
	PolicyHash      string `json:"policy_hash"`
	Regions         int    `json:"regions"`
	Quorum          int    `json:"quorum"`
	FaultsTolerated int    `json:"faults_tolerated"`
	Document        string `json:"document,omitempty"` // file that the command wrote
}

func summarize(d *federation.Document, written string) documentSummary {
	n := len(d.Regions)
	return documentSummary{
		Name:            d.Name,
		Version:         d.Version,
		Digest:          fmt.Sprintf("%x", d.Digest()),
		PolicyHash:      d.Constitution.PolicyHash(),
		Regions:         n,
		Quorum:          federation.Quorum(n),
		FaultsTolerated: federation.FaultsTolerated(n),
		Document:        written,
	}
}

func (s documentSummary) writeTo(w io.Writer) {
	fmt.Fprintf(w,
		"federation   %s, version %d\ndigest       %s\npolicy_hash  %s\n"+
			"regions      %d; a certificate needs %d, and %d may be faulty\n",
		s.Name, s.Version, s.Digest, s.PolicyHash, s.Regions, s.Quorum, s.FaultsTolerated)
	if s.Document != "" {
		fmt.Fprintf(w, "document     %s\n", s.Document)
	}
}

type federationShowOptions struct {
	clientOptions

	pin       string
	proposals bool
}

func newFederationShowCommand() *cobra.Command {
	opts := &federationShowOptions{}
	cmd := &cobra.Command{
		Use:   "show [FILE]",
		Short: "Show a federation document, and the proposals for the next one",
		Args:  takesAtMost("a federation document"),
		Long: `show prints the content of a federation document: FILE, or the one in force at a node. With --json it
prints the document itself. Before you trust a node's document, compare its digest with one from another source, or
give that digest as --pin.

For a node, it also shows which version each region uses, which documents operators have proposed, and whose approval
is missing. --proposals prints only that, also with --json.

The document lists the bootstrap voters of each region. "bizra status" shows the current voters.`,
		Example: "  bizra federation show demo/federation.json\n" +
			"  bizra federation show --json --node http://10.0.0.7:8420 > acme.json",
		RunE: opts.run,
	}

	opts.addNodeFlag(cmd)
	addPinFlag(cmd, &opts.pin)
	cmd.Flags().BoolVar(&opts.proposals, "proposals", false, "show only the proposals and the progress of the regions")
	return cmd
}

func (opts *federationShowOptions) run(cmd *cobra.Command, args []string) (err error) {
	if opts.proposals && len(args) == 1 {
		return usagef("--proposals: only a node knows them, so leave out %s", args[0])
	}

	var region *client.Client
	var doc *federation.Document
	if len(args) == 1 {
		doc, err = userfile.ReadDocument(args[0])
	} else {
		region, doc, err = opts.dialForDocument(cmd)
	}

	if err != nil {
		return err
	}
	if err := checkPin(opts.pin, doc); err != nil {
		return err
	}
	if opts.proposals {
		return showProposals(cmd, region, doc)
	}
	if asJSON(cmd) {
		_, err := fmt.Fprintf(cmd.OutOrStdout(), "%s\n", doc.Canonical())
		return err
	}

	err = show(cmd, doc, func(w io.Writer) {
		summarize(doc, "").writeTo(w)
		printRegions(w, doc)
	})
	if err != nil || region == nil {
		return err
	}

	fmt.Fprintln(cmd.OutOrStdout())
	return showProposals(cmd, region, doc)
}

func addPinFlag(cmd *cobra.Command, pin *string) {
	cmd.Flags().StringVar(pin, "pin", "", "digest that the federation document must have, from a source that you trust")
}

func checkPin(pin string, d *federation.Document) error {
	if got := fmt.Sprintf("%x", d.Digest()); pin != "" && pin != got {
		return fmt.Errorf("this is not the document that you trust: its digest is %s, not %s", got, pin)
	}
	return nil
}

func printRegions(w io.Writer, doc *federation.Document) {
	c := doc.Constitution
	fmt.Fprintf(w,
		"constitution ihsan_score ≥ %v, snr_score ≥ %v, FATE ≥ %v, %d rules, timestamps within %v, "+
			"open registration %v\n",
		c.Thresholds.IhsanMin, c.Thresholds.SNRMin, c.Thresholds.FateMin, len(c.Rules),
		time.Duration(c.Thresholds.TimestampWindowMillis)*time.Millisecond, c.Limits.OpenRegistration)
	fmt.Fprintf(w, "gates        budget up to %v, breaker opens below %v and closes at %v, %s in disclose\n",
		c.Budget.TierMax, c.Breaker.OpenBelow, c.Breaker.CloseAt, format.Count(len(c.Disclose), "match", "matches"))

	for _, r := range doc.Regions {
		fmt.Fprintf(w, "\nregion %s\n  log key\t%v\n  cosign key\t%v\n", r.Name, r.LogKey, r.CosignKey)
		for _, k := range r.Operators {
			fmt.Fprintf(w, "  operator\t%v\n", k)
		}

		if r.OperatorsNeeded > 1 {
			fmt.Fprintf(w, "  operators needed\t%d for a change of the document or voters\n", r.OperatorsNeeded)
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
