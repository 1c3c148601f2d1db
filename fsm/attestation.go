package fsm

import (
	"fmt"

	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/fsm/attestation"
	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
)

// attestationVersion is the first byte of each attestation command's payload, so that these commands can change
// independently of the others.
const attestationVersion = 1

// EncodeVote returns the [attestation.VoteCommand] for another region's signed checkpoint, under a version of the
// federation document. proof shows that the checkpoint extends the region's lock.
func EncodeVote(origin string, document int64, note []byte, proof tlog.TreeProof) []byte {
	return encodeAttestation(kindVote, &attestation.VoteCommand{
		Origin: origin, Document: document, Note: note, Proof: proof,
	})
}

// EncodeCertify returns the [attestation.CertifyCommand] for one of this region's seals. The caller must have verified
// the note.
func EncodeCertify(number int64, note []byte) []byte {
	return encodeAttestation(kindCertify, &attestation.CertifyCommand{Number: number, Note: note})
}

// EncodeEvidence returns the [attestation.EvidenceCommand] against a region.
func EncodeEvidence(origin string, evidence []byte) []byte {
	return encodeAttestation(kindEvidence, &attestation.EvidenceCommand{Origin: origin, Evidence: evidence})
}

// EncodeTakeLocks returns the [attestation.HandoverCommand] under the active version of the federation document.
func EncodeTakeLocks(document int64, moves []attestation.LockMove, pending ...string) []byte {
	return encodeAttestation(kindLocks, &attestation.HandoverCommand{
		Document: document, Moves: moves, Pending: pending,
	})
}

// EncodeAdvanceLock returns the [attestation.AdvanceCommand] under the active version of the federation document.
func EncodeAdvanceLock(document int64, move attestation.LockMove) []byte {
	return encodeAttestation(kindAdvance, &attestation.AdvanceCommand{Document: document, Move: move})
}

func encodeAttestation(kind uint8, cmd attestation.Command) []byte {
	return encodeCommand(command{Kind: kind, Payload: append([]byte{attestationVersion}, kv.MustMarshal(cmd)...)})
}

// decodeAttestation decodes the payload of an attestation command. It returns [ErrStop] if the payload is malformed or
// has an unknown version.
func decodeAttestation(kind uint8, payload []byte) (attestation.Command, error) {
	if len(payload) == 0 {
		return nil, fmt.Errorf("%w: empty attestation command", ErrStop)
	}
	if payload[0] != attestationVersion {
		return nil, fmt.Errorf("%w: unsupported attestation command version %d (this binary supports version %d): "+
			"install the newer bizra that wrote it", ErrStop, payload[0], attestationVersion)
	}

	var cmd attestation.Command
	switch kind {
	case kindVote:
		cmd = &attestation.VoteCommand{}
	case kindCertify:
		cmd = &attestation.CertifyCommand{}
	case kindLocks:
		cmd = &attestation.HandoverCommand{}
	case kindAdvance:
		cmd = &attestation.AdvanceCommand{}
	default:
		cmd = &attestation.EvidenceCommand{}
	}

	if err := kv.Unmarshal(payload[1:], cmd); err != nil {
		return nil, fmt.Errorf("%w: decode attestation command: %w", ErrStop, err)
	}
	return cmd, nil
}

// applyAttestation applies an attestation command. If the command records a new certificate, it saves that fact for
// [Machine.publishCertified], which runs after the commit.
func (m *Machine) applyAttestation(cmd attestation.Command) (*attestation.Result, error) {
	own := attestation.Own{Name: m.cfg.Region, NeedsKeys: m.needsKeys, SealAt: m.sealAt}
	res, err := attestation.Apply(m.exec(), own, cmd)
	if err != nil {
		return nil, err
	}

	if res.Kind == attestation.KindCertificate && res.Accepted() && !res.Repeated {
		m.newlyCertified = res.Number + 1
	}
	return res, nil
}

// updateLocksForDocument updates the region's locks and evidence before the document next becomes active. Outside a
// replay, it also passes on the region's latest seal, which goes into its next lock report.
func (m *Machine) updateLocksForDocument(next *federation.Document) (err error) {
	var latest *entry.Seal
	if !m.replaying && m.meta.Seals > 0 {
		if latest, err = m.sealAt(m.meta.Seals - 1); err != nil {
			return err
		}
	}
	return attestation.Adopt(m.exec(), next, latest, m.replaying)
}

func (a *parsedAction) readConfirm(data *pci.Object) {
	a.confirmation = attestation.ReadConfirmation(data)
}

func (m *Machine) confirmCheckpoint(eval *evaluation) error {
	return attestation.Confirm(m.exec(), &eval.act.confirmation, m.replaying)
}

// attestationView returns a view of the attestation records in state, which is the store or a transaction.
func (m *Machine) attestationView(state store.Reader) attestation.View {
	return attestation.NewView(state, m.cfg.Region, m.head.Document)
}

// Attestation returns the view of the region's locks, votes and evidence.
func (v *View) Attestation() attestation.View {
	return attestation.NewView(v.snap, v.region, v.head.Document)
}
