package store

// arena allocates small copies from larger chunks, to reduce heap allocations. The copies are valid until reset.
type arena struct {
	chunks [][]byte // the first ones are in use, and the last of those is being filled
	used   int      // number of chunks in use
	free   []byte   // rest of the chunk that is being filled
}

// copy returns a copy of value that is valid until reset. A large value gets its own allocation.
func (a *arena) copy(value []byte) []byte {
	if len(value) > arenaChunkBytesMax/8 {
		return append(make([]byte, 0, len(value)), value...)
	}
	for len(value) > len(a.free) {
		a.nextChunk()
	}
	n := copy(a.free, value)

	// Limit the capacity, so that appending to this copy cannot overwrite the next one.
	out := a.free[:n:n]
	a.free = a.free[n:]
	return out
}

// nextChunk switches to the next chunk, and allocates it if there is none to reuse.
func (a *arena) nextChunk() {
	if a.used == len(a.chunks) {
		a.chunks = append(a.chunks, make([]byte, min(arenaChunkBytesMin<<min(a.used, 16), arenaChunkBytesMax)))
	}
	a.free = a.chunks[a.used]
	a.used++
}

// reset makes the memory of all copies available for reuse. It keeps at most twice as many chunks as were in use.
func (a *arena) reset() {
	if keptMax := max(arenaChunksKeptMin, 2*a.used); len(a.chunks) > keptMax {
		clear(a.chunks[keptMax:])
		a.chunks = a.chunks[:keptMax]
	}
	a.used = 0
	a.free = nil
}

const (
	// The first chunk has arenaChunkBytesMin. Each further one is twice as large, up to arenaChunkBytesMax.
	arenaChunkBytesMin = 2 << 10
	arenaChunkBytesMax = 32 << 10
	// arenaChunksKeptMin is the number of chunks that reset always keeps.
	arenaChunksKeptMin = 1
)
