package region

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/test/kit/check"
)

func TestRealRegion(t *testing.T) {
	check.E2E(t)

	c := newRealCluster(t)
	agent := c.fed.Agent("agent-1", time.Now().UnixMilli())
	l := c.awaitLeader()
	receipts := []fsm.Receipt{c.mustOpenSession(l, agent, "s-first")}

	// One voter is down for so long that it needs a snapshot.
	away, behind := c.stopFollower(l)
	for i := 0; l.current().Status().SnapshotIndex <= behind+2*maxAppendEntries; i++ { // the leader may have read one message of entries before it cut its log
		receipts = append(receipts, c.mustOpenSession(l, agent, fmt.Sprintf("s-%d", i)))
		if i > 2000 {
			t.Fatal("no snapshot")
		}
	}
	before := away.stateOpens
	if err := c.newRegion(away).Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	caughtUp := func(n *realNode) func() bool {
		return func() bool { return n.current().Status().Entries >= l.current().Status().Entries }
	}
	check.Eventually(t, check.Patience, "the snapshot to be installed", caughtUp(away))
	if away.stateOpens < before+2 {
		t.Error("no snapshot was installed: the test does not test")
	}

	// That voter becomes the leader, and proofs are still committed.
	if err := l.current().LeadershipTransfer(t.Context(), away.id); err != nil {
		t.Fatal(err)
	}
	if now := c.awaitLeader(); now != away {
		t.Errorf("%s leads, not the one asked for", now.id)
	}
	receipts = append(receipts, c.mustOpenSession(away, agent, "s-last"))
	for _, n := range c.nodes {
		check.Eventually(t, check.Patience, "all to hold the same", func() bool {
			return n.current().Status().Entries == away.current().Status().Entries
		})
		n.withView(t, func(v *fsm.View) {
			for _, r := range receipts {
				again, err := v.Receipt(r.Digest)
				if err != nil || again.Index != r.Index {
					t.Errorf("%s: receipt of entry %d: %v, index %d", n.id, r.Index, err, again.Index)
				}
			}
		})

		if n.failure != nil {
			t.Errorf("%s stopped: %v", n.id, n.failure)
		}
	}
	if len(c.rejectedRPCs) > 0 {
		t.Errorf("RPCs of voters were refused: %v", c.rejectedRPCs)
	}
	seen := int64(0)
	err := away.current().Read(t.Context(), func(s StateMachine) error { seen = s.Size(); return nil })
	if err != nil || seen == 0 {
		t.Errorf("a linearizable read: %d entries, %v", seen, err)
	}
}

// Only the leader can commit commands of attestation.
func TestRealRegion_AttestsOnlyOnLeader(t *testing.T) {
	check.E2E(t)

	c := newRealCluster(t)
	l := c.awaitLeader()
	c.mustOpenSession(l, c.fed.Agent("agent-1", time.Now().UnixMilli()), "s-first")
	var seal *entry.UnsignedCheckpoint
	var err error
	check.Eventually(t, check.Patience, "a seal", func() bool {
		l.withView(t, func(v *fsm.View) { seal, err = v.CheckpointAt(0) })
		return err == nil
	})
	for _, n := range c.nodes {
		if n != l {
			if _, err := n.current().Attest(t.Context(), c.fed.Certify(seal)); !errors.Is(err, ErrNotLeader) {
				t.Errorf("%s, which does not lead: %v", n.id, err)
			}
		}
	}

	if _, err := l.current().Attest(t.Context(), fsm.EncodeSeal()); err == nil {
		t.Error("a seal was taken for an attestation")
	}

	for _, repeated := range []bool{false, true} {
		if res, err := l.current().Attest(t.Context(), c.fed.Certify(seal)); err != nil || !res.Accepted() || res.Repeated != repeated {
			t.Fatalf("Attest = %+v, %v; want it accepted, and repeated only the second time", res, err)
		}
	}

	for _, n := range c.nodes {
		check.Eventually(t, check.Patience, "all to have the certificate", func() (ok bool) {
			n.withView(t, func(v *fsm.View) {
				certified, err := v.Attestation().CertifiedCheckpointCount()
				ok = err == nil && certified == 1
			})
			return ok
		})
	}
}

// Attest must return when its context ends, even if the command cannot be committed.
func TestRealRegion_AttestEndsWithContext(t *testing.T) {
	check.E2E(t)

	cuts := newPartitions()
	c := newRealCluster(t, func(_ *realNode, cfg *Config) { cfg.Network = &partitionedNetwork{cfg.Network, cuts} })
	l := c.awaitLeader()
	for _, n := range c.nodes {
		if n != l {
			cuts.set(l.id, n.id, true)
			cuts.set(n.id, l.id, true)
		}
	}
	defer cuts.heal()

	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond)
	defer cancel()

	if _, err := l.current().Attest(ctx, fsm.EncodeVote("b", 1, nil, nil)); !errors.Is(err, context.DeadlineExceeded) || !errors.Is(err, ErrUnknownOutcome) {
		t.Errorf("after the context ended: %v", err)
	}
}

// The RPCs of a peer that is not a voter must be rejected, without an effect on the region.
func TestRealRegion_RejectsUnknownPeer(t *testing.T) {
	check.E2E(t)

	c := newRealCluster(t)
	l := c.awaitLeader()
	stranger := newHost(t)
	var ids []peer.ID
	for _, n := range c.nodes {
		stranger.Peerstore().AddAddrs(n.host.ID(), n.host.Addrs(), time.Hour)
		ids = append(ids, n.host.ID())
	}

	trans := newTestTransport(transportConfig{
		Network: HostNetwork(stranger, accessFor(t, ids...)),
		Admit:   func(raft.ServerID, any) error { return nil },
	})
	defer trans.Close()

	term := l.current().Status().Term
	name := stranger.ID().String()
	for _, as := range []string{name, string(l.id)} {
		h := raft.RPCHeader{ProtocolVersion: 3, ID: []byte(as), Addr: []byte(as)}
		var resp raft.RequestVoteResponse
		for _, n := range c.nodes {
			if err := trans.RequestVote(n.id, raft.ServerAddress(n.id), &raft.RequestVoteRequest{RPCHeader: h, Term: term + 100, LastLogIndex: 1 << 40}, &resp); err == nil {
				t.Errorf("a stranger was answered as %s: %+v", as, resp)
			}
		}
	}

	if got := l.current().Status().Term; got != term {
		t.Errorf("a stranger has moved the term from %d to %d", term, got)
	}
	c.mustOpenSession(l, c.fed.Agent("agent-1", time.Now().UnixMilli()), "s-1")
}

// A document is adopted while proofs are committed. Every voter must use it, including one that needs a snapshot.
// Proofs with the old policy hash are then refused.
func TestRealRegion_AdoptsDocumentUnderLoad(t *testing.T) {
	check.E2E(t)

	c := newRealCluster(t)
	l := c.awaitLeader()
	first := c.fed
	agent := first.Agent("agent-1", time.Now().UnixMilli())
	c.mustOpenSession(l, agent, "s-first")
	away, behind := c.stopFollower(l)
	second := first.Next(fsmtest.Stricter)
	proof := first.Operator("a", time.Now().UnixMilli()).Sign(action.FederationAdopt, second.Adopts(), "")

	var wg sync.WaitGroup
	for i := range 20 {
		other := first.Agent(fmt.Sprintf("other-%d", i), time.Now().UnixMilli())
		env := other.Sign("session.open", map[string]any{"region": "a", "session": fmt.Sprintf("beside-%d", i)}, "")
		wg.Go(func() {
			receipts, err := propose(t.Context(), l.current(), env.Canonical())
			if err != nil || !receipts[0].Accepted() && receipts[0].Code != pci.RejectPolicyMismatch {
				t.Errorf("a proof beside the adoption: %+v, %v", receipts, err)
			}
		})
	}
	adopt := func() ([]fsm.Receipt, error) {
		return proposeCommand(t.Context(), l.current(), func(stamp int64) []byte {
			return fsm.EncodeAdopt(stamp, proof.Canonical(), second.Document.Canonical())
		})
	}
	adopted, err := adopt()
	if err != nil || !adopted[0].Accepted() {
		t.Fatalf("adoption: %+v, %v", adopted, err)
	}
	wg.Wait()
	again, err := adopt()
	if err != nil || !again[0].Repeated || again[0].Index != adopted[0].Index {
		t.Errorf("adopted again: %+v, %v", again, err)
	}
	agent.NowMillis = time.Now().UnixMilli()
	refused, err := propose(t.Context(), l.current(), agent.Sign("session.open", map[string]any{"region": "a", "session": "s-old"}, "").Canonical())
	if err != nil || refused[0].Code != pci.RejectPolicyMismatch || !strings.Contains(refused[0].Message(), second.Document.Constitution.PolicyHash()) {
		t.Errorf("under the old constitution: %+v, %v", refused, err)
	}
	agent.Follow(second.Document)
	for i := 0; l.current().Status().SnapshotIndex <= behind+2*maxAppendEntries; i++ { // the leader may have read one message of entries before it cut its log
		c.mustOpenSession(l, agent, fmt.Sprintf("s-%d", i))
		if i > 2000 {
			t.Fatal("no snapshot")
		}
	}
	before := away.stateOpens
	if err := c.newRegion(away).Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	for _, n := range c.nodes {
		check.Eventually(t, check.Patience, "all to hold the same", func() bool {
			return n.current().Status().Entries == l.current().Status().Entries
		})
		n.withView(t, func(v *fsm.View) {
			d, err := v.Document()
			if err != nil || d.Version != 2 || d.Digest() != second.Document.Digest() {
				t.Errorf("%s goes by document %+v, %v", n.id, d, err)
			}
		})
	}
	if away.stateOpens < before+2 {
		t.Error("no snapshot was installed: the test does not test")
	}
}
