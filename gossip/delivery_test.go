package gossip

import (
	"fmt"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/bizra/bizra/test/kit/testnet"
)

func TestDelivery_RecoversFromFullQueue(t *testing.T) {
	runFederation(t, 2, 3, 0, func(t *testing.T, w *testFederation) {
		slow := w.nodes["a"][1]
		blocked, registry := make(chan struct{}), prometheus.NewRegistry()
		for _, n := range w.all() {
			if n != slow {
				n.start()
			}
		}

		r, err := New(slow.Host, slow.Access, Config{
			Federation: "test",
			Regions:    2,
			Voter:      true,
			Logger:     testnet.DiscardLogger(),
			Metrics:    registry,
		})
		if err != nil {
			t.Fatal(err)
		}

		r.deliveries.max = 2
		slow.router = r
		r.Handle(Certificates, Handler{Validate: slow.validate, Deliver: func(m Message) { <-blocked; slow.recordDelivery(m) }})
		r.Start()
		w.ConnectAll()
		testnet.Advance(5 * time.Second)
		author := w.nodes["a"][0].router
		for i := range 6 {
			if err := author.Announce(certificates, fmt.Appendf(nil, "ok:a:%d", i), time.Now().Add(time.Hour)); err != nil {
				t.Fatal(err)
			}
			testnet.Advance(10 * time.Millisecond)
		}

		testnet.Advance(time.Second)
		if got := sumMetric(t, registry, "bizra_gossip_dropped_total", "deliver_queue"); got != 3 {
			t.Errorf("%v messages were dropped, want all but the one being delivered and two in the queue", got)
		}

		close(blocked)
		author.lossEvents.Add(1) // as when a peer subscribes
		testnet.Advance(10 * time.Second)
		for i := range 6 {
			if got := slow.receivedCount(fmt.Sprintf("ok:a:%d", i)); got != 1 {
				t.Errorf("message %d was delivered %d times", i, got)
			}
		}
	})
}
