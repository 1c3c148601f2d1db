package node

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/bizra/bizra/consensus/attest"
	"github.com/bizra/bizra/consensus/attester"
	"github.com/bizra/bizra/consensus/region"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/node/api"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/testagent"
)

// TestRegionKeys_ReplayAcrossRotation: after a power failure, a voter replays entries from before its region got new
// keys. It must not sign the checkpoints of that time with the new keys.
func TestRegionKeys_ReplayAcrossRotation(t *testing.T) {
	check.E2E(t)

	fed := fsmtest.New(1, 1, fsmtest.OpenRegistration, fsmtest.Unlimited)
	dir := fed.DataDir(t, "a", 0)
	start := func() *Node {
		n, err := Start(t.Context(), Config{
			DataDir: dir,
			Listen:  []string{"/ip4/127.0.0.1/tcp/0"},
			Raft:    region.Config{SealInterval: 50 * time.Millisecond},
		})
		if err != nil {
			t.Fatal(err)
		}
		return n
	}
	agent := fed.Agent("busy", 0)
	count := 0
	submitBatches := func(n *Node, batches int) {
		var senders sync.WaitGroup
		defer senders.Wait()

		slots := make(chan struct{}, 4) // more would time out in the queue of a slow machine
		for range batches {
			var raw [][]byte
			for range 50 {
				count++
				agent.NowMillis = time.Now().UnixMilli()
				env := agent.Sign("session.open", map[string]any{"region": "a", "session": fmt.Sprintf("s-%d", count)}, "", func(d *pci.Draft) {
					d.EnvelopeID = uuid.NewString()
				})
				raw = append(raw, env.Canonical())
			}

			slots <- struct{}{}
			senders.Go(func() {
				defer func() { <-slots }()
				out, err := n.Submit(t.Context(), raw)
				if err != nil || !out[0].Receipt.Accepted() {
					t.Errorf("submit: got %+v %v, want it accepted", out, err)
				}
			})
		}
	}
	n := start()
	awaitReady(t, n)
	submitBatches(n, 2)
	if err := n.Close(); err != nil {
		t.Fatal(err)
	}
	earlier := filepath.Join(t.TempDir(), "state")
	if err := os.CopyFS(earlier, os.DirFS(filepath.Join(dir, "state"))); err != nil {
		t.Fatal(err)
	}

	n = start()
	awaitReady(t, n)
	submitBatches(n, 200)
	next := fed.Document.Next()
	log, cosign := fsmtest.Key("new-log"), fsmtest.Key("new-cosign")
	next.SetKeys(&next.Regions[0], log.Public(), cosign.Public())
	for name, k := range map[string]*pci.PrivateKey{datadir.FileLogKey: log, datadir.FileCosignKey: cosign} {
		if err := k.Save(filepath.Join(dir, datadir.KeyFile(name, 2))); err != nil {
			t.Fatal(err)
		}
	}
	op := fed.Operator("a", time.Now().UnixMilli())
	adopt := op.Sign(action.FederationAdopt, map[string]any{"region": "a", "version": 2, "digest": fmt.Sprintf("%x", next.Digest())}, "")
	out, err := n.Adopt(t.Context(), adopt.Canonical(), next.Canonical())
	if err != nil || !out.Receipt.Accepted() {
		t.Fatal(err, out)
	}
	agent.Follow(next)
	submitBatches(n, 1)
	check.Eventually(t, check.Patience, "attested", func() bool {
		s, err := n.Status()
		return err == nil && s.Attestation.Attested >= s.Ledger.Size
	})
	size := n.ledgerSize()
	if err := n.Close(); err != nil {
		t.Fatal(err)
	}

	// The power fails: the store returns to an earlier state.
	state := filepath.Join(dir, "state")
	if err := os.RemoveAll(state); err != nil {
		t.Fatal(err)
	}
	if err := os.CopyFS(state, os.DirFS(earlier)); err != nil {
		t.Fatal(err)
	}
	for range 3 {
		n = start()
		check.Within(check.Patience, func() bool {
			s, err := n.Status()
			return n.Failure() != nil || n.NotReady() == "" && err == nil && s.Ledger.Size >= size && s.Attestation.Attested >= size
		})
		failed := n.Failure()
		_ = n.Close()
		if failed == nil {
			break
		}
		t.Errorf("the voter stopped: %v", failed)
	}
}

// TestRegionKeys_SignNothingAfterRecovery: the log of the survivor has a checkpoint that the lost voters may not have
// had. They may have signed another one. So the old keys must sign nothing more.
func TestRegionKeys_SignNothingAfterRecovery(t *testing.T) {
	check.E2E(t)

	fed := fsmtest.New(2, 1, fsmtest.OpenRegistration, fsmtest.Unlimited)
	n, err := Start(t.Context(), Config{
		DataDir: fed.DataDir(t, "a", 0),
		Listen:  []string{"/ip4/127.0.0.1/tcp/0"},
		Raft:    region.Config{SealInterval: 50 * time.Millisecond},
	})
	if err != nil {
		t.Fatal(err)
	}
	defer n.Close()

	awaitReady(t, n)
	signer := attester.NewSigner("a", n.Document, n.state, n.keys.regionKeys)
	if _, _, err := signer.Open(1); err != nil {
		t.Fatalf("before: %v", err)
	}

	var kept federation.LedgerPrefix
	if err := n.Read(func(v *fsm.View) (err error) {
		if kept.Entries, err = v.Ledger().Size(); err == nil {
			kept.Root, err = v.Ledger().Root(kept.Entries)
		}
		return err
	}); err != nil {
		t.Fatal(err)
	}

	proof := fed.Operator("a", time.Now().UnixMilli()).Sign(action.RegionRecover, map[string]any{
		"region": "a", "survivor": fmt.Sprintf("%x", fed.Nodes["a"][0].Public()),
		"entries": kept.Entries, "root": fmt.Sprintf("%x", kept.Root),
	}, "")
	if out, err := n.Submit(t.Context(), [][]byte{proof.Canonical()}); err != nil || out[0].Reject != nil || !out[0].Receipt.Accepted() {
		t.Fatalf("recover: %+v %v", out, err)
	}
	if _, _, err := signer.Open(1); !errors.Is(err, attest.ErrUnsigned) {
		t.Errorf("after: %v, want %v", err, attest.ErrUnsigned)
	}
	if _, err := n.amendments.chooser.Ledgers.ProveKept("a", kept); err != nil {
		t.Errorf("the region does not keep its own entries: %v", err)
	}

	kept.Root[0]++
	if _, err := n.amendments.chooser.Ledgers.ProveKept("a", kept); err == nil {
		t.Error("the region keeps entries that it never had")
	}
}

// TestRegionKeys_SSHAgentFailureDelaysOnlyCertificates: an SSH agent holds the region's keys. The region commits proofs
// even if the agent fails, and certifies them as soon as the agent signs.
func TestRegionKeys_SSHAgentFailureDelaysOnlyCertificates(t *testing.T) {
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
			_, err = recorder.Do(t.Context(), client.Action{Tool: "get_status"}, func(context.Context) error { return nil })
		}
		if err != nil {
			t.Fatal(err)
		}
		if took := time.Since(began); check.TooSlow(took, 2*time.Second) {
			t.Errorf("the proof of session %s took %v", session, took)
		}
		committed = status().Ledger.Size
	}
	expectUnsigned := func(reason string) {
		t.Helper()
		check.Eventually(t, check.Patience, "the status says "+reason, func() bool {
			return strings.Contains(status().Attestation.Unsigned, reason)
		})
		if a := status().Attestation; a.Attested >= committed {
			t.Errorf("%d entries are attested without a signature", a.Attested)
		}
	}
	awaitCertified := func() {
		t.Helper()
		check.Eventually(t, check.Patience, "a certificate", func() bool {
			a := status().Attestation
			return a.Attested >= committed && a.Unsigned == ""
		})
	}

	commit("no-agent")
	expectUnsigned("no SSH agent is responding")
	start := func() *testagent.Agent {
		t.Helper()
		a, err := testagent.Start(socket, fed.LogKeys["a"], fed.Cosign["a"])
		if err != nil {
			t.Fatal(err)
		}
		return a
	}
	a := start()
	awaitCertified()
	a.Close()
	commit("agent-died")
	expectUnsigned("no SSH agent is responding")
	silent, err := testagent.Serve(socket, func(c net.Conn) { _, _ = io.Copy(io.Discard, c) })
	if err != nil {
		t.Fatal(err)
	}
	commit("agent-hangs")
	expectUnsigned("did not sign within 5s")
	silent.Close()
	a = start()
	defer a.Close()
	awaitCertified()
}
