package main

import (
	"fmt"
	"io"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/node/bootstrap"
	"github.com/bizra/bizra/node/home"
	"github.com/bizra/bizra/storage/userfile"
)

type federationExtendOptions struct {
	bootstrapOptions

	replace bool
	region  string
}

func newFederationExtendCommand() *cobra.Command {
	opts := &federationExtendOptions{}
	cmd := &cobra.Command{
		Use:   "extend FILE --region NAME --out DIR",
		Short: "Create a region that will join a federation",
		Args:  takes("the federation document in force"),
		Long: `extend writes to a new folder what a region needs to join a federation: the next version of the
federation document with the region in it, a home for each of its voters, and its operator key. Nobody outside the
region needs its keys.

Give the document to an operator of the federation, who proposes it. Start the nodes when the regions have adopted it.

With --replace, the new region replaces the one of the same name, and begins a new ledger. Use it only for a region
that lied or lost most of its disks, because the other regions count the replaced region as faulty.`,
		Example: `  bizra federation extend federation.json --region ap --voters 3 --out ap \
      --address ap-1=/dns4/ap1.example.org/tcp/4420
  bizra federation propose ap/federation.json --operator-key operators/eu.key   # an operator of another region`,
		RunE: opts.run,
	}

	neededFlag(cmd, &opts.region, "region", "name of the new region: a-z, 0-9, '.' and '-'", "name the new region")
	opts.addBootstrapFlags(cmd, "voters of the region: 1, 3 or 5")
	cmd.Flags().BoolVar(&opts.replace, "replace", false, "replace the region of this name")
	return cmd
}

func (opts *federationExtendOptions) run(cmd *cobra.Command, args []string) error {
	was, err := userfile.ReadDocument(args[0])
	if err != nil {
		return err
	}

	shape, err := opts.shape()
	if err != nil {
		return err
	}

	fed, err := bootstrap.Extend(was, shape, opts.region, opts.replace)
	if err != nil {
		return err
	}
	if err := fed.Write(opts.out); err != nil {
		return err
	}

	summary := summarize(fed.Document, filepath.Join(opts.out, home.FileDocument))
	return show(cmd, summary, func(w io.Writer) {
		summary.writeTo(w)
		fmt.Fprintf(w,
			"\nAn operator of the federation proposes it:  bizra federation propose %s --operator-key FILE\n"+
				"When it is in force, start each node:      bizra node --data-dir %s\n",
			format.Shell(summary.Document), format.Shell(filepath.Join(opts.out, fed.Nodes()[0])))
	})
}
