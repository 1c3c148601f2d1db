package proofcmd

import (
	"cmp"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/cmd/bizra/internal/option"
	"github.com/bizra/bizra/cmd/bizra/internal/terminal"
	"github.com/bizra/bizra/cmd/bizra/internal/trust"
	"github.com/bizra/bizra/internal/usage"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/go/verify"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/sdk/wire/describe"
	"github.com/bizra/bizra/storage/userfile"
)

type verifyOptions struct {
	ledger       string
	allowEarlier bool
	verbose      bool
	federation   string
	pin          string
}

// NewCmdVerify returns `bizra verify`.
func NewCmdVerify() *cobra.Command {
	opts := &verifyOptions{}
	cmd := &cobra.Command{
		Use:   "verify BUNDLE",
		Short: "Check a bundle against a federation document, offline",
		Args:  cli.ExactArgs("a bundle"),
		Long: `verify says whether a bundle is valid, who did what and when, and which regions signed. It needs only the
federation document, and no node. --verbose adds each check. BUNDLE may be - for standard input. verify also checks the
evidence against a region, which the page Network offers.

For a tool call, verify shows the arguments, the approver, the constitution and the result. It names an approver only
after it has verified their signature for this call. "not included" means that the bundle lacks a part, and "not
reported" that the ledger has no result. "bizra constitution show HASH" prints the constitution.

It also shows the effects and gates, each with who established it: the sender, the leader or the region.
If the bundle has the arguments, it repeats the leader's analysis. A difference under the same
version of the guard and the same rules makes the bundle not valid.

You must trust the document. Compare its digest with one from a source that you trust, or give that digest as --pin.

Use the newest version of the document that you can get. If the bundle uses a newer one, it contains the signatures
for the changes. An earlier one counts if no region and no region's key has changed since. Otherwise the bundle is not
valid, because keys that were replaced or outvoted can forge it. If the document lists a single region, verify says so:
that region alone can forge any bundle, even one that names other regions as signers.

"bizra bundle" gets a new bundle for an old entry. If no node has the entry any more,
--allow-earlier also trusts the keys of the earlier versions. They must be beside the document, as federation-1.json
and so on. Nodes keep them in their homes.

For a bundle through a tree of federations, give the document of the root, and name the ledger that you expect with
--ledger. Without that, an entry of a federation below is not valid: it has its own rules and agents, and may imitate
any name. verify prints what each level proves. With the document of a lower federation on the path, it checks from
that level down, and relies on no parent.

Exit codes: 0 the bundle is valid, 3 it is not, 1 it could not be checked.`,
		Example: `  bizra verify bundle.json --federation federation.json
  bizra verify bundle.json --federation federation.json --json
  bizra verify bundle.json --federation acme.json --ledger 'acme/eu > shop > shop/us'`,
		RunE: opts.run,
	}

	cmd.Flags().StringVar(&opts.federation, "federation", "", "federation document (default: that of your login)")
	trust.AddPinFlag(cmd, &opts.pin)
	cmd.Flags().StringVar(&opts.ledger, "ledger", "",
		"`path` of the ledger that must have the entry (default: any region of the document)")
	cmd.Flags().BoolVar(&opts.allowEarlier, "allow-earlier", false,
		"also trust the keys of earlier versions of the document, even those that were replaced")
	cmd.Flags().BoolVar(&opts.verbose, "verbose", false, "also print each check, and what it was compared with")
	return cmd
}

func (opts *verifyOptions) run(cmd *cobra.Command, args []string) (err error) {
	if opts.federation, err = trust.DocumentPath(cmd, opts.federation); err != nil {
		return err
	}
	if opts.federation == "" {
		return usage.Errorf("--federation is missing: the federation document that you trust; if you have none, " +
			"`bizra federation show --json` prints that of a node, and `bizra login` pins one")
	}

	doc, err := userfile.ReadDocument(opts.federation)
	if err != nil {
		return err
	}
	if err := trust.CheckPin(opts.pin, doc); err != nil {
		return err
	}

	data, err := readBundle(cmd, args[0])
	if err != nil {
		return err
	}

	// The file may be evidence against a region instead of a bundle.
	if region, says, err := verify.CheckEvidence(data, doc); region != "" {
		if err != nil {
			return err
		}
		if option.Given(cmd, "ledger") {
			return fmt.Errorf("%w: the file is evidence, and has no entry", certificate.ErrInvalid)
		}
		result := map[string]any{"valid": true, "convicted": region}
		return cli.Showf(cmd, result, "%s\nvalid, by federation document %s, version %d, digest %x\n",
			says, doc.Name, doc.Version, doc.Digest())
	}

	used, advice := chooseDocument(opts.federation, doc, data, opts.allowEarlier)
	err = opts.verify(cmd, data, used, used != doc)
	if err != nil && advice != "" {
		err = fmt.Errorf("%w. The bundle is from before a change of the regions or their keys: %s", err, advice)
	}

	// If the user has named another kind of file, saying so helps more than the failed step.
	kind := userfile.ParseError(args[0], data, userfile.Bundle, nil)
	if kind != nil && errors.Is(err, certificate.ErrInvalid) {
		err = fmt.Errorf("%w: %w", certificate.ErrInvalid, kind)
	}
	return err
}

// chooseDocument returns the document with which to check a bundle. That is doc, unless the bundle names an earlier
// version with other keys and that is allowed.
// It then looks for federation-1.json and so on beside doc, where nodes store them. advice
// says what to do if doc is returned for an older bundle.
func chooseDocument(
	path string, doc *federation.Document, data []byte, allowEarlier bool,
) (_ *federation.Document, advice string) {
	version, known := verify.DocumentVersion(data, doc)

	// The check reports a bundle that cannot be read.
	if !known || version >= doc.KeysSince() {
		return doc, ""
	}
	if !allowEarlier {
		return doc,
			"get a new one for the same entry with `bizra bundle`. --allow-earlier accepts it, " +
				"but keys that were replaced since could have forged it"
	}

	var file string
	earlier, err := verify.EarlierDocument(doc, version, func(version int64) (*federation.Document, error) {
		file = filepath.Join(filepath.Dir(path), fmt.Sprintf("federation-%d.json", version))
		return userfile.ReadDocument(file)
	})
	if err != nil {
		return doc, fmt.Sprintf("copy %s from the home of a node to %s", filepath.Base(file), file)
	}
	return earlier, ""
}

// readBundle reads the text of a bundle without checking it.
func readBundle(cmd *cobra.Command, path string) ([]byte, error) {
	var data []byte
	in, err := cli.OpenInput(cmd, path)
	if err == nil {
		defer in.Close()

		// One more byte shows that the text is too long.
		data, err = io.ReadAll(io.LimitReader(in, certificate.BundleBytesMax+1))
	}
	if err != nil {
		return nil, fmt.Errorf("read the bundle: %w", err)
	}
	return data, nil
}

const singleRegion = "the document trusts a single region, which alone could forge a bundle: " +
	"if other regions have joined, verify with a later document"

// verifyReport is the output of `bizra verify --json`.
type verifyReport struct {
	Valid    bool `json:"valid"`
	Attested bool `json:"attested"` // other regions have checked the record
	// SingleRegion is set if the document lists one region, which can then forge any bundle, whoever else signed it.
	SingleRegion bool `json:"single_region,omitempty"`
	// Earlier is set if the bundle was checked with an earlier document than the given one.
	Earlier        bool              `json:"earlier_document,omitempty"`
	Federation     string            `json:"federation"`
	Document       int64             `json:"document"`
	DocumentDigest string            `json:"document_digest"`
	Checkpoint     *trust.Checkpoint `json:"checkpoint,omitempty"`

	// Path is set for a valid bundle with anchors. It leads from the document's federation down.
	Path  []level            `json:"path,omitempty"`
	Above int                `json:"levels_not_checked,omitempty"` // above the document's federation
	Steps []certificate.Step `json:"steps"`

	// Summary is set for a valid bundle.
	Summary *verify.Summary `json:"summary,omitempty"`
	// Approval is set for a valid bundle of a proof that was accepted with one.
	Approval *certificate.Approval `json:"approval,omitempty"`
	// Call is set for a valid bundle of a tool call.
	Call *callReport `json:"call,omitempty"`
	// Inference is set for a valid proof that a model's answer was accepted.
	Inference *inferenceClaim `json:"inference,omitempty"`
}

// level is a ledger on the path to an entry.
type level struct {
	trust.Checkpoint
	Proves string `json:"proves"`
}

// inferenceClaim is meta.inference of an answer.
type inferenceClaim struct {
	wire.Inference
	wire.ModelResponse
}

func (opts *verifyOptions) verify(cmd *cobra.Command, data []byte, doc *federation.Document, earlier bool) error {
	found := certificate.VerifyBundleOf(data, doc, opts.ledger)
	call := verifyCall(found, doc)
	digest := doc.Digest()
	report := verifyReport{
		Valid:          found.Valid(),
		SingleRegion:   len(doc.Regions) == 1,
		Earlier:        earlier,
		Federation:     doc.Name,
		Document:       doc.Version,
		DocumentDigest: hex.EncodeToString(digest[:]),
		Steps:          found.Steps,
		Attested:       found.Attested(),
		Above:          found.Above,
		Summary:        verify.Summarize(found),
		Call:           call,
	}
	if report.Valid {
		report.Approval = found.Approval
	}

	for i, l := range found.Path {
		report.Checkpoint = trust.NewCheckpoint(l.Checkpoint, l.Cosigners)
		report.Checkpoint.Origin = found.Path[:i+1].String() // a child can choose its origin line, but not its path
		if report.Valid && report.Above+len(found.Path) > 1 {
			report.Path = append(report.Path, level{*report.Checkpoint, found.Path.Proves(i)})
		}
	}

	if e := found.Entry; report.Valid && e != nil && e.Envelope != nil && e.Outcome.Code == pci.Success {
		report.Inference = inferenceOf(e.Envelope.Payload.Data)
	}

	write := func(w io.Writer) {
		report.writeAnswer(w)
		if opts.verbose {
			report.writeDetails(w)
		}
	}
	if err := cli.Show(cmd, report, write); err != nil {
		return err
	}
	return found.Err()
}

// inferenceOf returns what a proof claims about a model's answer, or nil if it has no such claim that can be read.
func inferenceOf(data pci.Value) *inferenceClaim {
	if _, answered := data.Get("spent"); !answered {
		return nil
	}

	var claim *inferenceClaim
	encoded := data.At("meta", "inference").AppendCanonical(nil)
	if json.Unmarshal(encoded, &claim) != nil {
		return nil
	}
	return claim
}

// writeAnswer prints the verdict, what the entry says, and what the verdict does not cover.
func (v verifyReport) writeAnswer(w io.Writer) {
	says := "NOT VALID"
	if v.Valid {
		says = "valid"
	}
	if len(v.Path) > 1 {
		says += " as an entry of " + v.Checkpoint.Origin
	}

	fmt.Fprintf(w, "%s, by federation document %s, version %d, digest %s\n",
		says, v.Federation, v.Document, v.DocumentDigest)
	if !v.Valid {
		return
	}

	s := v.Summary
	for _, line := range [][2]string{
		{"who", s.Who},
		{"what", s.What},
		{"request", s.Request},
		{"grant", s.Grant},
		{"policy", s.Policy},
		{"result", s.Result},
		{"when", s.When},
		{"signed", s.Signed},
	} {
		if label, text := line[0], line[1]; text != "" {
			fmt.Fprintf(w, "%-8s%s\n", label, terminal.Escape(text))
		}
	}
	if v.Call != nil && v.Call.Fate != nil {
		v.Call.writeTo(w)
	}

	if v.Above > 0 {
		fmt.Fprintf(w,
			"levels above your document's federation: %d, not checked. "+
				"Nothing shows here that its ledger was never rewritten\n",
			v.Above)
	}
	if v.Earlier {
		fmt.Fprintln(w,
			"that is an earlier document than yours: whoever has its keys could have forged the bundle, "+
				"even after they were replaced")
	}
	if v.SingleRegion {
		fmt.Fprintln(w, singleRegion)
	}
	if !v.Attested && len(v.Path) > 1 {
		fmt.Fprintln(w,
			"not attested: a federation on the path has only one region, and no other has checked what it recorded")
	} else if !v.Attested {
		fmt.Fprintln(w, trust.NotAttested)
	}
}

// writeDetails prints each check, a model's answer, and what each level of a tree proves.
func (v verifyReport) writeDetails(w io.Writer) {
	fmt.Fprintln(w)
	for _, s := range v.Steps {
		fmt.Fprintf(w, "%s: %s\n  checked  %s\n  against  %s\n  result   %s\n",
			s.Name, s.Status, s.Checked, s.Against, s.Result)
	}

	if c := v.Inference; c != nil {
		fmt.Fprintf(w, "answer, as its gateway claims\n  model    %s\n  weights  %s\n  tokens   %s\n  digests  %s\n",
			terminal.Escape(c.Model+" at "+c.Backend+", tier "+c.Tier),
			terminal.Escape(cmp.Or(c.Weights, "not known")), describe.Usage(&c.ModelResponse),
			terminal.Escape("request "+cmp.Or(c.Request.Digest, "missing")+", answer "+cmp.Or(c.Response.Digest,
				"missing")))
	}

	for _, l := range v.Path {
		fmt.Fprintf(w, "path: %s\n  %s\n", l.Origin, l.Proves)
	}
}
