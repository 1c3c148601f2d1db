package attachmentstore

import (
	"context"
	"crypto/sha256"
	"fmt"
	"math"
	"slices"

	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/entry"
)

// Count describes the attachments that an erasure would cover.
type Count struct {
	Attachments int64 // how many it would overwrite
	Bytes       int64 // total size of their texts
	First, Last int64 // their oldest and latest entry; 0 if there are none
	Erased      int64 // attachments that it covers, but that are already erased

	Unknown [][sha256.Size]byte // digests in [entry.Erasure.Attachments] that the store has no record of
}

// Count previews an erasure, an order to overwrite certain attachments: it returns what the erasure would cover if it
// were the next ledger entry. It reads the whole store, as the erasure would. It does not block pruning, so it may miss
// an attachment that is being moved to another segment. It returns [ErrDamaged] if damage may hide one.
func (s *Store) Count(ctx context.Context, erasure entry.Erasure) (Count, error) {
	// An erasure covers only the entries before its own index.
	erasure.Index = math.MaxInt64
	erased := entry.NewErasureSet([]entry.Erasure{erasure})

	var count Count
	found := map[[sha256.Size]byte]bool{}
	seen := map[attachmentKey]bool{} // a snapshot can bring a second copy of a record
	visit := func(_ int64, rec *parsedRecord) (isDamaged bool) {
		if !rec.isCoveredBy(erased) || seen[rec.key()] {
			return false
		}

		seen[rec.key()] = true
		if len(erasure.Attachments) > 0 {
			found[rec.digest] = true
		}

		// A damaged text still needs this erasure, because most of it is readable.
		if !rec.isIntact() && s.isErased(rec) {
			count.Erased++
		} else {
			count.add(rec)
		}
		return false
	}

	for _, seg := range s.listSegments() {
		if err := ctx.Err(); err != nil {
			return Count{}, err
		}

		if err := s.scanSegment(&seg, visit); err != nil {
			return Count{}, fmt.Errorf("count attachments: %w", err)
		}
	}

	isFound := func(sum [sha256.Size]byte) bool { return found[sum] }
	count.Unknown = slices.DeleteFunc(slices.Clone(erasure.Attachments), isFound)
	return count, nil
}

// add counts a record that an erasure would overwrite.
func (c *Count) add(rec *parsedRecord) {
	if c.Attachments == 0 || rec.entry < c.First {
		c.First = rec.entry
	}
	c.Last = max(c.Last, rec.entry)
	c.Attachments++
	c.Bytes += int64(len(rec.body) - attachment.SaltBytes)
}
