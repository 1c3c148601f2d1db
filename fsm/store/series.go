package store

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
)

// Series is a part of the key space to which records are only appended. A key is Prefix followed by a number of 8
// bytes, big-endian. Numbers have no gaps. No other key begins with Prefix. Since a record is never changed, and only
// the oldest are deleted, a store can append it to a file.
type Series struct {
	Prefix byte
	// ValueBytes is the length of every value, or 0 if lengths differ.
	ValueBytes int
}

// Span is the range of the records of a series that a store has: First ≤ n < End.
type Span struct{ First, End uint64 }

// ErrNotAppended is returned by Commit for a write to a series that is not its next record.
var ErrNotAppended = errors.New("records of a series can only be appended")

const seriesKeyBytes = 1 + 8

// AppendKey appends the key of record n to b.
func (s Series) AppendKey(b []byte, n uint64) []byte {
	return binary.BigEndian.AppendUint64(append(b, s.Prefix), n)
}

// Number returns the sequence number in the key of a record of the append-only series, or false if no record can have
// that key.
func (s Series) Number(key []byte) (n uint64, ok bool) {
	if len(key) != seriesKeyBytes || key[0] != s.Prefix {
		return 0, false
	}
	return binary.BigEndian.Uint64(key[1:]), true
}

// Seek returns the number of the first record of the append-only series whose key is not less than key. A key is the
// series' prefix byte followed by a big-endian number.
func (s Series) Seek(key []byte) uint64 {
	switch {
	case len(key) == 0 || key[0] < s.Prefix:
		return 0
	case key[0] > s.Prefix:
		return math.MaxUint64
	}

	// Pad a short key with zeros. A longer key sorts after the record whose key it starts with.
	var number [8]byte
	copy(number[:], key[1:])
	n := binary.BigEndian.Uint64(number[:])
	if len(key) > seriesKeyBytes && n < math.MaxUint64 {
		n++
	}
	return n
}

// FindSeries returns the position of the append-only series that key belongs to by its first byte, or -1 for an
// ordinary key.
func FindSeries(series []Series, key []byte) int {
	for i := range series {
		if len(key) > 0 && key[0] == series[i].Prefix {
			return i
		}
	}
	return -1
}

// CheckAppends returns the error that Commit must return if the writes change an append-only series other than by
// appending records or cutting off the oldest ones, or nil. spans has the range of records in each series. The writes
// are applied to it, even if there is an error.
func CheckAppends(series []Series, spans []Span, writes []Write) error {
	for i := range writes {
		w := &writes[i]
		at := FindSeries(series, w.Key)
		var err error
		switch {
		case at < 0 && w.Cut:
			err = errors.New("the store has no such series to cut")
		case at < 0:
			// An ordinary key may be written freely.
		case w.Cut:
			err = series[at].applyCut(&spans[at], w)
		default:
			err = series[at].checkAppend(spans[at].End, w)
			spans[at].End++
		}

		if err != nil {
			return fmt.Errorf("write %d of %d: series %q: %w: %w", i, len(writes), w.Key[0], ErrNotAppended, err)
		}
	}
	return nil
}

// applyCut validates the cut w, which deletes the series' records before w.Key, and advances span.First to that record.
// A cut may lie beyond span.End only in a new series, where it sets the number of the first record to append.
func (s Series) applyCut(span *Span, w *Write) error {
	n, ok := s.Number(w.Key)
	switch {
	case !ok || n > math.MaxInt64:
		return fmt.Errorf("key %x is not the prefix and a number of 63 bits", w.Key)
	case w.Delete || len(w.Value) > 0:
		return fmt.Errorf("the cut at record %d cannot also set or delete it", n)
	case span.End > 0 && n > span.End:
		return fmt.Errorf("a cut at record %d would leave a gap, because the next record is %d", n, span.End)
	}

	span.First = max(span.First, n)
	span.End = max(span.End, n)
	return nil
}

// checkAppend returns an error unless w appends record number next to the append-only series.
func (s Series) checkAppend(next uint64, w *Write) error {
	n, ok := s.Number(w.Key)
	switch {
	case !ok:
		return fmt.Errorf("key %x is not the prefix and a number of 8 bytes", w.Key)
	case w.Delete:
		return fmt.Errorf("record %d cannot be deleted", n)
	case n < next:
		return fmt.Errorf("record %d exists and cannot be overwritten", n)
	case n > next:
		return fmt.Errorf("record %d would leave a gap after the %d that exist", n, next)
	case s.ValueBytes > 0 && len(w.Value) != s.ValueBytes:
		return fmt.Errorf("record %d has %d bytes, and all must have %d", n, len(w.Value), s.ValueBytes)
	}

	return nil
}
