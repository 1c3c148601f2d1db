package attachmentstore

import (
	"crypto/sha256"
	"encoding/binary"
	"hash/crc32"

	"github.com/bizra/bizra/governance/session"
	"github.com/bizra/bizra/protocol/attachment"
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

// appendHeader appends a record's header, with its checksum, to b. The caller appends the body.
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

// frame is a parsed record. Its slices refer to the encoded bytes.
type frame struct {
	entry             int64
	sum               [sha256.Size]byte
	session, agent    []byte
	headerBytes, size int // size includes the header
	body              []byte
}

// parseFrame parses the record at the start of b. ok is false if the record is incomplete or its header is damaged. It
// does not verify the body; see [frame.isIntact].
func parseFrame(b []byte) (f frame, ok bool) {
	if len(b) < fixedHeaderBytes {
		return f, false
	}

	sessionLen := int(binary.BigEndian.Uint16(b[4:]))
	f.headerBytes = fixedHeaderBytes + sessionLen + int(binary.BigEndian.Uint16(b[6:]))
	bodyLen := binary.BigEndian.Uint32(b[8:])
	bodyFits := bodyLen > attachment.SaltBytes && bodyLen <= bodyBytesMax
	headerFits := sessionLen <= sessionBytesMax && f.headerBytes <= fixedHeaderBytes+sessionBytesMax+agentBytesMax
	if !bodyFits || !headerFits {
		return f, false
	}

	f.size = f.headerBytes + int(bodyLen)
	if f.size > len(b) || binary.BigEndian.Uint32(b) != checksum(b[checksumBytes:f.headerBytes]) {
		return f, false
	}

	f.entry = int64(binary.BigEndian.Uint64(b[12:])) //nolint:gosec // written from an int64
	f.sum = [sha256.Size]byte(b[20:])
	f.session = b[fixedHeaderBytes : fixedHeaderBytes+sessionLen]
	f.agent = b[fixedHeaderBytes+sessionLen : f.headerBytes]
	f.body = b[f.headerBytes:f.size]
	return f, f.entry >= 0
}

// forEachFrame calls visit for each record in b, with its offset. It stops at the first record that cannot be parsed.
// The frame is valid only during the call.
func forEachFrame(b []byte, visit func(offset int, f *frame)) {
	var f frame // one for all records, because it escapes to the heap
	for offset := 0; offset < len(b); {
		var ok bool
		f, ok = parseFrame(b[offset:])
		if !ok {
			return
		}
		visit(offset, &f)
		offset += f.size
	}
}

// attachmentKey identifies an attachment of an entry.
type attachmentKey struct {
	entry int64
	sum   [sha256.Size]byte
}

func (f *frame) key() attachmentKey { return attachmentKey{f.entry, f.sum} }

// isIntact reports whether the body matches its digest, which means that it is neither erased nor damaged.
func (f *frame) isIntact() bool { return sha256.Sum256(f.body) == f.sum }

// toRecord copies the frame into a Record.
func (f *frame) toRecord() Record {
	content := attachment.Attachment{
		Salt: [attachment.SaltBytes]byte(f.body),
		Text: string(f.body[attachment.SaltBytes:]),
	}
	return Record{Entry: f.entry, Session: string(f.session), Agent: string(f.agent), Attachment: content}
}
