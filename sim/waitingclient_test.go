package sim

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"

	"github.com/bizra/bizra/consensus/attest"
	"github.com/bizra/bizra/consensus/region"
	"github.com/bizra/bizra/consensus/submit"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/node"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sim/internal/world"
	"github.com/bizra/bizra/test/kit/check"
)

// nearRegions places all nodes 1 ms apart.
func nearRegions(c *world.Config) {
	c.Latency = func(string, string) time.Duration { return time.Millisecond }
}

// smallNearRegions is like nearRegions, with one voter in each region in the first tier.
func smallNearRegions(c *world.Config) {
	nearRegions(c)
	fewerVotersInFirstTier(c)
}

// submitAndWait returns how long a client of a node waits for the certificate of a proof.
func (w *testbed) submitAndWait(t *testing.T, at *world.Node) time.Duration {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()

	began := time.Now()
	receipt, err := w.Submit(submit.WithWaitingClient(ctx), at)
	check.NoError(t, err)
	check.NoError(t, awaitCertificate(ctx, at.Running(), receipt.Index+1))
	return time.Since(began)
}

// longestWait returns the longest wait of some clients, one after the other.
func (w *testbed) longestWait(t *testing.T, at *world.Node, clients int) (longest time.Duration) {
	t.Helper()
	for range clients {
		longest = max(longest, w.submitAndWait(t, at))
	}
	return longest
}

func (w *testbed) followerOf(region string) *world.Node {
	leader := w.Leader(region)
	return slices.DeleteFunc(slices.Clone(w.Voters(region)), func(n *world.Node) bool { return n == leader })[0]
}

func countCheckpoints(t *testing.T, n *world.Node) (checkpoints int64) {
	t.Helper()
	check.NoError(t, n.Read(func(v *fsm.View) error {
		checkpoints = v.CheckpointCount()
		return nil
	}))
	return checkpoints
}

// warmUp waits until all nodes are connected, and the first agent of region a is registered.
func (w *testbed) warmUp(t *testing.T) {
	t.Helper()
	<-time.After(5 * time.Second)
	w.submitAndWait(t, w.Leader("a"))
	<-time.After(5 * time.Second)
}

func TestWaitingClient_TriggersCheckpointOnEveryNode(t *testing.T) {
	clients := check.ByTier(15, 50)
	var exchangeWrites, gossiped atomic.Int64
	configure := func(c *world.Config) {
		nearRegions(c)
		c.ReadReplicas = 2
		c.Tap = func(_, _ peer.ID, proto protocol.ID, _ []byte) {
			if proto == p2p.ProtocolAttest {
				exchangeWrites.Add(1)
			}
		}
		c.Configure = func(n *world.Node, cfg *node.Config) {
			audit := cfg.Hooks.Certificate
			cfg.Hooks.Certificate = func(cert attest.NewCertificate) {
				audit(cert)
				if n.Name() == "b-4" && cert.Origin == "a" {
					gossiped.Add(1)
				}
			}
		}
	}

	withTestbed(t, configure, func(t *testing.T, w *testbed) {
		w.warmUp(t)
		leader, replica := w.Leader("a"), w.ReadReplicas("a")[0]
		began := time.Now()
		gossiped.Store(0)

		if took := w.longestWait(t, leader, 2*clients); took > 20*time.Millisecond {
			t.Errorf("a client of the leader waited %v, want a few round trips", took)
		}
		if computed := countCheckpoints(t, replica); computed > countCheckpoints(t, leader)*3/4 {
			t.Errorf("a read replica computed %d of %d seals, want two of each frame interval", computed, countCheckpoints(t, leader))
		}
		if took := w.longestWait(t, w.followerOf("a"), clients); took > 30*time.Millisecond {
			t.Errorf("a client of a follower waited %v, want a few round trips", took)
		}
		if took := w.longestWait(t, replica, clients); took > 120*time.Millisecond {
			t.Errorf("a client of a read replica waited %v, want at most two frame intervals", took)
		}

		<-time.After(time.Second)
		if most := 5 + int64(time.Since(began).Seconds()*1.25); gossiped.Load() > most {
			t.Errorf("another region's read replica received %d certificates, want at most %d", gossiped.Load(), most)
		}
		w.awaitAttested(t, time.Millisecond, "a", leader.Running().RaftStatus().Entries-1)

		<-time.After(3 * time.Second) // the other regions acknowledge the last certificate
		applied := leader.Running().RaftStatus().AppliedIndex
		exchangeWrites.Store(0)
		<-time.After(time.Minute)
		if more := leader.Running().RaftStatus().AppliedIndex - applied; more > 0 || exchangeWrites.Load() > 0 {
			t.Errorf("an idle region added %d Raft entries and %d writes of exchanges", more, exchangeWrites.Load())
		}

		// The first checkpoint after a pause makes the leader ask whether the others have its certificate.
		for range 2 {
			exchangeWrites.Store(0)
			for range 30 {
				w.mustSubmit(t, "a", 1)
				<-time.After(100 * time.Millisecond)
			}
		}
		if exchangeWrites.Load() > 0 {
			t.Errorf("periodic checkpoints caused %d writes of exchanges, want none", exchangeWrites.Load())
		}
		w.sleepAndAudit(t, time.Second)
	})
}

func TestWaitingClient_IsServedByGossipAlone(t *testing.T) {
	withTestbed(t, smallNearRegions, func(t *testing.T, w *testbed) {
		w.warmUp(t)
		w.blockProtocol(p2p.ProtocolAttest)

		if took := w.longestWait(t, w.Leader("a"), 20); took < 500*time.Millisecond || took > 2*time.Second {
			t.Errorf("the longest wait was %v, want one or two turns of gossip", took)
		}
		w.Impair("blocked", nil)
	})
}

func TestWaitingClient_RespectsCheckpointGap(t *testing.T) {
	const gap = 100 * time.Millisecond
	duration := time.Duration(check.ByTier(3, 10)) * time.Second

	configure := func(c *world.Config) {
		nearRegions(c)
		c.Voters = 1
		c.Change = func(d *federation.Document) { d.Constitution.Limits.CheckpointGapMillis = gap.Milliseconds() }
	}
	withTestbed(t, configure, func(t *testing.T, w *testbed) {
		w.warmUp(t)
		leader := w.Leader("a")
		before := countCheckpoints(t, leader)

		for began := time.Now(); time.Since(began) < duration; <-time.After(gap / 4) {
			last := w.mustSubmit(t, "a", 1)
			_, err := leader.Running().RequestCertificate(last + 1)
			check.NoError(t, err)
		}

		if checkpoints, want := countCheckpoints(t, leader)-before, int64(duration/gap); checkpoints < want-2 || checkpoints > want+1 {
			t.Errorf("the region created %d checkpoints in %v, want %d", checkpoints, duration, want)
		}
	})
}

// Region d ignores the gap, and floods the others with requests that each need a signature check.
func TestByzantineOrigin_CannotDelayOtherRegions(t *testing.T) {
	const gap = 20 * time.Millisecond
	duration := time.Duration(check.ByTier(1, 3)) * time.Second

	var flooded, votes atomic.Int64
	configure := func(c *world.Config) {
		nearRegions(c)
		c.Voters = 1
		c.Change = func(d *federation.Document) { d.Constitution.Limits.CheckpointGapMillis = gap.Milliseconds() }
		c.RaftTimes = func(number int, raft *region.Config) {
			if number == 3 {
				raft.SealGap = func() time.Duration { return 0 }
				raft.SealInterval = time.Millisecond
			}
		}
		c.Configure = func(n *world.Node, cfg *node.Config) {
			if n.Region == "b" {
				countWorkForD(cfg, &flooded, &votes)
			}
		}
	}

	withTestbed(t, configure, func(t *testing.T, w *testbed) {
		w.warmUp(t)
		calm := w.longestWait(t, w.Leader("a"), 20)

		ctx, stop := context.WithTimeout(t.Context(), duration)
		defer stop()
		var flooding sync.WaitGroup
		defer flooding.Wait()
		for _, victim := range []string{"a", "b", "c"} {
			flooding.Go(func() { floodWithRequests(ctx, w.Leader("d"), w.Voters(victim)[0]) })
		}
		flooding.Go(func() { w.writeWithoutPause(ctx, "d") })

		votes.Store(0)
		var longest time.Duration
		for ctx.Err() == nil {
			longest = max(longest, w.submitAndWait(t, w.Leader("a")))
		}

		t.Logf("longest wait: %v, and %v before. b verified %d forgeries and voted %d times for d",
			longest, calm, flooded.Load(), votes.Load())
		if longest > calm+gap {
			t.Errorf("a client waited %v during the flood, and %v before it", longest, calm)
		}

		gaps := int64(duration / gap)
		const perSecond, burst = 2 * 4, attest.ExchangeMessagesMax * 4 // with four regions
		if got, most := flooded.Load(), 2*gaps+perSecond*int64(duration.Seconds())+burst; got < gaps/2 || got > most {
			t.Errorf("b verified %d forgeries in %d gaps, want at most %d", got, gaps, most)
		}

		// The flood can crowd out d's own real requests, so only gossip is certain to deliver a checkpoint of d.
		if votes.Load() == 0 {
			t.Error("b never voted for d")
		}
		if got := votes.Load(); got > gaps+attest.VoteBatchMax+1 {
			t.Errorf("b voted %d times for d, want up to once in each of %d gaps, and one burst", got, gaps)
		}
	})
}

func countWorkForD(cfg *node.Config, forgeries, votes *atomic.Int64) {
	open := cfg.Memo.OpenStatement
	cfg.Memo.OpenStatement = func(data []byte, doc *federation.Document) (*attest.Statement, error) {
		statement, err := open(data, doc)
		if err != nil {
			forgeries.Add(1)
		}
		return statement, err
	}

	audit := cfg.Hooks.Applied
	cfg.Hooks.Applied = func(res *fsm.Result) {
		audit(res)
		if res.Attested != nil && res.Attested.Origin == "d" {
			votes.Add(1)
		}
	}
}

func floodWithRequests(ctx context.Context, from, to *world.Node) {
	for i := 0; ctx.Err() == nil; i++ {
		request := &attest.Exchange{Version: 1, Region: from.Region, To: to.Region, Document: 1}
		for range attest.ExchangeMessagesMax {
			forgery := attest.Message{Kind: attest.KindCheckpoint, Document: 1, Payload: fmt.Append(nil, i)}
			request.Messages = append(request.Messages, forgery.Encode())
		}

		// A failure takes a round trip too. If all requests fail, the test finds no forgeries.
		_ = p2p.Call(ctx, from.Host, to.ID, p2p.ProtocolAttest, request, &attest.Exchange{})
	}
}

// writeWithoutPause commits a proof and requests a certificate every 2 ms, until ctx ends.
func (w *testbed) writeWithoutPause(ctx context.Context, region string) {
	agent := w.NewAgent("hasty")
	leader := w.Leader(region)
	for i := 0; ctx.Err() == nil; i++ {
		agent.NowMillis = w.WallMillis()
		data := map[string]any{"region": region, "session": fmt.Sprint("hasty-", i)}
		_, _ = leader.Submit(ctx, agent.Sign(action.SessionOpen, data, "").Canonical())
		_, _ = leader.Running().RequestCertificate(leader.Running().RaftStatus().Entries)
		<-time.After(2 * time.Millisecond)
	}
}

// With region d down, every certificate needs the origin a and the cosigner b. Their leaders lose power at each stage
// of a checkpoint, which takes about 110 ms.
func TestFailover_FinishesCheckpointInProgress(t *testing.T) {
	check.E2E(t)

	for _, victim := range []string{"a", "b"} {
		for _, millis := range []int{0, 1, 2, 3, 5, 30, 53, 55, 56, 57, 80, 107, 108, 109} {
			after := time.Duration(millis) * time.Millisecond
			t.Run(fmt.Sprint(victim, " after ", after), func(t *testing.T) {
				withTestbed(t, nil, func(t *testing.T, w *testbed) {
					w.warmUp(t)
					w.crashDuringCheckpoint(t, victim, after).checkWithin(t, time.Second)
				})
			})
		}
	}
}

// Either path alone finishes the checkpoint, but takes longer.
func TestFailover_FinishesCheckpointWithOnePath(t *testing.T) {
	check.E2E(t)

	for _, blocked := range []protocol.ID{p2p.ProtocolAttest, p2p.ProtocolGossip} {
		for _, victim := range []string{"a", "b"} {
			for _, millis := range []int{2, 55, 108, 850, 1620} {
				after := time.Duration(millis) * time.Millisecond
				t.Run(fmt.Sprint(victim, " after ", after, " without ", blocked), func(t *testing.T) {
					withTestbed(t, nil, func(t *testing.T, w *testbed) {
						w.warmUp(t)
						w.blockProtocol(blocked)
						defer w.Impair("blocked", nil)
						took := w.crashDuringCheckpoint(t, victim, after)

						// The retries of an exchange back off during the election, which a split vote prolongs. The
						// first one after it may go to the crashed voter, so the delay can double twice.
						took.checkWithin(t, max(4*time.Second, 3*took.election))
					})
				})
			}
		}
	}
}

// failoverTimes are the durations that follow the crash of a leader.
type failoverTimes struct {
	election time.Duration // from the crash to the next leader
	finished time.Duration // from then to the certificate that a client was waiting for
	next     time.Duration // the wait of the next client
}

func (f failoverTimes) checkWithin(t *testing.T, limit time.Duration) {
	t.Helper()
	t.Logf("the election took %v, the checkpoint %v more, and the next one %v", f.election, f.finished, f.next)

	if f.finished > limit {
		t.Errorf("the checkpoint took %v after the election, want %v at most", f.finished, limit)
	}
	if f.next > limit {
		t.Errorf("the next checkpoint took %v, want %v at most", f.next, limit)
	}
}

// crashDuringCheckpoint cuts the power of a region's leader some time after a client has begun to wait.
func (w *testbed) crashDuringCheckpoint(t *testing.T, victim string, after time.Duration) (took failoverTimes) {
	w.stopRegions(t, "d")
	w.longestWait(t, w.Leader("a"), 8) // uses up the budget of gossip

	leader := w.Leader("a")
	receipt, err := w.Submit(t.Context(), leader)
	check.NoError(t, err)
	_, err = leader.Running().RequestCertificate(receipt.Index + 1)
	check.NoError(t, err)
	<-time.After(after)

	// The partition hides the crash from all streams, as a power failure does.
	crashed := w.Leader(victim)
	w.Partition("power", func(from, to *world.Node) bool { return from == crashed || to == crashed })
	check.NoError(t, crashed.Crash())
	crashedAt := time.Now()
	w.waitFor(t, 10*time.Second, "a new leader", func() bool { return w.Leader(victim) != nil })
	took.election = time.Since(crashedAt)

	elected := time.Now()
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	check.NoError(t, awaitCertificate(ctx, w.Leader("a").Running(), receipt.Index+1))
	took.finished = time.Since(elected)

	took.next = w.submitAndWait(t, w.Leader("a"))
	return took
}

// With so many regions, a leader is connected only to the first leader of each other one.
func TestWaitingClient_FindsLeadersInLargeFederation(t *testing.T) {
	check.E2E(t)

	withTestbed(t, func(c *world.Config) { c.Regions = 18 }, func(t *testing.T, w *testbed) {
		w.warmUp(t)
		for _, region := range w.Regions() {
			leader := w.Leader(region)
			check.NoError(t, leader.Stop())
			w.waitFor(t, 10*time.Second, "a new leader", func() bool { return w.Leader(region) != nil })
			check.NoError(t, leader.Start(t.Context()))
		}
		<-time.After(10 * time.Second)

		w.longestWait(t, w.Leader("a"), 15)
		if took := w.longestWait(t, w.Leader("a"), 15); took > 4*world.LatencyFar {
			t.Errorf("a client waited %v, want about one round trip", took)
		}
	})
}
