package api

import (
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/bizra/bizra/test/kit/check"
)

// TestListenSocket listens where there is nothing, a socket that a killed process left, and a file that is not a
// socket.
func TestListenSocket(t *testing.T) {
	dir, err := os.MkdirTemp("", "s") //nolint:usetesting // short enough for a socket
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(dir)

	path := filepath.Join(dir, "node.sock")
	for _, before := range []string{"nothing", "an old socket"} {
		l, err := ListenSocket(path)
		if err != nil {
			t.Fatalf("where %s is: %v", before, err)
		}
		if info, err := os.Stat(path); err != nil || info.Mode().Perm() != 0o600 {
			t.Errorf("where %s was, the socket has mode %v (%v), want 0600", before, info.Mode(), err)
		}

		l.(*net.UnixListener).SetUnlinkOnClose(false) // as if the process had been killed
		if err := l.Close(); err != nil {
			t.Fatal(err)
		}
	}

	if err := os.Remove(path); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte("a letter"), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := ListenSocket(path); err == nil || !strings.Contains(err.Error(), path) {
		t.Errorf("where a file is: %v, want an error that names it", err)
	}
	if text, err := os.ReadFile(path); err != nil || string(text) != "a letter" {
		t.Errorf("the file is %q now (%v)", text, err)
	}
}

func TestListen_ExplainsUnusableSocketPath(t *testing.T) {
	dir := t.TempDir()
	if _, err := Listen("unix://" + filepath.Join(dir, strings.Repeat("s", 120))); err == nil || !strings.Contains(err.Error(), "100 bytes") {
		t.Errorf("a long path: %v, want an error that names the limit", err)
	}

	_, err := ListenPrivate(filepath.Join(dir, "missing", "s"))
	check.ErrorIs(t, err, os.ErrNotExist)
}
