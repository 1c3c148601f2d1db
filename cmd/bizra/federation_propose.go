package main

import (
	"context"
	"fmt"
	"io"
	"reflect"
	"strings"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/agent/policy/lint"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/node/setup"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/operate"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/storage/userfile"
)

type federationProposeOptions struct {
	clientOptions
	operatorOptions
	amendOptions

	from string
	yes  bool
}

func newFederationProposeCommand() *cobra.Command {
	opts := &federationProposeOptions{}
	cmd := &cobra.Command{
		Use:   "propose [FILE]",
		Short: "Propose the next version of the federation document",
		Args:  takesAtMost("a federation document"),
		Long: `propose fetches the federation document, changes it as the flags say, shows the change and asks. Then it
submits the next version, signed by an operator of your region. "bizra constitution apply" changes the rules, and
"bizra invite region" adds a region.

With --out, it only writes the next version, which you propose later as FILE. With --from too, it needs no node.

In a federation of one region, the document comes into force at once. With several regions, operators of the others
approve it with "bizra federation approve". When enough regions have approved it, they adopt it within seconds, and
"bizra federation show" shows the progress. The regions accept proofs all the time.

If a second region was added and has never voted, the recovery key of the first one alone can adopt a document that
removes it.

Once the document is in force, proofs that were signed under the old policy hash are denied. The denial names the
new hash. You cannot withdraw a document: propose the next version.`,
		Example: `  bizra federation propose --operators-needed 2
  bizra federation propose --market-supply 1000000 --market-resource gpu=64@2.5
  bizra federation propose --from federation.json --new-keys keys --out next.json
  bizra federation propose next.json`,
		RunE: opts.run,
	}

	opts.addNodeFlag(cmd)
	opts.addChangeFlags(cmd)
	opts.addAmendFlags(cmd)
	cmd.Flags().StringVar(&opts.from, "from", "", "with --out: `file` of the document to change (default: the node's)")
	cmd.Flags().BoolVar(&opts.yes, "yes", false, "propose without asking")
	return cmd
}

func (opts *federationProposeOptions) run(cmd *cobra.Command, args []string) error {
	changes := opts.from != "" || !reflect.ValueOf(opts.amendOptions).IsZero()
	switch {
	case len(args) == 1 && changes:
		return usagef("%s is proposed as it is: to change it, give it as --from, with --out", args[0])
	case len(args) == 1:
		return opts.proposeFile(cmd, args[0])
	case isGiven(cmd, "out"):
		return opts.writeNext(cmd)
	case opts.newKeys != "":
		return usagef("--new-keys needs --out: each voter must have the keys before you propose the document")
	case opts.constitution != "":
		return usagef("--constitution needs --out: `bizra constitution apply` changes the rules at once")
	case opts.from != "":
		return usagef("--from needs --out")
	default:
		return opts.proposeChanges(cmd)
	}
}

// writeNext writes the next document to --out.
func (opts *federationProposeOptions) writeNext(cmd *cobra.Command) error {
	if err := need("out", opts.out, "name the file to write"); err != nil {
		return err
	}

	was, err := trustedDocument(opts.from)
	if opts.from == "" {
		_, was, err = opts.dialForDocument(cmd)
	}
	if err != nil {
		return err
	}
	return opts.write(cmd, was)
}

// proposeChanges proposes the document in force with the changes in the flags.
func (opts *federationProposeOptions) proposeChanges(cmd *cobra.Command) error {
	region, was, err := opts.dialForDocument(cmd)
	if err != nil {
		return err
	}

	next, _, err := opts.amend(cmd, was)
	if err != nil {
		return err
	}

	showChanges(cmd, region, was, next)
	unattended := usagef("these are the changes; propose them with --yes")
	if agreed, err := agree(cmd, opts.yes, "Propose these changes?", unattended); !agreed {
		return err
	}

	_, err = opts.propose(cmd, region, was, next)
	return err
}

func (opts *federationProposeOptions) proposeFile(cmd *cobra.Command, path string) error {
	next, err := userfile.ReadDocument(path)
	if err != nil {
		return err
	}

	region, was, err := opts.dialForDocument(cmd)
	if err != nil {
		return err
	}
	if was.Digest() == next.Digest() {
		note(cmd, "%s is in force already", path)
		summary := summarize(next, "")
		return show(cmd, summary, summary.writeTo)
	}

	if err := was.CheckSuccessor(next); err != nil {
		if next.Version != was.Version+1 {
			err = fmt.Errorf("%w; amend the document in force, which is %s in the home of any node",
				err, datadir.FileDocument)
		}
		return fmt.Errorf("%s cannot be adopted: %w", path, err)
	}

	signed, _, err := opts.cosigners()
	if err != nil {
		return err
	}

	// This operator must see what the document changes if somebody else wrote it: another operator who has signed
	// it, or a region that asks for its readmission.
	if len(signed.Signatures) > 0 || next.Readmitted() != nil {
		showChanges(cmd, region, was, next)
		if !opts.yes && isTerminal(cmd.InOrStdin()) {
			if agreed, err := confirm(cmd, "Approve these changes?", false); !agreed {
				return err
			}
		}
	}

	_, err = opts.propose(cmd, region, was, next)
	return err
}

// showChanges prints what a document changes.
func showChanges(cmd *cobra.Command, region *client.Client, was, next *federation.Document) {
	mirrored := operate.Mirrors(cmd.Context(), region)
	changes := operate.RegionChanges(was, next, mirrored)
	for i := range next.Regions {
		if r := &next.Regions[i]; r.Generation == next.Version && r.Keeps.Entries == 0 {
			changes = append(changes, r.Name+": has the fingerprint "+setup.Fingerprint(r))
		}
	}

	changes = append(changes, operate.ConstitutionChanges(was, next))
	note(cmd, "%s", strings.Join(changes, "\n"))
}

// dialForDocument connects to a node and returns the federation document of its region.
func (opts *clientOptions) dialForDocument(cmd *cobra.Command) (*client.Client, *federation.Document, error) {
	region, err := opts.dialChecked(cmd)
	if err != nil {
		return nil, nil, err
	}
	d, _, err := operate.ActiveDocument(cmd.Context(), region)
	return region, d, err
}

// propose proposes the next document as the operator in --operator-key, and prints the result. It returns the
// operator's key.
func (opts *operatorOptions) propose(
	cmd *cobra.Command, region *client.Client, was, next *federation.Document,
) (pci.Signer, error) {
	operator, err := opts.operator(cmd, region)
	if err != nil {
		return nil, err
	}
	return operator.Key, proposeAs(cmd, operator, was, next)
}

// proposeAs proposes the next document, and prints the result.
func proposeAs(cmd *cobra.Command, operator *operate.Operator, was, next *federation.Document) error {
	// A document may come from a file or another region. A fault that is in force must not block other changes.
	if next.Constitution.PolicyHash() != was.Constitution.PolicyHash() {
		if err := lint.CheckConditions(next.Constitution.Rules); err != nil {
			return fmt.Errorf("%w; correct the constitution, and check it with `bizra constitution test`", err)
		}
	}

	p, err := operator.Propose(cmd.Context(), was, next)
	if err != nil {
		return err
	}
	if p.Active {
		return done(cmd, p.Receipt, "version %d of the federation document is in force, policy hash %s",
			next.Version, next.Constitution.PolicyHash())
	}

	text := "Enough regions have approved it. They adopt it within seconds."
	if missing := operate.ApprovalsMissing(was, next, p.Approved); missing != "" {
		text = fmt.Sprintf("%s An operator there runs:\n\n  bizra federation approve %.4x --operator-key FILE\n",
			missing, next.Digest())
	}
	return showf(cmd, p.Receipt,
		"Region %s approves version %d of the federation document. %s\n`bizra federation show` shows the progress.\n",
		p.Receipt.Region, next.Version, text)
}

type federationApproveOptions struct {
	clientOptions
	operatorOptions

	yes bool
}

func newFederationApproveCommand() *cobra.Command {
	opts := &federationApproveOptions{}
	cmd := &cobra.Command{
		Use:   "approve DIGEST",
		Short: "Approve a federation document that another region proposed",
		Args:  takes("the digest of a document"),
		Long: `approve shows what a proposed federation document changes, asks you, and approves it for your region.
"bizra federation show" lists the proposals. The first digits of a digest are enough if you read the changes. With
--yes, give the whole digest: somebody could propose another document with the same first digits. If an operator
approves several documents, the newest approval counts.`,
		Example: `  bizra federation show
  bizra federation approve 81ab03f2 --operator-key operators/us.key`,
		RunE: opts.run,
	}

	opts.addNodeFlag(cmd)
	opts.addChangeFlags(cmd)
	cmd.Flags().BoolVar(&opts.yes, "yes", false, "approve without asking")
	return cmd
}

func (opts *federationApproveOptions) run(cmd *cobra.Command, args []string) error {
	if !isHex(args[0]) {
		return usagef("%q is not the digest of a document: `bizra federation show` lists them\n%s",
			args[0], lookalikes()["federation approve"])
	}

	region, was, err := opts.dialForDocument(cmd)
	if err != nil {
		return err
	}
	if digest := fmt.Sprintf("%x", was.Digest()); strings.HasPrefix(digest, args[0]) {
		note(cmd, "document %s is in force already", digest)
		return nil
	}

	next, err := operate.ProposedDocument(cmd.Context(), region, args[0])
	if err != nil {
		return err
	}
	if err := was.CheckSuccessor(next); err != nil {
		return fmt.Errorf("document %s cannot follow the one in force: %w", args[0], err)
	}
	if !opts.yes {
		showChanges(cmd, region, was, next)
	}
	unattended := usagef("these are the changes; approve them with --yes")
	if agreed, err := agree(cmd, opts.yes, "Approve these changes?", unattended); !agreed {
		return err
	}

	_, err = opts.propose(cmd, region, was, next)
	return err
}

// showProposals prints the proposed successors of a document, and the progress of their adoption.
func showProposals(cmd *cobra.Command, region *client.Client, was *federation.Document) error {
	st, err := region.FederationStatus(cmd.Context())
	if err != nil {
		return err
	}

	own, err := region.Status(cmd.Context())
	if err != nil {
		return err
	}
	if ended := own.Document.EndedBy; ended > 0 {
		return showf(cmd, st,
			"Region %s is no longer a part of the federation: version %d of the document removed or replaced it.\n",
			own.Region, ended)
	}
	return show(cmd, st, func(w io.Writer) { writeFederationStatus(cmd.Context(), w, region, was, st) })
}

func writeFederationStatus(
	ctx context.Context, w io.Writer, region *client.Client, was *federation.Document, st *wire.FederationStatus,
) {
	writeRegionVersions(w, st)
	if len(st.Proposals) == 0 {
		fmt.Fprintln(w,
			"\nThis node knows no proposed document. A new one of another region arrives within seconds. "+
				"`bizra federation propose` makes one.")
	}
	mirrored := operate.Mirrors(ctx, region)
	for i := range st.Proposals {
		next, _ := operate.DocumentByDigest(ctx, region, st.Proposals[i].Digest) // this node may not have the text yet
		writeProposal(w, &st.Proposals[i], was, next, mirrored)
	}
}

func writeProposal(
	w io.Writer, p *wire.Proposal, was, next *federation.Document, mirrored map[string]operate.Mirror,
) {
	fmt.Fprintf(w, "\nVersion %d with digest %s is proposed.\n", p.Version, p.Digest)
	if next != nil {
		for _, line := range operate.RegionChanges(was, next, mirrored) {
			fmt.Fprintf(w, "  %s\n", line)
		}
		if next.Constitution.PolicyHash() != was.Constitution.PolicyHash() {
			fmt.Fprintln(w, "  the constitution changes: `bizra federation approve` shows the changes before it asks")
		}
	}

	fmt.Fprintf(w, "Approved by %s. ", strings.Join(p.Approved, ", "))
	if p.Refused != "" {
		fmt.Fprintf(w, "The region of this node does not vote for it: %s.\n", p.Refused)
		return
	}
	if missing := operate.ApprovalsMissing(was, next, p.Approved); missing != "" {
		fmt.Fprintf(w, "%s An operator there runs:  bizra federation approve %s --operator-key FILE\n",
			missing, p.Digest[:8])
	} else {
		fmt.Fprintln(w, "Enough regions have approved it. They adopt it within seconds.")
	}
}

func writeRegionVersions(w io.Writer, st *wire.FederationStatus) {
	fmt.Fprintln(w, "REGION\tVERSION\tVOTE\tREASON")
	for i := range st.Regions {
		r := &st.Regions[i]
		version := fmt.Sprint(r.Version)
		vote := ""
		if r.Version == 0 {
			version = "unknown"
		}

		switch {
		case r.Committed != "":
			vote = "bound to " + r.Committed[:8]
		case r.Round > 0:
			vote = fmt.Sprintf("voting, round %d", r.Round)
		}

		fmt.Fprintf(w, "%s\t%s\t%s\t%s\n", r.Region, version, vote, strings.Join(strings.Fields(r.Reason), " "))
	}
}
