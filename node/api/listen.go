package api

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"strings"
)

const socketMode = 0o600

// Listen listens on host:port, or on the socket in unix:///path.
func Listen(address string) (net.Listener, error) {
	if path, ok := strings.CutPrefix(address, "unix://"); ok {
		return ListenSocket(path)
	}
	l, err := net.Listen("tcp", address)
	if err != nil {
		return nil, fmt.Errorf("listen for HTTP on %q: %w; choose another address with --http", address, err)
	}
	return l, nil
}

// ListenSocket listens on a Unix socket that only this user can open. It replaces the socket of an earlier process,
// so the caller must hold a file lock that prevents other processes from listening there.
func ListenSocket(path string) (net.Listener, error) {
	if info, err := os.Lstat(path); err == nil && info.Mode().Type() != fs.ModeSocket {
		return nil, fmt.Errorf("listen on %s: this file is not a socket: move it away", path)
	}
	if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("listen on %s: %w", path, err)
	}

	l, err := net.Listen("unix", path)
	if err != nil {
		return nil, fmt.Errorf("listen on %s: %w (the path of a socket may have about 100 bytes)", path, err)
	}
	if err := os.Chmod(path, socketMode); err != nil {
		return nil, errors.Join(fmt.Errorf("listen on %s: %w", path, err), l.Close())
	}
	return l, nil
}
