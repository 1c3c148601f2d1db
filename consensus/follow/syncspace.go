package follow

import (
	"errors"
	"fmt"
	"io"
)

// A snapshot can be verified only after its last byte. Until then, it must not fill the disk that holds the node's own
// ledger. These are the divisors of the free space for one downloaded file, and for the import.
const (
	fileShareOfFree   = 8 // the files of syncPeersMax Byzantine peers then take less than half
	importShareOfFree = 2 // a record can take many times its size in a store
)

var errNoSpace = errors.New("not enough disk space for the snapshot: free up space")

// checkDiskSpace returns a fault if the snapshot that part belongs to is larger than its share of the free disk space.
// A snapshot can be verified only after its last byte, so a peer could otherwise fill the disk. The bytes that were
// downloaded already count as free.
func (s *StateSync) checkDiskSpace(part *filePart) error {
	free, err := s.FreeBytes()
	if err != nil {
		return err
	}
	if part.Total > (free+part.At.Offset)/fileShareOfFree {
		return &peerFault{
			reason: reasonBehind,
			err:    fmt.Errorf("%w for %d MiB", errNoSpace, part.Total*fileShareOfFree>>20),
		}
	}
	return nil
}

// spaceLimitedReader reads a snapshot, and fails with errNoSpace once the import has used its share of the free disk
// space.
type spaceLimitedReader struct {
	file      io.Reader
	freeBytes func() (int64, error)
	peakFree  int64 // the most free space that any Read has seen
}

// Read implements [io.Reader]. It estimates the size of the import by how far the free space has fallen from its peak.
func (r *spaceLimitedReader) Read(into []byte) (int, error) {
	free, err := r.freeBytes()
	if err != nil {
		return 0, err
	}

	r.peakFree = max(r.peakFree, free)
	if r.peakFree-free > r.peakFree/importShareOfFree {
		return 0, errNoSpace
	}
	return r.file.Read(into)
}
