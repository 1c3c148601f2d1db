package members

import (
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/gossip"
	"github.com/bizra/bizra/test/kit/metricstest"
	"github.com/bizra/bizra/test/kit/testnet"
)

func TestService_MeasuresLatency(t *testing.T) {
	const metric = "bizra_gossip_latency_seconds"
	runFederation(t, 1, func(t *testing.T, _ *testnet.Net, nodes map[string][]*node) {
		leader := nodes["a"][0]
		voter := nodes["a"][1]
		replica := nodes["a"][3]
		for _, c := range []struct {
			at          *node
			from        string
			least, most time.Duration // of the average; 0: no samples
		}{
			{voter, "other_regions", testnet.Far, testnet.Far + 5*testnet.Near},
			{replica, "own_region", testnet.Near, 5 * testnet.Near},
			{leader, "own_region", 0, 0},
		} {
			count, sum := metricstest.Samples(t, c.at.metrics, metric, c.from)
			if average := time.Duration(sum / max(count, 1) * float64(time.Second)).Round(time.Microsecond); average < c.least || average > c.most || (count == 0) != (c.most == 0) {
				t.Errorf("node %d, from %s: %v samples with the average %v, want %v to %v",
					c.at.Index, c.from, count, average, c.least, c.most)
			}
		}

		leader.service.observeLatency(leader.service.rosterLatency, &digest{Seq: uint64(time.Now().Add(time.Minute).UnixMilli())}, time.Now())
		if count, sum := metricstest.Samples(t, leader.metrics, metric, "own_region"); count != 1 || sum != 0 {
			t.Errorf("a sender whose clock is ahead gave %v samples with the sum %v s, want one of 0 s", count, sum)
		}
	})
}

func TestPeers_ExplainLowScore(t *testing.T) {
	runFederation(t, 0, func(t *testing.T, w *testnet.Net, nodes map[string][]*node) {
		watcher, bad := nodes["a"][0], nodes["a"][2]
		for i := range 5 { // a correct handler would never send this
			if err := bad.router.Publish(gossip.Topic{Kind: gossip.Members, Region: "a"}, []byte{wireVersion, byte(i)}); err != nil {
				t.Fatal(err)
			}
		}

		testnet.Advance(15 * time.Second)
		p := watcher.viewOf(t, bad.Host.ID())
		if p.Score >= 0 || !strings.Contains(strings.Join(p.Why, "; "), "invalid messages") {
			t.Errorf("a peer that sends invalid heartbeats is seen as %+v", p)
		}
	})
}
