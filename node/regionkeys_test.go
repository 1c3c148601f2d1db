package node

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/bizra/bizra/consensus/attest"
	"github.com/bizra/bizra/consensus/attester"
	"github.com/bizra/bizra/consensus/region"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/test/kit/check"
)

// TestReplayAcrossNewKeys: after a power failure, a voter replays entries from before its region got new keys. It must
// not sign the seals of that time with the new keys.
func TestReplayAcrossNewKeys(t *testing.T) {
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
	work := func(n *Node, batches int) {
		var senders sync.WaitGroup
		defer senders.Wait()

		places := make(chan struct{}, 32)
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

			places <- struct{}{}
			senders.Go(func() {
				defer func() { <-places }()
				out, err := n.Submit(t.Context(), raw)
				if err != nil || !out[0].Receipt.Accepted() {
					t.Errorf("submit: got %+v %v, want it accepted", out, err)
				}
			})
		}
	}
	n := start()
	awaitReady(t, n)
	work(n, 2)
	if err := n.Close(); err != nil {
		t.Fatal(err)
	}
	earlier := filepath.Join(t.TempDir(), "state")
	if err := os.CopyFS(earlier, os.DirFS(filepath.Join(dir, "state"))); err != nil {
		t.Fatal(err)
	}

	n = start()
	awaitReady(t, n)
	work(n, 200)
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
	work(n, 1)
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

// TestRecoveredRegionSignsNothing: the log of the survivor has a seal that the lost voters may not have had.
// They may have signed another one. So the old keys must sign nothing more.
func TestRecoveredRegionSignsNothing(t *testing.T) {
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
