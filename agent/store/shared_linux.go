package store

import "golang.org/x/sys/unix"

// isShared reports whether another machine, or the host of a virtual one, may use a directory too.
func isShared(dir string) bool {
	const virtualBox, lustre, gpfs = 0x786f4256, 0x0bd00bd0, 0x47504653

	var disk unix.Statfs_t
	if unix.Statfs(dir, &disk) != nil {
		return false
	}

	switch uint32(disk.Type) { //nolint:gosec // the magic numbers have 32 bits
	case unix.NFS_SUPER_MAGIC, unix.SMB_SUPER_MAGIC, unix.SMB2_SUPER_MAGIC, unix.CIFS_SUPER_MAGIC, unix.V9FS_MAGIC,
		unix.FUSE_SUPER_MAGIC, unix.CEPH_SUPER_MAGIC, unix.AFS_SUPER_MAGIC, virtualBox, lustre, gpfs:
		return true
	}
	return false
}
