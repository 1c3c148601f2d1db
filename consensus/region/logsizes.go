package region

import (
	"slices"
	"sort"
	"sync"

	"github.com/hashicorp/raft"
)

// logSizes knows the size of the latest Raft entries. The log is limited by its bytes as well as by its entries,
// because an entry may have one proof or half a megabyte of them. Entries from before the start of this node count as
// 0 bytes.
type logSizes struct {
	mu    sync.Mutex
	total uint64     // bytes stored since the start
	marks []sizeMark // oldest first
}

// sizeMark is the total after a Raft entry was stored.
type sizeMark struct{ index, total uint64 }

// logBytes estimates the size of a Raft entry on disk.
func logBytes(log *raft.Log) int { return len(log.Data) + len(log.Extensions) + logOverheadBytes }

const logOverheadBytes = 128

// sizeMarkBytes is the distance between marks, and so the precision of firstWithin.
const sizeMarkBytes = 1 << 20

func (w *logSizes) add(logs []*raft.Log) {
	w.mu.Lock()
	defer w.mu.Unlock()

	for _, log := range logs {
		// Drop the marks of Raft entries that are overwritten.
		for len(w.marks) > 0 && w.marks[len(w.marks)-1].index >= log.Index {
			w.marks = w.marks[:len(w.marks)-1]
		}
		w.total += uint64(logBytes(log)) //nolint:gosec // never negative
		if len(w.marks) == 0 || w.total-w.marks[len(w.marks)-1].total >= sizeMarkBytes {
			w.marks = append(w.marks, sizeMark{log.Index, w.total})
		}
	}
}

// forget drops the marks of removed Raft entries, except the last one, because the next mark's bytes start there.
func (w *logSizes) forget(last uint64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	beyond := 0
	for beyond < len(w.marks)-1 && w.marks[beyond+1].index <= last {
		beyond++
	}
	w.marks = slices.Delete(w.marks, 0, beyond)
}

func (w *logSizes) stored() uint64 {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.total
}

// firstWithin returns the index of the first of the latest Raft entries that together have at most bytesMax bytes,
// rounded to marks. It returns 0 if all known entries fit.
func (w *logSizes) firstWithin(bytesMax uint64) uint64 {
	w.mu.Lock()
	defer w.mu.Unlock()
	i := sort.Search(len(w.marks), func(i int) bool { return w.total-w.marks[i].total <= bytesMax })
	if i == 0 || i == len(w.marks) {
		return 0
	}
	return w.marks[i].index + 1
}
