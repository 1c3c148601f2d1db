package main

import (
	"cmp"
	"fmt"
	"io"
	"os"
	"slices"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/agent/govern"
	"github.com/bizra/bizra/agent/govern/remedy"
	"github.com/bizra/bizra/protocol/pattern"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/operate"
)

type memoryRemediesOptions struct {
	drop  string
	share string
	yes   bool
}

func newMemoryRemediesCommand() *cobra.Command {
	opts := &memoryRemediesOptions{}
	cmd := &cobra.Command{
		Use:   "remedies",
		Short: "List, drop or share what helped against setup errors in this project",
		Args:  takes(),
		Long: `A remedy is a command that worked after a similar one had failed with a setup error. Once two sessions
have found it, each new session in the project gets it as a note. Remedies stay on this machine, unless you share one
as a pattern.`,
		Example: "  bizra memory remedies\n  bizra memory remedies --drop 3fa81c07\n" +
			"  bizra memory remedies --share 3fa81c07",
		RunE: withHome(opts.run),
	}

	cmd.Flags().StringVar(&opts.drop, "drop", "", "give this remedy to no further session")
	cmd.Flags().StringVar(&opts.share, "share", "",
		"share this remedy with all regions, as a pattern that cannot be erased")
	cmd.Flags().BoolVar(&opts.yes, "yes", false, "share without a question")
	cmd.MarkFlagsMutuallyExclusive("drop", "share")
	return cmd
}

func (opts *memoryRemediesOptions) run(cmd *cobra.Command, gov *govern.Governor, _ []string) error {
	folder, err := os.Getwd()
	if err != nil {
		return err
	}

	all, err := gov.Remedies(folder)
	if err != nil {
		return err
	}

	id := cmp.Or(opts.drop, opts.share)
	i := slices.IndexFunc(all, func(r remedy.Remedy) bool { return r.ID == id })
	switch {
	case id != "" && i < 0:
		return fmt.Errorf("this project has no remedy %q: `bizra memory remedies` lists them", id)
	case opts.share != "":
		return opts.shareRemedy(cmd, gov, all[i])
	case id != "":
		if err := gov.DropRemedy(cmd.Context(), folder, id); err != nil {
			return err
		}
		return showf(cmd, all[i], "dropped: %s\n", all[i])
	case len(all) == 0:
		return showf(cmd, all, "this project has no remedies\n")
	}

	return show(cmd, all, func(w io.Writer) {
		fmt.Fprintln(w, "ID\tFOUND\tREMEDY")
		for _, r := range all {
			fmt.Fprintf(w, "%s\t%s\t%s\n", r.ID, visible(r.Date), r)
		}
	})
}

func (opts *memoryRemediesOptions) shareRemedy(cmd *cobra.Command, gov *govern.Governor, r remedy.Remedy) error {
	note(cmd,
		"%s\nThis text goes into the ledger, and every region gets it, as may other federations of a tree. "+
			"A pattern can never be erased.",
		r)
	unattended := usagef("nothing was shared: run this in a terminal, or add --yes")
	if ok, err := agree(cmd, opts.yes, "Share it?", unattended); err != nil || !ok {
		return err
	}

	id := gov.AgentID(r.Agent) // the region knows the agent that found the remedy
	key, err := gov.Key(id)
	if err != nil {
		return err
	}

	region := gov.Connect(client.Config{})
	defer region.Close()

	// The belief follows Laplace's rule of succession, for n successes in n trials.
	n := len(r.Sessions)
	p := pattern.Pattern{
		Name:         "remedy-" + r.ID,
		Statement:    r.String(),
		Observations: int64(n),
		Belief:       float64(n+1) / float64(n+2),
	}
	receipt, err := operate.Elevate(cmd.Context(), region, client.Sender{Key: key, AgentID: id}, p)
	if err != nil {
		return fmt.Errorf("share the remedy: %w", err)
	}
	return showf(cmd, receipt, "shared: `bizra pattern show %s` shows it\n", receipt.Digest)
}
