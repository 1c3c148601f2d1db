package entry

import (
	"errors"
	"fmt"

	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/federation"
)

// ErrRestart indicates that a region's recovery key has removed other regions without a quorum. That may be legitimate,
// but no signature can prove it.
var ErrRestart = errors.New("the federation was restarted without some of its regions, which no quorum has signed: " +
	"get the new federation document or its digest from a source that you trust (for --federation, or " +
	"`bizra login --pin`)")

// Adoption records how a federation document became active.
type Adoption struct {
	Version  int64
	Document []byte               // canonical form
	IsHeader bool                 // Document is only a [federation.Header], as in a bundle
	Decision *federation.Decision // decision of the regions; nil if an operator adopted the document
	Proof    *pci.Envelope        // proof of the operator who adopted the document; nil if the regions decided
}

// CheckStep verifies that the adoption's federation document is the legitimate successor of prev, and returns the new
// document. A quorum of regions must have chosen it, or an operator must have adopted it with a signed proof. CheckStep
// implements a single step for the light client in package certificate, and for a parent federation that follows a
// child. It must not be called from anywhere else.
//
// isPinned indicates that the caller already trusts this document or a later one. Otherwise, a restart, which removes
// lost regions without a quorum, returns [ErrRestart].
func (a *Adoption) CheckStep(prev *federation.Document, isPinned bool) (*federation.Document, error) {
	next, err := a.Parse()
	if err != nil {
		return nil, err
	}
	if a.Proof != nil {
		if err := checkAdoptionProof(prev, next, a.Proof); err != nil {
			return nil, err
		}

		// With several regions, the only valid proof is a restart. No quorum has signed that, so only the caller's pin
		// can justify it ("Restarts" in docs/spec/safety.md).
		if len(prev.Regions) > 1 && !isPinned {
			return nil, ErrRestart
		}
		return next, nil
	}

	if err := prev.CheckSuccessor(next); err != nil {
		return nil, err
	}

	// Regions vote only if there are several. A single region needs its operator's proof.
	if len(prev.Regions) == 1 {
		return nil, errors.New("no operator has signed it")
	}
	if a.Decision == nil || a.Decision.Digest != next.Digest() {
		return nil, errors.New("the regions have not signed it")
	}
	return next, prev.CheckDecision(a.Decision)
}

// Parse returns the adoption's federation document, which must be exactly the bytes that its digest covers. In
// contrast, [federation.Parse] also accepts other encodings, such as an empty field in place of a missing one.
func (a *Adoption) Parse() (*federation.Document, error) {
	parse := federation.Parse
	if a.IsHeader {
		parse = federation.ParseHeader
	}

	d, err := parse(a.Document)
	if err == nil && !d.HasCanonicalForm(a.Document) {
		return nil, errors.New("not in canonical form")
	}
	return d, err
}

// Header returns the adoption with only the header of its document, as in a bundle.
func (a Adoption) Header() Adoption {
	a.Document, _ = federation.Header(a.Document)
	a.IsHeader = true
	return a
}

// AppendCanonical appends the adoption as a JSON object: the federation document, and either the regions' decision or
// the operator's proof that activated it.
func (a *Adoption) AppendCanonical(b []byte) []byte {
	return pci.AppendObject(b, func(m *pci.Fields) {
		m.Raw("document", &a.Document)
		if a.Decision != nil {
			a.decisionFields(m)
		}
		if a.Proof != nil {
			proof := a.Proof.Canonical()
			m.Raw("proof", &proof)
		}
	})
}

// decisionFields reads or writes the JSON fields of a.Decision, which must not be nil: the signatures of the regions
// that chose the federation document, and the voting round.
func (a *Adoption) decisionFields(m *pci.Fields) {
	pci.List(m, "endorsements", &a.Decision.Endorsements, federation.RegionsMax, (*federation.Endorsement).Fields)
	m.Int("round", &a.Decision.Round)
}

// ReadAdoption reads a federation document with the signatures that activated it, either the regions' endorsements or
// an operator's proof, as written by [Adoption.AppendCanonical]. It does not verify them, and records errors in o.
func ReadAdoption(o *pci.Object) (a Adoption) {
	a.readDocument(o)
	if o.Has("endorsements") {
		a.Decision = &federation.Decision{Version: a.Version, Digest: federation.DigestOf(a.Document)}
		o.Read(a.decisionFields)
		return a
	}

	if proof, ok := o.Any("proof"); ok {
		var err error
		if a.Proof, err = pci.DecodeCanonical(proof.AppendCanonical(nil)); err != nil {
			o.Failf("adoption proof: %v", err)
		}
	}

	_ = o.Done()
	return a
}

// readDocument sets a.Document and a.Version from the field "document", without validating the federation document in
// it. It records errors in o.
func (a *Adoption) readDocument(o *pci.Object) {
	document, _ := o.Any("document")
	if document.Kind() != pci.ObjectKind {
		o.Failf("field document must be an object")
	}
	a.Document = document.AppendCanonical(nil)
	if v, ok := document.Get("version"); ok {
		a.Version, _ = v.Int64()
	}
}

// checkAdoptionProof verifies that an operator's proof activates next as the successor of the federation document prev.
// It applies the region's rules, except for those that depend on the region's state or clock. If prev has several
// regions, it accepts only a restart, which removes lost regions without a quorum, and which the remaining region's
// recovery key must sign.
func checkAdoptionProof(prev, next *federation.Document, proof *pci.Envelope) error {
	checkSuccessor := prev.CheckSuccessor
	switch proof.Payload.Action {
	case action.FederationAdopt:
	case action.RegionRecover:
		checkSuccessor = prev.CheckRecovery
	default:
		return fmt.Errorf("its proof has action %q, which does not adopt a federation document",
			action.Clip(proof.Payload.Action))
	}

	region := proof.Payload.Data.At("region").String()
	signed, err := readStandalone(proof, region, ReadDocumentAction)
	if err != nil {
		return fmt.Errorf("its proof: %w", err)
	}
	if signed.Version != next.Version || signed.Digest != next.Digest() {
		return fmt.Errorf("no operator has signed it: its proof references version %d with digest %x",
			signed.Version, signed.Digest)
	}
	if signed.Restart {
		prevRegion, listed := prev.Region(region)
		if !listed || !prevRegion.IsRecoveryKey(proof.Sender.PublicKey) {
			return errors.New("no recovery key has signed the restart")
		}
		return errors.Join(signed.CheckRestart(region, prev, next), proof.Verify())
	}

	// Apart from a restart, only a quorum can change the document of several regions.
	if len(prev.Regions) > 1 {
		return errors.New("the regions have not signed it")
	}
	if err := checkSuccessor(next); err != nil {
		return err
	}
	if err := prev.CheckOperators(region, proof, next); err != nil {
		return err
	}
	if err := signed.CheckScope(region, prev, next); err != nil {
		return err
	}
	return proof.Verify()
}
