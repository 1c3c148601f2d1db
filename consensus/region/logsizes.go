package region

import (
	"slices"
	"sort"
	"sync"

	"github.com/hashicorp/raft"
)

// logSizes tracks the approximate size of the latest Raft entries. The log is limited in bytes as well as in entries,
// because an entry may hold one proof or half a megabyte of them. Entries from before this process started count as 0
// bytes.
type logSizes struct {
	mu    sync.Mutex
	total uint64     // bytes stored since the start
	marks []sizeMark // oldest first
}

// sizeMark is the running total of bytes after the entry at index was stored.
type sizeMark struct{ index, total uint64 }

// logBytes estimates the size of a Raft entry on disk.
func logBytes(log *raft.Log) int { return len(log.Data) + len(log.Extensions) + logOverheadBytes }

const logOverheadBytes = 128

// sizeMarkBytes is the distance between marks, and so the precision of firstIndexWithin.
const sizeMarkBytes = 1 << 20

// add counts the bytes of newly stored Raft entries. About every sizeMarkBytes, it adds a mark: an index with the
// running total, from which the size of a log suffix can be estimated.
func (s *logSizes) add(logs []*raft.Log) {
	s.mu.Lock()
	defer s.mu.Unlock()

	for _, log := range logs {
		// Drop the marks of Raft entries that are overwritten.
		for len(s.marks) > 0 && s.marks[len(s.marks)-1].index >= log.Index {
			s.marks = s.marks[:len(s.marks)-1]
		}
		s.total += uint64(logBytes(log)) //nolint:gosec // never negative
		if len(s.marks) == 0 || s.total-s.marks[len(s.marks)-1].total >= sizeMarkBytes {
			s.marks = append(s.marks, sizeMark{log.Index, s.total})
		}
	}
}

// dropMarksThrough drops the marks (samples of the running byte total) of the compacted entries up to last. It keeps
// the latest of them, because the next mark's bytes start there.
func (s *logSizes) dropMarksThrough(last uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	count := 0
	for count < len(s.marks)-1 && s.marks[count+1].index <= last {
		count++
	}
	s.marks = slices.Delete(s.marks, 0, count)
}

// totalBytes returns the bytes stored since this process started, including those of compacted entries.
func (s *logSizes) totalBytes() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.total
}

// firstIndexWithin returns the first index of the longest log suffix that has at most bytesMax bytes, rounded to a
// mark, one of the samples of the running byte total. It returns 0 if all known entries fit.
func (s *logSizes) firstIndexWithin(bytesMax uint64) uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	i := sort.Search(len(s.marks), func(i int) bool { return s.total-s.marks[i].total <= bytesMax })
	if i == 0 || i == len(s.marks) {
		return 0
	}
	return s.marks[i].index + 1
}
