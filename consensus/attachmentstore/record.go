package attachmentstore

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"hash/crc32"

	"github.com/bizra/bizra/governance/session"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/entry"
)

// Format of a record on disk and in messages from the leader to the other voters. Numbers are big-endian.
//
//	4 bytes   CRC-32C of the header after it
//	2, 2, 4   lengths of session, agent and body
//	8         index of the ledger's entry; see also proposedEntryBase
//	32        SHA-256 of the body
//	          session, agent
//	          body: salt and text, all zeros once erased
const (
	checksumBytes    = 4
	fixedHeaderBytes = checksumBytes + 2 + 2 + 4 + 8 + sha256.Size
	sessionBytesMax  = session.IDBytesMax
	agentBytesMax    = 256
	bodyBytesMax     = attachment.SaltBytes + attachment.TextBytesMax
)

// Record is an attachment that belongs to an entry of the ledger.
type Record struct {
	Entry      int64  // index of the entry whose envelope has the attachment's digest
	Session    string // session of the proof; "" if there is none
	Agent      string // agent that signed the proof
	Attachment attachment.Attachment
}

func checksum(b []byte) uint32 { return crc32.Checksum(b, crc32.MakeTable(crc32.Castagnoli)) }

// AppendRecord appends the encoding of a record to b. A sequence of encoded records is called a block.
func AppendRecord(b []byte, r *Record) []byte {
	b = appendHeader(b, r.Entry, r.Session, r.Agent, r.Attachment.Sum(), attachment.SaltBytes+len(r.Attachment.Text))
	b = append(b, r.Attachment.Salt[:]...)
	return append(b, r.Attachment.Text...)
}

// appendHeader appends the header of an attachment's record, with its checksum, to b. The caller appends the body.
func appendHeader(b []byte, entry int64, session, agent string, sum [sha256.Size]byte, bodyBytes int) []byte {
	from := len(b)
	b = append(b, make([]byte, checksumBytes)...)
	b = binary.BigEndian.AppendUint16(b, uint16(len(session))) //nolint:gosec // the state machine limits it
	b = binary.BigEndian.AppendUint16(b, uint16(len(agent)))   //nolint:gosec // the envelope limits it
	b = binary.BigEndian.AppendUint32(b, uint32(bodyBytes))    //nolint:gosec // attachment.Check limits it
	b = binary.BigEndian.AppendUint64(b, uint64(entry))        //nolint:gosec // an index is never negative
	b = append(b, sum[:]...)
	b = append(b, session...)
	b = append(b, agent...)

	binary.BigEndian.PutUint32(b[from:], checksum(b[from+checksumBytes:]))
	return b
}

// parsedRecord is a record whose slices refer to its encoded bytes.
type parsedRecord struct {
	entry             int64
	digest            [sha256.Size]byte
	session, agent    []byte
	headerBytes, size int // size includes the header
	body              []byte
	encoded           []byte // the header and the body
}

// parseRecord parses the attachment record at the start of data. ok is false if the record is incomplete or its header
// is damaged. It does not verify the body; see [parsedRecord.isIntact].
func parseRecord(data []byte) (rec parsedRecord, ok bool) {
	if len(data) < fixedHeaderBytes {
		return rec, false
	}

	// The fixed header has a checksum at offset 0, the lengths of the session, the agent and the body at 4, 6 and 8,
	// the ledger index at 12, and the body's digest at 20.
	sessionLen := int(binary.BigEndian.Uint16(data[4:]))
	rec.headerBytes = fixedHeaderBytes + sessionLen + int(binary.BigEndian.Uint16(data[6:]))
	bodyLen := binary.BigEndian.Uint32(data[8:])
	bodyFits := bodyLen > attachment.SaltBytes && bodyLen <= bodyBytesMax
	headerFits := sessionLen <= sessionBytesMax && rec.headerBytes <= fixedHeaderBytes+sessionBytesMax+agentBytesMax
	if !bodyFits || !headerFits {
		return rec, false
	}

	rec.size = rec.headerBytes + int(bodyLen)
	if rec.size > len(data) || binary.BigEndian.Uint32(data) != checksum(data[checksumBytes:rec.headerBytes]) {
		return rec, false
	}

	rec.entry = int64(binary.BigEndian.Uint64(data[12:])) //nolint:gosec // written from an int64
	rec.digest = [sha256.Size]byte(data[20:])
	rec.session = data[fixedHeaderBytes : fixedHeaderBytes+sessionLen]
	rec.agent = data[fixedHeaderBytes+sessionLen : rec.headerBytes]
	rec.body = data[rec.headerBytes:rec.size]
	rec.encoded = data[:rec.size]
	return rec, rec.entry >= 0
}

// forEachRecord calls visit for each record in b, with its offset. The record is valid only during the call. It stops
// at the first record that cannot be parsed, and returns the offset that it has reached. If b comes from a disk, an
// offset before its end means damage.
func forEachRecord(b []byte, visit func(offset int, rec *parsedRecord)) (offset int) {
	var rec parsedRecord // one for all records, because it escapes to the heap
	for offset < len(b) {
		var ok bool
		rec, ok = parseRecord(b[offset:])
		if !ok {
			break
		}
		visit(offset, &rec)
		offset += rec.size
	}
	return offset
}

// attachmentKey identifies an attachment of an entry.
type attachmentKey struct {
	entry int64
	sum   [sha256.Size]byte
}

func (rec *parsedRecord) key() attachmentKey { return attachmentKey{rec.entry, rec.digest} }

// isIntact reports whether the body matches its digest, which means that it is neither erased nor damaged.
func (rec *parsedRecord) isIntact() bool { return sha256.Sum256(rec.body) == rec.digest }

// isZeroed reports whether the body is all zeros. An erasure does that, but so can a disk.
func (rec *parsedRecord) isZeroed() bool { return len(bytes.TrimLeft(rec.body, "\x00")) == 0 }

// isCoveredBy reports whether one of the erasures applies to the record.
func (rec *parsedRecord) isCoveredBy(erased *entry.ErasureSet) bool {
	return erased.Covers(rec.entry, string(rec.session), string(rec.agent), rec.digest)
}

// toRecord returns a copy that does not refer to the encoded bytes. The body is a random salt, followed by the text.
func (rec *parsedRecord) toRecord() Record {
	content := attachment.Attachment{
		Salt: [attachment.SaltBytes]byte(rec.body),
		Text: string(rec.body[attachment.SaltBytes:]),
	}
	return Record{Entry: rec.entry, Session: string(rec.session), Agent: string(rec.agent), Attachment: content}
}

// EncodeLossMarkers returns a block with the [attachment.LossMarker] for each of these ledger entries.
func EncodeLossMarkers(entries []int64) (block []byte) {
	for _, index := range entries {
		block = AppendRecord(block, &Record{Entry: index, Attachment: attachment.LossMarker()})
	}
	return block
}
