package pebblestore

import (
	"encoding/binary"
	"math"

	"github.com/bizra/bizra/fsm/store"
)

const (
	extentBytes = 4 * 8
	// These limits keep offsets from overflowing.
	recordsMax   = math.MaxInt64 / (store.ValueBytesMax + checksumBytes)
	fileBytesMax = math.MaxInt64 / 2
)

// extent describes what the files of a series hold in one state of the store.
type extent struct {
	store.Span
	base   uint64 // number of the record at offset 0; a cut of a new series sets it
	length int64  // length of the values file, including bytes that were cut
}

// extents has the extent of each series. It never changes once a commit has published it.
type extents []extent

// position returns the 0-based position of record n in the files of the series, counting records that were cut.
func (e extent) position(n uint64) int64 {
	return int64(n - e.base) // #nosec G115 -- at most recordsMax
}

// cutAt returns e, the range of records in an append-only series, without the records before first.
func (e extent) cutAt(first uint64) extent {
	e.First = min(max(e.First, first), e.End)
	return e
}

// spans returns a new slice with the range of record numbers in each append-only series.
func (list extents) spans() []store.Span {
	spans := make([]store.Span, len(list))
	for i, e := range list {
		spans[i] = e.Span
	}
	return spans
}

// extentsKey returns the Pebble key that stores the extents. It is the prefix of the first series, so it cannot collide
// with a user's key: the store never looks up keys of a series in Pebble.
func (set *seriesSet) extentsKey() []byte { return []byte{set.specs[0].Prefix} }

// encode encodes what the files of each append-only series hold, as four big-endian numbers: the record at offset 0,
// the first and the end of the retained records, and the length in bytes. Pebble stores the result under extentsKey.
func (list extents) encode() []byte {
	b := make([]byte, 0, extentBytes*len(list))
	for _, e := range list {
		b = binary.BigEndian.AppendUint64(b, e.base)
		b = binary.BigEndian.AppendUint64(b, e.First)
		b = binary.BigEndian.AppendUint64(b, e.End)
		b = binary.BigEndian.AppendUint64(b, uint64(e.length)) // #nosec G115 -- a length
	}
	return b
}

// decodeExtents decodes the extent of each append-only series: which records and how many bytes its files hold. It is
// the inverse of [extents.encode]. If b is malformed or out of range, it marks the store as failed and returns
// [ErrDamaged].
func (set *seriesSet) decodeExtents(b []byte) (extents, error) {
	if len(b) != extentBytes*len(set.specs) {
		return nil, set.health.failDamaged("the extents of %d series take %d bytes", len(set.specs), len(b))
	}

	list := make(extents, 0, len(set.specs))
	for _, s := range set.specs {
		base := binary.BigEndian.Uint64(b)
		span := store.Span{First: binary.BigEndian.Uint64(b[8:]), End: binary.BigEndian.Uint64(b[16:])}
		length := binary.BigEndian.Uint64(b[24:])
		isOrdered := base <= span.First && span.First <= span.End
		if !isOrdered || span.End-base > recordsMax || length > fileBytesMax {
			return nil, set.health.failDamaged("series %q has records %d to %d, counted from %d, in %d bytes",
				s.Prefix, span.First, span.End, base, length)
		}

		list = append(list, extent{span, base, int64(length)})
		b = b[extentBytes:]
	}
	return list, nil
}
