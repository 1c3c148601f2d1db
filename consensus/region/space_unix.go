//go:build unix

package region

import (
	"fmt"
	"math"

	"golang.org/x/sys/unix"
)

// FreeSpace returns the bytes and inodes that are available to an unprivileged user on a directory's file system.
func FreeSpace(dir string) (DiskSpace, error) {
	var st unix.Statfs_t
	if err := unix.Statfs(dir, &st); err != nil {
		return DiskSpace{}, fmt.Errorf("read the free space of %s: %w", dir, err)
	}

	free := uint64(st.Bavail) //nolint:unconvert // the type differs between systems; never negative
	size := uint64(st.Bsize)  //nolint:gosec // the type differs between systems; never negative
	s := DiskSpace{Bytes: math.MaxInt64, Files: math.MaxInt64}
	if size == 0 || free <= math.MaxInt64/size {
		s.Bytes = int64(free * size) //nolint:gosec // bounded above
	}

	// A file system without a fixed number of inodes reports 0.
	if st.Files > 0 {
		s.Files = uint64(st.Ffree) //nolint:unconvert // the type differs between systems
	}
	return s, nil
}
