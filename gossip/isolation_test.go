package gossip

import (
	"fmt"
	"testing"
	"time"

	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/testnet"
)

// exchangeDigests imitates digests and rosters for some time: every 30 seconds, each region's leader sends a message to
// the voters of other regions, and tells its own read replicas which regions it has heard from.
func (w *testFederation) exchangeDigests(d time.Duration) {
	for i := range int(d / (30 * time.Second)) {
		for region, nodes := range w.nodes {
			payload := fmt.Sprintf("ok:%s:%d at %v", region, i, time.Now())
			if err := nodes[0].router.Publish(Topic{Kind: Digests}, []byte(payload)); err != nil {
				w.t.Fatal(err)
			}
		}

		testnet.Advance(30 * time.Second)
		for _, nodes := range w.nodes {
			for _, heard := range nodes[0].router.LocalOnly().Regions {
				for _, n := range nodes {
					if !n.Voter && !heard.Heard.IsZero() {
						n.router.SeenRegion(heard.Region, heard.Heard)
					}
				}
			}
		}
	}
}

func TestLocalOnly_EntersAndLeaves(t *testing.T) {
	check.E2E(t)

	for name, hangUp := range map[string]bool{"connections end": true, "connections hang": false} {
		t.Run(name, func(t *testing.T) {
			runFederation(t, 3, 3, 2, func(t *testing.T, w *testFederation) {
				replica := w.nodes["a"][4]
				for _, n := range w.all() {
					n.start()
				}

				w.ConnectAll()
				testnet.Advance(5 * time.Second)
				isolated := func(region string) (count int) {
					for _, n := range w.nodes[region] {
						if n.router.LocalOnly().Local {
							count++
						}
					}
					return count
				}

				w.exchangeDigests(10 * time.Minute)
				if isolated("a")+isolated("b")+isolated("c") != 0 {
					t.Fatal("a node of a working federation is isolated")
				}

				w.SetPartitioned("a", true, hangUp)
				w.exchangeDigests(2 * time.Minute)
				linked := 0
				for _, n := range w.nodes["a"] {
					for _, r := range n.router.LocalOnly().Regions {
						linked += r.Connected
					}
				}

				if hangUp != (linked == 0) {
					t.Fatalf("%d links to other regions remain", linked)
				}
				if got := isolated("a"); hangUp && got != 5 || !hangUp && got != 2 {
					t.Errorf("%d nodes of the partitioned region are isolated after two minutes", got)
				}

				w.exchangeDigests(4 * time.Minute)
				if isolated("a") != 5 || isolated("b")+isolated("c") != 0 {
					t.Errorf("isolated: %d of a, %d of b and %d of c, want 5, 0 and 0",
						isolated("a"), isolated("b"), isolated("c"))
				}

				since := replica.router.LocalOnly().Since

				// The region itself continues.
				if err := w.nodes["a"][0].router.Announce(certificates, []byte("ok:a:meanwhile"), time.Now().Add(time.Hour)); err != nil {
					t.Fatal(err)
				}

				testnet.Advance(5 * time.Second)
				if replica.receivedCount("ok:a:meanwhile") != 1 || w.nodes["b"][0].receivedCount("ok:a:meanwhile") != 0 {
					t.Error("messages inside the partitioned region are not delivered, or leave it")
				}
				if now := replica.router.LocalOnly(); !now.Local || !now.Since.Equal(since) {
					t.Error("the read replica changed its mind while its region was cut off")
				}

				w.SetPartitioned("a", false, false)
				w.ConnectAll()
				w.exchangeDigests(2 * time.Minute)
				if n := isolated("a") + isolated("b") + isolated("c"); n != 0 {
					t.Errorf("%d nodes are still isolated", n)
				}
				if w.nodes["b"][4].receivedCount("ok:a:meanwhile") != 1 {
					t.Error("an announcement from the time of the partition was not delivered afterward")
				}
			})
		})
	}
}

func TestLocalOnly_NeverInSingleRegion(t *testing.T) {
	runFederation(t, 1, 3, 0, func(t *testing.T, w *testFederation) {
		n := w.nodes["a"][0]
		n.start()
		testnet.Advance(time.Hour)
		if n.router.LocalOnly().Local {
			t.Error("the only region of a federation is isolated")
		}
	})
}
