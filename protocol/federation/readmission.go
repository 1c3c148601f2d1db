package federation

import (
	"crypto/ed25519"
	"errors"
	"fmt"
	"slices"

	"github.com/zeebo/blake3"

	"github.com/bizra/bizra/pci"
)

// ReadmissionBytesMax is the maximum size of a [Readmission] in canonical form.
const ReadmissionBytesMax = 8 << 10

// ErrReadmissionExpired is returned for a request whose signatures are outside their validity period; see
// [CosignedMillisMax].
var ErrReadmissionExpired = errors.New("the request has expired, or was signed by a machine whose clock is ahead")

// Readmission is a recovered region's request to rejoin its federation with new keys.
//
// It describes only that region rather than the whole next document, so it remains valid while the other regions adopt
// unrelated changes, and it cannot carry any additional change.
type Readmission struct {
	Region            string
	Keeps             LedgerPrefix
	LogKey, CosignKey Key
	Voter             Voter // the region's only voter
	Signed            Cosigners
}

// fields reads or writes the request and its signatures as JSON fields.
func (r *Readmission) fields(m *pci.Fields) {
	m.Object("request", r.unsignedFields)
	m.Object("signed", r.Signed.fields)
}

// unsignedFields reads or writes the JSON fields of a recovered region's request to rejoin, without the signatures: its
// new keys, the prefix of its ledger that it keeps, and its only voter.
func (r *Readmission) unsignedFields(m *pci.Fields) {
	m.Hex("cosign_key", r.CosignKey[:])
	m.Object("keeps", func(m *pci.Fields) {
		m.Int("entries", &r.Keeps.Entries)
		m.Hex("root", r.Keeps.Root[:])
	})
	m.Hex("log_key", r.LogKey[:])
	m.Text("region", &r.Region, nameBytesMax)
	m.Object("voter", r.Voter.fields)
}

// Canonical returns the request as canonical JSON.
func (r *Readmission) Canonical() []byte { return pci.AppendObject(nil, r.fields) }

// ParseReadmission parses a recovered region's request to rejoin its federation, as written by [Readmission.Canonical].
// Use [Document.Readmit] to verify the request.
func ParseReadmission(data []byte) (*Readmission, error) {
	value, err := pci.Parse(data, pci.Limits{BytesMax: ReadmissionBytesMax})
	if err != nil {
		return nil, fmt.Errorf("readmission request: %w", err)
	}

	request := &Readmission{}
	object := pci.ReadObject(value)
	object.Read(request.fields)
	if err := object.Done(); err != nil {
		return nil, fmt.Errorf("readmission request: %w", err)
	}
	return request, nil
}

// readmissionText returns the message that operators sign for a recovered region's request to rejoin. It includes the
// region's current origin line, the ledger name that each readmission changes, so the request cannot be replayed later.
func (d *Document) readmissionText(r *Readmission) []byte {
	unsigned := pci.AppendObject(nil, r.unsignedFields)
	return fmt.Appendf(nil, "bizra-readmission/v1\n%s\nat %d\n%x\n",
		d.OriginLine(r.Region), r.Signed.AtMillis, blake3.Sum256(unsigned))
}

// SignReadmission replaces the signatures on a recovered region's request to rejoin its federation. keys must be
// operator keys or the recovery key.
func (d *Document) SignReadmission(r *Readmission, nowMillis int64, keys ...pci.Signer) error {
	r.Signed = Cosigners{AtMillis: nowMillis}
	text := d.readmissionText(r)
	for _, key := range keys {
		signature, err := key.Sign(text)
		if err != nil {
			return fmt.Errorf("sign the readmission request: %w", err)
		}
		r.Signed.Signatures = append(r.Signed.Signatures, OperatorSignature{key.Public(), signature})
	}
	return nil
}

// Signers returns the keys listed in the request's signatures, without verifying them.
func (r *Readmission) Signers() (keys []Key) {
	for _, s := range r.Signed.Signatures {
		keys = append(keys, s.Operator)
	}
	return keys
}

// CheckSigners returns [ErrTooFewOperators] unless keys includes the region's recovery key, or enough distinct
// operators to authorize a change.
func (r *Region) CheckSigners(keys []Key) error {
	if slices.ContainsFunc(keys, r.IsRecoveryKey) {
		return nil
	}

	signed := int64(0)
	for _, operator := range r.Operators {
		if slices.Contains(keys, operator) {
			signed++
		}
	}

	if needed := max(r.OperatorsNeeded, 1); signed < needed {
		return fmt.Errorf("%w: %d of %d", ErrTooFewOperators, signed, needed)
	}
	return nil
}

// Readmit verifies a recovered region's request to rejoin against its operators' keys in the federation document d. It
// returns the next version, in which the region has new keys and one voter, and keeps a prefix of its ledger. All
// callers with the same document get the same result. Callers can test for [ErrTooFewOperators] and
// [ErrReadmissionExpired].
func (d *Document) Readmit(request *Readmission, nowMillis int64) (*Document, error) {
	prev, ok := d.Region(request.Region)
	if !ok {
		return nil, fmt.Errorf("federation document version %d has no region %q", d.Version, request.Region)
	}
	if err := d.verifyReadmission(prev, request); err != nil {
		return nil, err
	}
	if request.Signed.Expired(nowMillis) {
		return nil, ErrReadmissionExpired
	}

	// Without kept entries, the next document would replace the region's ledger with a new one.
	if request.Keeps.Entries < 1 {
		return nil, errors.New("the request does not keep any entries")
	}

	next := d.Next()
	region := next.BeginGeneration(request.Region, request.LogKey, request.CosignKey)
	region.Keeps = request.Keeps
	region.Voters = []Voter{request.Voter}

	if err := errors.Join(next.Check(), d.CheckSuccessor(next)); err != nil {
		return nil, err
	}
	return next, nil
}

// verifyReadmission checks that the signers of a recovered region's request to rejoin can authorize a change of the
// region, and that all of its signatures are valid. It does not check whether they have expired.
func (d *Document) verifyReadmission(region *Region, request *Readmission) error {
	if err := region.CheckSigners(request.Signers()); err != nil {
		return err
	}

	text := d.readmissionText(request)
	for _, s := range request.Signed.Signatures {
		if !ed25519.Verify(s.Operator[:], text, s.Signature[:]) {
			return fmt.Errorf("key %.16s… has not signed the request for %s", s.Operator, d.OriginLine(region.Name))
		}
	}
	return nil
}

// BeginGeneration gives the named region a fresh start in this version of the federation document, as after a recovery:
// new keys, no former keys, and no kept entries (Keeps) until the caller sets them. It returns the region. d must be
// the result of [Document.Next] and must list the region.
func (d *Document) BeginGeneration(name string, log, cosign Key) *Region {
	region, _ := d.Region(name)
	region.Generation = d.Version
	region.Keeps = LedgerPrefix{}
	region.LogKey = log
	region.CosignKey = cosign
	region.FormerLogKeys = nil
	return region
}
