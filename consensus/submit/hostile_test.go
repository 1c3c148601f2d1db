package submit

import (
	"context"
	"errors"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/network"

	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
)

// A client uses HTTP, where its limits apply. It must not get around them by posing as a node.
func TestAClientCannotUseTheProtocol(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := castWithOpenRegistration(t)
		client := c.connect(t, "agent", 0)

		for hops := range uint8(hopsMax + 1) {
			request := &submitRequest{Proofs: c.proofs(1), Hops: hops}
			err := p2p.Call(t.Context(), client, c.Nodes[0].ID(), p2p.ProtocolSubmit, request, new(submitResponse))
			if !errors.Is(err, network.ErrReset) {
				t.Errorf("a request after %d hops ended with %v, want %v", hops, err, network.ErrReset)
			}
		}
		if got := len(c.regions[0].calls()); got != 0 {
			t.Errorf("the leader proposed %d times, want never", got)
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
