package fsm

import (
	"encoding/binary"
	"math"

	"github.com/x448/float16"

	"github.com/bizra/bizra/fsm/session"
)

// sessionRecord is the state's record of a session. [sessionRecord.appendTo] encodes it, and the CBOR library decodes
// it.
type sessionRecord struct {
	_        struct{} `cbor:",toarray"`
	Session  session.Session
	Unit     []byte      // NTU over the observations of the transitions; empty before the first one
	Failed   int64       // number of transitions to failed
	SNRSum   float64     // sum of the snr_scores of accepted transitions
	SNRCount int64       // number of these scores
	Budgets  []tipBudget // of the tips that have one
}

// appendTo appends the record in CBOR's core deterministic encoding (RFC 8949, section 4.2.1). Each struct is an array
// of its fields. The CBOR library gives the same bytes, but its reflection took 5 % of the time of Apply.
func (r *sessionRecord) appendTo(b []byte) []byte {
	s := &r.Session
	out := cborWriter{b}
	out.head(cborArray, 6) // fields of sessionRecord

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
	out.float(r.SNRSum)
	out.int(r.SNRCount)
	out.slice(cborArray, len(r.Budgets), r.Budgets == nil)
	for i := range r.Budgets {
		out.budget(&r.Budgets[i])
	}
	return out.b
}

func (w *cborWriter) tip(t *session.Tip) {
	w.head(cborArray, 3)
	w.bytes(t.Hash[:])
	w.int(int64(t.State))
	w.int(t.Index)
}

func (w *cborWriter) budget(b *tipBudget) {
	w.head(cborArray, 8)
	w.bytes(b.Tip[:])
	w.text(b.Task)
	w.text(b.Tier)
	for _, n := range [...]int64{b.TimeMillis, b.Tokens, b.Iterations, b.Depth, b.Tracks} {
		w.int(n)
	}
}

// The first byte of an item of CBOR, without its argument.
const (
	cborUnsigned = 0x00
	cborNegative = 0x20
	cborBytes    = 0x40
	cborText     = 0x60
	cborArray    = 0x80
	cborNull     = 0xf6
	cborFloat16  = 0xf9
	cborFloat32  = 0xfa
	cborFloat64  = 0xfb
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

// float writes a finite number with the fewest bits that keep its value.
func (w *cborWriter) float(f float64) {
	single := float32(f)
	switch half := float16.Fromfloat32(single); {
	case float64(half.Float32()) == f:
		w.b = binary.BigEndian.AppendUint16(append(w.b, cborFloat16), half.Bits())
	case float64(single) == f:
		w.b = binary.BigEndian.AppendUint32(append(w.b, cborFloat32), math.Float32bits(single))
	default:
		w.b = binary.BigEndian.AppendUint64(append(w.b, cborFloat64), math.Float64bits(f))
	}
}
