package node

import (
	"context"
	"errors"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/node/api"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/testagent"
)

// TestRegionKeysInAnAgent: an SSH agent holds the region's keys. The region commits proofs even if the agent fails,
// and certifies them as soon as the agent signs.
func TestRegionKeysInAnAgent(t *testing.T) {
	check.E2E(t)

	fed := fsmtest.New(1, 1, fsmtest.DefaultRules, fsmtest.OpenRegistration)
	dir := fed.DataDir(t, "a", 0)
	for name, key := range map[string]string{
		datadir.FileLogKey:    testagent.PublicLine(fed.LogKeys["a"]),
		datadir.FileCosignKey: testagent.PublicLine(fed.Cosign["a"]),
	} {
		if err := errors.Join(os.Remove(filepath.Join(dir, name)), os.WriteFile(filepath.Join(dir, name), []byte(key), 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	socket := filepath.Join(t.TempDir(), "agent.sock")
	t.Setenv("SSH_AUTH_SOCK", socket)
	n, err := Start(t.Context(), Config{DataDir: dir, HTTP: "127.0.0.1:0", API: api.Config{Open: true}, Version: "test"})
	if err != nil {
		t.Fatal(err)
	}
	defer closeNode(t, n)
	awaitReady(t, n)
	c, err := client.New(client.Config{URLs: []string{n.HTTPAddress()}})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	status := func() *wire.Status {
		t.Helper()
		s, err := n.Status()
		if err != nil {
			t.Fatal(err)
		}
		return s
	}
	var committed int64
	commit := func(session string) {
		t.Helper()
		began := time.Now()
		recorder, err := c.OpenSession(t.Context(), session, client.Sender{Key: fsmtest.Key("builder")})
		if err == nil {
			_, err = recorder.Do(t.Context(), client.Action{Tool: "build"}, func(context.Context) error { return nil })
		}
		if err != nil {
			t.Fatal(err)
		}
		if took := time.Since(began); check.TooSlow(took, 2*time.Second) {
			t.Errorf("the proof of session %s took %v", session, took)
		}
		committed = status().Ledger.Size
	}
	unsigned := func(why string) {
		t.Helper()
		check.Eventually(t, check.Patience, "the status says "+why, func() bool {
			return strings.Contains(status().Attestation.Unsigned, why)
		})
		if a := status().Attestation; a.Attested >= committed {
			t.Errorf("%d entries are attested without a signature", a.Attested)
		}
	}
	certified := func() {
		t.Helper()
		check.Eventually(t, check.Patience, "a certificate", func() bool {
			a := status().Attestation
			return a.Attested >= committed && a.Unsigned == ""
		})
	}

	commit("no-agent")
	unsigned("no SSH agent is responding")
	start := func() *testagent.Agent {
		t.Helper()
		a, err := testagent.Start(socket, fed.LogKeys["a"], fed.Cosign["a"])
		if err != nil {
			t.Fatal(err)
		}
		return a
	}
	a := start()
	certified()
	a.Close()
	commit("agent-died")
	unsigned("no SSH agent is responding")
	silent, err := testagent.Serve(socket, func(c net.Conn) { _, _ = io.Copy(io.Discard, c) })
	if err != nil {
		t.Fatal(err)
	}
	commit("agent-hangs")
	unsigned("did not sign within 5s")
	silent.Close()
	a = start()
	defer a.Close()
	certified()
}
