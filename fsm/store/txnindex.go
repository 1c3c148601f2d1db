package store

import (
	"bytes"
	"hash/maphash" //nolint:depguard // a key's position in the table does not affect any result
	"math/bits"
)

// writeIndex finds writes by key. It is a hash table with linear probing, at most half full. It is faster than a Go map
// here, and cheap to reuse. Its order has no effect on results.
type writeIndex struct {
	seed  maphash.Seed
	slots []indexSlot // their number is a power of two
	used  int
}

// indexSlot has the upper half of a key's hash, and the 1-based position of its write. A free slot is 0.
type indexSlot uint64

const (
	indexSlotsMin = 64
	// A Txn has far fewer than 2³² writes, because a Commit has at most 512 MiB.
	slotPositionBits = 32
	slotPositionMask = 1<<slotPositionBits - 1
)

func (x *writeIndex) hash(key []byte) uint64 {
	return maphash.Bytes(x.seed, key)
}

// find returns the position of a key in writes, or -1. It probes linearly, and skips cuts, which truncate a key range
// instead of writing their key.
func (x *writeIndex) find(writes []Write, key []byte) int {
	h := x.hash(key)
	for probe := h; ; probe++ {
		s := x.slots[probe&uint64(len(x.slots)-1)] // #nosec G115 -- the table is not empty
		if s == 0 {
			return -1
		}

		// A slot has the upper half of the key's hash, and the 1-based position of its write.
		position := int(s & slotPositionMask)
		sameHash := uint64(s)>>slotPositionBits == h>>slotPositionBits
		if sameHash && bytes.Equal(writes[position-1].Key, key) && !writes[position-1].Cut {
			return position - 1
		}
	}
}

// addLast indexes the last element of writes, whose key must be new. It grows the table if that would be more than half
// full.
func (x *writeIndex) addLast(writes []Write) {
	if 2*(x.used+1) > len(x.slots) {
		x.grow(writes)
		return
	}
	x.insert(writes[len(writes)-1].Key, len(writes))
}

// insert stores the 1-based position of key's write in the first free slot, along with the upper half of the key's
// hash. The table must not be full.
func (x *writeIndex) insert(key []byte, position int) {
	h := x.hash(key)
	mask := uint64(len(x.slots) - 1) // #nosec G115 -- the table is not empty
	probe := h & mask
	for x.slots[probe] != 0 {
		probe = (probe + 1) & mask
	}
	x.slots[probe] = indexSlot(h>>slotPositionBits<<slotPositionBits | uint64(position)) // #nosec G115 -- positive
	x.used++
}

// grow replaces the table with a larger one, and indexes all writes in it.
func (x *writeIndex) grow(writes []Write) {
	if len(x.slots) == 0 {
		x.seed = maphash.MakeSeed()
	}
	x.slots = make([]indexSlot, max(indexSlotsMin, 2<<bits.Len(uint(len(writes)))))
	x.used = 0
	for i := range writes {
		x.insert(writes[i].Key, i+1)
	}
}

// reset empties the table. It releases the memory if the table was much too large.
func (x *writeIndex) reset() {
	if len(x.slots) > 4*reusableCapacity(x.used) {
		x.slots = nil
	}
	clear(x.slots)
	x.used = 0
}
