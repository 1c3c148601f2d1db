package node

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/test/kit/check"
)

// TestThePrivateSocketIsALogin uses a data directory that is too long for the address of a socket.
func TestThePrivateSocketIsALogin(t *testing.T) {
	check.E2E(t)

	fed := fsmtest.New(1, 1)
	dir := filepath.Join(t.TempDir(), strings.Repeat("long", 40))
	if err := os.Rename(fed.DataDir(t, "a", 0), dir); err != nil {
		t.Fatal(err)
	}
	socket := filepath.Join(dir, datadir.FileSocket)

	register := func(url, agent string) error {
		c, err := client.New(client.Config{URLs: []string{url}})
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()

		proof := fed.Operator("a", time.Now().UnixMilli()).Register("a", fed.Agent(agent, 0))
		_, err = c.Submit(t.Context(), proof.Canonical())
		return err
	}

	for _, address := range []string{"", "127.0.0.1:0"} {
		n, err := Start(t.Context(), Config{DataDir: dir, HTTP: address, Socket: true})
		if err != nil {
			t.Fatal(err)
		}
		awaitReady(t, n)

		if info, err := os.Stat(socket); err != nil || info.Mode().Perm() != 0o600 {
			t.Errorf("the socket is %v (%v), want mode 0600", info, err)
		}
		if address == "" {
			if err := register(n.LocalAddress(), "builder"); err != nil {
				t.Errorf("an operator's action through the socket: %v", err)
			}
		} else if err := register(n.HTTPAddress(), "backdoor"); err == nil || !strings.Contains(err.Error(), "no login") {
			t.Errorf("an operator's action on loopback: got %v, want that it needs a login", err)
		}

		closeNode(t, n)
		if _, err := os.Stat(socket); err == nil {
			t.Error("the socket outlives its node")
		}
	}
}
