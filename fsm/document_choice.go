package fsm

import (
	"errors"
	"fmt"
	"slices"

	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/fsm/attestation"
	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/merkle"
)

// In a federation of several regions, a quorum of them chooses the next federation document. Operators approve a
// document with a proof. Then the regions agree on one in numbered rounds. Each step is an entry of the region's
// ledger, which the other regions follow. docs/reference/protocol.md has the rules and explains why they are safe.
// Package consensus/amend decides when to take which step.

// preparedMax is the number of votes that are kept, so that other regions see whether a quorum prepared a document.
const preparedMax = 16

// ApprovalsPerDayMax is the number of approvals that one operator may send for one version in a day of log time. Each
// can add a document of 1 MiB to the store of every node, for ever. Each key has its own count, so a thief cannot use
// up the approvals of the other operators or of the recovery key.
const ApprovalsPerDayMax = 16

// Choice is a region's part in choosing the next federation document. It is empty after each adoption.
type Choice struct {
	_         struct{}                 `cbor:",toarray"`
	Approvals []DocumentApproval       // newest approval of each operator of the region
	Prepared  []Ballot                 // by ascending rounds, at most [preparedMax]
	Committed Ballot                   // that the region is bound to; its round is 0 if there is none
	Proof     []federation.Endorsement // of a quorum that prepared what the region is bound to
}

// Ballot is a vote for a document in a round.
type Ballot struct {
	_         struct{} `cbor:",toarray"`
	Round     int64
	Digest    [32]byte
	Signature []byte // empty until the region has signed the vote
}

// DocumentApproval is an operator's approval of a document.
type DocumentApproval struct {
	_        struct{} `cbor:",toarray"`
	Operator [32]byte
	Digest   [32]byte
	AtMillis int64 // when the operator signed
	// Sent counts the approvals that the operator sent on Day, see [ApprovalsPerDayMax]. Cosignatures do not count.
	Day, Sent int64
}

// Approved returns the digests of the documents that enough operators approve, in the order of their approvals.
func (c *Choice) Approved(r *federation.Region) (digests [][32]byte) {
	for i := range c.Approvals {
		digest := c.Approvals[i].Digest
		operators := int64(0)
		for _, other := range c.Approvals {
			if other.Digest != digest {
				continue
			}
			if r.IsRecoveryKey(other.Operator) {
				operators += r.OperatorsNeeded // it is enough alone
			} else {
				operators++
			}
		}

		if operators >= r.OperatorsNeeded && !slices.Contains(digests, digest) {
			digests = append(digests, digest)
		}
	}
	return digests
}

// approve records an approval, unless the operator has signed a newer one.
// It reports whether the operator's newest approval is now for this document.
func (c *Choice) approve(a DocumentApproval) (newest bool) {
	i := slices.IndexFunc(c.Approvals, func(was DocumentApproval) bool { return was.Operator == a.Operator })
	if i >= 0 && c.Approvals[i].AtMillis > a.AtMillis {
		return c.Approvals[i].Digest == a.Digest
	}
	if i >= 0 {
		a.Day = c.Approvals[i].Day
		a.Sent = c.Approvals[i].Sent
		c.Approvals = slices.Delete(c.Approvals, i, i+1)
	}

	c.Approvals = append(c.Approvals, a)
	return true
}

// countSent counts an approval, and reports whether its sender is within the limit. Call [Choice.approve] first, which
// adds the sender's record.
func (c *Choice) countSent(operator [32]byte, logMillis int64) (allowed bool) {
	a := &c.Approvals[slices.IndexFunc(c.Approvals, func(a DocumentApproval) bool { return a.Operator == operator })]
	if day := logMillis / module.DayMillis; day != a.Day {
		a.Day = day
		a.Sent = 0
	}
	a.Sent++
	return a.Sent <= ApprovalsPerDayMax
}

// Round returns the newest round in which the region took a step.
func (c *Choice) Round() int64 {
	round := c.Committed.Round
	if n := len(c.Prepared); n > 0 {
		round = max(round, c.Prepared[n-1].Round)
	}
	return round
}

// approveDocument records that an operator approves the next document. A faulty document is refused without an entry,
// because re-executing the entry would need the document.
func (m *Machine) approveDocument(eval *evaluation) error {
	named := &eval.act.adopt
	if len(m.doc.Regions) == 1 {
		return module.Deny(pci.RejectInvariantFailed, reasonOneRegion)
	}

	next, err := m.signedDocument(eval)
	if err != nil {
		return err
	}

	choice, err := m.choice()
	if err != nil {
		return err
	}

	newest := choice.approve(DocumentApproval{
		Operator: eval.env.Sender.PublicKey,
		Digest:   named.Digest,
		AtMillis: eval.env.TimestampMicros() / 1000,
	})
	if cosigned := eval.act.cosigned; cosigned != nil {
		for _, operator := range m.doc.Cosigned(m.cfg.Region, eval.act.name, eval.env.Payload.Data, cosigned) {
			if operator != eval.env.Sender.PublicKey {
				cosignature := DocumentApproval{Operator: operator, Digest: named.Digest, AtMillis: cosigned.AtMillis}
				alsoNewest := choice.approve(cosignature)
				newest = newest && alsoNewest
			}
		}
	}

	// An outdated signature does no harm if enough other operators approve the document.
	if !newest && !slices.Contains(choice.Approved(m.region), named.Digest) {
		return module.UnrecordedError{
			Reject: pci.Rejectf(pci.RejectRoleViolation,
				"an operator who signed this has approved another document since: sign again, or approve that one"),
		}
	}

	if allowed := choice.countSent(eval.env.Sender.PublicKey, eval.at.Log); !allowed {
		return module.UnrecordedError{
			Reject: pci.Rejectf(pci.RejectRoleViolation,
				"this operator has sent %d approvals for version %d today: "+
					"try again after midnight UTC, or let another operator send it", ApprovalsPerDayMax, named.Version),
		}
	}

	m.scratch.Set(documentKey(named.Digest), next.Canonical())
	m.scratch.Set(kv.Numbered(keyNamed, m.log.Size()), namingRecord(named.Digest, false))
	return kv.Save(m.scratch, stateChoice.Key(""), choice)
}

// choice reads the region's part in choosing the next document.
func (m *Machine) choice() (*Choice, error) {
	c := &Choice{}
	_, err := kv.Load(m.txn, stateChoice.Key(""), c)
	return c, err
}

// documentCommand is the payload of kindDocument.
type documentCommand struct {
	_        struct{} `cbor:",toarray"`
	Step     entry.DocumentStep
	Document []byte
	Proof    tlog.TreeProof
}

// EncodeDocumentStep returns the command by which a region takes a step toward the next federation document. The
// command has no effect if the step does not follow from those before.
//
// document is the canonical form of the document, for [entry.StepAdopt] and for a [entry.StepPrepare] without Seen. If
// such a prepare readmits another region, proof is the consistency proof between the kept entries and the lock on that
// region.
func EncodeDocumentStep(stampMillis int64, s *entry.DocumentStep, document []byte, proof ...merkle.Hash) []byte {
	return mustEncode(command{
		Kind:        kindDocument,
		StampMillis: stampMillis,
		Payload:     kv.MustMarshal(documentCommand{Step: *s, Document: document, Proof: proof}),
	})
}

// stepDocument applies the command of [EncodeDocumentStep].
func (m *Machine) stepDocument(payload []byte) error {
	var c documentCommand
	if err := kv.Unmarshal(payload, &c); err != nil {
		return fmt.Errorf("%w: decode a step toward the next federation document: %w", ErrStop, err)
	}

	switch c.Step.Step {
	case entry.StepAdopt:
		m.attached = c.Document
		defer func() { m.attached = nil }()
	case entry.StepPrepare:
		if allowed, err := m.mayPrepare(&c); err != nil || !allowed {
			return err
		}
	case entry.StepCommit:
		// A region first finishes the last handover of locks, so that its next report is complete. Re-execution cannot
		// check this, because locks are not in the ledger.
		if taken, err := m.attestation(m.txn).LocksTaken(); err != nil || !taken {
			return err
		}
	}

	return m.takeDocumentStep(&c.Step, m.head.at(m.clock).Log)
}

// mayPrepare checks the document of a prepare against the region's locks. A replay cannot do that, because locks are
// not in the ledger.
func (m *Machine) mayPrepare(c *documentCommand) (bool, error) {
	if m.doc == nil {
		return false, nil
	}

	// The first quorum for a document has checked it. A region whose lock is on a fork must be able to join a later
	// round, or the regions that committed to the document would block all further changes.
	step := &c.Step
	if step.Seen > 0 {
		return step.Seen < step.Round && m.quorumPrepared(step, step.Seen), nil
	}

	if federation.DigestOf(c.Document) != step.Digest {
		return false, nil
	}
	next, err := federation.Parse(c.Document)
	if err != nil || m.doc.CheckSuccessor(next) != nil {
		return false, nil //nolint:nilerr // every replica rejects it
	}

	origin := next.Readmitted()
	if origin == nil || origin.Name == m.cfg.Region {
		return true, nil
	}
	return attestation.FreezeForReadmission(m.exec(), origin, c.Proof)
}

// takeDocumentStep appends the entry of a step, if it follows from the steps before.
func (m *Machine) takeDocumentStep(s *entry.DocumentStep, logTime int64) error {
	due := m.head.Document + 1
	take := m.voteForDocument
	switch s.Step {
	case entry.StepAdopt:
		take = m.adoptDecided
	case entry.StepReport:
		due = m.head.Document
		take = m.report
	}

	if m.doc == nil || len(m.doc.Regions) == 1 || s.Version != due {
		return nil
	}
	if taken, err := take(s, logTime); err != nil || !taken {
		return err
	}

	return m.appendOwn(entry.KindDocument, logTime, entry.Outcome{Step: s})
}

// adoptDecided puts the document in force that a quorum of the regions has chosen.
func (m *Machine) adoptDecided(s *entry.DocumentStep, logTime int64) (taken bool, err error) {
	if m.doc.CheckDecision(s.Decision()) != nil {
		return false, nil //nolint:nilerr // every replica refuses it
	}

	next, err := m.nextDocument(&entry.DocumentAction{Version: s.Version, Digest: s.Digest}, true)
	if _, refused := errors.AsType[module.UnrecordedError](err); refused {
		return false, nil // by every replica
	}
	if err != nil {
		return false, err
	}

	if !m.continuesUnder(next) {
		return false, nil
	}
	if err := m.checkLineage(next); err != nil {
		return false, err
	}
	if err := m.clearNeedsKeys(next); err != nil {
		return false, err
	}

	m.txn.Set(documentKey(s.Digest), next.Canonical())
	m.adopting = next
	return true, m.putInForce(logTime)
}

// continuesUnder reports whether the next document lets the region continue its ledger.
//
// It does not compare the root of the kept entries, because not every replica has their hashes. An honest leader does,
// with [View.Continues]. A dishonest one gains nothing, because the kept entries become the other regions' lock.
func (m *Machine) continuesUnder(next *federation.Document) bool {
	if m.doc.SameLedger(next, m.cfg.Region) {
		return true
	}

	readmitted := next.Readmitted()
	return readmitted != nil && readmitted.Name == m.cfg.Region && readmitted.Keeps.Entries <= m.log.Size()
}

// report records the region's lock report, once under each document. The step must have the report's digest and the
// region's signature. Other regions act on a report before a checkpoint covers it, and may get it from a former voter.
func (m *Machine) report(s *entry.DocumentStep, _ int64) (taken bool, err error) {
	var last reportRecord
	if _, err := kv.Load(m.txn, stateReport.Key(""), &last); err != nil || last.Version >= s.Version {
		return false, err
	}
	if needs, err := m.needsKeys(); err != nil || needs {
		return false, err
	}

	text := m.attached // if the entry is re-executed, the report came with it
	if text == nil {
		text, err = m.attestation(m.txn).ReportText(m.doc)
	}
	if err != nil {
		return false, err
	}

	if federation.DigestOf(text) != s.Report || !m.doc.SignedReport(m.cfg.Region, s.Report, s.Endorsements) {
		return false, nil
	}
	return true, m.storeReport(s.Version, s.Report, text)
}

// voteForDocument records a vote or its signature.
func (m *Machine) voteForDocument(s *entry.DocumentStep, _ int64) (taken bool, err error) {
	if needs, err := m.needsKeys(); err != nil || needs {
		return false, err
	}
	c, err := m.choice()
	if err != nil {
		return false, err
	}

	if valid := m.applyStep(c, s); !valid {
		return false, nil
	}
	return true, kv.Save(m.txn, stateChoice.Key(""), c)
}

// applyStep applies a step to c. If the step breaks a rule of docs/reference/protocol.md, it returns false, and c is
// not valid.
func (m *Machine) applyStep(c *Choice, s *entry.DocumentStep) bool {
	switch s.Step {
	case entry.StepPrepare:
		if s.Round <= c.Round() {
			return false
		}
		boundToAnother := c.Committed.Round > 0 && c.Committed.Digest != s.Digest
		if boundToAnother && !m.mayLeave(c, s) {
			return false
		}
		c.Prepared = append(c.Prepared, Ballot{Round: s.Round, Digest: s.Digest})
		c.Prepared = c.Prepared[max(0, len(c.Prepared)-preparedMax):]
		return true
	case entry.StepCommit:
		outdated := s.Round < max(1, c.Round()) || s.Round <= c.Committed.Round
		if outdated || !m.quorumPrepared(s, s.Round) {
			return false
		}
		c.Committed = Ballot{Round: s.Round, Digest: s.Digest}
		c.Proof = s.Endorsements
		return true
	case entry.StepSignPrepare:
		return len(c.Prepared) > 0 && m.addSignature(&c.Prepared[len(c.Prepared)-1], s)
	case entry.StepSignCommit:
		return m.addSignature(&c.Committed, s)
	default:
		return false
	}
}

// mayLeave reports whether a region may prepare a document although it is bound to another one. It may if a quorum has
// prepared the document since.
func (m *Machine) mayLeave(c *Choice, s *entry.DocumentStep) bool {
	return s.Seen > c.Committed.Round && s.Seen < s.Round && m.quorumPrepared(s, s.Seen)
}

// quorumPrepared reports whether a step's endorsements show that a quorum prepared its document in a round.
func (m *Machine) quorumPrepared(s *entry.DocumentStep, round int64) bool {
	return m.doc.CheckQuorum(s.Vote(round, false), s.Endorsements) == nil
}

// addSignature adds the region's signature to its newest vote.
func (m *Machine) addSignature(b *Ballot, s *entry.DocumentStep) bool {
	awaitsSignature := b.Round == s.Round && b.Digest == s.Digest && len(b.Signature) == 0
	byThisRegion := len(s.Endorsements) == 1 && s.Endorsements[0].Region == m.cfg.Region
	if !awaitsSignature || !byThisRegion {
		return false
	}

	vote := s.Vote(s.Round, s.Step == entry.StepSignCommit)
	if m.doc.CheckEndorsement(vote, &s.Endorsements[0]) != nil {
		return false
	}
	b.Signature = s.Endorsements[0].Signature[:]
	return true
}

// reexecuteStep re-executes an entry of kind document.
func (m *Machine) reexecuteStep(e *entry.Entry) error {
	s := e.Outcome.Step
	if named, ok := e.NeedsDocument(); ok {
		m.attached, ok = m.documentAtHand(named)
		if !ok {
			return fmt.Errorf("%w: this node does not have document %x, which the entry names", ErrDocument, named)
		}
		defer func() { m.attached = nil }()
	}
	return m.takeDocumentStep(s, e.TimeMillis)
}

// Choice returns the region's part in choosing the next federation document.
func (v *View) Choice() (*Choice, error) {
	c := &Choice{}
	_, err := kv.Load(v.snap, stateChoice.Key(""), c)
	return c, err
}

// Adoptions visits the adoptions of all documents but the first, newest first, until visit returns false.
func (v *View) Adoptions(visit func(*entry.Adoption) bool) error {
	var indices []int64
	err := v.snap.Scan(kv.Numbered(keyNamed, 1), []byte{keyNamed + 1}, func(key, value []byte) error {
		index, _, inForce, err := readNamed(key, value)
		if inForce {
			indices = append(indices, index)
		}
		return err
	})
	if err != nil {
		return err
	}

	for _, index := range slices.Backward(indices) {
		e, err := v.Entry(index)
		if err != nil {
			return err
		}

		digest, _ := e.Activates()
		text, err := v.DocumentText(digest)
		if err != nil {
			return err
		}
		if !visit(e.Adoption(text)) {
			return nil
		}
	}

	return nil
}

// DecisionOf returns the decision by which a version of the federation document came in force, or [ErrNotFound] if the
// ledger has none.
func (v *View) DecisionOf(version int64) (*federation.Decision, error) {
	var found *federation.Decision
	err := v.Adoptions(func(a *entry.Adoption) bool {
		if a.Version == version {
			found = a.Decision
		}
		return a.Version > version
	})
	if err == nil && found == nil {
		err = fmt.Errorf("decision about version %d of the federation document: %w", version, ErrNotFound)
	}
	return found, err
}

// reportRecord points to the region's newest report. A report is too long for a ledger entry, so the entry has only its
// digest. The text is stored and replicated like a federation document.
type reportRecord struct {
	_       struct{} `cbor:",toarray"`
	Version int64    // see [LockReport]
	Digest  [32]byte
}

// DueReport returns the digest of the report that the region would publish now. The leader signs it for
// [entry.StepReport]. It fails if another version of the document is in force.
func (v *View) DueReport(version int64) (digest [32]byte, err error) {
	doc, err := v.Document()
	if err != nil {
		return digest, err
	}
	if doc.Version != version {
		return digest, fmt.Errorf("report the locks under version %d of the document: version %d is in force",
			version, doc.Version)
	}
	text, err := v.Attestation().ReportText(doc)
	return federation.DigestOf(text), err
}

// storeReport stores the text of a report. A voter makes the text itself. A node that follows the ledger receives it
// with the entry.
func (m *Machine) storeReport(version int64, digest [32]byte, text []byte) error {
	m.txn.Set(documentKey(digest), text)
	m.txn.Set(kv.Numbered(keyNamed, m.log.Size()), namingRecord(digest, false))
	return kv.Save(m.txn, stateReport.Key(""), &reportRecord{Version: version, Digest: digest})
}

// LockReport returns the region's newest report.
func (v *View) LockReport() (report attestation.LockReport, err error) {
	var r reportRecord
	found, err := kv.Load(v.snap, stateReport.Key(""), &r)
	if err != nil || !found {
		return report, err
	}

	text, err := v.DocumentText(r.Digest)
	if err == nil {
		report, err = attestation.ParseReport(r.Version, text)
	}
	if err != nil {
		return report, fmt.Errorf("lock report of region %s: %w", v.region, err)
	}

	report.Region = v.region
	return report, nil
}
