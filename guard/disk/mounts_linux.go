package disk

import (
	"os"
	"strings"
)

// localTypes lists the local file systems, which answer at once.
const localTypes = " ext2 ext3 ext4 xfs btrfs zfs f2fs bcachefs tmpfs ramfs overlay squashfs " +
	"vfat exfat ntfs3 erofs reiserfs jfs "

// mounts reads the kernel's mount table. This does not access the file systems themselves.
func mounts() []mount {
	table, err := os.ReadFile("/proc/self/mountinfo")
	if err != nil {
		return []mount{{"/", false}}
	}

	var all []mount
	for line := range strings.Lines(string(table)) {
		// By proc_pid_mountinfo(5), the fifth field is the mount point, and the type follows the dash.
		before, after, _ := strings.Cut(line, " - ")
		fields := strings.Fields(before)
		kind := strings.Fields(after)
		if len(fields) > 4 && len(kind) > 0 {
			all = append(all, mount{
				path:  strings.ReplaceAll(fields[4], `\040`, " "),
				local: strings.Contains(localTypes, " "+kind[0]+" "),
			})
		}
	}

	return all
}
