package fsm

import (
	"errors"

	"github.com/bizra/bizra/fsm/federation"
	"github.com/bizra/bizra/pci"
)

// Check verifies that the adoption's document replaced was, and returns it. A quorum of the regions must have chosen
// it, or a proof must adopt it: see [CheckAdoptionProof].
func (a *Adoption) Check(was *federation.Document) (*federation.Document, error) {
	next, err := a.Parse()
	if err != nil {
		return nil, err
	}
	if a.Proof != nil {
		return next, CheckAdoptionProof(was, next, a.Proof)
	}
	if err := was.CheckSuccessor(next); err != nil {
		return nil, err
	}
	if len(was.Regions) == 1 {
		return nil, errors.New("no operator has signed it")
	}
	if a.Decision == nil || a.Decision.Digest != next.Digest() {
		return nil, errors.New("the regions have not signed it")
	}
	return next, was.CheckDecision(a.Decision)
}

// Parse returns the document of an adoption, which must be the very text that its digest covers. [federation.Parse]
// alone also accepts other spellings, such as an empty field in place of a missing one.
func (a *Adoption) Parse() (*federation.Document, error) {
	d, err := federation.Parse(a.Document)
	if err == nil && !d.Is(a.Document) {
		return nil, errors.New("it is not in its canonical form")
	}
	return d, err
}

// AppendCanonical appends the adoption as a JSON object.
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

func (a *Adoption) decisionFields(m *pci.Fields) {
	pci.List(m, "endorsements", &a.Decision.Endorsements, federation.RegionsMax, (*federation.Endorsement).Fields)
	m.Int("round", &a.Decision.Round)
}

// ReadAdoption reads the result of [Adoption.AppendCanonical]. It verifies nothing.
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
			o.Fault("the proof of an adoption: %v", err)
		}
	}

	_ = o.Done()
	return a
}

func (a *Adoption) readDocument(o *pci.Object) {
	document, _ := o.Any("document")
	if document.Kind() != pci.ObjectKind {
		o.Fault("field document must be an object")
	}
	a.Document = document.AppendCanonical(nil)
	if v, ok := document.Get("version"); ok {
		a.Version, _ = v.Int64()
	}
}
