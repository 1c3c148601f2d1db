package dev

import (
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/bizra/bizra/test/kit/check"
)

func TestFreePort_SkipsPortInUse(t *testing.T) {
	check.E2E(t)
	taken := check.Must(net.Listen("tcp", loopback+":0"))
	defer taken.Close()

	first := taken.Addr().(*net.TCPAddr).Port
	if port := freePort(first); port != 0 && port <= first {
		t.Errorf("got port %d, although %d is in use", port, first)
	}
	if port := freePort(1 << 16); port != 0 {
		t.Errorf("got port %d beyond the last one, want 0", port)
	}
}

func TestStart_ExplainsUnusablePorts(t *testing.T) {
	check.E2E(t)
	taken := check.Must(net.Listen("tcp", loopback+":0"))
	defer taken.Close()

	dir := t.TempDir()
	cfg := Config{Dir: dir, Document: check.Must(Open(dir, 1, 1)), Log: slog.New(slog.DiscardHandler)}
	inUse := fmt.Sprintf(`{"a-1":{"listen":"/ip4/127.0.0.1/tcp/0","http":%q}}`, taken.Addr())
	for _, c := range []struct{ ports, http, want string }{
		{"{}", "localhost:web", `invalid HTTP address "localhost:web"`},
		{"{", ":0", "delete it so that the nodes choose new ports"},
		{"null", ":0", "delete it so that the nodes choose new ports"},
		{inUse, "", "one of them is already in use"},
	} {
		path := filepath.Join(dir, filePorts)
		check.NoError(t, os.WriteFile(path, []byte(c.ports), 0o600))
		cfg.HTTP = c.http
		if _, err := Start(t.Context(), cfg); !strings.Contains(fmt.Sprint(err), c.want) {
			t.Fatalf("%+v: got %v", c, err)
		}
		if kept := check.Must(os.ReadFile(path)); string(kept) != c.ports {
			t.Errorf("%+v: the failed start changed the ports to %s", c, kept)
		}
	}
}
