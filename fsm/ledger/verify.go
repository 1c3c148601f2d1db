package ledger

import (
	"context"
	"fmt"

	"golang.org/x/mod/sumdb/tlog"
)

// verifyStep is the number of entries between two progress reports of Verify. It checks its context as often.
const verifyStep = 1024

// Part is the part of a stored ledger that is corrupt.
type Part string

// The parts.
const (
	PartSize  Part = "size"
	PartEntry Part = "entry"
	PartHash  Part = "stored hash"
)

// Corruption is the error for a ledger whose stored parts do not match.
type Corruption struct {
	Part   Part
	Index  int64 // of the entry concerned
	Detail string
}

func (c *Corruption) Error() string {
	return fmt.Sprintf("ledger is corrupt: %s of entry %d: %s", c.Part, c.Index, c.Detail)
}

func missing(part Part, index int64) error { return &Corruption{part, index, "missing"} }

func badHash(index, stored int64, detail string) error {
	level, n := tlog.SplitStoredHashIndex(stored)
	return &Corruption{PartHash, index, fmt.Sprintf("hash %d (level %d, number %d): %s", stored, level, n, detail)}
}

// Verify recomputes all stored hashes from the entries and compares them. It returns a *Corruption for the first part
// that is missing, different or surplus.
//
// Verify calls visit with each entry in order, and stops if visit returns an error. The entry is valid until visit
// returns. It calls progress now and then, and at the end. Both functions may be nil.
//
// The reader must be a snapshot, or a store without a writer.
func (v View) Verify(
	ctx context.Context, visit func(index int64, entry []byte) error, progress func(done, total int64),
) error {
	size, err := v.Size()
	if err != nil {
		return err
	}
	if progress == nil {
		progress = func(int64, int64) {}
	}

	var verified edge
	if err := v.each(prefixEntry, PartEntry, size, func(index int64, entry []byte) error {
		if index%verifyStep == 0 {
			if err := ctx.Err(); err != nil {
				return err
			}
			progress(index, size)
		}
		if err := v.checkNext(&verified, entry); err != nil || visit == nil {
			return err
		}
		return visit(index, entry)
	}); err != nil {
		return err
	}

	// checkNext has compared the hashes. This pass finds surplus ones.
	ignore := func(int64, []byte) error { return nil }
	if err := v.each(prefixHash, PartHash, tlog.StoredHashCount(size), ignore); err != nil {
		return err
	}

	progress(size, size)
	return nil
}

// each visits the records with a prefix. Their numbers must be exactly those below count.
func (v View) each(prefix byte, part Part, count int64, visit func(n int64, value []byte) error) error {
	n := int64(0)
	corrupt := func(detail string) error {
		if part == PartHash {
			return badHash(writer(tlog.SplitStoredHashIndex(n)), n, detail)
		}
		return &Corruption{part, n, detail}
	}

	err := v.Scan([]byte{prefix}, []byte{prefix + 1}, func(key, value []byte) error {
		if n == count || !isKey(key, prefix, n) {
			return corrupt(fmt.Sprintf("the store has key %x in its place", key))
		}
		n++
		return visit(n-1, value)
	})
	if err == nil && n < count {
		return corrupt("missing")
	}
	return err
}

// checkNext compares the stored hashes that the entry after an edge completes, and adds the entry to the edge.
func (v View) checkNext(e *edge, entry []byte) error {
	if len(entry) > EntryBytesMax {
		return &Corruption{PartEntry, e.size, fmt.Sprintf("%d bytes, at most %d", len(entry), EntryBytesMax)}
	}

	stored, err := tlog.StoredHashes(e.size, entry, e)
	if err != nil {
		return fmt.Errorf("hashing entry %d: %w", e.size, err)
	}

	for i, want := range stored {
		at := tlog.StoredHashIndex(0, e.size) + int64(i)
		got, err := v.storedHash(at)
		if err != nil {
			return err
		}
		if got != want {
			return badHash(e.size, at, fmt.Sprintf("is %v, the entries give %v", got, want))
		}
	}

	e.push(stored)
	return nil
}
