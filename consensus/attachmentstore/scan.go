package attachmentstore

import (
	"cmp"
	"context"
	"crypto/sha256"
	"math"
	"slices"

	"github.com/bizra/bizra/protocol/attachment"
)

// Key names an attachment for [Store.Scan].
type Key struct {
	Entry  int64
	Prefix [8]byte // of its SHA-256
}

// KeyOf returns the key of the attachment of an entry whose SHA-256 is sum, or begins with it.
func KeyOf(entry int64, sum []byte) Key {
	key := Key{Entry: entry}
	copy(key.Prefix[:], sum)
	return key
}

// ScanFunc is called with the position of a key, and the attachment's SHA-256 and text. The text is valid only during
// the call. It is nil once an erasure has overwritten it, so a caller that shows it must check for erasures itself.
type ScanFunc func(key int, sum [sha256.Size]byte, text []byte)

// Scan calls visit for each attachment that a key names, in the order of the files, and maybe more than once. It omits
// the missing and the damaged ones. After the latter, it returns [ErrDamaged].
func (s *Store) Scan(keys []Key, visit ScanFunc) error {
	s.pruneMu.RLock()
	defer s.pruneMu.RUnlock()

	positions := make(map[Key]int, len(keys))
	groups := map[int64]uint64{}
	first, last := int64(math.MaxInt64), int64(0)
	for i, key := range keys {
		positions[key] = i
		groups[key.Entry/groupEntries] |= entryBit(key.Entry)
		first, last = min(first, key.Entry), max(last, key.Entry)
	}

	if err := ignoreDamage(s.indexEntries(first, last)); err != nil {
		return err
	}

	var locations []Location
	for group, entries := range groups {
		locations = s.index.appendLocations(locations, group, entries)
	}

	return s.forEachRecordAt(locations, func(rec *parsedRecord) (isDamaged bool) {
		position, isWanted := positions[KeyOf(rec.entry, rec.digest[:])]
		switch {
		case !isWanted:
		case rec.isIntact():
			visit(position, rec.digest, rec.body[attachment.SaltBytes:])
		case s.isErased(rec):
			visit(position, rec.digest, nil)
		default:
			return true
		}
		return false
	})
}

// Find returns the entries that have an attachment whose text matches, in order. Unlike [Store.Scan], it needs no keys.
// It returns [ErrDamaged] if damage may hide one.
func (s *Store) Find(ctx context.Context, matches func(text []byte) bool) ([]int64, error) {
	s.pruneMu.RLock()
	defer s.pruneMu.RUnlock()

	var entries []int64
	visit := func(_ int64, rec *parsedRecord) (isDamaged bool) {
		if s.isErased(rec) {
			return false
		}
		if matches(rec.body[attachment.SaltBytes:]) {
			entries = append(entries, rec.entry)
		}
		return !rec.isIntact() && !s.isErased(rec) // an erasure may have begun meanwhile
	}

	for _, seg := range s.listSegments() {
		if err := cmp.Or(ctx.Err(), s.scanSegment(&seg, visit)); err != nil {
			return nil, err
		}
	}

	slices.Sort(entries)
	return slices.Compact(entries), nil
}
