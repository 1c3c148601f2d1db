package follow

import (
	"errors"
	"fmt"
	"io"
)

// Only its last byte shows whether a snapshot is true. Until then, it must not fill the disk of the node's own ledger.
const (
	fileShareOfFree   = 8 // the files of syncPeersMax liars then take less than half
	importShareOfFree = 2 // a record can take many times its size in a store
)

var errNoSpace = errors.New("not enough disk space for the snapshot: free up space")

// checkDiskSpace returns a fault if the file of a part is too large to fetch.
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

// spaceLimitedReader reads a snapshot until its import has used its share of the free space.
type spaceLimitedReader struct {
	file      io.Reader
	freeBytes func() (int64, error)
	peakFree  int64
}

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
