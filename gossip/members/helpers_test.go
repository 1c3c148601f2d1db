package members

import (
	"fmt"
	"testing"
	"testing/synctest"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/bizra/bizra/gossip"
	"github.com/bizra/bizra/test/kit/testnet"
)

type node struct {
	*testnet.Node
	router  *gossip.Router
	service *Service
	metrics *prometheus.Registry
}

func (n *node) stop(t *testing.T) {
	t.Helper()
	if err := n.service.Close(); err != nil {
		t.Error(err)
	}
	if err := n.router.Close(); err != nil {
		t.Error(err)
	}
}

func (n *node) viewOf(t *testing.T, id peer.ID) Peer {
	t.Helper()
	for _, p := range n.service.Peers() {
		if p.ID == id.String() {
			return p
		}
	}
	return Peer{}
}

// runFederation runs a federation of two regions in virtual time. The first voter of each region leads it.
func runFederation(t *testing.T, replicas int, test func(t *testing.T, w *testnet.Net, nodes map[string][]*node)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		w := testnet.New(2, 3, replicas)
		defer w.Close()

		nodes := make(map[string][]*node)
		for region, list := range w.Nodes {
			for _, n := range list {
				nodes[region] = append(nodes[region], startNode(t, w, n))
			}
		}

		w.ConnectAll()
		testnet.Advance(3 * gossip.RosterInterval) // until there is a digest with all nodes, and a roster after it
		test(t, w, nodes)
		for _, list := range nodes {
			for _, n := range list {
				_ = n.service.Close()
				_ = n.router.Close()
			}
		}
	})
}

func startNode(t *testing.T, w *testnet.Net, n *testnet.Node, change ...func(*gossip.Config, *Config)) *node {
	t.Helper()
	x := &node{Node: n, metrics: prometheus.NewRegistry()}
	cfg := gossip.Config{Federation: w.Fed.Document.Name, Regions: 2, Voter: n.Voter, Logger: testnet.DiscardLogger()}
	own := Config{
		Federation: w.Fed.Document.Name,
		Regions:    2,
		Host:       n.Host,
		Access:     n.Access,
		Name:       fmt.Sprint(n.Region, n.Index),
		Version:    "v1",
		Entries:    func() uint64 { return 7 },
		Leading:    func() bool { return n.Index == 0 },
		Logger:     testnet.DiscardLogger(),
		Metrics:    x.metrics,
	}

	for _, c := range change {
		c(&cfg, &own)
	}

	var err error
	x.router, err = gossip.New(n.Host, n.Access, cfg)
	if err != nil {
		t.Fatal(err)
	}

	own.Gossip = x.router
	x.service, err = New(own)
	if err != nil {
		t.Fatal(err)
	}

	x.router.Start()
	x.service.Start()
	return x
}
