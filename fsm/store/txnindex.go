package store

import (
	"bytes"
	"hash/maphash" //nolint:depguard // where a key stands in the table shows nowhere
	"math/bits"
)

// index finds writes by key. It is a hash table with linear probing, at most half full. It is faster than a Go map
// here, and cheap to reuse. Its order has no effect on results.
type index struct {
	seed  maphash.Seed
	slots []slot // their number is a power of two
	used  int
}

// slot has the upper half of a key's hash, and the position of its write counted from 1. A free slot is 0.
type slot uint64

const (
	indexSlotsMin = 64
	// A Txn has far fewer than 2³² writes, because a Commit has at most 512 MiB.
	slotPlaceBits = 32
	slotPlaceMask = 1<<slotPlaceBits - 1
)

func (x *index) hash(key []byte) uint64 {
	return maphash.Bytes(x.seed, key)
}

// find returns the position of a key in writes, or -1.
func (x *index) find(writes []Write, key []byte) int {
	h := x.hash(key)
	for at := h; ; at++ {
		s := x.slots[at&uint64(len(x.slots)-1)] // #nosec G115 -- there are some
		if s == 0 {
			return -1
		}

		place := int(s & slotPlaceMask)
		sameHash := uint64(s)>>slotPlaceBits == h>>slotPlaceBits
		if sameHash && bytes.Equal(writes[place-1].Key, key) && !writes[place-1].Cut {
			return place - 1
		}
	}
}

// add adds the last one of writes, whose key must be new.
func (x *index) add(writes []Write) {
	if 2*(x.used+1) > len(x.slots) {
		x.grow(writes)
		return
	}
	x.put(writes[len(writes)-1].Key, len(writes))
}

func (x *index) put(key []byte, place int) {
	h := x.hash(key)
	mask := uint64(len(x.slots) - 1) // #nosec G115 -- there are some
	at := h & mask
	for x.slots[at] != 0 {
		at = (at + 1) & mask
	}
	x.slots[at] = slot(h>>slotPlaceBits<<slotPlaceBits | uint64(place)) // #nosec G115 -- from 1 on
	x.used++
}

// grow makes a larger table with all writes.
func (x *index) grow(writes []Write) {
	if len(x.slots) == 0 {
		x.seed = maphash.MakeSeed()
	}
	x.slots = make([]slot, max(indexSlotsMin, 2<<bits.Len(uint(len(writes)))))
	x.used = 0
	for i := range writes {
		x.put(writes[i].Key, i+1)
	}
}

// reset empties the table. It releases the memory if the table was much too large.
func (x *index) reset() {
	if len(x.slots) > 4*keep(x.used) {
		x.slots = nil
	}
	clear(x.slots)
	x.used = 0
}

// arena allocates small copies from larger pieces, to make fewer heap allocations. The copies are valid until reset.
type arena struct {
	pieces [][]byte // the first ones are in use, and the last of those is being filled
	used   int      // number of pieces in use
	free   []byte   // rest of the piece that is being filled
}

const (
	// The first piece has arenaFirstBytes. Each further one is twice as large, up to arenaPieceBytes.
	arenaFirstBytes = 2 << 10
	arenaPieceBytes = 32 << 10
	// arenaKeepMin is the number of pieces that reset always keeps.
	arenaKeepMin = 1
)

func (a *arena) copy(value []byte) []byte {
	if len(value) > arenaPieceBytes/8 {
		return append(make([]byte, 0, len(value)), value...)
	}
	for len(value) > len(a.free) {
		a.next()
	}
	n := copy(a.free, value)
	out := a.free[:n:n]
	a.free = a.free[n:]
	return out
}

// next begins another piece.
func (a *arena) next() {
	if a.used == len(a.pieces) {
		a.pieces = append(a.pieces, make([]byte, min(arenaFirstBytes<<min(a.used, 16), arenaPieceBytes)))
	}
	a.free = a.pieces[a.used]
	a.used++
}

// reset makes the memory of all copies available again.
func (a *arena) reset() {
	if most := max(arenaKeepMin, 2*a.used); len(a.pieces) > most {
		clear(a.pieces[most:])
		a.pieces = a.pieces[:most]
	}
	a.used = 0
	a.free = nil
}
