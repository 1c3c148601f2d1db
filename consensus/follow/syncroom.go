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

var errNoRoom = errors.New("not enough disk space for the snapshot: free up space")

// checkRoom returns a fault if the file of a part is too large to fetch.
func (s *StateSync) checkRoom(part *filePart) error {
	free, err := s.FreeBytes()
	if err != nil {
		return err
	}
	if part.Total > (free+part.At.Offset)/fileShareOfFree {
		return &fault{reason: leftBehind, err: fmt.Errorf("%w for %d MiB", errNoRoom, part.Total*fileShareOfFree>>20)}
	}
	return nil
}

// whileRoom reads a snapshot until its import has used its share of the free space.
type whileRoom struct {
	file      io.Reader
	freeBytes func() (int64, error)
	mostFree  int64
}

func (r *whileRoom) Read(into []byte) (int, error) {
	free, err := r.freeBytes()
	if err != nil {
		return 0, err
	}

	r.mostFree = max(r.mostFree, free)
	if r.mostFree-free > r.mostFree/importShareOfFree {
		return 0, errNoRoom
	}
	return r.file.Read(into)
}
