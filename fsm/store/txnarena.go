package store

// arena allocates small copies from larger pieces, to make fewer heap allocations. The copies are valid until reset.
type arena struct {
	chunks [][]byte // the first ones are in use, and the last of those is being filled
	used   int      // number of pieces in use
	free   []byte   // rest of the piece that is being filled
}

func (a *arena) copy(value []byte) []byte {
	if len(value) > arenaChunkBytesMax/8 {
		return append(make([]byte, 0, len(value)), value...)
	}
	for len(value) > len(a.free) {
		a.nextChunk()
	}
	n := copy(a.free, value)
	out := a.free[:n:n]
	a.free = a.free[n:]
	return out
}

// nextChunk begins another piece.
func (a *arena) nextChunk() {
	if a.used == len(a.chunks) {
		a.chunks = append(a.chunks, make([]byte, min(arenaChunkBytesMin<<min(a.used, 16), arenaChunkBytesMax)))
	}
	a.free = a.chunks[a.used]
	a.used++
}

// reset makes the memory of all copies available again.
func (a *arena) reset() {
	if keptMax := max(arenaChunksKeptMin, 2*a.used); len(a.chunks) > keptMax {
		clear(a.chunks[keptMax:])
		a.chunks = a.chunks[:keptMax]
	}
	a.used = 0
	a.free = nil
}

const (
	// The first piece has arenaChunkBytesMin. Each further one is twice as large, up to arenaChunkBytesMax.
	arenaChunkBytesMin = 2 << 10
	arenaChunkBytesMax = 32 << 10
	// arenaChunksKeptMin is the number of pieces that reset always keeps.
	arenaChunksKeptMin = 1
)
