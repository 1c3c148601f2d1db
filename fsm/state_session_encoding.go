package fsm

import (
	"encoding/binary"
	"math"

	"github.com/bizra/bizra/governance/session"
	"github.com/bizra/bizra/protocol/entry"
)

// sessionRecord adds the machine's methods to the record. [sessionRecord.appendTo] encodes it, and the CBOR library
// decodes it.
type sessionRecord entry.SessionRecord

// appendTo appends the record in CBOR's core deterministic encoding (RFC 8949, section 4.2.1). Each struct is an array
// of its fields. The CBOR library gives the same bytes, but its reflection took 5% of the time of Apply.
func (r *sessionRecord) appendTo(b []byte) []byte {
	s := &r.Session
	out := cborWriter{b}
	out.writeHead(cborArray, 5) // fields of sessionRecord

	out.writeHead(cborArray, 7) // fields of session.Session
	out.writeText(s.ID)
	out.writeText(s.Opener)
	out.writeSliceHead(cborArray, len(s.Agents), s.Agents == nil)
	for _, id := range s.Agents {
		out.writeText(id)
	}

	out.writeSliceHead(cborArray, len(s.Tips), s.Tips == nil)
	for i := range s.Tips {
		out.writeTip(&s.Tips[i])
	}

	out.writeHead(cborUnsigned, s.Nodes)
	out.writeInt(s.OpenedMillis)
	out.writeTip(&s.Last)

	out.writeBytes(r.Unit)
	out.writeInt(r.Failed)
	out.writeInt(int64(r.Tier))
	out.writeInt(r.Calls)
	return out.buf
}

// writeTip writes a session's tip as an array of its three fields.
func (w *cborWriter) writeTip(t *session.Tip) {
	w.writeHead(cborArray, 3)
	w.writeBytes(t.Hash[:])
	w.writeInt(int64(t.State))
	w.writeInt(t.Index)
}

// CBOR major types, as the first byte of an item without its argument, and null.
const (
	cborUnsigned = 0x00
	cborNegative = 0x20
	cborBytes    = 0x40
	cborText     = 0x60
	cborArray    = 0x80
	cborNull     = 0xf6
)

// cborWriter appends CBOR items, each in its shortest form.
type cborWriter struct{ buf []byte }

// writeHead writes an item's major type and its argument n, which is a value or a length (RFC 8949, section 3). An
// argument below 24 fits in the first byte. Otherwise, 24 to 27 there announce 1, 2, 4 or 8 more bytes.
func (w *cborWriter) writeHead(kind byte, n uint64) {
	switch {
	case n < 24:
		w.buf = append(w.buf, kind|byte(n))
	case n <= math.MaxUint8:
		w.buf = append(w.buf, kind|24, byte(n))
	case n <= math.MaxUint16:
		w.buf = binary.BigEndian.AppendUint16(append(w.buf, kind|25), uint16(n))
	case n <= math.MaxUint32:
		w.buf = binary.BigEndian.AppendUint32(append(w.buf, kind|26), uint32(n))
	default:
		w.buf = binary.BigEndian.AppendUint64(append(w.buf, kind|27), n)
	}
}

// writeSliceHead writes the head of an array or a byte string, or null for a nil slice.
func (w *cborWriter) writeSliceHead(kind byte, length int, isNil bool) {
	if isNil {
		w.buf = append(w.buf, cborNull)
		return
	}
	w.writeHead(kind, uint64(length)) //nolint:gosec // a length
}

func (w *cborWriter) writeInt(n int64) {
	if n < 0 {
		w.writeHead(cborNegative, uint64(^n)) //nolint:gosec // ^n is -1-n, which is not negative
		return
	}
	w.writeHead(cborUnsigned, uint64(n))
}

func (w *cborWriter) writeText(s string) {
	w.writeHead(cborText, uint64(len(s)))
	w.buf = append(w.buf, s...)
}

func (w *cborWriter) writeBytes(b []byte) {
	w.writeSliceHead(cborBytes, len(b), b == nil)
	w.buf = append(w.buf, b...)
}
