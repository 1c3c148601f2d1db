package fsm

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/fsm/trading"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
)

// ErrDocument is returned if this node does not have a federation document that the ledger names, or if that document
// is not a version of the node's own one.
var ErrDocument = errors.New("federation document of the ledger")

func (a *parsedAction) readAdopt(o *pci.Object) { a.adopt = entry.ReadDocumentAction(a.name, o) }

// adoptDocument adopts the document that a proof names. Several regions choose it together instead: see
// document_choice.go.
func (m *Machine) adoptDocument(eval *evaluation) error {
	a := &eval.act.adopt
	if len(m.doc.Regions) > 1 {
		if err := m.checkNewcomer(eval); err != nil {
			return err
		}
	}

	next, err := m.signedDocument(eval)
	if err != nil {
		return err
	}
	if err := a.CheckScope(m.cfg.Region, m.doc, next); err != nil {
		return module.UnrecordedError{Reject: pci.Rejectf(pci.RejectSchema, "the document cannot be adopted: %v", err)}
	}
	if err := m.checkLineage(next); err != nil {
		return err
	}
	if a.Recovery != nil {
		if err := m.keepOnlyVoter(eval); err != nil {
			return err
		}
	}

	m.scratch.Set(documentKey(a.Digest), m.attached)
	m.adopting = next
	return nil
}

// signedDocument returns the document that came with a proof, if the signers of the proof may adopt it.
func (m *Machine) signedDocument(eval *evaluation) (*federation.Document, error) {
	next, err := m.nextDocument(&eval.act.adopt, false)
	if err != nil {
		return nil, err
	}
	if err := m.doc.CheckOperators(m.cfg.Region, eval.env, next); err != nil {
		denial := pci.Rejectf(pci.RejectRoleViolation, "the document cannot be adopted: %v", err)
		return nil, module.UnrecordedError{Reject: denial}
	}
	return next, nil
}

// nextDocument checks the document that came with a proof or a step. A refusal that depends on it makes no entry.
func (m *Machine) nextDocument(a *entry.DocumentAction, decided bool) (*federation.Document, error) {
	if a.Version != m.head.Document+1 {
		return nil, module.Deny(pci.RejectInvariantFailed, reasonVersionNotNext)
	}
	if m.attached == nil || federation.DigestOf(m.attached) != a.Digest {
		return nil, module.UnrecordedError{Reject: pci.Rejectf(pci.RejectSchema,
			"the federation document with digest %x was not sent with the proof: "+
				"submit both together, with `bizra federation propose` or POST /v1/federation/adoptions", a.Digest)}
	}

	next, err := m.successor(m.attached, a, decided)
	if err == nil && !decided {
		err = trading.CheckSupply(m.exec(), next)
	}
	if err == nil && a.Recovery != nil {
		err = m.checkAbandoned(a.Recovery)
	}
	if rej, ok := errors.AsType[*pci.Reject](err); ok {
		return nil, module.UnrecordedError{Reject: rej}
	}
	if err != nil {
		return nil, err
	}
	return next, nil
}

// documentAtHand returns the document that an entry names, for its re-execution. A command does not use this: it brings
// its own document, so that all replicas have the same one.
func (m *Machine) documentAtHand(digest [32]byte) ([]byte, bool) {
	if m.offered != nil && m.offeredDigest == digest {
		return m.offered, true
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

// successor parses a document and checks that it may follow the one in force. For region.recover, it checks that the
// document may begin the region's next generation. It refuses a faulty document with a [*pci.Reject].
func (m *Machine) successor(data []byte, a *entry.DocumentAction, decided bool) (*federation.Document, error) {
	next, err := federation.Parse(data)
	if err != nil {
		return nil, pci.Rejectf(pci.RejectSchema, "the document to adopt cannot be read: %.400s", err)
	}
	if !bytes.Equal(next.Canonical(), data) {
		return nil, pci.Rejectf(pci.RejectSchema, "the document to adopt must be in canonical form")
	}

	check := m.doc.CheckSuccessor
	if a.Recovery != nil {
		check = m.doc.CheckRecovery
	}
	if err := check(next); err != nil {
		return nil, pci.Rejectf(pci.RejectSchema, "the document cannot be adopted: %.400s", err)
	}
	if decided {
		return next, nil // this region's registry can't stop what a quorum has decided
	}
	return next, m.checkNewKeys(next)
}

// checkNewKeys refuses a document with a new key that is already used in this region.
func (m *Machine) checkNewKeys(next *federation.Document) error {
	for i := range next.Regions {
		region := &next.Regions[i]
		for _, key := range region.Keys() {
			if was, ok := m.doc.Region(region.Name); ok && slices.Contains(was.Keys(), key) {
				continue
			}
			if err := m.registry.CheckKeyUnused(m.exec(), key); pci.CodeOf(err) == pci.RejectInvariantFailed {
				return pci.Rejectf(pci.RejectSchema,
					"the document cannot be adopted: "+
						"its new key %v belongs to an agent, an operator, a node or a region", key)
			} else if err != nil {
				return err
			}
		}
	}
	return nil
}

// putInForce puts the document in force that the current entry adopts, if there is one.
func (m *Machine) putInForce(logTime int64) error {
	next := m.adopting
	m.adopting = nil
	if next == nil {
		return nil
	}
	if err := errors.Join(m.adoptLocks(next), m.closeSpan(m.log.Size(), logTime)); err != nil {
		return err
	}

	m.head.Document = next.Version
	m.head.DocumentDigest = next.Digest()
	m.recordDocument()
	chosen, err := kv.Has(m.txn, stateChoice.Key(""))
	if err != nil {
		return err
	}
	if chosen {
		m.txn.Delete(stateChoice.Key(""))
	}

	m.head.TimestampWindowMillis = max(m.head.TimestampWindowMillis, next.Constitution.Thresholds.TimestampWindowMillis)
	before := m.region
	if err := errors.Join(m.adopt(next), m.loadNonces(), m.loadFloor()); err != nil {
		return err
	}
	if err := m.registry.Adopt(m.exec(), before); err != nil {
		return err
	}

	m.scratch.Merge()
	return m.adoptMarket()
}

// recordDocument records that the document in the head is in force from the next entry on.
func (m *Machine) recordDocument() {
	m.txn.Set(kv.Numbered(keyNamed, m.log.Size()), namingRecord(m.head.DocumentDigest, true))
}

// namingRecord returns the record of an entry that names a document.
func namingRecord(digest [32]byte, inForce bool) []byte {
	if inForce {
		return digest[:]
	}
	return append(digest[:], 0)
}

// checkLineage refuses a document that is not a version of the node's own one. If it is later, the ledger must have
// used the node's own document before.
func (m *Machine) checkLineage(doc *federation.Document) error {
	own := m.cfg.Own
	if own == nil {
		return nil
	}

	err := own.CheckRelated(doc, m.cfg.Region)
	if err == nil && doc.Version > own.Version {
		var came bool
		came, err = kv.Has(m.txn, documentKey(own.Digest()))
		if err == nil && !came {
			err = fmt.Errorf(
				"it has version %d, but the ledger never used this node's own document, version %d with digest %x",
				doc.Version, own.Version, own.Digest())
		}
	}

	if err != nil {
		return fmt.Errorf("%w, version %d with digest %x: %w", ErrDocument, doc.Version, doc.Digest(), err)
	}
	return nil
}

// OfferDocument gives the machine the canonical form of a document that the next entries name. It comes from the peer
// that sends the entries. The machine uses it only if it is a version of [Config.Own], and ignores it if Own is nil. A
// later offer replaces it. The error is [ErrDocument] if the document is too long.
func (m *Machine) OfferDocument(canonical []byte) error {
	if len(canonical) > federation.DocumentBytesMax {
		return fmt.Errorf("%w: %d bytes were offered, it has at most %d",
			ErrDocument, len(canonical), federation.DocumentBytesMax)
	}
	if m.cfg.Own != nil {
		m.offered = canonical
		m.offeredDigest = federation.DigestOf(canonical)
	}
	return nil
}

// Holds returns the digest of [Config.Own], which a peer need not send. ok is false if Own is nil.
func (m *Machine) Holds() (digest [32]byte, ok bool) {
	if m.cfg.Own == nil {
		return digest, false
	}
	return m.cfg.Own.Digest(), true
}

// InForce returns the federation document in force, or nil before genesis. Any goroutine may call it. It may already
// return a document whose entry is not committed yet.
func (m *Machine) InForce() *federation.Document {
	if d := m.inForce.Load(); d != nil {
		return d.doc
	}
	return nil
}

// NextDocument finds the first entry, at index from or later, that names a document. It returns the entry's index and
// the document's digest. Re-executing the entry needs the document. found is false if there is no such entry.
func (v *View) NextDocument(from int64) (index int64, digest [32]byte, found bool, err error) {
	err = v.snap.Scan(kv.Numbered(keyNamed, from), []byte{keyNamed + 1}, func(key, value []byte) error {
		if index, digest, _, err = readNamed(key, value); err != nil {
			return fmt.Errorf("look for documents: %w", err)
		}
		found = true
		return store.ErrStopScan
	})
	return index, digest, found, err
}

func readNamed(key, value []byte) (index int64, digest [32]byte, inForce bool, err error) {
	// One more byte follows the digest of a document that did not come in force: see [namingRecord].
	inForce = len(value) == len(digest)
	validLength := inForce || len(value) == len(digest)+1
	if len(key) != 1+8 || !validLength {
		return 0, digest, false, fmt.Errorf("record %q of a document has %d bytes", key, len(value))
	}

	index = int64(binary.BigEndian.Uint64(key[1:])) //nolint:gosec // written from an int64
	return index, [32]byte(value[:32]), inForce, nil
}

// DocumentText returns the canonical form of a document that the ledger names, or [ErrNotFound].
func (v *View) DocumentText(digest [32]byte) ([]byte, error) {
	b, err := v.snap.Get(documentKey(digest))
	if err != nil {
		return nil, fmt.Errorf("federation document %x: %w", digest, err)
	}
	return b, nil
}

// DocumentAt returns the document under which the entry at an index was judged. An entry that adopts a document was
// judged under the one before.
func (v *View) DocumentAt(index int64) (*federation.Document, error) {
	var digest [32]byte
	found := false
	err := v.snap.Scan([]byte{keyNamed}, kv.Numbered(keyNamed, max(index, 1)), func(key, value []byte) error {
		_, named, inForce, err := readNamed(key, value)
		if inForce {
			digest = named
			found = true
		}
		return err
	})

	switch {
	case err != nil:
		return nil, fmt.Errorf("look for documents: %w", err)
	case !found:
		return nil, fmt.Errorf("federation document at entry %d: %w", index, ErrNotFound)
	case digest == v.head.DocumentDigest:
		return v.Document()
	}

	text, err := v.DocumentText(digest)
	if err != nil {
		return nil, err
	}
	return federation.Parse(text)
}

// reexecuteNaming re-executes an entry whose proof names a document.
func (m *Machine) reexecuteNaming(e *entry.Entry) error {
	digest := e.NamedDocument()
	var ok bool
	m.attached, ok = m.documentAtHand(digest)
	if !ok {
		return fmt.Errorf("%w: this node does not have document %x, which the entry names", ErrDocument, digest)
	}
	defer func() { m.attached = nil }()

	_, err := m.proof(e.Envelope, nil, &Result{})
	return err
}

// checkDocuments checks the digest of every document that the ledger names, and which one is in force.
func (m *Machine) checkDocuments(ctx context.Context, v *View) error {
	last := [32]byte{}
	err := kv.ScanTable(ctx, v.snap, keyNamed, func(key, value []byte) error {
		_, digest, inForce, err := readNamed(key, value)
		if err != nil {
			return err
		}
		if inForce {
			last = digest
		}

		text, err := v.DocumentText(digest)
		if err == nil && federation.DigestOf(text) != digest {
			err = fmt.Errorf("%w: the document stored under digest %x has another digest", ErrDiverged, digest)
		}
		return err
	})
	if err == nil && last != v.head.DocumentDigest {
		err = fmt.Errorf("%w: the last document put in force has digest %x, but the state names %x",
			ErrDiverged, last, v.head.DocumentDigest)
	}
	return err
}
