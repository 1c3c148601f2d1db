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

// EncodeVote returns the Raft command that records this region's vote for note, a signed checkpoint of the region
// origin. document is the version of the federation document. proof shows that the checkpoint extends this region's
// lock.
func EncodeVote(origin string, document int64, note []byte, proof tlog.TreeProof) []byte {
	return encodeAttestation(kindVote, &attestation.VoteCommand{
		Origin: origin, Document: document, Note: note, Proof: proof,
	})
}

// EncodeCertify returns the Raft command that records note as the certificate of this region's checkpoint with the
// given number. The caller must have verified the note.
func EncodeCertify(number int64, note []byte) []byte {
	return encodeAttestation(kindCertify, &attestation.CertifyCommand{Number: number, Note: note})
}

// EncodeEvidence returns the Raft command that records evidence that the region origin has signed contradicting
// checkpoints.
func EncodeEvidence(origin string, evidence []byte) []byte {
	return encodeAttestation(kindEvidence, &attestation.EvidenceCommand{Origin: origin, Evidence: evidence})
}

// EncodeTakeLocks returns the Raft command by which the region, after a change of the federation document, takes over
// the locks that a quorum of regions has reported. document is the active version, and pending lists the regions whose
// locks it cannot take over yet.
func EncodeTakeLocks(document int64, moves []attestation.LockMove, pending ...string) []byte {
	return encodeAttestation(kindLocks, &attestation.HandoverCommand{
		Document: document, Moves: moves, Pending: pending,
	})
}

// EncodeAdvanceLock returns the Raft command that advances a lock to a certified checkpoint. document is the active
// version of the federation document.
func EncodeAdvanceLock(document int64, move attestation.LockMove) []byte {
	return encodeAttestation(kindAdvance, &attestation.AdvanceCommand{Document: document, Move: move})
}

func encodeAttestation(kind uint8, cmd attestation.Command) []byte {
	return encodeCommand(command{Kind: kind, Payload: append([]byte{attestationVersion}, kv.MustMarshal(cmd)...)})
}

// decodeAttestation decodes the payload of an attestation command, one of the Raft commands by which regions cosign
// each other's checkpoints. It returns [ErrStop] if the payload is malformed or has an unknown version.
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

// applyAttestation applies a command that records a vote, certificate, lock or evidence, by which regions cosign each
// other's checkpoints. If it records a new certificate of this region's ledger, it saves that fact for
// [Machine.publishCertified], which runs after the commit.
func (m *Machine) applyAttestation(cmd attestation.Command) (*attestation.Result, error) {
	own := attestation.Own{Name: m.cfg.Region, NeedsKeys: m.needsKeys, CheckpointAt: m.checkpointAt}
	res, err := attestation.Apply(m.exec(), own, cmd)
	if err != nil {
		return nil, err
	}

	if res.Kind == attestation.KindCertificate && res.Accepted() && !res.Repeated {
		// A certificate also covers all earlier checkpoints, which are numbered from 0.
		m.newlyCertified = res.Number + 1
	}
	return res, nil
}

// updateLocksForDocument prepares the attestation records for the federation document next, before it becomes active.
// They include the region's locks: for each other region's ledger, the size and root that this one has committed to.
func (m *Machine) updateLocksForDocument(next *federation.Document) (err error) {
	// After the change, the region reports its locks and its own latest checkpoint to the others. Only its voters do
	// that, so a replica that replays the ledger needs no checkpoint.
	var latest *entry.UnsignedCheckpoint
	if !m.replaying && m.meta.CheckpointCount > 0 {
		if latest, err = m.checkpointAt(m.meta.CheckpointCount - 1); err != nil {
			return err
		}
	}
	return attestation.Adopt(m.exec(), next, latest, m.replaying)
}

func (a *parsedAction) readConfirm(data *pci.Object) {
	a.confirmation = attestation.ReadConfirmation(data)
}

// confirmCheckpoint is the handler of region.confirm, by which operators vouch for another region's checkpoint that
// this region cannot verify by itself.
func (m *Machine) confirmCheckpoint(eval *evaluation) error {
	return attestation.Confirm(m.exec(), &eval.act.confirmation, m.replaying)
}

// attestationView returns a view of the attestation records in state, which is the store or a transaction.
func (m *Machine) attestationView(state store.Reader) attestation.View {
	return attestation.NewView(state, m.cfg.Region, m.head.DocumentVersion)
}

// Attestation returns the view of the region's locks, votes and evidence.
func (v *View) Attestation() attestation.View {
	return attestation.NewView(v.snap, v.region, v.head.DocumentVersion)
}
