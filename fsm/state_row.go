package fsm

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"

	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/fsm/ledger"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/governance/session"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
)

// row is a fixed-size summary of a ledger entry, with what lookups need, so that they do not have to read the entry
// itself. Rows are stored in the order of their entries, so a scan reads thousands of them quickly.
type row struct {
	timeMillis   int64 // log time
	isProof      bool  // the entry records a proof, whose digest, nonce and envelope ID have these fingerprints:
	digest       uint64
	nonce        uint64
	envelopeID   uint64
	isStep       bool   // the entry changed a session; only then the following are set:
	previous     int64  // entry that changed the session before; 0 if this one opened it
	stepNumber   uint32 // of the node that the entry created, in its session, from 0
	digestSuffix uint64 // the next 8 bytes of the proof's digest, see [row.head]
	parent       int64  // entry that created the node in payload.state_hash; 0 if this one opened the session
	isMerge      bool   // the node has more than one parent
}

const rowBytes = 64

// Flags of a row.
const (
	rowFlagProof = 1 << iota
	rowFlagStep
	rowFlagMerge
)

// fingerprint returns the first 8 bytes of a hash. Two hashes can have the same fingerprint, so a lookup
// must also compare the whole hash.
func fingerprint(hash []byte) uint64 { return binary.BigEndian.Uint64(hash) }

// hashedFingerprint returns the fingerprint of a value that its sender chooses. It hashes the value, so that nobody can
// choose many values with the same fingerprint.
func hashedFingerprint(b []byte) uint64 {
	h := sha256.Sum256(b)
	return fingerprint(h[:])
}

// shortHead is the first 16 bytes of a head. A fingerprint is too short to identify a node: a signer could generate
// proofs until two of them collide.
type shortHead [2]uint64

func toShortHead(h session.Hash) shortHead { return shortHead{fingerprint(h[:]), fingerprint(h[8:])} }

// head returns the head of the node that the entry created.
func (r *row) head() shortHead { return shortHead{r.digest, r.digestSuffix} }

// rowOf returns the row of an entry, a fixed-size summary that lookups read instead of the entry. It leaves out
// previous, stepNumber and parent, which depend on earlier entries.
func rowOf(e *entry.Entry) (r row) {
	r.timeMillis = e.TimeMillis
	if e.Envelope == nil {
		return r
	}

	digest := e.Envelope.Digest()
	r.isProof = true
	r.digest = fingerprint(digest[:])
	r.nonce = hashedFingerprint(e.Envelope.Nonce[:])
	r.envelopeID = hashedFingerprint(append(make([]byte, 0, 36), e.Envelope.EnvelopeID...))

	// Only an accepted session step has a head. Steps are identified by 16 bytes of their digest, so keep 8 more.
	if e.Outcome.Head != "" {
		r.isStep = true
		r.isMerge = e.Envelope.Payload.Action == action.SessionMerge
		r.digestSuffix = fingerprint(digest[8:])
	}
	return r
}

// appendTo appends the encoding of the entry summary r, which is [rowBytes] long.
func (r *row) appendTo(b []byte) []byte {
	flags := uint32(0)
	if r.isProof {
		flags |= rowFlagProof
	}
	if r.isStep {
		flags |= rowFlagStep
	}
	if r.isMerge {
		flags |= rowFlagMerge
	}

	b = binary.BigEndian.AppendUint64(b, uint64(r.timeMillis)) //nolint:gosec // never negative
	b = binary.BigEndian.AppendUint64(b, r.digest)
	b = binary.BigEndian.AppendUint64(b, r.nonce)
	b = binary.BigEndian.AppendUint64(b, r.envelopeID)
	b = binary.BigEndian.AppendUint64(b, uint64(r.previous)) //nolint:gosec // never negative
	b = binary.BigEndian.AppendUint64(b, r.digestSuffix)
	b = binary.BigEndian.AppendUint64(b, uint64(r.parent)) //nolint:gosec // never negative
	b = binary.BigEndian.AppendUint32(b, r.stepNumber)
	return binary.BigEndian.AppendUint32(b, flags)
}

// parseRow decodes the fixed-size summary of a ledger entry that [row.appendTo] has encoded.
func parseRow(b []byte) (r row, err error) {
	if len(b) != rowBytes {
		return r, fmt.Errorf("%w: row is %d bytes, want %d", ErrDiverged, len(b), rowBytes)
	}

	word := func(i int) uint64 { return binary.BigEndian.Uint64(b[8*i:]) }
	flags := binary.BigEndian.Uint32(b[60:])
	return row{
		timeMillis:   int64(word(0)), //nolint:gosec // written from an int64
		digest:       word(1),
		nonce:        word(2),
		envelopeID:   word(3),
		previous:     int64(word(4)), //nolint:gosec // written from an int64
		digestSuffix: word(5),
		parent:       int64(word(6)), //nolint:gosec // written from an int64
		stepNumber:   binary.BigEndian.Uint32(b[56:]),
		isProof:      flags&rowFlagProof != 0,
		isStep:       flags&rowFlagStep != 0,
		isMerge:      flags&rowFlagMerge != 0,
	}, nil
}

// readRow returns the row of the ledger entry at index: a fixed-size summary that is cheaper to read than the entry.
func readRow(g store.Getter, index int64) (row, error) {
	b, err := g.Get(kv.Numbered(keyRow, index))
	if err != nil {
		return row{}, fmt.Errorf("read row %d: %w", index, err)
	}
	return parseRow(b)
}

// entryReader reads rows and entries, either for a view, or for the machine, including its uncommitted ones.
type entryReader struct {
	store.Getter
	size          int64
	committed     store.Reader // without the current transaction
	proofIndex    *proofIndex
	firstReadable int64 // for the machine, the horizon; for a view, the first entry that is not pruned
}

func (m *Machine) entryReader() entryReader {
	return entryReader{m.txn, m.log.Size(), m.st, m.proofIndex, m.head.History.Horizon}
}

// entryReader returns a reader for the view's entries and their summaries, from the first one that is not pruned.
func (v *View) entryReader() (entryReader, error) {
	size, err := v.Ledger().Size()
	if err != nil {
		return entryReader{}, err
	}
	first, err := v.Ledger().First()
	return entryReader{v.snap, size, v.snap, v.proofIndex, first}, err
}

// scanRows visits the rows (stored summaries) of the entries from ≤ index < to that are not pruned. A row is valid only
// during its visit.
func scanRows(r store.Reader, from, to int64, visit func(index int64, r *row)) error {
	var next row
	return r.Scan(kv.Numbered(keyRow, from), kv.Numbered(keyRow, max(from, to)), func(key, value []byte) error {
		index, err := kv.ParseIndex(key[1:])
		if err != nil {
			return err
		}
		if next, err = parseRow(value); err != nil {
			return err
		}

		visit(index, &next)
		return nil
	})
}

func (er entryReader) readEntry(index int64) (*entry.Entry, error) {
	data, err := ledger.ReadEntry(er, index)
	if err != nil {
		return nil, err
	}
	return entry.Parse(data)
}
