package attester

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/p2p/net/swarm"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/bizra/bizra/consensus/attest"
	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/testhosts"
	"github.com/bizra/bizra/test/kit/testnet"
)

// TestExchange_CertifiesWithoutGossip: if all gossip is lost, streams deliver everything.
func TestExchange_CertifiesWithoutGossip(t *testing.T) {
	runFederation(t, 4, false, func(t *testing.T, f *testFederation) {
		for _, name := range []string{"a", "c"} {
			f.regions[name].appendAndSeal()
		}
		took := f.waitUntil(time.Minute, "certificates of a and c", func() bool {
			return f.regions["a"].isCertified(1) && f.regions["c"].isCertified(1)
		})
		t.Logf("after %v, %v exchanges", took, f.exchangeCount("succeeded"))
		if f.exchangeCount("succeeded") == 0 || f.exchangeCount("served") == 0 {
			t.Error("there were no exchanges")
		}
	})
}

// sortedVoters returns a region's voters in the order in which other regions try them.
func (z *testRegion) sortedVoters() []*voter {
	return slices.SortedFunc(slices.Values(z.voters), func(x, y *voter) int {
		return cmp.Compare(x.node.Host.ID(), y.node.Host.ID())
	})
}

// certifyForClient returns how long a waiting client of a region takes to have a new entry certified.
func (z *testRegion) certifyForClient() time.Duration {
	z.appendAndSeal()
	leader := z.leader
	leader.driver.Awaited(leader.state.Size())

	return z.federation.waitUntil(time.Minute, "a certificate", func() bool {
		return leader.driver.Status().Size == leader.state.Size()
	})
}

func TestExchange_FollowsRedirectAndRemembersLeader(t *testing.T) {
	runFederation(t, 2, false, func(t *testing.T, f *testFederation) {
		b := f.regions["b"]
		b.setLeader(b.sortedVoters()[2])
		testnet.Advance(time.Second)

		// Only the first checkpoint goes to a follower too.
		for _, want := range []float64{2, 3, 4} {
			if took := f.regions["a"].certifyForClient(); took > 500*time.Millisecond {
				t.Errorf("the client waited %v, want no retry", took)
			}
			if got := f.exchangeCount("succeeded"); got != want {
				t.Errorf("region a has sent %v requests, want %v", got, want)
			}
		}
	})
}

func TestExchange_ReachesLeaderDespiteStoppedVoter(t *testing.T) {
	runFederation(t, 2, false, func(t *testing.T, f *testFederation) {
		b := f.regions["b"]
		b.setLeader(b.sortedVoters()[2])
		b.sortedVoters()[0].stop()

		if took := f.regions["a"].certifyForClient(); took > 2*time.Second {
			t.Errorf("the client waited %v, want one retry", took)
		}
		if f.exchangeCount("failed") == 0 {
			t.Error("the stopped voter got no request")
		}
	})
}

// The former leader of b is cut off from its own region, but region a still reaches it.
func TestExchange_LeavesVoterThatKnowsNoLeader(t *testing.T) {
	runFederation(t, 2, false, func(t *testing.T, f *testFederation) {
		b := f.regions["b"]
		b.setLeader(b.sortedVoters()[1])

		former := b.sortedVoters()[0]
		former.stop()
		cfg := former.config()
		cfg.Metrics = prometheus.NewRegistry()
		cfg.Leader = func() peer.ID { return "" }
		driver := check.Must(New(cfg))
		defer driver.Close()

		if took := f.regions["a"].certifyForClient(); took > 2*time.Second {
			t.Errorf("the client waited %v, want one retry", took)
		}
	})
}

// A voter without power resets no stream.
func TestExchange_LeavesSilentVoterBeforeTimeout(t *testing.T) {
	runFederation(t, 2, false, func(t *testing.T, f *testFederation) {
		b := f.regions["b"]
		b.setLeader(b.sortedVoters()[2])
		silent := b.sortedVoters()[0]
		silent.stop()
		silent.node.Host.SetStreamHandler(p2p.ProtocolAttest, func(network.Stream) {})

		if took := f.regions["a"].certifyForClient(); took > 2*time.Second {
			t.Errorf("the client waited %v, want one retry", took)
		}
	})
}

// libp2p remembers failed dials for minutes after a voter is back. Only real hosts have that backoff.
func TestExchange_IgnoresDialBackoff(t *testing.T) {
	check.E2E(t)

	nodes := testhosts.New(t, 1, 1).Nodes
	from, to := nodes[0].Host, nodes[1].Host
	for range 20 { // reaches libp2p's maximum of five minutes
		from.Network().(*swarm.Swarm).Backoff().AddBackoff(to.ID(), to.Addrs()[0])
	}

	// The request fails in any case, because that host serves no exchanges.
	driver := &Driver{ctx: t.Context(), cfg: Config{Host: from}}
	_, err := driver.sendRequest(to.ID(), &attest.Exchange{})
	if errors.Is(err, swarm.ErrDialBackoff) {
		t.Errorf("the request ended with %q, want a new dial", err)
	}
}

// A region that is not needed for the quorum must still get the latest checkpoint once it has responded.
func TestExchange_QueuesLatestCheckpointBehindRunningOne(t *testing.T) {
	runFederation(t, 4, false, func(t *testing.T, f *testFederation) {
		a, slow := f.regions["a"], f.regions["d"].leader
		slow.stop()
		release := make(chan struct{})
		slow.beforePropose = func() { <-release }
		slow.start()

		for range 3 {
			a.certifyForClient()
		}
		f.regions["c"].setLeader(nil)
		time.AfterFunc(10*time.Millisecond, func() { close(release) })

		if took := a.certifyForClient(); took > 500*time.Millisecond {
			t.Errorf("the client waited %v for the slow region, want no retry", took)
		}
	})
}

func TestExchange_LaterRequestReplacesHeldOne(t *testing.T) {
	runFederation(t, 4, false, func(t *testing.T, f *testFederation) {
		from, to := f.regions["b"].leader, f.regions["a"].leader
		unreachable := &checkpoint.Checkpoint{
			OriginLine: f.net.Fed.Document.OriginLine("b"), Size: 100, Document: 1, DocumentDigest: f.net.Fed.Document.Digest(),
		}
		note := check.Must(checkpoint.Sign(unreachable, f.net.Fed.LogKeys["b"]))
		message := attest.Message{Kind: attest.KindCheckpoint, Document: 1, Payload: note}
		request := &attest.Exchange{Version: 1, Region: "b", To: "a", Document: 1, Messages: [][]byte{message.Encode()}}

		errs := make(chan error, 2)
		for range 2 {
			go func() { errs <- from.call(to, request) }()
			testnet.Advance(100 * time.Millisecond)
		}

		if err := <-errs; !errors.Is(err, p2p.ErrBusy) {
			t.Errorf("the first request ended with %v, want %v", err, p2p.ErrBusy)
		}
		if err := <-errs; err == nil || errors.Is(err, p2p.ErrBusy) {
			t.Errorf("the second request ended with %v, want a timeout", err)
		}
	})
}

func TestExchange_LimitsSignaturesOfEachRegion(t *testing.T) {
	runFederation(t, 4, true, func(t *testing.T, f *testFederation) {
		victim := f.regions["a"].leader
		forgeries := slices.Repeat([][]byte{certificateMessage([]byte("forged"))}, attest.ExchangeMessagesMax)
		flood := &attest.Exchange{Version: 1, Region: "b", To: "a", Document: 1, Messages: forgeries}

		// The voters of a region share its budget.
		var flooding sync.WaitGroup
		for _, from := range f.regions["b"].voters {
			flooding.Go(func() {
				for began := time.Now(); time.Since(began) < 2*time.Second; {
					_ = from.call(victim, flood) // the count below shows if they fail
				}
			})
		}
		defer flooding.Wait()
		testnet.Advance(time.Second)

		// Two signatures in each gap of 5 ms, at four for each certificate, and the burst.
		if got := victim.driver.Status().Counts.Invalid; got < 90 || got > 110 {
			t.Errorf("%d forged certificates were verified in a second, want about 100", got)
		}

		began := time.Now()
		request := &attest.Exchange{Version: 1, Region: "c", To: "a", Document: 1, Messages: forgeries}
		check.NoError(t, f.regions["c"].leader.call(victim, request))
		if took := time.Since(began); took > 110*time.Millisecond {
			t.Errorf("a request of another region took %v, want one round trip", took)
		}
	})
}

// call sends a request to another voter, and discards the response.
func (v *voter) call(to *voter, request *attest.Exchange) error {
	return p2p.Call(context.Background(), v.node.Host, to.node.Host.ID(), p2p.ProtocolAttest, request, &attest.Exchange{})
}

// TestExchange_RotatesAmongVoters: if the first voter of a region is down and it has no leader, another voter is asked.
func TestExchange_RotatesAmongVoters(t *testing.T) {
	runFederation(t, 4, false, func(t *testing.T, f *testFederation) {
		for _, name := range []string{"b", "c", "d"} {
			z := f.regions[name]
			z.setLeader(nil)
			z.sortedVoters()[0].stop()
		}
		f.regions["a"].appendAndSeal()
		f.waitUntil(2*time.Minute, "answers", func() bool { return f.exchangeCount("succeeded") >= 3 })
		if f.exchangeCount("failed") == 0 {
			t.Error("nobody was asked who is down")
		}
	})
}

// TestExchange_RejectsInvalidAndExcessRequests: a node rejects exchanges from its own region, in the name of another
// region, of another version, or beyond the limits.
func TestExchange_RejectsInvalidAndExcessRequests(t *testing.T) {
	runFederation(t, 4, true, func(t *testing.T, f *testFederation) {
		a, b := f.regions["a"].voters, f.regions["b"].voters
		call := (*voter).call
		valid := &attest.Exchange{Version: 1, Region: "b", To: "a", Document: 1}
		if err := call(b[0], a[0], valid); err != nil {
			t.Fatal(err)
		}

		f.net.Connect(a[1].node, a[0].node)
		if err := call(a[1], a[0], valid); err == nil {
			t.Error("a voter of the own region was answered")
		}
		if n := a[0].driver.server.Stats().Refused; n != 1 {
			t.Errorf("%d streams were refused, want 1", n)
		}

		var remoteErr *p2p.RemoteError
		for name, x := range map[string]*attest.Exchange{
			"another version": {Version: 2, Region: "b", To: "a"},
			"another region":  {Version: 1, Region: "c", To: "a"},
			"for a region that lists this voter as its own": {Version: 1, Region: "b", To: "d"},
			"too many": {Version: 1, Region: "b", To: "a", Messages: make([][]byte, attest.ExchangeMessagesMax+1)},
		} {
			if err := call(b[0], a[0], x); !errors.As(err, &remoteErr) {
				t.Errorf("%s: %v", name, err)
			}
		}

		var calls sync.WaitGroup
		for range perPeerBurst + 4 {
			calls.Go(func() { _ = call(b[0], a[0], valid) })
		}

		calls.Wait()
		if n := a[0].driver.server.Stats().Busy; n == 0 {
			t.Error("a peer may open as many exchanges as it likes")
		}
	})
}

// Region d delays its responses, and names another voter as its leader each time.
func TestExchange_DoesNotPileUp(t *testing.T) {
	runFederation(t, 4, false, func(t *testing.T, f *testFederation) {
		var open, most, served atomic.Int64
		var servers []*p2p.Server
		voters := f.regions["d"].voters
		for i, v := range voters {
			v.stop()
			handle := func(ctx context.Context, _ peer.ID, _ *attest.Exchange) (*attest.Exchange, error) {
				most.Store(max(most.Load(), open.Add(1)))
				defer open.Add(-1)

				delay := time.Duration(served.Add(1)%5) * time.Second
				leader := voters[(i+1)%len(voters)].node.Host.ID()
				return &attest.Exchange{Version: 1, Region: "d", Leader: []byte(leader)}, periodic.Sleep(ctx, delay)
			}
			servers = append(servers, p2p.Serve(v.node.Host, v.node.Access, p2p.ProtocolAttest, p2p.Limits{}, handle))
		}

		for began := time.Now(); time.Since(began) < 30*time.Second; {
			f.regions["a"].certifyForClient()
		}

		for _, server := range servers {
			check.NoError(t, server.Close())
		}

		// The two followers of region a add their retries.
		if limit := int64(exchangeTimeout/exchangePatience) + 2; most.Load() < 2 || most.Load() > limit {
			t.Errorf("region a had up to %d exchanges with d at once, want 2 to %d", most.Load(), limit)
		}
	})
}

// A voter of region d responds in the name of region c. Region a must not take that for c's response.
func TestExchange_RejectsResponseThatClaimsAnotherRegion(t *testing.T) {
	runFederation(t, 4, false, func(t *testing.T, f *testFederation) {
		sender := f.regions["a"].voters[0]
		liar := f.regions["d"].voters[0]
		liar.stop()

		// The liar claims the region that the request's document version selects.
		claims := map[int64]string{1: "d", 2: "c"}
		handle := func(_ context.Context, _ peer.ID, request *attest.Exchange) (*attest.Exchange, error) {
			return &attest.Exchange{Version: 1, Region: claims[request.Document]}, nil
		}
		server := p2p.Serve(liar.node.Host, liar.node.Access, p2p.ProtocolAttest, p2p.Limits{}, handle)
		defer server.Close()

		send := func(document int64) error {
			request := &attest.Exchange{Version: 1, Region: "a", To: "d", Document: document}
			_, err := sender.driver.sendRequest(liar.node.Host.ID(), request)
			return err
		}
		check.NoError(t, send(1))
		check.Equal(t, fmt.Sprint(send(2)), `the voter claims to belong to region "c"`)
	})
}
