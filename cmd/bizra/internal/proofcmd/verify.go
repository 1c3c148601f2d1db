package proofcmd

import (
	"cmp"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/cmd/bizra/internal/option"
	"github.com/bizra/bizra/cmd/bizra/internal/terminal"
	"github.com/bizra/bizra/cmd/bizra/internal/trust"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/internal/usage"
	"github.com/bizra/bizra/internal/usertext"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/outcome"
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
		Short: "Verify a bundle offline",
		Args:  cli.ExactArgs("a bundle"),
		Long: `Verify a bundle against a federation document, and show who did what, when, and which regions signed it.
Verification does not contact a node. Use - as BUNDLE to read from standard input. You can also verify
evidence against a region, downloaded from the Network page of the web UI.

For a tool call, the output includes the arguments, approver, constitution and result.
An approver is shown only if their signature for the call is valid. "not included" means that the bundle
omits that part, and "not reported" means that the ledger contains no result. If the bundle includes the
arguments, the leader's analysis is rerun. If they are private or erased, the output says what was not
checked.

The federation document is the root of trust. Use the latest version available, and compare its digest
with one from a trusted source, or pass that digest to --pin. If the document lists only one region,
that region could forge any bundle, even one that lists other regions as signers.

A bundle created before the regions or their keys changed is not accepted, because the old keys could
have forged it. Run "bizra bundle" to export a new one. If no node still has the entry, use --allow-earlier
to trust earlier versions of the document. Copy them (federation-1.json and so on) from a node's data
directory into the same directory as your document.

In a tree of federations, pass the root's document and specify the expected ledger with --ledger.
Without --ledger, entries from descendant federations are invalid, because each has its own rules and
agents and can imitate any name. If you pass a descendant's document, verification starts at that level
and does not rely on any parent.

Exit codes:

  0  the bundle is valid, and its call was allowed or it has no call
  1  the bundle could not be checked
  3  the bundle is not valid, for example because it was modified
  7  the bundle is valid, but its call was held, denied or only recorded
  8  the bundle is valid, but repeating the leader's analysis gives a different result (NOT CONFIRMED)
  9  the bundle is signed with keys that have been replaced, and --allow-earlier is not set`,
		Example: `  bizra verify bundle.json --federation federation.json
  bizra verify bundle.json --federation federation.json --json
  bizra verify bundle.json --federation acme.json --ledger 'acme/eu > shop > shop/us'`,
		RunE: opts.run,
	}

	cmd.Flags().StringVar(&opts.federation, "federation", "",
		"path to the federation document (default: the one that \"bizra login\" has pinned)")
	trust.AddPinFlag(cmd, &opts.pin)
	cmd.Flags().StringVar(&opts.ledger, "ledger", "",
		"`path` of the ledger that must contain the entry (default: any region in the federation document)")
	cmd.Flags().BoolVar(&opts.allowEarlier, "allow-earlier", false,
		"also trust keys from earlier versions of the federation document, including replaced keys")
	cmd.Flags().BoolVar(&opts.verbose, "verbose", false, "also print a call's effects and gates, and each check")
	return cmd
}

func (opts *verifyOptions) run(cmd *cobra.Command, args []string) (err error) {
	if opts.federation, err = trust.DocumentPath(cmd, opts.federation); err != nil {
		return err
	}
	if opts.federation == "" {
		return usage.Errorf("--federation is required: specify a federation document that you trust; to get one, run " +
			"`bizra federation show --json` to print a node's copy, or `bizra login` to pin one")
	}

	doc, err := userfile.ReadDocumentOrHeader(opts.federation)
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
		if option.IsGiven(cmd, "ledger") {
			return fmt.Errorf("%w: the file is evidence against a region and contains no entry", certificate.ErrInvalid)
		}
		result := map[string]any{"valid": true, "convicted": region}
		return cli.Showf(cmd, result, "%s\nvalid under federation document %s, version %d\ndigest  %x\n",
			says, doc.Name, doc.Version, doc.Digest())
	}

	trusted, missing := chooseDocuments(opts.federation, doc, data)
	if missing != nil && opts.allowEarlier {
		return missing
	}
	if missing != nil {
		return fmt.Errorf("NOT CHECKED: %w. %s", ErrEarlierKeys, adviseOnEarlierKeys(data, doc))
	}
	err = opts.verify(cmd, data, trusted)

	// If the user has named another kind of file, saying so helps more than the failed step.
	kind := userfile.ParseError(args[0], data, userfile.Bundle, nil)
	if kind != nil && errors.Is(err, certificate.ErrInvalid) {
		err = fmt.Errorf("%w: %w", certificate.ErrInvalid, kind)
	}
	return err
}

// Errors of `bizra verify` for a bundle that has not been found invalid. Each has an exit code of its own.
var (
	ErrNotAllowed  = errors.New("the call was not allowed")
	ErrEarlierKeys = errors.New("the regions or their keys have changed since the bundle was created")
)

func adviseOnEarlierKeys(data []byte, doc *federation.Document) string {
	dropped := verify.FindDrop(data, doc)
	restart := verify.FindRestart(data, doc)

	advice := "Export a new bundle for the same entry with `bizra bundle`"
	switch {
	case dropped != nil:
		advice = format.Capitalize(dropped.String())
	// A new bundle for the same index could prove an entry that replaced this one.
	case restart != nil && restart.Earlier:
		advice = format.Capitalize(restart.String()) +
			". Keep this bundle, and check that the ledger still has its proof with `bizra bundle DIGEST`"
	}
	return advice + ". --allow-earlier accepts the old bundle, but it could have been forged with keys that have " +
		"since been replaced"
}

// chooseDocuments returns doc, and its earlier versions down to the one with which to check a bundle. That is doc
// itself, unless the bundle names an earlier version with other keys. It then looks for federation-1.json and so on
// beside doc, where nodes store them.
func chooseDocuments(path string, doc *federation.Document, data []byte) ([]*federation.Document, error) {
	versions := []*federation.Document{doc}
	version, known := verify.DocumentVersion(data, doc)

	// The check reports a bundle that cannot be read.
	if !known || version >= doc.KeysSince() {
		return versions, nil
	}

	var file string
	_, err := verify.EarlierDocument(doc, version, func(version int64) (*federation.Document, error) {
		file = filepath.Join(filepath.Dir(path), fmt.Sprintf("federation-%d.json", version))
		earlier, err := userfile.ReadDocumentOrHeader(file)
		versions = append(versions, earlier)
		return earlier, err
	})
	if err != nil {
		return nil, fmt.Errorf("%w: copy %s from a node's data directory to %s",
			ErrEarlierKeys, filepath.Base(file), file)
	}
	return versions, nil
}

// readBundle reads the text of a bundle without checking it.
func readBundle(cmd *cobra.Command, path string) ([]byte, error) {
	var data []byte
	in, err := cli.OpenInput(cmd, path)
	if err == nil {
		defer in.Close()

		// A file is decoded as its editor saved it. Standard input is checked byte for byte, as in the SDKs.
		var text io.Reader = in
		if path != "-" {
			text = usertext.NewReader(in)
		}

		// One more byte shows that the text is too long.
		data, err = io.ReadAll(io.LimitReader(text, certificate.BundleBytesMax+1))
	}
	if err != nil {
		return nil, fmt.Errorf("failed to read the bundle: %w", err)
	}
	return data, nil
}

// verifyReport is the output of `bizra verify --json`.
type verifyReport struct {
	// Valid says that the ledger has the entry. It does not say that its call was allowed: see Call, or the exit code.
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
	// Readmission is set for a valid bundle of an entry that a readmission of its region did not keep.
	Readmission *verify.Readmission `json:"readmission,omitempty"`
	// Restart is set for a valid bundle if the federation has ever been restarted without a quorum.
	Restart *verify.Restart `json:"restart,omitempty"`
	// Call is set for a valid bundle of a tool call.
	Call *callReport `json:"call,omitempty"`
	// Inference is set for a valid proof that a model's response was accepted.
	Inference *inferenceClaim `json:"inference,omitempty"`
}

// level is a ledger on the path to an entry.
type level struct {
	trust.Checkpoint
	Proves string `json:"proves"`
}

// inferenceClaim is meta.inference of a response.
type inferenceClaim struct {
	wire.Inference
	wire.ModelResponse
}

// verify checks a bundle with the last of the documents from [chooseDocuments].
func (opts *verifyOptions) verify(cmd *cobra.Command, data []byte, trusted []*federation.Document) error {
	doc := trusted[len(trusted)-1]
	found := certificate.VerifyBundleOf(data, doc, opts.ledger)
	call := verifyCall(found, doc)
	digest := doc.Digest()
	report := verifyReport{
		Valid:          found.Valid() && (len(trusted) == 1 || opts.allowEarlier),
		SingleRegion:   len(doc.Regions) == 1,
		Earlier:        len(trusted) > 1,
		Federation:     doc.Name,
		Document:       doc.Version,
		DocumentDigest: hex.EncodeToString(digest[:]),
		Steps:          found.Steps,
		Attested:       found.Attested(),
		Above:          found.Above,
		Summary:        verify.Summarize(found),
		Call:           call,
	}
	if found.Valid() {
		report.Approval = found.Approval
		report.Readmission = verify.FindReadmission(data, found, trusted)
		report.Restart = verify.FindRestart(data, trusted[0])
	}

	for i, l := range found.Path {
		report.Checkpoint = trust.NewCheckpoint(l.Checkpoint, l.Cosigners)
		report.Checkpoint.OriginLine = found.Path[:i+1].String() // a child can choose its origin line, but not its path
		if report.Valid && report.Above+len(found.Path) > 1 {
			report.Path = append(report.Path, level{*report.Checkpoint, found.Path.Proves(i)})
		}
	}

	if e := found.Entry; report.Valid && e != nil && e.Envelope != nil && e.Outcome.Code == pci.Success {
		report.Inference = inferenceOf(e.Envelope.Payload.Data)
	}

	write := func(w io.Writer) {
		report.writeSummary(w)
		if opts.verbose {
			report.writeDetails(w)
		}
	}
	if err := cli.Show(cmd, report, write); err != nil {
		return err
	}

	isValid := func(text []byte) bool { return certificate.VerifyBundleOf(text, doc, opts.ledger).Valid() }
	switch {
	case !found.Valid() && userfile.IsReformatted(data, isValid):
		return fmt.Errorf("%w: %w", certificate.ErrInvalid, userfile.ErrReformatted)
	case slices.ContainsFunc(found.Steps, isFailedInclusion):
		return fmt.Errorf("%w\nA tool that rewrites numbers, such as jq, also modifies a bundle", found.Err())
	case !found.Valid():
		return found.Err()
	case report.Earlier && !opts.allowEarlier:
		return fmt.Errorf("the bundle is valid only under earlier keys: %w. %s",
			ErrEarlierKeys, adviseOnEarlierKeys(data, trusted[0]))
	case call != nil && call.differs:
		return trust.ErrNotConfirmed
	case call != nil && call.Verdict != outcome.Allowed:
		return fmt.Errorf("the bundle is valid, but %w: it was %s", ErrNotAllowed, call.Verdict)
	default:
		return nil
	}
}

func isFailedInclusion(s certificate.Step) bool {
	return s.Name == "inclusion" && s.Status == certificate.Failed
}

// inferenceOf returns what a proof claims about a model's response, or nil if it has no such claim that can be read.
func inferenceOf(data pci.Value) *inferenceClaim {
	if _, hasResponse := data.Get("spent"); !hasResponse {
		return nil
	}

	var claim *inferenceClaim
	encoded := data.At("meta", "inference").AppendCanonical(nil)
	if json.Unmarshal(encoded, &claim) != nil {
		return nil
	}
	return claim
}

// writeSummary prints the verdict, what the entry says, and what the verdict does not cover, in at most eleven lines.
func (v verifyReport) writeSummary(w io.Writer) {
	says := "NOT VALID"
	switch {
	case v.Valid:
		says = "valid"
	case v.Summary != nil:
		says = "VALID ONLY UNDER EARLIER KEYS,"
	}
	if len(v.Path) > 1 {
		says += " as an entry of " + v.Checkpoint.OriginLine
	}

	fmt.Fprintf(w, "%s under federation document %s, version %d\n", says, v.Federation, v.Document)
	fmt.Fprintf(w, "digest  %s\n", v.DocumentDigest)
	if v.Summary == nil {
		return
	}

	s := v.Summary
	for _, line := range [][2]string{
		{"who", s.Who},
		{"what", s.What},
		{"grant", joinClauses(s.Grant, "; the approver read ", s.Request)},
		{"policy", joinClauses(s.Policy, "; ", s.Claim)},
		{"result", s.Result},
		{"when", s.When},
		{"signed", s.Signed},
		{"input", v.Call.describeAnalysis()},
		{"warning", strings.Join(v.listWarnings(), "; ")},
	} {
		if label, text := line[0], line[1]; text != "" {
			fmt.Fprintf(w, "%-8s%s\n", label, terminal.Escape(text))
		}
	}
}

// joinClauses returns two clauses with a separator between them, or the one that is not empty.
func joinClauses(first, separator, second string) string {
	if first == "" || second == "" {
		return first + second
	}
	return first + separator + second
}

// listWarnings returns the reasons not to rely on a valid bundle.
func (v verifyReport) listWarnings() (warnings []string) {
	switch {
	case !v.Attested && len(v.Path) > 1:
		warnings = append(warnings,
			"not attested: a federation on the path has only one region, so no other region has verified its entries")
	case !v.Attested:
		warnings = append(warnings, trust.NotAttested)
	case v.SingleRegion:
		warnings = append(warnings, "the federation document trusts a single region, which could forge a bundle")
	}
	if v.SingleRegion {
		warnings = append(warnings, "if other regions have joined, verify with a later federation document")
	}

	if v.Above > 0 {
		levels := format.Count(v.Above, "level above your federation was", "levels above your federation were")
		warnings = append(warnings,
			"this does not prove that the ledger was never rewritten, because "+levels+" not checked")
	}
	if v.Readmission != nil {
		warnings = append(warnings, v.Readmission.String())
	}
	if v.Restart != nil {
		warnings = append(warnings, v.Restart.String())
	}
	if v.Earlier {
		warnings = append(warnings, "this federation document is older than yours: anyone holding its keys could "+
			"have forged the bundle, even after the keys were replaced")
	}
	return warnings
}

// writeDetails prints a call's effects and gates, each check, a model's response, and what each level of a tree proves.
func (v verifyReport) writeDetails(w io.Writer) {
	if v.Call != nil && v.Call.Fate != nil {
		v.Call.writeTo(w)
	}

	fmt.Fprintln(w)
	for _, s := range v.Steps {
		fmt.Fprintf(w, "%s: %s\n  checked  %s\n  against  %s\n  result   %s\n",
			s.Name, s.Status, s.Checked, s.Against, s.Result)
	}

	if c := v.Inference; c != nil {
		fmt.Fprintf(w, "response, as reported by the gateway\n  model    %s\n  weights  %s\n  tokens   %s\n  "+
			"digests  %s\n",
			terminal.Escape(c.Model+" at "+c.Backend+", tier "+c.Tier),
			terminal.Escape(cmp.Or(c.Weights, "unknown")), describe.Usage(&c.ModelResponse),
			terminal.Escape("request "+cmp.Or(c.Request.Digest, "missing")+", response "+cmp.Or(c.Response.Digest,
				"missing")))
	}

	for _, l := range v.Path {
		fmt.Fprintf(w, "path: %s\n  %s\n", l.OriginLine, l.Proves)
	}
}
