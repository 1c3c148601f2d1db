package submit

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
	lpnet "github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/consensus/region"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/testhosts"
)

func codes(outcomes []Result) []pci.Code {
	var cs []pci.Code
	for _, o := range outcomes {
		if o.Reject != nil {
			cs = append(cs, o.Reject.Code)
		} else {
			cs = append(cs, o.Receipt.Code)
		}
	}
	return cs
}

// A submission must have the same outcomes in the same order on the leader and on other nodes. Refused proofs must not
// reach the region, and only the leader verifies signatures.
func TestSubmitVerifiesOnceAndKeepsOrder(t *testing.T) {
	for _, from := range []int{0, 1, 3} {
		t.Run(fmt.Sprintf("node %d", from), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCast(t, 3, 1, nil)
				c.lead(0)
				raw := c.proofs(5)
				raw[1] = forged(raw[1])
				raw[3] = []byte(`{"version":`)
				spaced := append([]byte(" \n"), raw[4]...) // not canonical, because nodes must forward the same bytes
				raw[4] = spaced
				outcomes, err := c.queues[from].Submit(t.Context(), raw)
				if err != nil {
					t.Fatal(err)
				}

				want := []pci.Code{pci.Success, pci.RejectSignature, pci.Success, pci.RejectSchema, pci.Success}
				if got := codes(outcomes); !slices.Equal(got, want) {
					t.Fatalf("outcomes %v, want %v", got, want)
				}

				for _, i := range []int{0, 2, 4} {
					if outcomes[i].Receipt.Digest != digestOf(t, raw[i]) {
						t.Errorf("receipt %d is another proof's", i)
					}
				}

				if calls := c.regions[0].calls(); len(calls) != 1 || len(calls[0]) != 3 {
					t.Errorf("the region was proposed %v", calls)
				}

				for i, n := range c.counts {
					want := int64(0)
					if i == 0 {
						want = 4
					}
					if got := n.verified.Load(); got != want {
						t.Errorf("node %d verified %d proofs, want %d", i, got, want)
					}
				}
			})
		})
	}
}

// Two nodes that each consider the other one the leader must not forward a proof in circles.
func TestSubmitIsForwardedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCast(t, 3, 0, func(cfg *Config) { cfg.retryTimeout = 100 * time.Millisecond })
		zero, one := c.Nodes[0].RaftID(), c.Nodes[1].RaftID()
		c.regions[0].knows.Store(&one)
		c.regions[1].knows.Store(&zero)
		_, err := c.queues[0].Submit(t.Context(), c.proofs(1))
		check.ErrorIs(t, err, region.ErrNotCommitted)
		mustNotBe(t, err, region.ErrUnknownOutcome)
		sent, received, passedOn := c.counts[0].forwards.Load(), c.queues[1].server.Stats().Served, c.counts[1].forwards.Load()
		if sent == 0 || int64(received) > sent || passedOn != 0 {
			t.Errorf("node 0 sent %d, node 1 received %d and forwarded %d: it must forward none",
				sent, received, passedOn)
		}

		request := submitRequest{Proofs: c.proofs(1), Hops: hopsMax + 1}
		var response submitResponse
		if err := p2p.Call(t.Context(), c.Nodes[0].Host, c.Nodes[1].ID(), p2p.ProtocolSubmit, &request, &response); err != nil {
			t.Fatal(err)
		}
		if response.Failure == nil || response.Failure.Code != failTooLarge {
			t.Errorf("a submission after %d hops was answered %+v", request.Hops, response)
		}
	})
}

// Only forwarded proofs travel on the protocol, so a request without hops is refused even if a node sends it.
func TestARequestWithoutHopsIsRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCast(t, 3, 0, nil)
		c.lead(0)

		for _, parts := range [][]requestPart{nil, {{Proofs: 2}}} {
			request := &submitRequest{Proofs: c.proofs(2), Parts: parts}
			if f := failureOf(t, c, request); f == nil || f.Code != failTooLarge {
				t.Errorf("with the parts %v, the failure is %+v, want %s", parts, f, failTooLarge)
			}
		}
		if got := len(c.regions[0].calls()); got != 0 {
			t.Errorf("the leader proposed %d times, want never", got)
		}
	})
}

// connectOnly disconnects a node from all others but one.
func (c *cast) connectOnly(t *testing.T, node, to int) {
	t.Helper()
	host := c.Nodes[node].Host
	for _, p := range host.Network().Peers() {
		if err := host.Network().ClosePeer(p); err != nil {
			t.Fatal(err)
		}
	}
	if err := host.Connect(t.Context(), peer.AddrInfo{ID: c.Nodes[to].ID()}); err != nil {
		t.Fatal(err)
	}
}

// A voter relays a few proofs for a node without Raft. If there are many, it names the leader, which the node then
// remembers.
func TestSubmitFromMember(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for own := range 5 {
			c := newCast(t, 5, 1, func(cfg *Config) {
				cfg.retryBase = time.Minute
				cfg.retryMax = time.Minute
				cfg.retryTimeout = 30 * time.Second
			})

			c.lead(4)
			host, member := c.Nodes[5].Host, c.queues[5]
			c.connectOnly(t, 5, own)
			submit := func(proofs, calls, connections int) {
				t.Helper()
				before := c.counts[5].forwards.Load()
				outcomes, err := member.Submit(t.Context(), c.proofs(proofs))
				if err != nil || len(outcomes) != proofs || outcomes[0].Reject != nil {
					t.Fatalf("%d outcomes of %d, %v", len(outcomes), proofs, err)
				}
				if n, to := c.counts[5].forwards.Load()-before, len(host.Network().Peers()); n != int64(calls) || to != connections {
					t.Errorf("%d proofs took %d calls, want %d, and it is connected to %d voters, want %d",
						proofs, n, calls, to, connections)
				}
			}

			submit(1, 1, 1)
			submit(relayedMax, 1, 1)
			if own == 4 {
				submit(relayedMax+1, 1, 1)
				continue
			}

			submit(relayedMax+1, 2, 2) // without a pause between the calls
			submit(1, 1, 2)
			if n := c.counts[own].forwards.Load(); n != 2 {
				t.Errorf("its voter passed on %d times, want 2", n)
			}
		}
	})
}

// If a voter hangs but keeps its connections, its members must ask another voter in time, and then prefer that one.
func TestSubmitFromMemberOfASilentVoter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCast(t, 5, 1, func(cfg *Config) { cfg.retryTimeout, cfg.attemptTimeout = 4*time.Second, 10*time.Second })
		c.lead(4)
		c.connectOnly(t, 5, 0)
		var asked atomic.Int32
		c.Nodes[0].Host.SetStreamHandler(p2p.ProtocolSubmit, func(lpnet.Stream) { asked.Add(1) })
		for range 8 {
			if _, err := c.queues[5].Submit(t.Context(), c.proofs(1)); err != nil {
				t.Fatal(err)
			}
		}

		if n := asked.Load(); n != 1 {
			t.Errorf("the silent voter was asked %d times, want once", n)
		}
	})
}

func TestSubmitFromMemberAfterAChangeOfLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCast(t, 3, 1, nil)
		c.lead(1)
		for range 2 {
			if _, err := c.queues[3].Submit(t.Context(), c.proofs(relayedMax+1)); err != nil {
				t.Fatal(err)
			}
		}

		c.lead(2)
		if _, err := c.queues[3].Submit(t.Context(), c.proofs(1)); err != nil {
			t.Fatalf("after a change of leader: %v", err)
		}
	})
}

// A hint must not be followed if it names a node that is not a voter.
func TestSubmitHintMustNameAVoter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCast(t, 3, 2, nil)
		for name, hint := range map[string]string{
			"a member": c.Nodes[4].ID().String(),
			"nobody":   "",
			"garbage":  "\x00\xff",
		} {
			if got := c.queues[3].leaderHint((&wireFailure{Code: failNotLeader, Leader: hint}).toError()); got != "" {
				t.Errorf("%s: hint %v was taken", name, got)
			}
		}

		if got := c.queues[3].leaderHint((&wireFailure{Code: failNotLeader, Leader: c.Nodes[1].ID().String()}).toError()); got != c.Nodes[1].ID() {
			t.Errorf("a voter named as the leader was not believed, but %v", got)
		}
	})
}

func TestSubmitTriesAgain(t *testing.T) {
	notLeader := fmt.Errorf("%w: %w", region.ErrNotCommitted, region.ErrNotLeader)
	for _, from := range []int{0, 1} {
		for name, first := range map[string]error{
			"not leader": notLeader, "unknown": region.ErrUnknownOutcome,
			"clock off": fmt.Errorf("%w: %w", region.ErrNotCommitted, region.ErrClockOff),
		} {
			t.Run(fmt.Sprintf("%s, node %d", name, from), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					c := newCast(t, 3, 0, nil)
					c.lead(0)
					c.regions[0].on(func(context.Context, int) error {
						c.lead(2)
						return first
					})
					raw := c.proofs(2)
					outcomes, err := c.queues[from].Submit(t.Context(), raw)
					if err != nil || len(outcomes) != 2 {
						t.Fatalf("%d outcomes, %v", len(outcomes), err)
					}

					again := c.regions[2].calls()
					if len(again) == 0 || !bytes.Equal(again[0][1].Canonical(), raw[1]) {
						t.Errorf("the second leader got %v, not the same bytes", again)
					}
				})
			})
		}
	}
}

func TestSubmitGivesUp(t *testing.T) {
	unavailable := fmt.Errorf("%w: %w", region.ErrNotCommitted, region.ErrNotBootstrapped)
	for name, test := range map[string]struct {
		propose func(ctx context.Context, call int) error
		want    error
		not     error
	}{
		"never leads": {
			func(context.Context, int) error { return unavailable }, region.ErrNotCommitted, region.ErrUnknownOutcome,
		},
		"always unknown": {
			func(context.Context, int) error { return region.ErrUnknownOutcome }, region.ErrUnknownOutcome,
			region.ErrNotCommitted,
		},
		"once unknown, then not": {func(_ context.Context, call int) error {
			if call == 1 {
				return region.ErrUnknownOutcome
			}
			return unavailable
		}, region.ErrUnknownOutcome, region.ErrNotCommitted},
	} {
		for _, from := range []int{0, 1} {
			t.Run(fmt.Sprintf("%s, node %d", name, from), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					c := newCast(t, 3, 0, func(cfg *Config) { cfg.retryTimeout = 150 * time.Millisecond })
					c.lead(0)
					c.regions[0].on(test.propose)
					began := time.Now()
					_, err := c.queues[from].Submit(t.Context(), c.proofs(1))
					check.ErrorIs(t, err, test.want)
					mustNotBe(t, err, test.not)
					if test.want == region.ErrUnknownOutcome { //nolint:errorlint // identifies the row of the table
						mustNotBe(t, err, region.ErrNotCommitted)
					}
					if took := time.Since(began); took > 2*time.Second {
						t.Errorf("gave up after %v", took)
					}
				})
			})
		}
	}
}

func TestSubmitWithoutLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCast(t, 3, 0, func(cfg *Config) { cfg.retryTimeout = 50 * time.Millisecond })
		_, err := c.queues[0].Submit(t.Context(), c.proofs(1))
		check.ErrorIs(t, err, region.ErrNotCommitted)
		if n := c.counts[0].forwards.Load(); n != 0 {
			t.Errorf("a voter asked others %d times instead of waiting for its own Raft", n)
		}
	})
}

func TestSubmitEndsWithItsContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCast(t, 1, 0, func(cfg *Config) { cfg.retryTimeout = time.Minute })
		ctx, cancel := context.WithTimeoutCause(t.Context(), 20*time.Millisecond, errors.New("the caller went away"))
		defer cancel()
		began := time.Now()
		_, err := c.queues[0].Submit(ctx, c.proofs(1))
		check.ErrorIs(t, err, region.ErrNotCommitted, context.Cause(ctx))
		if took := time.Since(began); took > 5*time.Second {
			t.Errorf("ended after %v", took)
		}
	})
}

// If a leader fails during a commit, the outcome is unknown. Submitting again to the next leader determines it.
func TestSubmitSurvivesLossOfLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCast(t, 3, 0, nil)
		c.lead(0)
		entered := make(chan struct{})
		c.regions[0].on(func(context.Context, int) error {
			close(entered)
			<-t.Context().Done()
			return region.ErrUnknownOutcome
		})

		done := make(chan error, 1)
		raw := c.proofs(1)
		go func() {
			_, err := c.queues[1].Submit(t.Context(), raw)
			done <- err
		}()
		<-entered
		c.lead(2)
		c.queues[0].Close()
		if err := c.Nodes[0].Host.Close(); err != nil {
			t.Fatal(err)
		}
		if err := <-done; err != nil {
			t.Fatal(err)
		}
		if len(c.regions[2].calls()) != 1 {
			t.Errorf("the new leader was not asked")
		}
	})
}

// A caller must leave a leader that does not answer as soon as Raft knows another leader or none.
func TestSubmitLeavesASilentLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, none := range []bool{false, true} {
			c := newCast(t, 3, 0, func(cfg *Config) { cfg.attemptTimeout, cfg.retryTimeout = time.Minute, time.Minute })
			c.lead(0)
			entered := make(chan struct{})
			c.regions[0].on(func(context.Context, int) error {
				close(entered)
				<-t.Context().Done()
				return region.ErrUnknownOutcome
			})

			start, done := time.Now(), make(chan error, 1)
			go func() {
				_, err := c.queues[1].Submit(t.Context(), c.proofs(1))
				done <- err
			}()
			<-entered
			if none {
				c.regions[1].knows.Store(new(raft.ServerID))
				check.Eventually(t, 10*time.Second, "end of the call", func() bool {
					return c.counts[1].ended.Load() > 0
				})
			}

			c.lead(2)
			c.regions[1].knows.Store(nil)
			if err := <-done; err != nil {
				t.Fatal(err)
			}
			if took := time.Since(start); took > 10*time.Second {
				t.Errorf("the silent leader was waited for %v", took)
			}
		}
	})
}

func TestSubmitOverload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for try := range 4 {
			from, lowDisk := try%2, try >= 2
			c := newCast(t, 3, 0, nil)
			c.lead(0)
			answer := &region.OverloadedError{RetryAfter: 1234 * time.Millisecond}
			if lowDisk {
				answer.Cause = fmt.Errorf("%w: 7 MiB free", region.ErrDiskLow)
			}

			c.regions[0].on(func(context.Context, int) error { return answer })
			_, err := c.queues[from].Submit(t.Context(), c.proofs(1))
			check.ErrorIs(t, err, region.ErrOverloaded)
			var over *region.OverloadedError
			if !errors.As(err, &over) || over.RetryAfter != 1234*time.Millisecond || errors.Is(err, region.ErrDiskLow) != lowDisk {
				t.Errorf("node %d: %v does not say when to come back, or why", from, err)
			}
			if lowDisk && !strings.Contains(over.Reason(), "7 MiB free") {
				t.Errorf("node %d: the reason is %q", from, over.Reason())
			}
			if n := len(c.regions[0].calls()); n != 1 {
				t.Errorf("node %d: an overloaded leader was asked %d times", from, n)
			}
		}
	})
}

func TestSubmitLimits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCast(t, 3, 0, func(cfg *Config) { cfg.attemptTimeout = time.Minute })
		c.lead(0)
		full := c.proofs(ProofsMax)
		for _, from := range []int{0, 1} {
			outcomes, err := c.queues[from].Submit(t.Context(), full)
			if err != nil || len(outcomes) != ProofsMax {
				t.Fatalf("node %d: %d outcomes, %v", from, len(outcomes), err)
			}

			_, err = c.queues[from].Submit(t.Context(), append(slices.Clone(full), full[0]))
			check.ErrorIs(t, err, ErrTooLarge)
			big := make([][]byte, 8)
			for i := range big {
				big[i] = bytes.Repeat([]byte(" "), 1<<20)
			}

			if outcomes, err := c.queues[from].Submit(t.Context(), big); err != nil || outcomes[0].Reject == nil {
				t.Fatalf("node %d: %d bytes of nothing: %v, %v", from, BytesMax, outcomes, err)
			}

			big[0] = append(big[0], ' ')
			_, err = c.queues[from].Submit(t.Context(), big)
			check.ErrorIs(t, err, ErrTooLarge)
			if outcomes, err := c.queues[from].Submit(t.Context(), nil); err != nil || len(outcomes) != 0 {
				t.Errorf("nothing gave %v, %v", outcomes, err)
			}
		}

		// The limits must also hold for a peer that ignores them.
		for name, proofs := range map[string][][]byte{"none": nil, "too many": append(slices.Clone(full), full[0])} {
			f := failureOf(t, c, &submitRequest{Proofs: proofs, Hops: 1})
			if f == nil || f.Code != failTooLarge {
				t.Errorf("%s: answered %+v", name, f)
			}
		}
	})
}

func failureOf(t *testing.T, c *cast, request *submitRequest) *wireFailure {
	t.Helper()
	var response submitResponse
	if err := p2p.CallLimit(t.Context(), c.Nodes[1].Host, c.Nodes[0].ID(), p2p.ProtocolSubmit, submitResponseBytesMax, request, &response); err != nil {
		t.Fatal(err)
	}
	return response.Failure
}

// If a leader sends an invalid answer, the outcome is unknown, because the leader may have committed the proofs.
func TestSubmitNonsenseFromLeader(t *testing.T) {
	receipt := wireOutcome{Receipt: &fsm.Receipt{}}
	for name, r := range map[string]*submitResponse{
		"nothing":     {},
		"too few":     {Outcomes: []wireOutcome{receipt}},
		"neither":     {Outcomes: []wireOutcome{receipt, {}}},
		"both":        {Outcomes: []wireOutcome{receipt, {RejectCode: 1, Receipt: &fsm.Receipt{}}}},
		"unknown why": {Failure: &wireFailure{Code: "whatever"}},
	} {
		if _, err := r.decodeOutcomes(2); !errors.Is(err, region.ErrUnknownOutcome) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// A client that sends bad signatures is refused on every node. The node that forwards its proofs and that node's other
// clients are not.
func TestSubmitBadSignaturesAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, from := range []int{0, 1} {
			c := newCast(t, 3, 0, nil)
			c.lead(0)
			bad := c.proofs(badSignaturesBurst)
			for i := range bad {
				bad[i] = forged(bad[i])
			}

			evil, good := WithSource(t.Context(), "198.51.100.1"), WithSource(t.Context(), "192.0.2.1")
			for range 2 {
				if _, err := c.queues[from].Submit(evil, bad); err != nil {
					t.Fatal(err)
				}
			}

			_, err := c.queues[from].Submit(evil, c.proofs(1))
			var over *region.OverloadedError
			if !errors.As(err, &over) || over.RetryAfter <= 0 || over.RetryAfter > badSignaturesBurst/badSignaturesPerSec*time.Second {
				t.Fatalf("node %d: after %d bad signatures: %v", from, 2*len(bad), err)
			}

			for _, ctx := range []context.Context{good, t.Context()} {
				if outcomes, err := c.queues[from].Submit(ctx, c.proofs(1)); err != nil || outcomes[0].Reject != nil {
					t.Fatalf("node %d: another client: %v, %v", from, outcomes, err)
				}
			}
		}
	})
}

func TestSubmitCloseEndsEverything(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCast(t, 1, 0, func(cfg *Config) { cfg.attemptTimeout, cfg.retryTimeout = time.Minute, time.Minute })
		c.lead(0)
		c.regions[0].on(func(context.Context, int) error {
			<-t.Context().Done()
			return region.ErrUnknownOutcome
		})
		done := make(chan error, 3) // so few proofs do not wait for each other
		for range cap(done) {
			raw := c.proofs(1)
			go func() {
				_, err := c.queues[0].Submit(context.WithoutCancel(t.Context()), raw)
				done <- err
			}()
		}
		check.Eventually(t, 5*time.Second, "all submissions to be in log entries", func() bool {
			q := c.queues[0]
			q.mu.Lock()
			defer q.mu.Unlock()
			return q.admittedProofs == cap(done) && q.inFlightEntries > 0 && q.unverifiedProofs == 0 && q.busyWorkers == 0 && len(q.readyToPropose) == 0
		})

		if err := c.queues[0].Close(); err != nil {
			t.Fatal(err)
		}

		for range cap(done) {
			check.ErrorIs(t, <-done, region.ErrUnknownOutcome, region.ErrClosed)
		}

		if n := c.queues[0].admittedProofs; n != 0 {
			t.Errorf("%d proofs are still on their way", n)
		}

		_, err := c.queues[0].Submit(t.Context(), c.proofs(1))
		check.ErrorIs(t, err, region.ErrClosed, region.ErrNotCommitted)
	})
}

// Only nodes of the region may submit over a stream.
func TestSubmitRefusesStrangers(t *testing.T) {
	check.E2E(t)

	c := castOn(t, testhosts.New(t, 1, 1), nil)
	c.lead(0)
	peers := p2p.NewRaftPeers(c.VoterIDs(), nil)
	c.Nodes[0].Raft.Store(&peers) // the member has lost its access
	var response submitResponse
	err := p2p.Call(t.Context(), c.Nodes[1].Host, c.Nodes[0].ID(), p2p.ProtocolSubmit, &submitRequest{Proofs: c.proofs(1)}, &response)
	check.ErrorIs(t, err, p2p.ErrCallRefused)
}

var _ Region = (*region.Region)(nil)

// Calls that hang on one voter must not block calls to another one.
func TestManySubmitFromAMemberOfASilentVoter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCast(t, 5, 1, func(cfg *Config) { cfg.retryTimeout, cfg.attemptTimeout = 5*time.Second, 10*time.Second }) // same as the defaults
		c.lead(4)
		c.connectOnly(t, 5, 0)
		c.Nodes[0].Host.SetStreamHandler(p2p.ProtocolSubmit, func(lpnet.Stream) {})
		var wg sync.WaitGroup
		var failed atomic.Int32
		began := time.Now()
		for _, proof := range c.proofs(16) {
			wg.Go(func() {
				if _, err := c.queues[5].Submit(t.Context(), [][]byte{proof}); err != nil && failed.Add(1) == 1 {
					t.Errorf("after %v: %v", time.Since(began).Round(time.Millisecond), err)
				}
			})
		}

		wg.Wait()
	})
}
