package kv

import (
	"encoding/binary"
	"fmt"
)

// State is the table that the state commitment covers.
const State = 'S'

// Prefix names one kind of record in the table [State]. A key is that byte, the prefix, and the record's id.
type Prefix string

// Key returns the key of the record with the given id. A kind that has only one record uses the empty id.
func (p Prefix) Key(id string) []byte {
	key := make([]byte, 0, 1+len(p)+len(id))
	key = append(key, State)
	key = append(key, p...)
	return append(key, id...)
}

// Indexed returns the key of the record whose id is a non-negative number. Such keys sort in numeric order.
func (p Prefix) Indexed(number int64) []byte {
	key := make([]byte, 0, 1+len(p)+8)
	key = append(key, State)
	key = append(key, p...)
	return binary.BigEndian.AppendUint64(key, uint64(number)) //nolint:gosec // never negative
}

// After returns the smallest key that sorts after the key of id. The next page of a list starts there.
func (p Prefix) After(id string) []byte { return append(p.Key(id), 0) }

// Sub returns the prefix of the records whose ids start with begin.
func (p Prefix) Sub(begin string) Prefix { return p + Prefix(begin) }

// Range returns the bounds of a scan over all records with the prefix. The prefix must not end in 0xff.
func (p Prefix) Range() (lower, upper []byte) {
	upper = p.Key("")
	upper[len(upper)-1]++
	return p.Key(""), upper
}

// Numbered returns the key of the record with a non-negative number in a table, which is the key's first byte.
func Numbered(table byte, number int64) []byte {
	key := append(make([]byte, 0, 1+8), table)
	return binary.BigEndian.AppendUint64(key, uint64(number)) //nolint:gosec // never negative
}

// ParseIndex decodes an entry index from 8 big-endian bytes. Any error wraps [ErrDiverged].
func ParseIndex(b []byte) (int64, error) {
	if len(b) != 8 || b[0] > 0x7f {
		return 0, fmt.Errorf("%w: invalid entry index %x", ErrDiverged, b)
	}
	return int64(binary.BigEndian.Uint64(b)), nil //nolint:gosec // checked above
}
