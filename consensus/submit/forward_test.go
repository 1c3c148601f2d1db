package submit

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	lpnet "github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/consensus/region"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/test/kit/check"
)

// forwardTo sends proofs to another node and returns the outcomes.
func (q *Queue) forwardTo(ctx context.Context, to peer.ID, document []byte, raw ...[]byte) ([]Result, error) {
	s := &submission{raw: raw, document: document, source: &source{}, done: make(chan struct{})}
	err := q.forward(ctx, s, to, time.Hour)
	return s.outcomes, err
}

// Waiting submissions share a call within the limits, and each gets its own part of the response.
func TestForward_BatchesSubmissions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var mu sync.Mutex
		var calls [][][]byte
		gate := make(chan struct{})
		q := newLeaderQueue(newSingleVoterRegion(), Config{callsMax: 2})
		q.sendRequest = func(_ peer.ID, request *submitRequest) (*submitResponse, error) {
			raw := request.Proofs
			mu.Lock()
			calls = append(calls, raw)
			mu.Unlock()
			<-gate
			if slices.ContainsFunc(raw, func(b []byte) bool { return string(b) == "fail" }) {
				return nil, region.ErrUnknownOutcome
			}

			var outcomes []Result
			for _, b := range raw {
				outcomes = append(outcomes, Result{Reject: &pci.Reject{Code: 1, Detail: string(b[:min(8, len(b))])}})
			}
			return completedResponse(request, outcomes), nil
		}

		var wg sync.WaitGroup
		send := func(to peer.ID, raw ...[]byte) {
			wg.Go(func() {
				outcomes, err := q.forwardTo(t.Context(), to, nil, raw...)
				if err != nil {
					t.Errorf("forward the proofs: %v", err)
					return
				}
				for i, o := range outcomes {
					if o.Reject.Detail != string(raw[i][:min(8, len(raw[i]))]) {
						t.Errorf("%s got the answer for %s", raw[i], o.Reject.Detail)
					}
				}
			})
			synctest.Wait()
		}

		// Two calls may run at once, so the first two submissions go alone.
		send("x", []byte("0"))
		send("x", []byte("1"))
		if len(calls) != 2 {
			t.Fatalf("%d calls: an idle node must not wait", len(calls))
		}

		for i := range 700 {
			send("x", fmt.Append(nil, "many", i))
		}

		send("y", []byte("elsewhere"))
		big := make([]byte, BytesMax/2+1)
		send("z", big)
		send("z", big)
		ctx, cancel := context.WithCancel(t.Context())
		wg.Go(func() {
			_, err := q.forwardTo(ctx, "x", nil, []byte("taken back"))
			check.ErrorIs(t, err, region.ErrNotCommitted, context.Canceled)
		})
		synctest.Wait()
		cancel()
		synctest.Wait()
		close(gate)
		wg.Wait()
		q.wg.Wait()
		if len(calls) != 2+2+1+2 {
			t.Errorf("%d calls", len(calls))
		}

		for _, raw := range calls {
			if len(raw) > ProofsMax || totalBytes(raw) > BytesMax {
				t.Errorf("a call of %d proofs and %d bytes", len(raw), totalBytes(raw))
			}
			if slices.ContainsFunc(raw, func(b []byte) bool { return string(b) == "taken back" }) {
				t.Error("what was taken back was sent")
			}
		}

		// A caller that leaves during a call does not know the outcome. A failed call fails for all its submissions.
		gate = make(chan struct{})
		ctx, cancel = context.WithCancel(t.Context())
		wg.Go(func() {
			_, err := q.forwardTo(ctx, "x", nil, []byte("left"))
			check.ErrorIs(t, err, region.ErrUnknownOutcome, context.Canceled)
		})
		wg.Go(func() {
			_, err := q.forwardTo(t.Context(), "x", nil, []byte("fail"))
			check.ErrorIs(t, err, region.ErrUnknownOutcome)
		})
		synctest.Wait()
		cancel()
		synctest.Wait()
		close(gate)
		wg.Wait()
		q.wg.Wait()
		if len(q.forwardQueues) != 0 {
			t.Errorf("calls to %d nodes are left", len(q.forwardQueues))
		}
	})
}

// Two nodes that each consider the other one the leader must not forward a proof in circles.
func TestForward_DoesNotLoopBetweenSupposedLeaders(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTestCluster(t, 3, 0, func(cfg *Config) { cfg.retryTimeout = 100 * time.Millisecond })
		zero, one := c.Nodes[0].RaftID(), c.Nodes[1].RaftID()
		c.regions[0].knownLeader.Store(&one)
		c.regions[1].knownLeader.Store(&zero)
		_, err := c.queues[0].Submit(t.Context(), c.newProofs(1))
		check.ErrorIs(t, err, region.ErrNotCommitted)
		mustNotMatch(t, err, region.ErrUnknownOutcome)
		sent, received, relayed := c.counters[0].callsStarted.Load(), c.queues[1].server.Stats().Served, c.counters[1].callsStarted.Load()
		if sent == 0 || int64(received) > sent || relayed != 0 {
			t.Errorf("node 0 sent %d, node 1 received %d and forwarded %d: it must forward none",
				sent, received, relayed)
		}

		request := submitRequest{Proofs: c.newProofs(1), Hops: hopsMax + 1}
		var response submitResponse
		if err := p2p.Call(t.Context(), c.Nodes[0].Host, c.Nodes[1].ID(), p2p.ProtocolSubmit, &request, &response); err != nil {
			t.Fatal(err)
		}
		if response.Failure == nil || response.Failure.Code != failTooLarge {
			t.Errorf("a submission after %d hops was answered %+v", request.Hops, response)
		}
	})
}

// Calls that hang on one voter must not block calls to another one.
func TestForward_HungVoterDoesNotBlockOtherCalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTestCluster(t, 5, 1, func(cfg *Config) { cfg.retryTimeout, cfg.attemptTimeout = 5*time.Second, 10*time.Second }) // same as the defaults
		c.setLeader(4)
		c.connectOnly(t, 5, 0)
		c.Nodes[0].Host.SetStreamHandler(p2p.ProtocolSubmit, func(lpnet.Stream) {})
		var wg sync.WaitGroup
		var failed atomic.Int32
		began := time.Now()
		for _, proof := range c.newProofs(16) {
			wg.Go(func() {
				if _, err := c.queues[5].Submit(t.Context(), [][]byte{proof}); err != nil && failed.Add(1) == 1 {
					t.Errorf("after %v: %v", time.Since(began).Round(time.Millisecond), err)
				}
			})
		}

		wg.Wait()
	})
}

// TestForward_LongUnicodeActionDoesNotBreakBatch submits a long unknown action. The receipt repeats its beginning. If
// it were cut within a character, the forwarding node could not decode the response, and all proofs in the same call
// would lose their receipts.
func TestForward_LongUnicodeActionDoesNotBreakBatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTestCluster(t, 1, 1, func(cfg *Config) { cfg.callsMax = 1 })
		c.setLeaderWithStateMachine(t, 0)
		c.regions[0].setProposeHook(func(context.Context, int) error {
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

// A proof with a document gets a call of its own.
func TestForward_GivesDocumentOwnCall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var mu sync.Mutex
		var calls []int
		gate := make(chan struct{})
		q := newLeaderQueue(newSingleVoterRegion(), Config{callsMax: 1})
		q.sendRequest = func(_ peer.ID, request *submitRequest) (*submitResponse, error) {
			raw, document := request.Proofs, request.Document
			mu.Lock()
			defer mu.Unlock()
			calls = append(calls, len(raw))
			if (document != nil) != (string(raw[0]) == "adopts") || document != nil && len(raw) != 1 {
				t.Errorf("%q went with a document of %d bytes", raw, len(document))
			}
			<-gate
			return completedResponse(request, make([]Result, len(raw))), nil
		}

		for _, text := range []string{"first", "a", "adopts", "b", "adopts", "c"} {
			var document []byte
			if text == "adopts" {
				document = []byte("document")
			}
			go func() { _, _ = q.forwardTo(t.Context(), "x", document, []byte(text)) }()
			synctest.Wait()
		}

		close(gate)
		synctest.Wait()
		q.wg.Wait()
		if want := []int{1, 3, 1, 1}; fmt.Sprint(calls) != fmt.Sprint(want) {
			t.Errorf("calls with %v proofs, want %v", calls, want)
		}
	})
}
