package fsm

import (
	"bytes"
	"errors"
	"slices"

	"github.com/bizra/bizra/fsm/attestation"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/protocol/entry"
)

// A recovery rebuilds a damaged store from ledger entries. These have neither the store's position in the Raft log nor
// its certificates. The functions in this file find both.

// RestOfCommand reports whether a Raft command has produced last, the last entry of a ledger. If so, it returns a
// command that does only what followed. last is nil for an empty ledger, which continues with the genesis command.
func RestOfCommand(data []byte, last *entry.Entry) (rest []byte, ok bool) {
	cmd, err := decodeCommand(data)
	switch {
	case err != nil:
		return nil, false
	case last == nil:
		return data, cmd.Kind == kindGenesis
	case cmd.StampMillis != last.ClockMillis():
		return nil, false
	case last.Envelope == nil:
		return data, true // such an entry is not appended twice
	}

	// A proof that was denied without an entry could pass the second time, so blank all that were applied. Removing
	// them would misalign the analyses.
	canonical := last.Envelope.Canonical()
	at := slices.IndexFunc(cmd.Proofs, func(proof sharedBytes) bool { return bytes.Equal(proof, canonical) })
	clear(cmd.Proofs[:at+1])
	return encodeCommand(cmd), at >= 0
}

// CertificateInCommand returns the certificate that a Raft command records, or nil.
func CertificateInCommand(data []byte) []byte {
	cmd, err := decodeCommand(data)
	if err != nil || cmd.Kind != kindCertify {
		return nil
	}

	decoded, _ := decodeAttestation(cmd.Kind, cmd.Payload)
	if certify, ok := decoded.(*attestation.CertifyCommand); ok {
		return certify.Note
	}
	return nil
}

// CertificateInStore returns the latest certificate in the store of a region's ledger, or nil. Unlike [Open], it reads
// no other record.
func CertificateInStore(st store.Reader, region string) []byte {
	certificates := attestation.NewView(st, region, 0)
	count, err1 := certificates.CertifiedCheckpointCount()
	note, err2 := certificates.Certificate(count - 1)
	if errors.Join(err1, err2) != nil {
		return nil
	}
	return note
}
