package entry

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"

	"github.com/fxamacker/cbor/v2"

	"github.com/bizra/bizra/governance/budget"
	"github.com/bizra/bizra/governance/session"
	"github.com/bizra/bizra/protocol/merkle"
)

// ChunkBytes is the size of an activity map chunk, which holds the bits for 2,048 entries.
const ChunkBytes = 256

// ChunkEntries is the number of entries in a chunk of the activity map.
const ChunkEntries = 8 * ChunkBytes

// ChunkBit reports whether the entry at index is the latest to have changed its session. chunk is the part of the
// activity map, a bitmap with one bit per entry, that contains its bit.
func ChunkBit(chunk *[ChunkBytes]byte, index int64) bool {
	return chunk[index%ChunkEntries/8]>>(index%8)&1 == 1
}

// StateHash computes the state commitment from the root of the activity map, the bitmap that marks each session's
// latest entry, and the root of the prefix tree over the rest of the state.
func StateHash(activity, rest [32]byte) [32]byte {
	return sha256.Sum256(slices.Concat([]byte("bizra-state-v4:"), activity[:], rest[:]))
}

// SessionRecord is the CBOR-encoded record of a session in the state. The last entry to change the session contains the
// record's hash.
type SessionRecord struct {
	_       struct{} `cbor:",toarray"`
	Session session.Session
	Unit    []byte // NTU over the reported results; empty before the first one
	Failed  int64  // number of reported failures
	Tier    budget.Tier
	Calls   int64 // number of accepted tool calls
}

// SessionProof proves the state of a session at a checkpoint. The last entry to change the session contains the hash of
// the session's record, and the activity map proves that no later entry changed it. The entry itself is not part of the
// proof; see [SessionProof.Verify].
type SessionProof struct {
	Checkpoint UnsignedCheckpoint
	Index      int64 // index of the last entry to change the session
	Record     []byte
	Chunk      [ChunkBytes]byte // activity map chunk that contains the entry's bit
	Path       []merkle.Hash    // RFC 6962 audit path of the chunk
	Root       merkle.Hash      // root of the activity map
	Rest       [32]byte         // root of the prefix tree over the rest of the state
}

// Verify checks the proof of a session's current state against the state commitment of a ledger with size entries, and
// returns the session. The caller must have verified that e is the entry at Index of that ledger.
func (p *SessionProof) Verify(state [32]byte, size int64, e *Entry) (*session.Session, error) {
	if hash := sha256.Sum256(p.Record); e.Outcome.Record != hex.EncodeToString(hash[:]) {
		return nil, errors.New("the session's record does not match the hash in the entry")
	}

	// The activity map is a Merkle tree over a bitmap with one bit per entry. The bit is set only while no later entry
	// has changed its session.
	if p.Index < 0 || p.Index >= size || !ChunkBit(&p.Chunk, p.Index) {
		return nil, fmt.Errorf("entry %d of %d is not the last entry that changed its session", p.Index, size)
	}

	// Link the chunk to the root of the activity map, and that root to the state commitment.
	chunks := (size + ChunkEntries - 1) / ChunkEntries
	leaf := merkle.LeafHash(p.Chunk[:])
	if err := merkle.CheckInclusion(p.Path, chunks, p.Root, p.Index/ChunkEntries, leaf); err != nil {
		return nil, fmt.Errorf("the activity map: %w", err)
	}
	if StateHash(p.Root, p.Rest) != state {
		return nil, errors.New("the activity map and the rest of the state do not match the state commitment")
	}
	return parseSession(p.Record)
}

// parseSession decodes a [SessionRecord] as strictly as the state machine does.
func parseSession(record []byte) (*session.Session, error) {
	decoder, err := cbor.DecOptions{
		DupMapKey: cbor.DupMapKeyEnforcedAPF, IndefLength: cbor.IndefLengthForbidden,
		TagsMd: cbor.TagsForbidden, MaxNestedLevels: 8, MaxArrayElements: 1 << 16, MaxMapPairs: 1 << 10,
		ExtraReturnErrors: cbor.ExtraDecErrorUnknownField, UTF8: cbor.UTF8RejectInvalid,
	}.DecMode()
	if err != nil {
		return nil, fmt.Errorf("set up CBOR decoding: %w", err)
	}

	var r SessionRecord
	if err := decoder.Unmarshal(record, &r); err != nil {
		return nil, fmt.Errorf("decode a session's record: %w", err)
	}
	return &r.Session, nil
}
