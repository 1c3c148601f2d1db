package store

import "golang.org/x/sys/unix"

// isShared reports whether another machine may use a directory too.
func isShared(dir string) bool {
	var disk unix.Statfs_t
	return unix.Statfs(dir, &disk) == nil && disk.Flags&unix.MNT_LOCAL == 0
}
