package attestation

import (
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/protocol/checkpoint"
)

type certifiedRecord struct {
	_    struct{} `cbor:",toarray"`
	Next int64    // the checkpoints below this number are certified or covered by a later certificate
}

// CertifyCommand records the certificate of one of this region's checkpoints, which also covers the checkpoints before
// it. The caller must have verified it.
type CertifyCommand struct {
	_      struct{} `cbor:",toarray"`
	Number int64    // of this region's checkpoint
	Note   []byte
}

// apply stores the certificate of one of this region's checkpoints. The certificate's body must match the checkpoint.
// It also covers all earlier checkpoints, so one for an earlier checkpoint counts as a repeat. It does not verify
// signatures.
func (cmd *CertifyCommand) apply(ex *module.Exec, own Own, res *Result) (Refusal, error) {
	res.Kind = KindCertificate
	res.Number = cmd.Number
	if ex.Doc == nil {
		return RefusedNotBootstrapped, nil
	}

	// progress.Next is the number after that of the latest certified checkpoint.
	var progress certifiedRecord
	if _, err := kv.LoadVersioned(ex.ParentTx, []byte{keyCertified}, &progress); err != nil {
		return "", err
	}

	// Any checkpoint before the latest certified one may be pruned, so the result must not depend on it.
	if cmd.Number >= 0 && cmd.Number < progress.Next-1 {
		res.Repeated = true
		return "", nil
	}

	s, err := own.CheckpointAt(cmd.Number)
	if errors.Is(err, store.ErrNotFound) {
		return RefusedCheckpoint, nil
	}
	if err != nil {
		return "", err
	}
	if body, err := checkpoint.UnverifiedBody(cmd.Note); err != nil || string(body) != string(s.Body()) {
		return RefusedCheckpoint, nil //nolint:nilerr // a malformed note is a refusal, not a fault of this replica
	}

	res.Size = s.Size
	if cmd.Number < progress.Next {
		res.Repeated = true
		return "", nil
	}

	return "", PutCertificate(ex.ParentTx, cmd.Number, cmd.Note)
}

// PutCertificate stores the certificate of this region's checkpoint with a number, and records it as the latest
// certified one. It checks nothing.
func PutCertificate(tx *kv.Tx, number int64, signed []byte) error {
	tx.Set(certificateKey(number), signed)
	return kv.SaveVersioned(tx, []byte{keyCertified}, &certifiedRecord{Next: number + 1})
}

// PruneCertificate deletes the certificate of a checkpoint, which must not be the latest certified one.
func PruneCertificate(tx *kv.Tx, number int64) { tx.Delete(certificateKey(number)) }

// CertifiedCheckpointCount returns the number of this region's checkpoints that are certified or covered by a later
// checkpoint's certificate. The last of them has its own certificate.
func (v View) CertifiedCheckpointCount() (int64, error) {
	var progress certifiedRecord
	_, err := kv.LoadVersioned(v.state, []byte{keyCertified}, &progress)
	return progress.Next, err
}

// Certificate returns the certificate of a checkpoint, or [store.ErrNotFound] if the checkpoint has none of its own or
// was pruned.
func (v View) Certificate(number int64) ([]byte, error) { return v.state.Get(certificateKey(number)) }

// Certificates visits at most countMax of this region's certificates in order, until visit fails. Each is stored under
// the number of the checkpoint that it certifies, and the first has the number from or a later one.
func (v View) Certificates(from int64, countMax int, visit func(number int64, signed []byte) error) error {
	visited := 0
	return v.state.Scan(certificateKey(max(from, 0)), []byte{keyCertificate + 1}, func(key, value []byte) error {
		if visited >= countMax {
			return store.ErrStopScan
		}
		visited++

		number, signed, err := parseCertificateRecord(key, value)
		if err != nil {
			return err
		}
		return visit(number, signed)
	})
}

// parseCertificateRecord returns the number of the certified checkpoint from a certificate's key, and a copy of the
// certificate.
func parseCertificateRecord(key, value []byte) (number int64, signed []byte, err error) {
	if len(key) != 1+8 {
		return 0, nil, fmt.Errorf("%w: malformed certificate record %q", kv.ErrDiverged, key)
	}
	number = int64(binary.BigEndian.Uint64(key[1:])) //nolint:gosec // written from an int64
	return number, append([]byte(nil), value...), nil
}
