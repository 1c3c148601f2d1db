package gossip

import (
	"fmt"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/testnet"
)

// maxCopiesFrom returns the most copies of a payload that a node has sent over any one link.
func (w *testFederation) maxCopiesFrom(n *node, payload string) (times int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for l, byPayload := range w.copies {
		if l.from == n.Host.ID() {
			times = max(times, byPayload[payload])
		}
	}
	return times
}

func TestAnnounce_ReachesLatePeers(t *testing.T) {
	check.E2E(t)

	runFederation(t, 2, 3, 0, func(t *testing.T, w *testFederation) {
		registry := prometheus.NewRegistry()
		for _, n := range w.all() {
			if n != w.nodes["a"][0] {
				n.start()
			}
		}

		author := w.nodes["a"][0]
		author.start(func(c *Config) { c.Metrics = registry })
		const once, again = "ok:a:published once", "ok:a:announced"
		if err := author.router.Publish(certificates, []byte(once)); err != nil {
			t.Errorf("publishing without subscribers: %v, want nil", err)
		}
		if err := author.router.Announce(certificates, []byte(again), time.Now().Add(time.Hour)); err != nil {
			t.Error(err)
		}
		if got := sumMetric(t, registry, "bizra_gossip_published_without_peers_total", "certificates"); got != 2 {
			t.Errorf("%v messages were counted as published to nobody, want 2", got)
		}

		testnet.Advance(10 * time.Minute) // GossipSub itself has forgotten them
		w.ConnectAll()
		testnet.Advance(10 * time.Second)
		for _, n := range w.all() {
			if n == author {
				continue
			}
			if n.receivedCount(once) != 0 {
				t.Error("a message that was published once arrived late: the test shows nothing")
			}
			if got := n.receivedCount(again); got != 1 {
				t.Errorf("a node of %s received the announcement %d times", n.Region, got)
			}
		}

		before := w.maxCopiesFrom(author, again)
		testnet.Advance(30 * time.Minute)
		if after := w.maxCopiesFrom(author, again); before == 0 || after > before+1 {
			t.Errorf("it was sent %d times over one link and later %d times, although no peer subscribed",
				before, after)
		}
		if got := sumMetric(t, registry, "bizra_gossip_outbox_entries", ""); got != 1 {
			t.Errorf("%v entries in the outbox, want 1", got)
		}

		testnet.Advance(time.Hour)
		if got := sumMetric(t, registry, "bizra_gossip_outbox_entries", ""); got != 0 {
			t.Errorf("%v expired entries in the outbox", got)
		}
	})
}

// A node that has the message ignores repetitions, does not relay them and does not hold them against the author.
func TestAnnounce_RetransmissionsAreHarmless(t *testing.T) {
	runFederation(t, 2, 3, 0, func(t *testing.T, w *testFederation) {
		w.startAll()
		author := w.nodes["a"][0]
		const payload, repetitions = "ok:a:x", 4
		if err := author.router.Announce(certificates, []byte(payload), time.Now().Add(time.Hour)); err != nil {
			t.Fatal(err)
		}

		for range repetitions {
			author.router.lossEvents.Add(1)
			testnet.Advance(10 * time.Second)
		}

		if times := w.maxCopiesFrom(author, payload); times != 1+repetitions {
			t.Errorf("it was published %d times, want %d", times, 1+repetitions)
		}

		for _, n := range w.all() {
			if n != author && n.receivedCount(payload) != 1 {
				t.Errorf("a node of %s received it %d times", n.Region, n.receivedCount(payload))
			}
			for _, m := range w.all() {
				if st := n.router.PeerStatus(m.Host.ID()); n != m && (len(st.Why) > 0 || st.Score < 0) {
					t.Errorf("an honest node is penalized for repetitions: %+v", st)
				}
			}
		}

		w.mu.Lock()
		defer w.mu.Unlock()

		for l, byPayload := range w.copies {
			if l.from != author.Host.ID() && byPayload[payload] > 1 {
				t.Errorf("another node relayed it %d times", byPayload[payload])
			}
		}
	})
}

func TestOutbox_IsBounded(t *testing.T) {
	box, until := outbox{}, time.Now().Add(time.Hour)
	for i := range outboxEntriesMax + 1 {
		box.add(&announcement{payload: fmt.Append(nil, i), expiry: until})
	}

	entries, _, evicted := box.size()
	if first := string(box.entries[0].payload); entries != outboxEntriesMax || evicted != 1 || first != "1" {
		t.Errorf("%d entries, %d evicted, the oldest is %q", entries, evicted, first)
	}

	longest := make([]byte, Patterns.rule().bytesMax)
	for range outboxEntriesMax {
		box.add(&announcement{payload: longest, expiry: until})
	}

	if entries, bytes, _ := box.size(); bytes > outboxBytesMax || entries != outboxBytesMax/len(longest) {
		t.Errorf("%d entries with %d bytes", entries, bytes)
	}

	box.removeExpired(until)
	if entries, bytes, _ := box.size(); entries != 0 || bytes != 0 {
		t.Errorf("%d entries with %d bytes have expired and are still there", entries, bytes)
	}
}
