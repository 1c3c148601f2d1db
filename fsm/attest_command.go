package fsm

import (
	"fmt"

	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/fsm/internal/kv"
)

// Limits of the commands of attestation.
const (
	attestVersion = 1 // of the payload of the commands below
)

// The payloads of the commands of attestation. In the command, a version byte precedes the payload, so that attestation
// can change without a new version of other commands.
type voteCommand struct {
	_        struct{} `cbor:",toarray"`
	Origin   string   // name of the region voted for
	Document int64    // version of the federation document under which the region votes
	Note     []byte   // the origin's signed checkpoint
	Proof    tlog.TreeProof
}

type certifyCommand struct {
	_      struct{} `cbor:",toarray"`
	Number int64    // of the own seal
	Note   []byte
}

type evidenceCommand struct {
	_        struct{} `cbor:",toarray"`
	Origin   string
	Evidence []byte
}

// EncodeVote returns the command by which this region votes for another region's signed checkpoint, under a version of
// the federation document. proof shows that the checkpoint extends the region's [Lock].
func EncodeVote(origin string, document int64, note []byte, proof tlog.TreeProof) []byte {
	return encodeAttest(kindVote, &voteCommand{Origin: origin, Document: document, Note: note, Proof: proof})
}

// EncodeCertify returns the command that records the certificate of an own seal. The caller must have verified it.
func EncodeCertify(number int64, note []byte) []byte {
	return encodeAttest(kindCertify, &certifyCommand{Number: number, Note: note})
}

// EncodeEvidence returns the command that records a [checkpoint.Evidence] against a region.
func EncodeEvidence(origin string, evidence []byte) []byte {
	return encodeAttest(kindEvidence, &evidenceCommand{Origin: origin, Evidence: evidence})
}

func encodeAttest(kind uint8, payload any) []byte {
	return mustEncode(command{Kind: kind, Payload: append([]byte{attestVersion}, kv.MustMarshal(payload)...)})
}

// applyAttest decodes the payload of a command of attestation, and applies it. An unknown payload gives an [ErrStop].
func applyAttest[T any](
	m *Machine, payload []byte, apply func(*T, *Attested) (RefusalReason, error),
) (*Attested, error) {
	if len(payload) == 0 {
		return nil, fmt.Errorf("%w: a command of attestation without content", ErrStop)
	}
	if payload[0] != attestVersion {
		return nil, fmt.Errorf("%w: version %d of the commands of attestation is not known to this program, "+
			"which knows version %d: install the newer bizra that wrote it", ErrStop, payload[0], attestVersion)
	}

	var c T
	if err := kv.Unmarshal(payload[1:], &c); err != nil {
		return nil, fmt.Errorf("%w: decode a command of attestation: %w", ErrStop, err)
	}

	res := &Attested{Origin: m.cfg.Region}
	var err error
	res.Refusal, err = apply(&c, res)
	return res, err
}

// attest applies a command of attestation.
func (m *Machine) attest(cmd *command) (*Attested, error) {
	switch cmd.Kind {
	case kindVote:
		return applyAttest(m, cmd.Payload, m.vote)
	case kindCertify:
		return applyAttest(m, cmd.Payload, m.certify)
	case kindLocks:
		return applyAttest(m, cmd.Payload, m.takeLocks)
	case kindAdvance:
		return applyAttest(m, cmd.Payload, m.advanceLock)
	default:
		return applyAttest(m, cmd.Payload, m.recordEvidence)
	}
}
