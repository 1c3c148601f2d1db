package submit

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/bizra/bizra/consensus/region"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
)

// withMachine makes a node the leader, and gives it a real state machine.
func (c *cast) withMachine(t *testing.T, leader int) {
	t.Helper()
	m, err := fsm.Open(store.NewMemory(), fsm.Config{Region: "a"})
	if err != nil {
		t.Fatal(err)
	}

	var mu sync.Mutex
	index := uint64(0)
	apply := func(command []byte) ([]fsm.Receipt, error) {
		mu.Lock()
		defer mu.Unlock()
		index++
		results, err := m.Apply([]fsm.Command{{Index: index, Term: 1, Data: command}})
		if err != nil {
			return nil, err
		}
		return results[0].Receipts, nil
	}
	if _, err := apply(fsm.EncodeGenesis(startMillis, c.Fed.Document.Canonical())); err != nil {
		t.Fatal(err)
	}

	c.regions[leader].apply = apply
	c.lead(leader)
}

// chainOf signs n steps of a session ahead. Each has an input of the given size.
func chainOf(agent *fsmtest.Sender, id string, n, inputBytes int) (raw [][]byte) {
	e := agent.Sign(action.SessionOpen, map[string]any{"region": "a", "session": id}, "")
	for i := range n {
		raw = append(raw, e.Canonical())
		data := fsmtest.Transition(id, []string{"active", "suspended", "resumed"}[i%3], "input", strings.Repeat("x", inputBytes))
		e = agent.Sign(action.SessionTransition, data, fmt.Sprintf("%x", e.Digest()))
	}
	return raw
}

// A chain keeps its order although it is forwarded, verified by several workers, and split into Raft entries. If an
// entry in the middle is lost, the same envelopes close the hole.
func TestChainKeepsItsOrder(t *testing.T) {
	for _, lost := range []int{0, 2} {
		synctest.Test(t, func(t *testing.T) {
			const inputBytes = 32 << 10
			c := newCast(t, 1, 1, nil)
			c.withMachine(t, 0)
			c.regions[0].on(func(_ context.Context, call int) error {
				<-time.After(time.Duration(call) * time.Millisecond) // Raft applies entries in order
				if call == lost {
					return region.NotCommitted(errors.New("lost"))
				}
				return nil
			})

			raw := chainOf(c.Fed.Agent("agent-1", startMillis), "s", 2*fsm.BatchBytesMax/inputBytes+8, inputBytes)
			outcomes, err := c.queues[1].Submit(t.Context(), raw)
			if lost > 0 && errors.Is(err, region.ErrUnknownOutcome) {
				outcomes, err = c.queues[1].Submit(t.Context(), raw)
			}
			if entries := len(c.regions[0].calls()); err != nil || entries < 3 {
				t.Fatalf("entry %d lost: %v after %d Raft entries, want at least 3", lost, err, entries)
			}

			for i, o := range outcomes {
				if !o.Receipt.Accepted() || o.Receipt.Index != outcomes[0].Receipt.Index+int64(i) {
					t.Fatalf("entry %d lost: step %d is entry %d: %s", lost, i, o.Receipt.Index, o.Receipt.Message())
				}
			}
		})
	}
}

func TestBrokenChainLocksNobodyOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCast(t, 1, 0, nil)
		c.withMachine(t, 0)
		ctx, agent := WithSource(t.Context(), "192.0.2.1"), c.Fed.Agent("agent-1", startMillis)
		agent.PolicyHash = "old"
		outcomes, err := c.queues[0].Submit(ctx, chainOf(agent, "s", 2*badSignaturesBurst, 1))
		if err != nil || outcomes[0].Receipt.Code != pci.RejectPolicyMismatch || !outcomes[len(outcomes)-1].Receipt.MissedTip() {
			t.Fatalf("a chain under an old policy gives %d outcomes, %v; want one refusal, and missed tips after it",
				len(outcomes), err)
		}

		agent.Follow(c.Fed.Document)
		outcomes, err = c.queues[0].Submit(ctx, chainOf(agent, "s", 2, 1))
		if err != nil || !outcomes[1].Receipt.Accepted() {
			t.Errorf("the next chain from that address gives %+v, %v", outcomes, err)
		}
	})
}
