package fsm

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
)

// Certified returns the number of seals that are certified or covered by a later seal's certificate. The last of them
// has its own certificate.
func (v *View) Certified() (int64, error) {
	var at attestRecord
	_, err := kv.LoadVersioned(v.snap, []byte{keyAttest}, &at)
	return at.Next, err
}

// CertifiedSize returns the number of entries that the newest certificate covers.
func (v *View) CertifiedSize() (int64, error) {
	next, err := v.Certified()
	if err != nil || next == 0 {
		return 0, err
	}
	s, err := v.SealAt(next - 1)
	if err != nil {
		return 0, err
	}
	return s.Size, nil
}

// NewestCertificate returns the newest certificate of the region's ledger and its seal, or a nil seal if there is none.
func (v *View) NewestCertificate() (*entry.Seal, []byte, error) {
	next, err := v.Certified()
	if err != nil || next == 0 {
		return nil, nil, err
	}
	seal, err1 := v.SealAt(next - 1)
	note, err2 := v.Certificate(next - 1)
	return seal, note, errors.Join(err1, err2)
}

// AttestedSize returns the number of entries that other regions have checked. It is 0 if the region signed its newest
// certificate alone, as in a federation of one region. The document in force does not tell, because it may be newer
// than the certificate.
func (v *View) AttestedSize() (int64, error) {
	seal, note, err := v.NewestCertificate()
	signatures := bytes.Count(note, []byte("\n— "))
	if err != nil || signatures < 2 {
		return 0, err
	}
	return seal.Size, nil
}

// Certificate returns the certificate of one of this region's seals, or [ErrNotFound] if the seal has none of its own.
// A seal before [View.FirstSeal] gives [merkle.ErrPruned]. See also [View.CertificatesFrom].
func (v *View) Certificate(number int64) ([]byte, error) {
	if number < 0 {
		return nil, fmt.Errorf("certificate of seal %d: %w", number, ErrNotFound)
	}
	b, err := v.snap.Get(certificateKey(number))
	if err != nil {
		return nil, fmt.Errorf("certificate of seal %d: %w", number, orPruned(v.snap, number, err))
	}
	return b, nil
}

func splitCertificate(key, value []byte) (number int64, signed []byte, err error) {
	if len(key) != 1+8 {
		return 0, nil, fmt.Errorf("%w: record %q of a certificate is malformed", ErrDiverged, key)
	}
	number = int64(binary.BigEndian.Uint64(key[1:])) //nolint:gosec // written from an int64
	return number, append([]byte(nil), value...), nil
}

// Evidence returns the evidence that a region signed contradicting checkpoints, or [ErrNotFound].
func (v *View) Evidence(origin string) (*checkpoint.Evidence, error) {
	b, err := v.snap.Get(evidenceKey(origin))
	if err != nil {
		return nil, fmt.Errorf("evidence against region %q: %w", origin, err)
	}
	return parseEvidence(origin, b)
}

// HasEvidence reports whether there is evidence that a region signed contradicting checkpoints.
func (v *View) HasEvidence(origin string) (bool, error) { return kv.Has(v.snap, evidenceKey(origin)) }

func parseEvidence(origin string, record []byte) (*checkpoint.Evidence, error) {
	if len(record) == 0 || record[0] != kv.RecordVersion {
		return nil, fmt.Errorf(
			"%w: the record of evidence against region %q is of a version that this program does not know",
			ErrStop, origin)
	}
	return checkpoint.ParseEvidence(record[1:])
}

// checkAttest checks the records of attestation. They cannot be computed from the entries, but each must be one that
// Apply could have written.
func (m *Machine) checkAttest(ctx context.Context, v *View) error {
	if err := m.checkCertificates(ctx, v); err != nil {
		return err
	}

	checkLock := func(key, _ []byte) error { return m.checkLock(v, string(key[1:])) }
	if err := kv.ScanTable(ctx, v.snap, keyLock, checkLock); err != nil {
		return err
	}

	return kv.ScanTable(ctx, v.snap, keyEvidence, func(key, value []byte) error {
		origin, err := m.recordedRegion(string(key[1:]))
		if err != nil {
			return err
		}
		e, err := parseEvidence(origin.Name, value)
		if err != nil {
			return err
		}
		return e.Check(m.doc.Origin(origin.Name), origin.LogKey)
	})
}

// checkCertificates checks that each certificate signs the text of its seal, and that the newest one agrees with the
// recorded number of certified seals.
func (m *Machine) checkCertificates(ctx context.Context, v *View) error {
	next := int64(0)
	if err := kv.ScanTable(ctx, v.snap, keyCertificate, func(key, value []byte) error {
		number, signed, err := splitCertificate(key, value)
		if err != nil {
			return err
		}

		s, err := v.SealAt(number)
		if err != nil {
			return err
		}
		if body, err := checkpoint.UnverifiedBody(signed); err != nil || string(body) != string(s.Body()) {
			return errors.Join(
				fmt.Errorf("%w: the certificate of seal %d has another text than the seal", ErrDiverged, number),
				err,
			)
		}

		next = number + 1
		return nil
	}); err != nil {
		return err
	}

	certified, err := v.Certified()
	if err == nil && certified != next {
		err = fmt.Errorf("%w: %d seals are recorded as certified, but the certificates cover %d",
			ErrDiverged, certified, next)
	}
	return err
}

// recordedRegion returns the region that a record is about.
func (m *Machine) recordedRegion(name string) (*federation.Region, error) {
	if m.doc != nil {
		if r, ok := m.doc.Region(name); ok {
			return r, nil
		}
	}
	return nil, fmt.Errorf("%w: there is a record about region %q, but the document in force has no such region",
		ErrDiverged, name)
}
