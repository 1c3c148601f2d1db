package witness

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"filippo.io/torchwood"
	"golang.org/x/crypto/ssh/agent"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/proc"
	"github.com/bizra/bizra/test/kit/program"
	"github.com/bizra/bizra/test/kit/testregion"
)

// TestClient_InteroperatesWithLitewitness: torchwood's litewitness, an independent witness, cosigns a region's
// certificates while the ledger grows.
//
// testdata/litewitness.db is its database with one log in it: origin test/a, no entries yet, the log key of fsmtest.
func TestClient_InteroperatesWithLitewitness(t *testing.T) {
	check.Nightly(t)

	dir, err := os.MkdirTemp("", "litewitness") //nolint:usetesting // a socket's path must be short
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	binary := filepath.Join(dir, "litewitness")
	build := program.Command(t, "go", "build", "-modfile=test/tools/go.mod", "-o", binary, "filippo.io/torchwood/cmd/litewitness")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("build litewitness: %v\n%s", err, out)
	}

	db, err := os.ReadFile(filepath.Join("testdata", "litewitness.db"))
	if err == nil {
		err = os.WriteFile(filepath.Join(dir, "witness.db"), db, 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}

	seed := fsmtest.Key("litewitness").Seed()
	key := ed25519.NewKeyFromSeed(seed[:])
	public, ok := key.Public().(ed25519.PublicKey)
	if !ok {
		t.Fatal("no Ed25519 key")
	}

	socket := serveAgent(t, dir, key)
	address := freeAddress(t)
	hash := sha256.Sum256(public)
	var log bytes.Buffer
	run := exec.CommandContext(t.Context(), binary, "-name=witness.example/lite", "-db="+filepath.Join(dir, "witness.db"),
		"-ssh-agent="+socket, "-key="+hex.EncodeToString(hash[:]), "-listen="+address)
	run.Stderr, run.Stdout = &log, &log
	if err := run.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = run.Process.Kill()
		_ = run.Wait()
		if t.Failed() {
			t.Logf("litewitness says\n%s", log.String())
		}
	})

	signer, err := torchwood.NewCosignatureSigner("witness.example/lite", key)
	if err != nil {
		t.Fatal(err)
	}

	r := testregion.New(t, fsmtest.New(4, 1), "a")
	w, err := NewClient([]Config{{Key: signer.Verifier().String(), URL: "http://" + address}}, r.Machine, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}

	ctx, cancel := context.WithTimeout(t.Context(), check.Patience)
	defer cancel()

	for i := range 3 {
		r.Session(fmt.Sprint("alice", i), fmt.Sprint("s", i))
		unsigned := certifyNextSeal(t, r)
		if err := proc.Poll(ctx, "for a cosignature", func(ctx context.Context) error {
			if err := w.requestCosignature(ctx, w.witnesses[0]); err != nil {
				return err
			}
			if len(w.Lines(unsigned.Body())) != 1 {
				return errors.New("there is no line")
			}
			return nil
		}); err != nil {
			t.Fatalf("certificate %d: %v", i, err)
		}
	}
}

// serveAgent is an ssh-agent with one key, at a socket.
func serveAgent(t *testing.T, dir string, key ed25519.PrivateKey) (socket string) {
	t.Helper()
	ring := agent.NewKeyring()
	if err := ring.Add(agent.AddedKey{PrivateKey: &key}); err != nil {
		t.Fatal(err)
	}

	socket = filepath.Join(dir, "agent")
	l, err := net.Listen("unix", socket)
	if err != nil {
		t.Fatal(err)
	}

	served := make(chan struct{})
	go func() {
		defer close(served)
		c, err := l.Accept() // the witness keeps one connection
		if err != nil {
			return
		}
		_ = agent.ServeAgent(ring, c) // until the witness ends
		_ = c.Close()
	}()
	t.Cleanup(func() {
		_ = l.Close()
		<-served
	})
	return socket
}

func freeAddress(t *testing.T) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	return l.Addr().String()
}
