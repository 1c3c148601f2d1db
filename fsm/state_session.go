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
// of its fields. The CBOR library gives the same bytes, but its reflection took 5 % of the time of Apply.
func (r *sessionRecord) appendTo(b []byte) []byte {
	s := &r.Session
	out := cborWriter{b}
	out.head(cborArray, 5) // fields of sessionRecord

	out.head(cborArray, 7) // fields of session.Session
	out.text(s.ID)
	out.text(s.Opener)
	out.slice(cborArray, len(s.Agents), s.Agents == nil)
	for _, id := range s.Agents {
		out.text(id)
	}

	out.slice(cborArray, len(s.Tips), s.Tips == nil)
	for i := range s.Tips {
		out.tip(&s.Tips[i])
	}

	out.head(cborUnsigned, s.Nodes)
	out.int(s.OpenedMillis)
	out.tip(&s.Last)

	out.bytes(r.Unit)
	out.int(r.Failed)
	out.int(int64(r.Tier))
	out.int(r.Calls)
	return out.b
}

func (w *cborWriter) tip(t *session.Tip) {
	w.head(cborArray, 3)
	w.bytes(t.Hash[:])
	w.int(int64(t.State))
	w.int(t.Index)
}

// The first byte of an item of CBOR, without its argument.
const (
	cborUnsigned = 0x00
	cborNegative = 0x20
	cborBytes    = 0x40
	cborText     = 0x60
	cborArray    = 0x80
	cborNull     = 0xf6
)

// cborWriter appends items of CBOR, each in its shortest form.
type cborWriter struct{ b []byte }

// head writes the type of an item, and its value or length.
// A number below 24 fits into the first byte. There, 24 to 27 announce a number of 1, 2, 4 or 8 bytes.
func (w *cborWriter) head(kind byte, n uint64) {
	switch {
	case n < 24:
		w.b = append(w.b, kind|byte(n))
	case n <= math.MaxUint8:
		w.b = append(w.b, kind|24, byte(n))
	case n <= math.MaxUint16:
		w.b = binary.BigEndian.AppendUint16(append(w.b, kind|25), uint16(n))
	case n <= math.MaxUint32:
		w.b = binary.BigEndian.AppendUint32(append(w.b, kind|26), uint32(n))
	default:
		w.b = binary.BigEndian.AppendUint64(append(w.b, kind|27), n)
	}
}

// slice writes the head of a slice. A nil slice is null.
func (w *cborWriter) slice(kind byte, length int, isNil bool) {
	if isNil {
		w.b = append(w.b, cborNull)
		return
	}
	w.head(kind, uint64(length)) //nolint:gosec // a length
}

func (w *cborWriter) int(n int64) {
	if n < 0 {
		w.head(cborNegative, uint64(^n)) //nolint:gosec // ^n is -1-n, which is not negative
		return
	}
	w.head(cborUnsigned, uint64(n))
}

func (w *cborWriter) text(s string) {
	w.head(cborText, uint64(len(s)))
	w.b = append(w.b, s...)
}

func (w *cborWriter) bytes(b []byte) {
	w.slice(cborBytes, len(b), b == nil)
	w.b = append(w.b, b...)
}
