package measure

import (
	"runtime"
	"runtime/debug"

	"golang.org/x/sys/unix"
)

// useHugePages asks Linux for pages of 2 MiB for the next bytes of Go's heap. Thousands of nodes take turns, so with
// small pages most accesses miss the TLB.
//
// Go has no setting for this. So the function allocates blocks, which it never touches, and frees them again. The
// advice stays with their addresses.
func useHugePages(bytes int64) {
	// Go clears a whole block if any part of it was used before. With one large block, that would fill the memory.
	const blockBytes = 64 << 20

	blocks := make([][]byte, bytes/blockBytes)
	for i := range blocks {
		blocks[i] = make([]byte, blockBytes)
		_ = unix.Madvise(blocks[i], unix.MADV_HUGEPAGE) // without it, the run is only slower
	}
	runtime.KeepAlive(blocks)

	debug.FreeOSMemory()
}
