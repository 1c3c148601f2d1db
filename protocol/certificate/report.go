package certificate

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/session"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/merkle"
	"github.com/bizra/bizra/protocol/outcome"
)

// ErrInvalid is returned by [BundleReport.Err] for an invalid bundle.
var ErrInvalid = errors.New("the bundle is not valid")

// modifiedError is an [ErrInvalid] for a bundle with a part that differs from what was signed. Its text says which.
// Do not use it where an intact bundle can fail, such as with the wrong document or an entry that a quorum forged.
type modifiedError string

func (e modifiedError) Error() string { return "the bundle was modified: " + string(e) }

func (e modifiedError) Unwrap() error { return ErrInvalid }

// StepStatus is the result of a step.
type StepStatus string

// Step statuses. After the first failure, the remaining steps are skipped, because they depend on the failed step.
const (
	Passed     StepStatus = "holds"
	Failed     StepStatus = "fails"
	NotChecked StepStatus = "not checked"
)

// Step is a human-readable description of one check performed on a bundle.
type Step struct {
	Name    string     `json:"name"`
	Checked string     `json:"checked"` // what was checked
	Against string     `json:"against"` // what it was compared with
	Status  StepStatus `json:"status"`
	Result  string     `json:"result"` // what it shows, or why it fails
}

// BundleReport is the result of verifying a bundle. Fields that a failed step would have set are nil.
type BundleReport struct {
	Steps []Step
	// Path runs from the trusted federation to the entry's ledger. Only the signatures at its first level were
	// verified. It has a single level if the entry belongs to the trusted federation.
	Path Path
	// Above is the number of levels in the bundle above the trusted federation. They were not verified and are not
	// included in Path.
	Above int
	// Checkpoint is the last level's checkpoint. A child can choose any origin line, so only Path identifies the
	// ledger.
	Checkpoint  *checkpoint.Checkpoint
	Cosigners   []string // cosigning regions, excluding the origin
	Entry       *entry.Entry
	Session     *session.Session        // nil if the bundle does not prove one
	Attachments []attachment.Attachment // the proof's attachments that the bundle discloses
	Call        *Call                   // nil unless the bundle is valid and its entry contains a tool call
	Approval    *Approval               // nil unless the bundle is valid, and its entry was accepted with an approval

	modified modifiedError // "" unless the failed step proves a modification
}

// Valid reports whether every step passed.
func (r *BundleReport) Valid() bool { return r.Err() == nil }

// Attested reports whether the bundle is valid and each certificate on its path through the tree of federations has a
// cosigner, so that none relies on a single region.
func (r *BundleReport) Attested() bool {
	return r.Valid() && !slices.ContainsFunc(r.Path, func(l Level) bool { return len(l.Cosigners) == 0 })
}

// Err returns nil if the bundle is valid. Otherwise, it returns an error that describes the failed step and wraps
// [ErrInvalid].
func (r *BundleReport) Err() error {
	if r.modified != "" {
		return r.modified
	}

	for _, s := range r.Steps {
		if s.Status != Passed {
			return fmt.Errorf("%w: %s: %s", ErrInvalid, s.Name, s.Result)
		}
	}
	return nil
}

// VerifyBundle verifies a bundle, an offline proof, for one of the federation's own entries, using only the federation
// document.
//
// A valid bundle proves that the region recorded the entry with this outcome, and that a quorum of regions executed the
// ledger up to the certificate with the same result. It trusts the regions to have checked that the key belongs to the
// agent and that the proof passes every gate. The log time cannot be verified.
//
// VerifyBundle rejects entries from descendant federations; use [VerifyBundleOf] for those.
func VerifyBundle(data []byte, doc *federation.Document) *BundleReport {
	return VerifyBundleOf(data, doc, "")
}

// VerifyBundleOf verifies a bundle, the offline proof of an entry, and reports each check. Unlike [VerifyBundle], it
// accepts only entries from the expected ledger, which may belong to a descendant in a tree of federations. expected
// uses the format of [Path.String]. If it is empty, any of the federation's own ledgers is accepted.
//
// A descendant's bundle has anchors. doc may then belong to the root or to any federation on the path. Each parent's
// quorum has verified its child's certificate and checked that it extends the previous one.
func VerifyBundleOf(data []byte, doc *federation.Document, expected string) *BundleReport {
	verifier := &bundleVerifier{doc: doc, expectedLedger: expected, report: &BundleReport{}}
	format := fmt.Sprintf("bundle format %d", bundleFormat)
	verifier.runStep("form", "the bundle's text", format, func() (string, error) {
		b, err := ParseBundle(data)
		if err != nil {
			return "", err
		}
		verifier.bundle = b
		return fmt.Sprintf("%d bytes, strictly parsed", len(data)), nil
	})

	if verifier.bundle == nil {
		return verifier.report
	}

	verifier.trustedCertificate = verifier.bundle.Certificate
	verifier.documents = verifier.bundle.Documents
	if len(verifier.bundle.Anchors) > 0 {
		verifier.runStep("anchors", "that each anchor was accepted, and its path in the parent's ledger",
			"the root in the certificate above it", verifier.checkAnchors)
	}

	givenDocument := fmt.Sprintf("the provided federation document, version %d of %q", doc.Version, doc.Name)
	verifier.runStep("document", "the federation document that the certificate references", givenDocument,
		verifier.checkDocument)

	regions := len(doc.Regions)
	keys := fmt.Sprintf("the federation document's keys, %d of %d regions required",
		federation.Quorum(regions), regions)
	verifier.runStep("certificate", "the signatures of the origin and the regions that replayed its ledger", keys,
		verifier.checkCertificate)

	verifier.runStep("inclusion", "the entry's leaf hash and inclusion proof", "the certificate's ledger root",
		verifier.checkInclusion)
	verifier.runStep("entry", "the region, index and time in the entry",
		"the certificate's origin line and time, and the position in the tree", verifier.checkEntry)
	verifier.runStep("signature", "the proof's signature over its digest", "the public key in the proof",
		verifier.checkSignature)
	if verifier.bundle.Approval != nil {
		verifier.runStep("approval", "the approver's signature and its inclusion proof",
			"the call ID and the digest of its input", verifier.checkApproval)
	}
	if len(verifier.bundle.Attachments) > 0 {
		verifier.runStep("attachments", "the proof's attachments and their salts", "the digests in the proof",
			verifier.checkAttachments)
	}
	if verifier.bundle.Result != nil {
		verifier.runStep("result", "the step that ended the call, and its inclusion proof", "the digest of the call",
			verifier.checkResult)
	}
	if verifier.bundle.State != nil {
		verifier.runStep("state", "the session's state after the entry, and that no later entry changed it",
			"the certificate's state commitment", verifier.checkSessionState)
	}
	if len(verifier.bundle.Anchors) > 0 || expected != "" {
		verifier.runStep("path", "the ledger that contains the entry",
			cmp.Or(expected, "the ledgers of the document's regions"),
			verifier.checkLedgerPath)
	}

	if !verifier.failed {
		verifier.report.Call = verifier.provenCall()
		verifier.report.Approval = verifier.provenApproval()
	}
	return verifier.report
}

// bundleVerifier holds the state of one [VerifyBundleOf] call. Each of its check methods is one step of the report: it
// returns a summary of what it has proven, or an error, and may rely on all earlier steps.
type bundleVerifier struct {
	doc                *federation.Document
	expectedLedger     string // see [VerifyBundleOf]
	bundle             *Bundle
	trustedCertificate []byte           // certificate at the trusted federation's level; not yet verified
	documents          []entry.Adoption // federation documents that lead to that certificate
	levelsBelow        Path             // levels below the trusted federation
	report             *BundleReport
	failed             bool

	// Each of these is set by the step that verifies it.
	approvalEntry *entry.Entry
	requestText   string       // the approval request whose digest the approver signed
	resultEntry   *entry.Entry // the step that ended the call
}

// runStep runs one check and adds its outcome to the report. After a failed step, it records the check as skipped.
// checked and against describe the check; see [Step].
func (v *bundleVerifier) runStep(name, checked, against string, run func() (string, error)) {
	s := Step{Name: name, Checked: checked, Against: against, Status: NotChecked, Result: "an earlier step failed"}
	if !v.failed {
		result, err := run()
		s.Status = Passed
		s.Result = result
		if err != nil {
			s.Status = Failed
			s.Result = err.Error()
			v.failed = true
			v.report.modified, _ = errors.AsType[modifiedError](err)
		}
	}
	v.report.Steps = append(v.report.Steps, s)
}

// checkAnchors verifies the bundle's anchors from the root down. It then selects the level whose certificate the next
// steps verify: the first that belongs to the federation whose document the caller trusts.
func (v *bundleVerifier) checkAnchors() (string, error) {
	path, err := v.bundle.Chain().Path()
	if err != nil {
		return "", err
	}

	// If no level matches, use the root. It may reference a later version, to which the bundle's documents lead.
	trustedLevel := max(0, slices.IndexFunc(path, v.isTrustedLevel))
	v.report.Above = trustedLevel
	v.trustedCertificate = path[trustedLevel].certificate
	v.levelsBelow = path[trustedLevel+1:]
	if trustedLevel > 0 {
		// The bundle's documents belong to the root federation.
		v.documents = nil
	}

	return fmt.Sprintf("they connect %d levels; the next steps verify level %d against the provided federation "+
		"document",
		len(path), trustedLevel+1), nil
}

// isTrustedLevel reports whether l, one ledger on a bundle's path through a tree of federations, belongs to the
// federation whose document the caller trusts (v.doc).
func (v *bundleVerifier) isTrustedLevel(l Level) bool {
	if !isEarlierWithSameKeys(l.Checkpoint, v.doc) {
		return l.Checkpoint.DocumentDigest == v.doc.Digest()
	}

	// l references an earlier version of the document, whose digest is unknown, and any level can imitate the
	// federation's name. Only the signatures identify the federation.
	_, err := l.Checkpoint.CheckQuorum(l.certificate, v.doc)
	return err == nil
}

// checkLedgerPath checks that the entry is in the ledger that the caller expects, which by default is any of the
// trusted federation's own. A single operator can register a child federation that has no rules and imitates all names
// of its parent, so only the path from the trusted federation tells the two apart.
func (v *bundleVerifier) checkLedgerPath() (string, error) {
	found := v.report.Path.String()
	isOwn := len(v.levelsBelow) == 0
	if found == v.expectedLedger || (v.expectedLedger == "" && isOwn) {
		return "the entry is in the ledger " + found, nil
	}

	// Remove what earlier steps have reported, because it comes from the wrong ledger.
	v.report.Entry = nil
	v.report.Session = nil
	v.report.Attachments = nil
	if v.expectedLedger != "" {
		return "", fmt.Errorf("the entry is in the ledger %s, not in the expected one", found)
	}
	return "", fmt.Errorf("the entry is in the ledger %s, a descendant of the trusted federation with its own rules "+
		"and agents: if you trust it, specify it as the expected ledger (--ledger)", found)
}

// checkDocument checks that the certificate references the federation document that the caller trusts, a successor that
// the bundle proves, or another version with the same keys. It advances v.doc to that successor, if any.
func (v *bundleVerifier) checkDocument() (string, error) {
	point, err := checkpoint.ParseUnverified(v.trustedCertificate)
	if err != nil {
		return "", fmt.Errorf("%w: %w", ErrCertificate, err)
	}

	trusted := v.doc
	isOtherFederation := point.Federation() != trusted.Name
	v.doc, err = followBundleDocuments(trusted, point, v.documents)

	// If the trusted document is unrelated to the certificate, report that instead of where the bundle's chain fails.
	if err != nil && (isOtherFederation || point.Document == trusted.Version) {
		err = cmp.Or(CheckDocument(point, trusted), err)
	}

	// The next step uses only the keys of the trusted document, so referencing an earlier version does not help a
	// quorum of retired keys.
	if err == nil && isEarlierWithSameKeys(point, v.doc) {
		return fmt.Sprintf("version %d, which had the same regions and keys", point.Document), nil
	}

	// A bundle has room for only the latest documents, so they may begin after the trusted one.
	if err == nil && !isOtherFederation && isLaterWithSameKeys(v.documents, v.doc) {
		return fmt.Sprintf("version %d, which has the same regions and keys", point.Document), nil
	}
	if err == nil {
		err = checkKeys(point, v.doc)
	}

	// If the user has probably chosen the wrong document, say which one to use.
	switch {
	case err == nil:
	case len(v.levelsBelow) > 0:
		return "", fmt.Errorf("%w. No level below the root references the provided federation document either: "+
			"use the root's document, or a version that has the keys of one of the levels", err)
	case isOtherFederation:
		return "", fmt.Errorf(
			"%w. Use that federation's document. To verify against the root federation's document, "+
				"save the bundle with --wait root", err)
	case len(v.documents) > 0 && v.documents[0].Version > trusted.Version:
		return "", fmt.Errorf("%w. The bundle's documents begin after the provided one: "+
			"update that with `bizra federation show FILE --follow --json`", err)
	default:
		return "", err
	}

	if trusted.Version < point.Document {
		return fmt.Sprintf(
			"version %d, adopted after version %d with signatures of the regions or their operators; digest %x",
			point.Document, trusted.Version, point.DocumentDigest), nil
	}
	return fmt.Sprintf("matches: version %d, digest %x", point.Document, point.DocumentDigest), nil
}

// checkCertificate verifies the quorum's signatures on the trusted federation's certificate. It sets the report's path,
// and its checkpoint and cosigners, which are those of the entry's own ledger. That is a descendant federation's if
// there are levels below the trusted one.
func (v *bundleVerifier) checkCertificate() (string, error) {
	c, err := checkpoint.ParseUnverified(v.trustedCertificate)
	if err != nil {
		return "", fmt.Errorf("%w: %w", ErrCertificate, err)
	}

	cosigners, err := c.CheckQuorum(v.trustedCertificate, v.doc)

	// With another digest, the certificate may belong to a different federation of the same name.
	if err != nil && c.DocumentDigest == v.doc.Digest() {
		return "", modifiedError(err.Error())
	}
	if err != nil {
		return "", fmt.Errorf("%w: %w", ErrCertificate, err)
	}

	v.report.Path = append(Path{{Checkpoint: c, Cosigners: cosigners}}, v.levelsBelow...)
	entryLevel := v.report.Path[len(v.levelsBelow)]
	v.report.Checkpoint = entryLevel.Checkpoint
	v.report.Cosigners = entryLevel.Cosigners
	cosignedBy := "no cosignatures needed"
	if len(cosigners) > 0 {
		cosignedBy = "cosigned by " + strings.Join(cosigners, ", ")
	}

	return fmt.Sprintf("signed by %s, %s: %d entries, log time %s",
		c.Region(), cosignedBy, c.Size, outcome.Time(c.TimeMillis)), nil
}

// checkInclusion verifies the inclusion proof of the bundle's entry under the certified root.
func (v *bundleVerifier) checkInclusion() (string, error) {
	in := v.bundle.Entry
	c := v.report.Checkpoint
	if err := in.verifyInclusion(c); err != nil {
		return "", err
	}
	leaf := merkle.LeafHash(in.Data)
	return fmt.Sprintf("leaf %x is entry %d of %d under root %x", leaf[:], in.Index, c.Size, c.Root), nil
}

// verifyInclusion verifies the entry's audit path against the size and root of checkpoint c (RFC 6962).
func (in Included) verifyInclusion(c *checkpoint.Checkpoint) error {
	if merkle.CheckInclusion(in.Path, c.Size, c.Root, in.Index, merkle.LeafHash(in.Data)) != nil {
		return modifiedError(fmt.Sprintf("entry %d differs from the ledger that the regions signed", in.Index))
	}
	return nil
}

// parseEntry parses the entry, and checks that its region, index and time agree with its position under checkpoint c.
// If the entry reports a head, the hash of the session node that it created, that must be the digest of its proof.
func (in Included) parseEntry(c *checkpoint.Checkpoint) (*entry.Entry, error) {
	e, err := entry.ParseOpen(in.Data)
	switch {
	case err != nil:
		return nil, err
	case e.Region != c.Region() || e.Index != in.Index:
		return nil, fmt.Errorf("it claims to be entry %d of region %q, but it is entry %d of region %q",
			e.Index, e.Region, in.Index, c.Region())
	case e.TimeMillis > c.TimeMillis:
		return nil, fmt.Errorf("its time, %s, is after the checkpoint's log time", outcome.Time(e.TimeMillis))
	case e.Outcome.Head != "" && (e.Envelope == nil || e.Outcome.Head != fmt.Sprintf("%x", e.Envelope.Digest())):
		return nil, fmt.Errorf("its head, %.64q, is not the digest of its proof", e.Outcome.Head)
	}

	return e, nil
}

// checkEntry parses the bundle's entry, checks it against the checkpoint, and adds it to the report. The summary
// describes the entry and its outcome.
func (v *bundleVerifier) checkEntry() (string, error) {
	e, err := v.bundle.Entry.parseEntry(v.report.Checkpoint)
	if err != nil {
		return "", err
	}

	if body := v.bundle.Constitution; body != nil && !namesConstitution(e, body) {
		return "", errors.New("the constitution in the bundle is not the one that the proof names")
	}

	v.report.Entry = e
	ledgerName := "region " + e.Region
	if len(v.levelsBelow) > 0 {
		ledgerName = v.report.Path.String()
	}

	summary := fmt.Sprintf("entry %d of %s at %s: ", e.Index, ledgerName, outcome.Time(e.ClockMillis()))
	if e.Envelope == nil {
		return summary + fmt.Sprintf("%s, document version %d", e.Kind, e.Outcome.Document), nil
	}

	return summary + describeProof(e), nil
}

func namesConstitution(e *entry.Entry, body []byte) bool {
	return e.Envelope != nil && e.Envelope.Payload.PolicyHash == fmt.Sprintf("%x", constitution.DigestOf(body))
}

func describeProof(e *entry.Entry) string {
	summary := fmt.Sprintf("%s by %s: ", e.Envelope.Payload.Action, e.Envelope.Sender.AgentID)
	summary += outcome.Status(e.Outcome.Code, e.Outcome.Verdict)
	if e.Outcome.Code != pci.Success {
		return summary + fmt.Sprintf(", %v (%s)", e.Outcome.Code, e.Outcome.Reason)
	}
	if e.Outcome.Head != "" {
		summary += fmt.Sprintf(", session %s is %s, head %s", e.Outcome.Session, e.Outcome.State, e.Outcome.Head)
	}
	return summary
}

// checkSignature verifies the sender's signature on the entry's proof, if the entry has one.
func (v *bundleVerifier) checkSignature() (string, error) {
	e := v.report.Entry
	if e.Envelope == nil {
		return fmt.Sprintf("an entry of kind %s has no proof and no signature", e.Kind), nil
	}
	if err := e.Envelope.Verify(); err != nil {
		return "", err
	}
	return fmt.Sprintf("digest %x is signed by key %x", e.Envelope.Digest(), e.Envelope.Sender.PublicKey), nil
}

// checkAttachments verifies that each attachment matches a signed digest, and that the request that the approver read,
// if included, describes the entry's call. It adds the proof's attachments to the report, and sets v.requestText.
func (v *bundleVerifier) checkAttachments() (string, error) {
	recorded := v.report.Entry
	if recorded.Envelope == nil {
		return "", errors.New("the entry has no proof for the attachments to belong to")
	}

	// The approver signed the digest of the request. The digests of all other attachments are in the proof.
	proofAttachments := slices.Clone(v.bundle.Attachments)
	requestAt := slices.IndexFunc(proofAttachments, func(candidate attachment.Attachment) bool {
		return isRequestAttachment(&candidate, v.approvalEntry, recorded)
	})
	if requestAt >= 0 {
		v.requestText = proofAttachments[requestAt].Text
		proofAttachments = slices.Delete(proofAttachments, requestAt, requestAt+1)
	}

	// The error of Check advises a submitter. A region has accepted this proof, so only the bundle can be wrong.
	if attachment.Check(recorded.Envelope.Payload.Data, proofAttachments) != nil {
		return "", modifiedError("its arguments or another attachment differ from what the agent signed")
	}

	if requestAt >= 0 {
		arguments, _ := argumentsOf(recorded, proofAttachments)
		if err := checkRequest(v.requestText, recorded, arguments); err != nil {
			return "", err
		}
	}

	v.report.Attachments = proofAttachments
	return fmt.Sprintf("%d attachments match the signed digests", len(v.bundle.Attachments)), nil
}

// checkSessionState verifies the proof of the session's state against the certified state commitment, and adds the
// session to the report. The summary lists the session's tips. A session without any has ended.
func (v *bundleVerifier) checkSessionState() (string, error) {
	c := v.report.Checkpoint
	s, err := v.bundle.State.Verify(c.State, c.Size, v.report.Entry)
	if err != nil {
		return "", modifiedError(err.Error())
	}

	v.report.Session = s
	if len(s.Tips) == 0 {
		return fmt.Sprintf("session %s had ended at node %v (%v)", s.ID, s.Last.Hash, s.Last.State), nil
	}

	heads := make([]string, 0, len(s.Tips))
	for _, t := range s.Tips {
		heads = append(heads, fmt.Sprintf("%v (%v)", t.Hash, t.State))
	}
	return fmt.Sprintf("session %s, opened by %s, had the tips %s", s.ID, s.Opener, strings.Join(heads, ", ")), nil
}
