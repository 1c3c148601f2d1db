package netutil

import (
	"fmt"
	"os"
	"path/filepath"
)

// bytesMax is the longest path of a socket on macOS. Linux allows four bytes more.
const bytesMax = 103

// WithSocketPath calls use with a path to the same file that fits the address of a socket. That path is valid only
// during the call. The file need not exist. A long path needs a writable /tmp.
//
// A socket address has about 100 bytes, and the path of a data directory may have more. The socket stays in its
// directory, so the permissions of that directory still apply.
func WithSocketPath[T any](path string, use func(short string) (T, error)) (result T, err error) {
	if len(path) <= bytesMax {
		return use(path)
	}

	target, err := filepath.Abs(filepath.Dir(path))
	if err != nil {
		return result, fmt.Errorf("find the socket %s: %w", path, err)
	}

	// $TMPDIR may be too long itself. Only this user can enter the new directory, so nobody can exchange the link.
	private, err := os.MkdirTemp("/tmp", "bizra-")
	if err != nil {
		return result, fmt.Errorf("shorten the socket path %s: %w", path, err)
	}
	defer func() { _ = os.RemoveAll(private) }() // a link that stays behind does no harm

	link := filepath.Join(private, "dir")
	if err := os.Symlink(target, link); err != nil {
		return result, fmt.Errorf("shorten the socket path %s: %w", path, err)
	}
	return use(filepath.Join(link, filepath.Base(path)))
}
