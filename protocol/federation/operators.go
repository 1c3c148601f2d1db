package federation

import (
	"crypto/ed25519"
	"encoding/base64"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/zeebo/blake3"

	"github.com/bizra/bizra/pci"
)

// Cosigners holds the signatures of operators other than a proof's sender. They are required for a change to the
// document or the voters if the region's operators_needed is greater than 1.
type Cosigners struct {
	// AtMillis is when the first operator signed, in Unix milliseconds. All signatures expire [CosignedMillisMax]
	// later.
	AtMillis   int64
	Signatures []OperatorSignature
}

// OperatorSignature is an operator's signature of [Document.CosignText].
type OperatorSignature struct {
	Operator  Key
	Signature [64]byte
}

const cosignersField = "cosigners"

// CosignedMillisMax is how long the signatures of cosigners are valid: 7 days.
const CosignedMillisMax = 7 * 24 * 3_600_000

// Expired reports whether the signatures are outside their validity period at the given time, in Unix milliseconds.
func (c *Cosigners) Expired(millis int64) bool {
	return millis < c.AtMillis-clockSkewMillis || millis-c.AtMillis > CosignedMillisMax
}

// clockSkewMillis is how far an operator's clock may be ahead.
const clockSkewMillis = 5 * 60_000

// CosignText returns the message that further operators sign to support a proof that needs several: the name of the
// region's ledger, the time, the action, and the digest of the proof's data without the "cosigners" field. A reason is
// left out too: it changes nothing, and the submitter replaces it with a salted digest.
func (d *Document) CosignText(region, action string, data pci.Value, atMillis int64) []byte {
	signedData := []byte("{")
	for _, field := range data.Fields() { // in canonical order
		if field.Name == cosignersField || field.Name == "reason" {
			continue
		}
		if len(signedData) > 1 {
			signedData = append(signedData, ',')
		}
		signedData = pci.AppendString(signedData, field.Name)
		signedData = append(signedData, ':')
		signedData = field.Value.AppendCanonical(signedData)
	}

	return fmt.Appendf(nil, "bizra-operators/v1\n%s\nat %d\n%s %x\n",
		d.OriginLine(region), atMillis, action, blake3.Sum256(append(signedData, '}')))
}

// ReadCosigners reads the "cosigners" field of a proof's data: the signatures of operators other than the sender. It
// returns nil if the field is missing.
func ReadCosigners(o *pci.Object) *Cosigners {
	if !o.Has(cosignersField) {
		return nil
	}
	c := &Cosigners{}
	o.Object(cosignersField).Read(c.fields)
	return c
}

// fields reads or writes the cosigners' JSON fields in canonical order.
func (c *Cosigners) fields(m *pci.Fields) {
	m.Int("at", &c.AtMillis)
	pci.List(m, "signatures", &c.Signatures, OperatorsMax, func(s *OperatorSignature, m *pci.Fields) {
		m.Hex("operator", s.Operator[:])
		m.Hex("signature", s.Signature[:])
	})
}

// Cosign signs an action that needs several of a region's operators with the given keys. It appends the signatures to
// any that c already holds, and stores all of them in the "cosigners" field of data, the proof's payload.
func (d *Document) Cosign(region, action string, data map[string]any, c *Cosigners, keys ...pci.Signer) error {
	delete(data, cosignersField)
	data["region"] = region
	value, err := pci.FromGo(data)
	if err != nil {
		return err
	}

	text := d.CosignText(region, action, value, c.AtMillis)
	for _, key := range keys {
		signature, err := key.Sign(text)
		if err != nil {
			return fmt.Errorf("cosign as operator: %w", err)
		}
		c.Signatures = append(c.Signatures, OperatorSignature{Operator: key.Public(), Signature: signature})
	}

	data[cosignersField], err = pci.Parse(pci.AppendObject(nil, c.fields), pci.Limits{})
	return err
}

// ValidCosigners returns the distinct operators of a region whose signatures of the action in c are valid. It ignores
// all other signatures.
func (d *Document) ValidCosigners(region, action string, data pci.Value, c *Cosigners) (operators []Key) {
	r, ok := d.Region(region)
	if !ok || c == nil {
		return nil
	}

	text := d.CosignText(region, action, data, c.AtMillis)
	for _, s := range c.Signatures {
		isNewOperator := r.IsOperator(s.Operator) && !slices.Contains(operators, s.Operator)
		if isNewOperator && ed25519.Verify(s.Operator[:], text, s.Signature[:]) {
			operators = append(operators, s.Operator)
		}
	}

	return operators
}

// ErrTooFewOperators is returned if too few operators of a region have signed a change.
var ErrTooFewOperators = errors.New("not enough of the region's operators have signed it")

// CheckOperators returns an error unless a proof that changes the federation document or a region's voters is signed by
// enough operators or by the region's recovery key, which can act in their place. next is the document that the proof
// references, or nil. Only the holder of the recovery key can change that key. Use [Cosigners.Expired] to check whether
// the signatures have expired.
func (d *Document) CheckOperators(region string, proof *pci.Envelope, next *Document) error {
	current, ok := d.Region(region)
	if !ok {
		return fmt.Errorf("federation document version %d has no region %.63q", d.Version, region)
	}

	sender := Key(proof.Sender.PublicKey)

	// The recovery key needs no other signature.
	if current.IsRecoveryKey(sender) {
		return nil
	}
	if next != nil && current.RecoveryKey != (Key{}) {
		if after, ok := next.Region(region); ok && after.RecoveryKey != current.RecoveryKey {
			return fmt.Errorf("%w: the document changes recovery_key, which only its holder can do", ErrTooFewOperators)
		}
	}

	if !current.IsOperator(sender) {
		return fmt.Errorf("%w: the sender is not an operator", ErrTooFewOperators)
	}
	if current.OperatorsNeeded < 2 {
		return nil
	}

	cosigners := ReadCosigners(pci.ReadObject(proof.Payload.Data))
	signers := d.ValidCosigners(region, proof.Payload.Action, proof.Payload.Data, cosigners)

	// The sender counts once, even if it has also cosigned.
	others := slices.DeleteFunc(signers, func(k Key) bool { return k == sender })
	if n := int64(len(others)) + 1; n < current.OperatorsNeeded {
		return fmt.Errorf("%w: %d of %d", ErrTooFewOperators, n, current.OperatorsNeeded)
	}
	return nil
}

// RemovedOperators returns the operators that the next federation document removes from a region, in sorted order. It
// returns none if the region's ledger ends because the region leaves the federation or is replaced.
func (d *Document) RemovedOperators(next *Document, region string) []Key {
	before, listed := d.Region(region)
	after, stays := next.Region(region)
	if !listed || !stays {
		return nil
	}

	// A region whose generation changes is replaced, with a new ledger, unless it keeps entries of the old one. The
	// exception is a federation's only region, which continues its ledger after a recovery although the document lists
	// no kept entries.
	isReplaced := after.Generation != before.Generation && after.Keeps.Entries == 0 && len(next.Regions) > 1
	if isReplaced {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(before.Operators), after.IsOperator)
}

// String encodes the operators' signatures in base64, so that one operator can pass them to the next on a command line.
// See [ParseCosigners].
func (c *Cosigners) String() string {
	b := binary.BigEndian.AppendUint64(nil, uint64(c.AtMillis)) //nolint:gosec // read again as an int64
	for _, s := range c.Signatures {
		b = append(append(b, s.Operator[:]...), s.Signature[:]...)
	}
	return base64.StdEncoding.EncodeToString(b)
}

// ParseCosigners decodes the operators' signatures that [Cosigners.String] encoded for a command line.
func ParseCosigners(text string) (*Cosigners, error) {
	const (
		timeBytes      = 8
		signatureBytes = ed25519.PublicKeySize + ed25519.SignatureSize
	)

	// The encoding is the time, followed by a public key and a signature for each operator.
	b, ok := pci.DecodeBase64(text)
	listBytes := len(b) - timeBytes
	if !ok || listBytes < signatureBytes || listBytes%signatureBytes != 0 || listBytes > signatureBytes*OperatorsMax {
		return nil, errors.New(
			"the --cosigner value is incomplete: copy the entire command that the other operator sent you")
	}
	c := &Cosigners{AtMillis: int64(binary.BigEndian.Uint64(b))} //nolint:gosec // written from an int64
	for b = b[timeBytes:]; len(b) > 0; b = b[signatureBytes:] {
		c.Signatures = append(c.Signatures, OperatorSignature{
			Operator:  Key(b[:32]),
			Signature: [64]byte(b[32:signatureBytes]),
		})
	}
	return c, nil
}
