package ledger

import (
	"bytes"
	"encoding/binary"
	"fmt"

	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/fsm/store"
)

// The ledger's keys in the store begin with one of these bytes. Numbers are big-endian, so keys sort like their
// numbers.
const (
	prefixEntry = 'E' // index → entry
	prefixHash  = 'H' // tlog's stored hash index → hash
	prefixSize  = 'L' // → number of entries
	prefixStart = 'D' // → first entry ‖ first entry with hashes ‖ edge before that; only if pruned
)

const numberBytes = 8

// Series lists the append-only parts of the ledger.
func Series() []store.Series {
	return []store.Series{EntrySeries(), HashSeries()}
}

// HashSeries returns the series that holds the hashes.
func HashSeries() store.Series { return store.Series{Prefix: prefixHash, ValueBytes: tlog.HashSize} }

// EntrySeries returns the series that holds the entries.
func EntrySeries() store.Series { return store.Series{Prefix: prefixEntry} }

// appendNumberKey appends the store key that consists of prefix and n.
func appendNumberKey(dst []byte, prefix byte, n int64) []byte {
	return appendNumber(append(dst, prefix), n)
}

// isNumberKey reports whether key consists of prefix and n.
func isNumberKey(key []byte, prefix byte, n int64) bool {
	return bytes.Equal(key, appendNumberKey(make([]byte, 0, 1+numberBytes), prefix, n))
}

// appendNumber appends n, which must not be negative, in 8 big-endian bytes.
func appendNumber(dst []byte, n int64) []byte {
	return binary.BigEndian.AppendUint64(dst, uint64(n)) // #nosec G115 -- n ≥ 0 everywhere in this package
}

// readNumber is the inverse of appendNumber.
func readNumber(b []byte) (int64, error) {
	if len(b) != numberBytes {
		return 0, fmt.Errorf("number of %d bytes, want %d", len(b), numberBytes)
	}
	n := binary.BigEndian.Uint64(b)
	if n > 1<<63-1 {
		return 0, fmt.Errorf("number %d is out of range", n)
	}
	return int64(n), nil // #nosec G115 -- checked above
}
