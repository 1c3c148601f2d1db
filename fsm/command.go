package fsm

import (
	"bytes"
	"errors"
	"fmt"
	"slices"

	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/outcome"
)

// Limits on a command.
const (
	BatchProofsMax  = 512
	BatchBytesMax   = 512 << 10 // total of the canonical forms; a single proof is always smaller
	commandBytesMax = 2 << 20
	commandVersion  = 1
)

// Kinds of commands. Never reuse a number.
const (
	kindProofs       = 1
	kindGenesis      = 2
	kindSeal         = 3
	kindAdopt        = 4
	kindVote         = 5
	kindCertify      = 6
	kindEvidence     = 7
	kindRaiseVersion = 8
	kindDocument     = 9
	kindLocks        = 10
	kindAdvance      = 11
)

// Command is a Raft entry.
type Command struct {
	Index uint64 // Raft index
	Term  uint64
	Data  []byte // version byte, then a command in CBOR; it must not change, because envelopes refer to it
	// Decoded holds the proofs in Data if this node has already decoded them. Otherwise it is nil.
	Decoded []*pci.Envelope
}

// decodeProof returns the command's i-th proof, whose bytes are canonical. It reuses the envelope in Decoded if that
// has the same bytes. Otherwise the result aliases canonical, which the caller must not change afterward.
func (c *Command) decodeProof(i int, canonical []byte) (*pci.Envelope, error) {
	if i < len(c.Decoded) && bytes.Equal(c.Decoded[i].Canonical(), canonical) {
		return c.Decoded[i], nil
	}
	return pci.DecodeShared(canonical)
}

// DecodeProofs decodes a command's proofs for [Command.Decoded], so that this work can be done before the command is
// applied. It returns nil if anything is invalid, which [Machine.Apply] then reports.
func DecodeProofs(data []byte) []*pci.Envelope {
	cmd, err := decodeCommand(data)
	if err != nil {
		return nil
	}

	proofs := make([]*pci.Envelope, len(cmd.Proofs))
	for i, canonical := range cmd.Proofs {
		if proofs[i], err = pci.DecodeShared(canonical); err != nil {
			return nil
		}
	}
	return proofs
}

// command is the CBOR body of [Command.Data].
type command struct {
	_           struct{} `cbor:",toarray"`
	Kind        uint8
	StampMillis int64         // the leader's clock, Unix milliseconds; 0 for a seal
	Proofs      []sharedBytes // canonical forms, for kindProofs
	// Payload depends on Kind:
	//   - kindProofs: nothing, or a CBOR array with the analysis of each proof or null
	//   - kindGenesis: the state version as a varint, then the canonical form of the federation document
	//   - kindAdopt: the canonical form of the federation document that the proof references
	//   - kindRaiseVersion, kindDocument: a [raiseVersionCommand] or a documents.StepCommand in CBOR
	//   - attestation commands: a version byte, then CBOR
	Payload []byte
}

// sharedBytes is a byte string that is decoded without a copy. It aliases the command, which never changes.
type sharedBytes []byte

// UnmarshalBinary keeps b, which is a slice of the CBOR decoder's input.
func (s *sharedBytes) UnmarshalBinary(b []byte) error {
	*s = b[:len(b):len(b)]
	return nil
}

// encodeCommand encodes a command.
func encodeCommand(c command) []byte { return append([]byte{commandVersion}, kv.MustMarshal(c)...) }

// EncodeProofs returns the command that submits proofs, each in canonical form with its signature. There may be at most
// [BatchProofsMax] proofs and [BatchBytesMax] bytes, including the analyses. An analysis lists the effects that the
// leader found in a tool call's input. analyses is empty, or has one element for each proof. An element is nil unless
// the proof is a tool call whose input the leader received.
func EncodeProofs(stampMillis int64, canonical [][]byte, analyses ...*outcome.Analysis) []byte {
	c := command{Kind: kindProofs, StampMillis: stampMillis}
	if slices.ContainsFunc(analyses, func(a *outcome.Analysis) bool { return a != nil }) {
		c.Payload = kv.MustMarshal(analyses)
	}

	for _, proof := range canonical {
		c.Proofs = append(c.Proofs, proof)
	}
	return encodeCommand(c)
}

// EncodeAdopt returns the command that submits an operator's proof with the federation document that it references,
// both in canonical form.
func EncodeAdopt(stampMillis int64, canonical, document []byte) []byte {
	return encodeCommand(command{
		Kind:        kindAdopt,
		StampMillis: stampMillis,
		Proofs:      []sharedBytes{canonical},
		Payload:     document,
	})
}

// EncodeSeal returns the command that makes each voter record a checkpoint. It has no content, because every voter
// computes the checkpoint itself.
func EncodeSeal() []byte { return encodeCommand(command{Kind: kindSeal}) }

// decodeCommand decodes [Command.Data]. It returns [ErrStop] if the command is malformed, too large, or of an unknown
// version.
func decodeCommand(data []byte) (command, error) {
	var c command
	if len(data) == 0 || len(data) > commandBytesMax {
		return c, fmt.Errorf("%w: invalid command size of %d bytes: must be 1 to %d",
			ErrStop, len(data), commandBytesMax)
	}
	if data[0] != commandVersion {
		return c, fmt.Errorf("%w: unsupported command version %d (this binary supports version %d): "+
			"install the newer bizra that wrote it", ErrStop, data[0], commandVersion)
	}
	if err := kv.Unmarshal(data[1:], &c); err != nil {
		return c, fmt.Errorf("%w: decode command: %w", ErrStop, err)
	}
	if len(c.Proofs) > BatchProofsMax {
		return c, fmt.Errorf("%w: command has %d proofs, which exceeds the limit of %d",
			ErrStop, len(c.Proofs), BatchProofsMax)
	}
	return c, nil
}

// decodeAnalyses returns one analysis for each proof in a command of kindProofs. An analysis lists the effects that the
// leader found in a tool call's input. It is nil for a proof without one.
func decodeAnalyses(c *command) (analyses []*outcome.Analysis, err error) {
	if len(c.Payload) == 0 {
		return make([]*outcome.Analysis, len(c.Proofs)), nil
	}

	if err := kv.Unmarshal(c.Payload, &analyses); err != nil {
		return nil, fmt.Errorf("%w: decode command analyses: %w", ErrStop, err)
	}
	if len(analyses) != len(c.Proofs) {
		return nil, fmt.Errorf("%w: a command with %d proofs has %d analyses", ErrStop, len(c.Proofs), len(analyses))
	}
	return analyses, nil
}

// ReceiptsOf looks up the receipts of the proofs in a Raft command that was applied earlier. The receipt of a proof
// without a ledger entry is empty.
func (v *View) ReceiptsOf(data []byte) ([]Receipt, error) {
	cmd, err := decodeCommand(data)
	if err != nil {
		return nil, err
	}

	receipts := make([]Receipt, len(cmd.Proofs))
	for i, canonical := range cmd.Proofs {
		env, err := pci.DecodeShared(canonical)
		if err != nil {
			continue // an invalid proof has no entry
		}

		entry, err := v.EntryOf(env.Digest())
		if errors.Is(err, ErrNotFound) {
			continue
		}
		if err != nil {
			return nil, err
		}

		receipts[i] = v.ReceiptOf(entry)

		// An entry records the leader's clock from the command that created it. If that differs, the proof was a retry.
		receipts[i].Repeated = entry.ClockMillis() != cmd.StampMillis
	}
	return receipts, nil
}
