package federationcmd

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/cmd/bizra/internal/option"
	"github.com/bizra/bizra/cmd/bizra/internal/signing"
	"github.com/bizra/bizra/cmd/bizra/internal/target"
	"github.com/bizra/bizra/cmd/bizra/internal/terminal"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/operate"
	"github.com/bizra/bizra/sdk/wire/describe"
	"github.com/bizra/bizra/storage/userfile"
)

func newCmdChild() *cobra.Command {
	return cli.Group("child", "Manage child federations",
		`Manage the child federations that anchor their ledgers in a region. Each region in a child
sends its latest certificate to one parent region, which verifies that the ledger is append-only. A
proof from anywhere in the tree can then be verified against the root's federation document.

Run these commands against a node in the parent region.`,
		`  bizra federation child add shop/federation.json --operator-key operators/eu.key
  bizra federation child list`,
		newCmdChildAdd(), newCmdChildRemove(), newCmdChildList())
}

type childAddOptions struct {
	target.Options
	signing.OperatorOptions

	name string
}

func newCmdChildAdd() *cobra.Command {
	opts := &childAddOptions{}
	cmd := &cobra.Command{
		Use:   "add DOCUMENT",
		Short: "Register a child federation",
		Args:  cli.ExactArgs("the child's federation document"),
		Long: `Register a child federation, using its current federation document. Anyone who holds the keys
in that document can anchor under the child's name, so confirm its digest with the child's operators
first. Run "bizra federation show DOCUMENT" to print the digest.

The child sends later versions of its document automatically. A name can never be reused, even after
the child is removed.`,
		Example: `  bizra federation child add shop/federation.json --operator-key operators/eu.key \
      --node https://eu1.example.org:8420
  bizra federation child add shop/federation.json --name shop-2`,
		RunE: opts.OnNode(opts.run),
	}

	opts.AddNodeFlag(cmd)
	opts.AddChangeFlags(cmd)
	cmd.Flags().StringVar(&opts.name, "name", "",
		"name for the child in this region (default: its federation name)")
	option.Restrict(cmd, "name", &opts.name, "must be 1 to 63 characters from a-z, 0-9, '.' and '-'", federation.IsName)
	return cmd
}

func (opts *childAddOptions) run(cmd *cobra.Command, region *client.Client, args []string) error {
	doc, err := userfile.ReadDocument(args[0])
	if err != nil {
		return err
	}

	name := cmp.Or(opts.name, doc.Name)
	register, err := operate.RegisterChild(name, doc)
	if err != nil {
		return err
	}
	if !cli.WantsJSON(cmd) {
		cli.Note(cmd,
			"Version %d of federation %s has the following digest. "+
				"Confirm that its operators see the same digest in `bizra federation show` on their side:\n  %x",
			doc.Version, doc.Name, doc.Digest())
	}
	if err := opts.SubmitAndShow(cmd, region, register, "registered child %s", name); err != nil || cli.WantsJSON(cmd) {
		return err
	}

	urls := cli.Must(opts.Targets()) // dial has checked them
	for i, url := range urls {
		// --parent needs an HTTP address, so a socket or a multiaddr is of no use.
		if !strings.HasPrefix(url, "http") {
			urls[i] = "URL-OF-A-NODE"
		}
	}

	options := " --parent " + format.Shell(strings.Join(urls, ","))
	if name != doc.Name {
		options += " --parent-name " + name
	}

	_, err = fmt.Fprintf(cmd.OutOrStdout(),
		"Start each voter of %s with the following flags. You can add more nodes from this region to --parent, "+
			"separated by commas:\n %s\n",
		doc.Name, options)
	return err
}

type childRemoveOptions struct {
	target.Options
	signing.OperatorOptions

	yes bool
}

func newCmdChildRemove() *cobra.Command {
	opts := &childRemoveOptions{}
	cmd := &cobra.Command{
		Use:   "remove NAME",
		Short: "Permanently remove a child federation",
		Args:  cli.ExactArgs("the name of a child"),
		Long: `Permanently remove a child federation and reject its future anchors. This cannot be undone, and
the name cannot be reused. The child keeps running independently, and bundles that rely on its
earlier anchors remain valid.`,
		Example: "  bizra federation child remove shop",
		RunE:    opts.OnNode(opts.run),
	}

	opts.AddNodeFlag(cmd)
	opts.AddChangeFlags(cmd)
	cmd.Flags().BoolVar(&opts.yes, "yes", false, "skip the confirmation prompt")
	return cmd
}

func (opts *childRemoveOptions) run(cmd *cobra.Command, region *client.Client, args []string) error {
	tree, err := region.TreeSummary(cmd.Context())
	if err != nil {
		return err
	}

	name := args[0]
	at := slices.IndexFunc(tree.Children, func(c client.ChildSummary) bool { return c.Name == name })
	if at < 0 {
		return fmt.Errorf("child %q not found: run `bizra federation child list` to see the region's children", name)
	}

	child := &tree.Children[at]
	agreed, err := cli.Preview(cmd, opts.yes, "Remove it?",
		"This permanently removes child %s (federation %s), "+
			"which has anchored %s from %s.\nIts future entries will not reach the root, "+
			"and the name cannot be reused.",
		name, terminal.Escape(child.Federation),
		format.Count(child.Entries, "entry", "entries"), format.Count(len(child.Anchors), "region", "regions"))
	if !agreed {
		return err
	}
	return opts.SubmitAndShow(cmd, region, operate.RemoveChild(name), "removed child %s", name)
}

func newCmdChildList() *cobra.Command {
	opts := &target.Options{}
	return opts.AddReadFlags(&cobra.Command{
		Use:   "list",
		Short: "List child federations and their latest anchors",
		Args:  cli.ExactArgs(),
		Example: "  bizra federation child list\n  bizra federation child list --json   # with the anchor of each " +
			"region",
		RunE: target.GetAndShow(opts, (*client.Client).TreeSummary, printChildren),
	})
}

func printChildren(w io.Writer, tree *client.TreeSummary) {
	if len(tree.Children) == 0 {
		fmt.Fprintln(w,
			"This region has no child federations. Use --node to check other regions in the federation.")
		return
	}

	fmt.Fprintln(w, "CHILD\tFEDERATION\tDOCUMENT\tREGIONS ANCHORED\tENTRIES\tLAST ANCHOR\tPROBLEM")
	for i := range tree.Children {
		c := &tree.Children[i]
		last := "none"
		if c.Entries > 0 {
			last = describe.LogTime(c.Last.Time.String())
		}
		if c.Removed {
			c.Problem = "removed"
		}
		fmt.Fprintf(w, "%s\t%s\t%d, %.8s…\t%d\t%d\t%s\t%s\n",
			c.Name, c.Federation, c.Document, c.DocumentDigest, len(c.Anchors), c.Entries, last, cmp.Or(c.Problem, "-"))
	}
}
