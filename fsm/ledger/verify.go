package ledger

import (
	"context"
	"fmt"

	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/protocol/merkle"
)

// verifyProgressInterval is the number of entries between two progress reports of Verify. It checks its context as
// often.
const verifyProgressInterval = 1024

// Part is the part of a stored ledger that is corrupt.
type Part string

// Values of [Part].
const (
	PartSize  Part = "size"
	PartStart Part = "start"
	PartEntry Part = "entry"
	PartHash  Part = "stored hash"
)

// Corruption is the error for a ledger whose stored parts do not match.
type Corruption struct {
	Part   Part
	Index  int64 // index of the affected entry
	Detail string
}

func (c *Corruption) Error() string {
	return fmt.Sprintf("ledger is corrupt: %s of entry %d: %s", c.Part, c.Index, c.Detail)
}

func missingEntryError(index int64) error { return &Corruption{PartEntry, index, "missing"} }

// corruptHashError returns a [*Corruption] for the hash at storedIndex, which was stored with the entry at entryIndex.
func corruptHashError(entryIndex, storedIndex int64, detail string) error {
	level, n := tlog.SplitStoredHashIndex(storedIndex)
	return &Corruption{PartHash, entryIndex, fmt.Sprintf("hash %d (level %d, number %d): %s",
		storedIndex, level, n, detail)}
}

// Verify recomputes all stored hashes from the entries and compares them. It returns a *Corruption for the first part
// that is missing, different or surplus. Where entries are pruned, it begins at their leaf hashes. It reads only the
// store, not the backup.
//
// Verify calls visit with each entry in order, and stops if visit returns an error. The entry is valid until visit
// returns. It calls progress periodically, and at the end. Both functions may be nil.
//
// The reader must be a snapshot, or a store without a writer.
func (v View) Verify(
	ctx context.Context, visit func(index int64, entry []byte) error, progress func(done, total int64),
) error {
	size, err := readSize(v.Reader) // not KnownSize, because the stored record must be intact too
	if err != nil {
		return err
	}
	if progress == nil {
		progress = func(int64, int64) {}
	}

	boundary, err := readPruneBoundary(v.Reader)
	if err != nil {
		return err
	}

	// Pruning always leaves at least one entry.
	if boundary.firstEntry > 0 && boundary.firstEntry >= size {
		return missingEntryError(boundary.firstEntry)
	}

	// verified is the right edge of the tree so far. It starts where the stored hashes do.
	verified := boundary.prunedTreeEdge()
	if err := v.verifyLeavesUpTo(ctx, &verified, boundary.firstEntry); err != nil {
		return err
	}

	if err := v.scanConsecutive(prefixEntry, PartEntry, boundary.firstEntry, size, func(
		index int64, entry []byte,
	) error {
		if index%verifyProgressInterval == 0 {
			if err := ctx.Err(); err != nil {
				return err
			}
			progress(index, size)
		}
		if err := v.verifyNextEntry(&verified, entry); err != nil || visit == nil {
			return err
		}
		return visit(index, entry)
	}); err != nil {
		return err
	}

	// verifyNextEntry has compared all expected hashes. This pass finds surplus ones.
	ignore := func(int64, []byte) error { return nil }
	firstStored := tlog.StoredHashCount(boundary.firstHash)
	if err := v.scanConsecutive(prefixHash, PartHash, firstStored, tlog.StoredHashCount(size), ignore); err != nil {
		return err
	}

	progress(size, size)
	return nil
}

// scanConsecutive visits the records with a prefix in order. Their numbers must be exactly first ≤ n < end. For a
// missing or surplus record, it returns a [*Corruption] of the given part.
func (v View) scanConsecutive(prefix byte, part Part, first, end int64, visit func(n int64, value []byte) error) error {
	n := first
	corrupt := func(detail string) error {
		// Report a hash under the entry whose append stored it.
		if part == PartHash {
			return corruptHashError(completingEntry(tlog.SplitStoredHashIndex(n)), n, detail)
		}
		return &Corruption{part, n, detail}
	}

	err := v.Scan([]byte{prefix}, []byte{prefix + 1}, func(key, value []byte) error {
		if n == end || !isNumberKey(key, prefix, n) {
			return corrupt(fmt.Sprintf("found key %x instead", key))
		}
		n++
		return visit(n-1, value)
	})
	if err == nil && n < end {
		return corrupt("missing")
	}
	return err
}

// verifyNextEntry checks the size of an entry, and the hashes that were stored when it was appended. e is the Merkle
// tree's right edge before the entry, and is advanced if they match.
func (v View) verifyNextEntry(e *rightEdge, entry []byte) error {
	if len(entry) > merkle.EntryBytesMax {
		return &Corruption{PartEntry, e.size, fmt.Sprintf("%d bytes exceeds the limit of %d",
			len(entry), merkle.EntryBytesMax)}
	}

	return v.verifyNextLeaf(e, merkle.LeafHash(entry))
}

// verifyLeavesUpTo advances e, the Merkle tree's right edge, to the given size over the stored leaf hashes, and
// verifies the stored hashes above them. It is for pruned entries, of which only the hashes remain.
func (v View) verifyLeavesUpTo(ctx context.Context, e *rightEdge, size int64) error {
	for e.size < size {
		if err := ctx.Err(); err != nil {
			return err
		}

		leaf, err := v.readHash(tlog.StoredHashIndex(0, e.size))
		if err != nil {
			return err
		}
		if err := v.verifyNextLeaf(e, leaf); err != nil {
			return err
		}
	}
	return nil
}

// verifyNextLeaf recomputes the hashes that are stored when leaf is appended to the tree with the right edge e, and
// compares them with those in the store. If they match, it advances e by that leaf. Otherwise it returns a
// [*Corruption].
func (v View) verifyNextLeaf(e *rightEdge, leaf merkle.Hash) error {
	stored, err := tlog.StoredHashesForRecordHash(e.size, leaf, e)
	if err != nil {
		return fmt.Errorf("hashing entry %d: %w", e.size, err)
	}

	for i, want := range stored {
		storedIndex := tlog.StoredHashIndex(0, e.size) + int64(i)
		got, err := v.readHash(storedIndex)
		if err != nil {
			return err
		}
		if got != want {
			return corruptHashError(e.size, storedIndex, fmt.Sprintf("is %v, but the entries hash to %v", got, want))
		}
	}

	e.push(stored)
	return nil
}
