package homefile

import (
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// SettleTime is the coarsest resolution of file times. A file that is younger could change again without getting
// another [Stamp].
const SettleTime = 2 * time.Second

// Stamp changes whenever a file does. Unlike the time of modification, no program can set Changed.
type Stamp struct {
	Inode   uint64
	Size    int64
	Changed int64 // in nanoseconds since 1970
	Err     error // for example, the file is missing
}

// StampOf returns the stamp of a file. Take it before you read the file, so that the next one shows a change meanwhile.
func StampOf(path string) Stamp {
	var file unix.Stat_t
	err := unix.Stat(path, &file)
	return Stamp{Inode: file.Ino, Size: file.Size, Changed: file.Ctim.Nano(), Err: err}
}

// cachedMax limits the files in a [Cache]. A full one starts again.
const cachedMax = 256

// Cache keeps what was read from files, for as long as they do not change. The zero value is empty. It is safe for
// concurrent use.
type Cache[T any] struct {
	mu     sync.Mutex
	byPath map[string]cached[T]
}

type cached[T any] struct {
	stamp Stamp
	value T
}

// Get returns the result of read for a file. It does not keep errors. The caller must not change what it gets.
func (c *Cache[T]) Get(path string, read func(path string) (T, error)) (T, error) {
	settled := time.Now().Add(-SettleTime).UnixNano()
	stamp := StampOf(path)

	c.mu.Lock()
	known, found := c.byPath[path]
	c.mu.Unlock()
	if found && known.stamp == stamp {
		return known.value, nil
	}

	value, err := read(path)
	if err != nil || stamp.Err != nil || stamp.Changed > settled {
		return value, err
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	if c.byPath == nil || len(c.byPath) >= cachedMax {
		c.byPath = map[string]cached[T]{}
	}
	c.byPath[path] = cached[T]{stamp: stamp, value: value}
	return value, nil
}
