package submit

import (
	"context"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/peerstore"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/testhosts"
)

// openTo makes the leader accept everybody as a client, as with open registration.
func openTo(t *testing.T, c *cast) *Queue {
	t.Helper()
	c.lead(0)
	leader := c.Nodes[0]
	access := p2p.NewAccess(p2p.AccessConfig{
		Region: "a",
		Raft:   leader.RaftPeers,
		Client: func(peer.ID) bool { return true },
	})
	if err := access.SetDocument(c.Fed.Document); err != nil {
		t.Fatal(err)
	}
	if err := c.queues[0].Close(); err != nil {
		t.Fatal(err)
	}

	in, err := New(Config{
		Host: leader.Host, Access: access, Region: func() Region { return c.regions[0] }, Voters: c.VoterIDs,
		Committed: func(int, time.Duration) {}, Overloaded: func(int) {},
		Analyzer: &fakeAnalyzer{}, Screen: screenByName,
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = in.Close() })
	return in
}

// client returns a new host that knows the leader's address.
func (c *cast) client(t *testing.T, name string) host.Host {
	t.Helper()
	h := c.NewHost(t, fsmtest.Key(name))
	h.Peerstore().AddAddrs(c.Nodes[0].ID(), c.Nodes[0].Host.Addrs(), peerstore.PermanentAddrTTL)
	return h
}

// Clients that open streams and send nothing must not block the region's own nodes.
func TestSilentClientsLeavePlacesForNodes(t *testing.T) {
	check.E2E(t)

	c := castOn(t, testhosts.New(t, 3, 1), nil)
	in := openTo(t, c)
	for _, name := range []string{"s1", "s2", "s3", "s4"} {
		h := c.client(t, name)
		for range 64 {
			s, err := h.NewStream(t.Context(), c.Nodes[0].ID(), p2p.ProtocolSubmit)
			if err != nil {
				t.Fatal(err)
			}
			if _, err := s.Write([]byte{0}); err != nil { // libp2p opens a stream only at the first write
				t.Fatal(err)
			}
		}
	}

	check.Eventually(t, check.Patience, "all silent streams to be served or turned away", func() bool {
		s := in.server.Stats()
		return s.Open+int(s.Busy) >= 256
	})
	for i, who := range map[int]string{1: "a voter that does not lead", 3: "a member"} {
		ctx, cancel := context.WithTimeout(t.Context(), check.Patience)
		_, err := c.queues[i].Submit(ctx, c.proofs(1))
		cancel()
		if err != nil {
			t.Errorf("%s cannot hand a proof to the leader: %v", who, err)
		}
	}
}

// A client that sends too many bad signatures is also refused when it uses libp2p.
func TestBadSignaturesByStreamAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCast(t, 3, 0, nil)
		openTo(t, c)
		h := c.client(t, "evil")
		bad := c.proofs(badSignaturesBurst)
		for i := range bad {
			bad[i] = forged(bad[i])
		}

		for range 4 {
			if _, err := submitTo(t.Context(), h, c.Nodes[0].ID(), bad); err != nil {
				break
			}
		}

		if _, err := submitTo(t.Context(), h, c.Nodes[0].ID(), c.proofs(1)); err == nil {
			t.Errorf("it is still heard after %d bad signatures", len(bad))
		}
	})
}

// TestAnActionOfAnyTextHurtsNobodyElse submits a long unknown action. The receipt repeats its beginning. If it were cut
// within a character, the forwarding node could not decode the answer, and all proofs in the same call would lose their
// receipts.
func TestAnActionOfAnyTextHurtsNobodyElse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCast(t, 1, 1, func(cfg *Config) { cfg.callsMax = 1 })
		c.withMachine(t, 0)
		c.regions[0].on(func(context.Context, int) error {
			<-time.After(50 * time.Millisecond) // simulate Raft, so that other submissions wait for the next call
			return nil
		})
		stranger := c.Fed.Agent("stranger", startMillis)
		var all sync.WaitGroup
		submit := func(raw []byte, name string, want pci.Code) {
			all.Go(func() {
				got, err := c.queues[1].Submit(t.Context(), [][]byte{raw})
				if err != nil {
					t.Errorf("%s: %v", name, err)
				} else if got[0].Reject != nil || got[0].Receipt.Code != want {
					t.Errorf("%s: outcome = %+v, want a receipt with code %v", name, got[0], want)
				}
			})
		}

		for range 4 {
			submit(stranger.Sign(strings.Repeat("x", 63)+"é", map[string]any{}, "").Canonical(), "an unknown action", pci.RejectSchema)
			agent := c.Fed.Agent("agent-1", startMillis)
			submit(agent.Sign(action.SessionOpen, map[string]any{"region": "a", "session": "s"}, "").Canonical(), "another's proof", pci.Success)
		}

		all.Wait()
	})
}

// submitTo submits proofs like a client that is not a node itself. The host must use the key of the agent.
func submitTo(ctx context.Context, h host.Host, to peer.ID, raw [][]byte) ([]Result, error) {
	if err := fits(raw); err != nil {
		return nil, err
	}
	request := &submitRequest{Proofs: raw}
	if deadline, ok := ctx.Deadline(); ok {
		request.TimeoutMillis = max(1, time.Until(deadline).Milliseconds())
	}
	return call(ctx, h, to, request)
}
