package api

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"strings"

	"github.com/bizra/bizra/internal/netutil"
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
		return nil, fmt.Errorf("listen on %s: file exists and is not a socket: move it elsewhere", path)
	}
	if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("listen on %s: %w", path, err)
	}

	l, err := net.Listen("unix", path)
	if err != nil {
		return nil, fmt.Errorf("listen on %s: %w (socket paths are limited to about 100 bytes)", path, err)
	}
	if err := os.Chmod(path, socketMode); err != nil {
		return nil, errors.Join(fmt.Errorf("listen on %s: %w", path, err), l.Close())
	}
	return l, nil
}

// ListenPrivate is [ListenSocket] for a path of any length. A [Server] treats its connections as an operator's login,
// because a user who can open the socket can also read the node's keys and its ledger.
func ListenPrivate(path string) (net.Listener, error) {
	// Until its chmod, a new socket has the mode that the umask allows. Create it in a directory that no other user can
	// enter, and then rename it.
	privateDir, err := os.MkdirTemp(filepath.Dir(path), ".s")
	if err != nil {
		return nil, fmt.Errorf("listen on %s: %w", path, err)
	}
	defer func() { _ = os.RemoveAll(privateDir) }() // an empty directory does no harm

	tempPath := filepath.Join(privateDir, "s")
	l, err := netutil.WithSocketPath(tempPath, ListenSocket)
	if err != nil {
		return nil, err
	}
	if socket, ok := l.(*net.UnixListener); ok {
		socket.SetUnlinkOnClose(false) // by then, the temporary path may belong to another user
	}

	if err := os.Rename(tempPath, path); err != nil {
		return nil, errors.Join(fmt.Errorf("listen on %s: %w", path, err), l.Close())
	}
	return privateListener{l, path}, nil
}

// privateListener marks its connections as coming from the private socket, and removes the socket when it closes.
type privateListener struct {
	net.Listener
	path string
}

type privateConn struct{ net.Conn }

func (l privateListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return privateConn{c}, nil
}

func (l privateListener) Close() error {
	_ = os.Remove(l.path) // the next start replaces a socket that stays behind
	return l.Listener.Close()
}
