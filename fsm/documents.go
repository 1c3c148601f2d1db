package fsm

import (
	"errors"
	"fmt"

	"github.com/bizra/bizra/fsm/documents"
	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/merkle"
)

// This file connects package documents to the machine. It supplies the documents that entries reference, and activates
// the documents that the package returns.

// newDocumentChain returns the module that validates and records changes of the federation document. It refers to
// m.registry and m.log, so create a new one whenever either is replaced.
func (m *Machine) newDocumentChain() *documents.Chain {
	return &documents.Chain{
		Own:        m.cfg.Own,
		Registry:   m.registry,
		LedgerRoot: m.log.Root,
	}
}

func (a *parsedAction) readDocumentAction(data *pci.Object) {
	a.document = entry.ReadDocumentAction(a.name, data)
}

// newProposal bundles the current proof with the federation document that was sent with it.
func (m *Machine) newProposal(eval *evaluation) *documents.Proposal {
	return &documents.Proposal{
		DocumentAction: &eval.act.document,
		Envelope:       eval.env,
		Cosigners:      eval.act.cosigners,
		Document:       m.attachedDocument,
	}
}

// adoptDocument is the handler of federation.adopt, by which operators replace the federation document. It only
// validates the new document. [Machine.activateDocument] activates it once the proof is accepted.
func (m *Machine) adoptDocument(eval *evaluation) (err error) {
	m.nextDocument, err = m.documents.Adopt(m.exec(), m.newProposal(eval))
	return err
}

// approveDocument is the handler of federation.approve, by which the region's operators approve a candidate for the
// next federation document.
func (m *Machine) approveDocument(eval *evaluation) error {
	return m.documents.Approve(m.exec(), m.newProposal(eval))
}

// recoverRegion is the handler of region.recover, which continues a region from a surviving disk after a disaster. It
// may also adopt a new federation document.
func (m *Machine) recoverRegion(eval *evaluation) (err error) {
	// A recovery closes the region to everyone but operators, so drop the result that [Machine.checkOperatorsOnly] has
	// cached.
	m.isOpenToAll = false
	m.nextDocument, err = m.documents.Recover(m.exec(), m.newProposal(eval))
	return err
}

// needsKeys reports whether the region must get new keys before it signs anything, because it has signed contradicting
// checkpoints or may have forgotten what it signed; see [documents.NeedsKeys].
func (m *Machine) needsKeys() (bool, error) { return documents.NeedsKeys(m.txn, m.cfg.Region) }

// EncodeDocumentStep returns the Raft command that records one of this region's steps (such as prepare, commit or
// adopt) in the protocol by which regions agree on the next federation document. The command has no effect if the step
// is not valid after the region's earlier steps.
func EncodeDocumentStep(stampMillis int64, s *entry.DocumentStep, document []byte, proof ...merkle.Hash) []byte {
	return encodeCommand(command{
		Kind:        kindDocument,
		StampMillis: stampMillis,
		Payload:     kv.MustMarshal(documents.StepCommand{Step: *s, Document: document, Proof: proof}),
	})
}

// applyDocumentStep applies the command of [EncodeDocumentStep]: one of this region's steps (such as prepare, commit or
// adopt) in the agreement on the next federation document. It appends a ledger entry if the step is valid, and
// otherwise ignores it.
func (m *Machine) applyDocumentStep(payload []byte) error {
	var cmd documents.StepCommand
	if err := kv.Unmarshal(payload, &cmd); err != nil {
		return fmt.Errorf("%w: decode a step toward the next federation document: %w", ErrStop, err)
	}

	taken, next, err := m.documents.Apply(m.exec(), &cmd)
	if err != nil || !taken {
		return err
	}
	return m.appendDocumentStep(&cmd.Step, next, m.head.nextTime(m.leaderClock).LogMillis)
}

// appendDocumentStep appends the entry for a valid step (such as prepare, commit or adopt) in the regions' agreement on
// the next federation document. If the step adopts a document, next is that document, and it is activated first.
func (m *Machine) appendDocumentStep(step *entry.DocumentStep, next *federation.Document, logTime int64) error {
	m.nextDocument = next
	if err := m.activateDocument(logTime); err != nil {
		return err
	}
	return m.appendSystemEntry(entry.KindDocument, logTime, entry.Outcome{Step: step})
}

// activateDocument makes m.nextDocument the active federation document, which lists the regions, their keys and the
// constitution (the policy). It updates all state that depends on it: attestation records, policy, access grants and
// the market. It does nothing if the current entry adopts no document.
func (m *Machine) activateDocument(logTime int64) error {
	next := m.nextDocument
	m.nextDocument = nil
	if next == nil {
		return nil
	}

	// Both must see the old document. closeDaySpan files today's proofs under the constitution that they were signed
	// for.
	if err := errors.Join(m.updateLocksForDocument(next), m.closeDaySpan(m.log.Size(), logTime)); err != nil {
		return err
	}

	m.head.DocumentVersion = next.Version
	m.head.DocumentDigest = next.Digest()
	if err := documents.Activate(m.exec(), next); err != nil {
		return err
	}

	// Duplicate detection ([Machine.isCertainlyNew]) needs the largest clock skew that any recorded proof was allowed.
	m.head.TimestampWindowMillis = max(m.head.TimestampWindowMillis, next.Constitution.Thresholds.TimestampWindowMillis)

	// The new constitution may remember nonces for longer, and has its own minimum timestamp for proofs.
	previous := m.doc
	if err := errors.Join(m.useDocument(next), m.loadNonces(), m.loadTimestampFloor()); err != nil {
		return err
	}

	// For each operator that the document removes, the signers have chosen what happens to the access that it granted.
	removals, err := documents.TakeRemovals(m.exec(), next)
	if err != nil {
		return err
	}
	if err := m.registry.Adopt(m.exec(), previous, removals); err != nil {
		return err
	}

	m.actionTxn.Merge()
	return m.activateMarketRules()
}

// lookupDocument returns the federation document, or a region's report of its locks, that has a digest. Ledger entries
// contain only that digest, so a replay needs the content from elsewhere. It tries what a peer has sent
// ([Machine.OfferDocument]), [Config.Document], and the node's configured document.
//
// Raft commands must not use it, because the result differs between nodes. They carry their own document instead
// (docs/design/reasons.md#a-document-travels-beside-its-proof).
func (m *Machine) lookupDocument(digest [32]byte) ([]byte, bool) {
	if m.offeredDocument != nil && m.offeredDigest == digest {
		return m.offeredDocument, true
	}
	if m.cfg.Document != nil {
		if text, ok := m.cfg.Document(digest); ok {
			return text, true
		}
	}

	if own := m.cfg.Own; own != nil && own.Digest() == digest {
		return own.Canonical(), true
	}
	return nil, false
}

// OfferDocument gives the machine the canonical form of a federation document that the next entries reference by
// digest. It comes from the peer that sends the entries, and a later offer replaces it. The error is
// [documents.ErrUntrusted] if it is too long.
//
// The machine uses it only if it is a version of [Config.Own], the document that the node was configured to trust. If
// Own is nil, nothing can verify the offer, so it is ignored.
func (m *Machine) OfferDocument(canonical []byte) error {
	if len(canonical) > federation.DocumentBytesMax {
		return fmt.Errorf("%w: received %d bytes, which exceeds the limit of %d",
			documents.ErrUntrusted, len(canonical), federation.DocumentBytesMax)
	}
	if m.cfg.Own != nil {
		m.offeredDocument = canonical
		m.offeredDigest = federation.DigestOf(canonical)
	}
	return nil
}

// OwnDocumentDigest returns the digest of the federation document that this node was configured with, which a peer
// therefore need not send. ok is false if there is none.
func (m *Machine) OwnDocumentDigest() (digest [32]byte, ok bool) {
	if m.cfg.Own == nil {
		return digest, false
	}
	return m.cfg.Own.Digest(), true
}

// ActiveDocument returns the active federation document, or nil before genesis. Any goroutine may call it. It may
// already return a document whose entry is not committed yet.
func (m *Machine) ActiveDocument() *federation.Document {
	if d := m.activeDoc.Load(); d != nil {
		return d.doc
	}
	return nil
}

// replayProofWithDocument replays an entry whose proof references a federation document. The entry has only the digest,
// so it returns [documents.ErrUntrusted] if this node lacks the document.
func (m *Machine) replayProofWithDocument(e *entry.Entry) error {
	digest := e.NamedDocument()
	var ok bool
	m.attachedDocument, ok = m.lookupDocument(digest)
	if !ok {
		return fmt.Errorf("%w: this node does not have federation document %x, which the entry references",
			documents.ErrUntrusted, digest)
	}
	defer func() { m.attachedDocument = nil }()

	_, err := m.applyProof(e.Envelope, nil, &Result{})
	return err
}

// replayDocumentStep replays an entry that records a step (such as prepare, commit or adopt) in the regions' agreement
// on the next federation document. If the step is invalid, it appends nothing, which [Machine.replayEntry] reports as a
// divergence.
func (m *Machine) replayDocumentStep(e *entry.Entry) error {
	step := e.Outcome.Step

	// The entry has only the digest of the document that the step needs.
	if digest, ok := e.RequiredDocument(); ok {
		m.attachedDocument, ok = m.lookupDocument(digest)
		if !ok {
			return fmt.Errorf("%w: this node does not have federation document %x, which the entry references",
				documents.ErrUntrusted, digest)
		}
		defer func() { m.attachedDocument = nil }()
	}

	taken, next, err := m.documents.TakeStep(m.exec(), step, m.attachedDocument)
	if err != nil || !taken {
		return err
	}
	return m.appendDocumentStep(step, next, e.TimeMillis)
}

// Documents returns the view of the federation documents that the ledger references, and of the region's recoveries.
func (v *View) Documents() documents.View { return documents.NewView(v.snap, v.region, v) }

// NextLockReportDigest returns the digest of the lock report that the region would publish now, for the leader to sign.
// After each change of the federation document, a region reports its locks. It fails unless version is the active
// version of that document.
func (v *View) NextLockReportDigest(version int64) (digest [32]byte, err error) {
	doc, err := v.Document()
	if err != nil {
		return digest, err
	}
	if doc.Version != version {
		return digest, fmt.Errorf("report locks for federation document version %d: the active version is %d",
			version, doc.Version)
	}
	text, err := v.Attestation().ReportText(doc)
	return federation.DigestOf(text), err
}

// ContinuesLedger reports whether the region continues this ledger under the federation document next, instead of
// leaving the federation or starting a new ledger.
func (v *View) ContinuesLedger(next *federation.Document) (bool, error) {
	active, err := v.Document()
	if err != nil {
		return false, err
	}
	if active.SameLedger(next, v.region) {
		return true, nil
	}

	// The document removes the region, or restarts it after a recovery. A restarted region keeps a ledger only if the
	// document readmits it, and names a prefix of that ledger to keep.
	readmitted := next.Readmitted()
	if readmitted == nil || readmitted.Name != v.region {
		return false, nil
	}

	err = v.Contains(checkpoint.KeptHead(readmitted.Keeps))
	if errors.Is(err, ErrOtherRoot) || errors.Is(err, merkle.ErrOutOfRange) {
		return false, nil
	}
	return err == nil, err
}
