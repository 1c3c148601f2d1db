package members

import (
	"encoding/hex"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/bizra/bizra/gossip"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/federation"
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

// bubble runs a federation of two regions in virtual time. The first voter of each region leads it.
func bubble(t *testing.T, members int, test func(t *testing.T, w *testnet.Net, nodes map[string][]*node)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		w := testnet.New(2, 3, members)
		defer w.Close()

		nodes := make(map[string][]*node)
		for region, list := range w.Nodes {
			for _, n := range list {
				nodes[region] = append(nodes[region], start(t, w, n))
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

func start(t *testing.T, w *testnet.Net, n *testnet.Node, change ...func(*gossip.Config, *Config)) *node {
	t.Helper()
	x := &node{Node: n, metrics: prometheus.NewRegistry()}
	cfg := gossip.Config{Federation: w.Fed.Document.Name, Regions: 2, Voter: n.Voter, Logger: testnet.Quiet()}
	own := Config{
		Federation: w.Fed.Document.Name,
		Regions:    2,
		Host:       n.Host,
		Access:     n.Access,
		Name:       fmt.Sprint(n.Region, n.Index),
		Version:    "v1",
		Entries:    func() uint64 { return 7 },
		Leading:    func() bool { return n.Index == 0 },
		Logger:     testnet.Quiet(),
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

func (n *node) sees(t *testing.T, id peer.ID) Peer {
	t.Helper()
	for _, p := range n.service.Peers() {
		if p.ID == id.String() {
			return p
		}
	}
	return Peer{}
}

// In a large idle federation, digests are rare. One leader sends as many as 148 regions would.
func TestNodesOfALargeFederationAreNotIsolated(t *testing.T) {
	const regions = 149
	synctest.Test(t, func(t *testing.T) {
		w := testnet.New(2, 3, 2)
		defer w.Close()

		var nodes []*node
		for region, list := range w.Nodes {
			for _, n := range list {
				nodes = append(nodes, start(t, w, n, func(g *gossip.Config, c *Config) {
					g.Regions, c.Regions = regions, regions
					if region == "b" {
						c.digestInterval = gossip.DigestInterval(regions) / (regions - 1)
					}
				}))
			}
		}

		started := time.Now()
		w.ConnectAll()
		testnet.Advance(10 * time.Minute)
		for _, n := range nodes {
			if st := n.router.LocalOnly(); n.Region == "a" && (st.Local || st.Since.After(started)) {
				t.Errorf("node %d of region a was isolated", n.Index)
			}
			_ = n.service.Close()
			_ = n.router.Close()
		}
	})
}

func TestNodesAreAliveSuspectAndLeft(t *testing.T) {
	bubble(t, 2, func(t *testing.T, w *testnet.Net, nodes map[string][]*node) {
		watcher, other, far := nodes["a"][1], nodes["a"][4], nodes["b"][2] // the watcher is connected to other
		beside, abroad := nodes["a"][3], nodes["b"][3]                     // members
		p := watcher.sees(t, other.Host.ID())
		if p.State != "alive" || p.Region != "a" || p.Role != "read-replica" || !p.Connected || p.Version != "v1" || p.Entries != 7 || p.LatencyMillis != 2 || p.Score < 0 || len(p.Why) > 0 {
			t.Errorf("a member is seen as %+v", p)
		}
		if p := far.sees(t, other.Host.ID()); p.State != "alive" || p.Region != "a" || p.Role != "read-replica" || p.Connected {
			t.Errorf("from the other region it is seen as %+v", p)
		}
		if p := far.sees(t, nodes["a"][1].Host.ID()); p.State != "alive" || p.Role != "foreign" {
			t.Errorf("a voter of the other region is seen as %+v", p)
		}
		if p := beside.sees(t, other.Host.ID()); p.State != "alive" || p.Region != "a" || p.Role != "read-replica" || p.SeenMillis == 0 {
			t.Errorf("by a member of its region, who hears of it by the roster, it is seen as %+v", p)
		}
		for _, r := range append(beside.service.Regions(), abroad.service.Regions()...) {
			if r.Alive != 5 || r.Suspect+r.Left != 0 {
				t.Errorf("a member knows of %+v", r)
			}
		}
		if own, others := len(beside.service.Regions()), abroad.router.LocalOnly(); own != 2 || others.Local || len(others.Regions) != 1 || others.Regions[0].Heard.IsZero() {
			t.Errorf("a member knows of %d regions, and has heard of the others as %+v", own, others)
		}
		if n := len(watcher.service.Peers()); n != 9 {
			t.Errorf("%d peers are known of 9", n)
		}

		// The node falls silent: its links are cut, but its connections stay open.
		w.Net.Partition(func(from, _ peer.ID) bool { return from == other.Host.ID() })
		want := map[time.Duration]string{
			20 * time.Second:  "alive",
			45 * time.Second:  "suspect",
			150 * time.Second: "left",
		}
		begin := time.Now()
		for _, at := range []time.Duration{20 * time.Second, 45 * time.Second, 150 * time.Second} {
			testnet.Advance(at - time.Since(begin))
			if p := watcher.sees(t, other.Host.ID()); p.State != want[at] {
				t.Errorf("after %v of silence it is %q, want %q", at, p.State, want[at])
			}
		}
		testnet.Advance(time.Minute)
		if p := far.sees(t, other.Host.ID()); p.State != "left" {
			t.Errorf("the other region was told %q", p.State)
		}
		w.Net.Partition(nil)
		testnet.Advance(20 * time.Second)
		if p := watcher.sees(t, other.Host.ID()); p.State != "alive" {
			t.Errorf("back again it is %q", p.State)
		}

		// A node that announces that it leaves counts as gone at once.
		nodes["a"][3].stop(t)
		testnet.Advance(time.Second)
		if p := watcher.sees(t, nodes["a"][3].Host.ID()); p.State != "left" {
			t.Errorf("after its last word it is %q", p.State)
		}
		if got := watcher.service.Regions()[0]; got != (Region{Name: "a", Alive: 4, Left: 1}) {
			t.Errorf("the own region is seen as %+v", got)
		}
		testnet.Advance(forgetAfter + time.Minute)
		watcher.service.mu.Lock()
		if m := watcher.service.table.members[nodes["a"][3].Host.ID()]; m != nil {
			t.Error("it is never forgotten")
		}
		watcher.service.mu.Unlock()
		if r := far.service.Regions(); len(r) != 2 || r[0].Name != "a" || r[0].Alive != 4 {
			t.Errorf("the other region knows of %+v", r)
		}
	})
}

// TestANewMemberHasANameSoon: its first heartbeat waits until a voter can receive it.
func TestANewMemberHasANameSoon(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := testnet.New(1, 1, 1)
		defer w.Close()

		voter, member := start(t, w, w.Nodes["a"][0]), start(t, w, w.Nodes["a"][1])
		defer voter.stop(t)
		defer member.stop(t)

		testnet.Advance(1500 * time.Millisecond)
		w.ConnectAll()
		testnet.Advance(2 * time.Second)
		if got := voter.service.Neighbors(); len(got) != 1 || got[0].Name != "a1" || got[0].ClockMillis == nil || max(*got[0].ClockMillis, -*got[0].ClockMillis) > 50 {
			t.Errorf("two seconds after it connected, the member is seen as %+v", got)
		}
	})
}

func TestARetiredNodeIsNotAlive(t *testing.T) {
	bubble(t, 1, func(t *testing.T, w *testnet.Net, nodes map[string][]*node) {
		watcher, retired := nodes["a"][1], nodes["a"][3]
		if got, want := watcher.service.Summaries()["b"], (Summary{Leader: nodes["b"][0].Host.ID(), Voters: 3, VotersAlive: 3}); got != want {
			t.Errorf("the summary of region b is %+v, want %+v", got, want)
		}

		w.Removed.Store(new(retired.Host.ID()))
		watcher.Access.SetVoterChanges(map[string]p2p.VoterChanges{"a": {Retired: []peer.ID{retired.Host.ID()}}})
		if p, r := watcher.sees(t, retired.Host.ID()), watcher.service.Regions()[0]; p.State == "alive" || r.Alive != 3 {
			t.Errorf("a retired node is seen as %+v, and its region as %+v", p, r)
		}
	})
}

func TestWhyAScoreIsLowIsShown(t *testing.T) {
	bubble(t, 0, func(t *testing.T, w *testnet.Net, nodes map[string][]*node) {
		watcher, bad := nodes["a"][0], nodes["a"][2]
		for i := range 5 { // a correct handler would never send this
			if err := bad.router.Publish(gossip.Topic{Kind: gossip.Members, Region: "a"}, []byte{wireVersion, byte(i)}); err != nil {
				t.Fatal(err)
			}
		}

		testnet.Advance(15 * time.Second)
		p := watcher.sees(t, bad.Host.ID())
		if p.Score >= 0 || !strings.Contains(strings.Join(p.Why, "; "), "invalid messages") {
			t.Errorf("a peer that sends invalid heartbeats is seen as %+v", p)
		}
	})
}

func TestBeatsThatAreNotTaken(t *testing.T) {
	bubble(t, 1, func(t *testing.T, w *testnet.Net, nodes map[string][]*node) {
		watcher := nodes["a"][0]
		author := nodes["a"][3]
		stranger := nodes["b"][3]
		now := uint64(time.Now().UnixMilli())
		mine := func(n *node, seq uint64, change func(*heartbeat)) []byte {
			key, err := p2p.NodeKey(n.Host.ID())
			if err != nil {
				t.Fatal(err)
			}

			b := heartbeat{Federation: "test", Region: "a", Node: key, Seq: seq, EveryMillis: 10000}
			if change != nil {
				change(&b)
			}

			payload, err := encodeAndSign(&b, n.service.key)
			if err != nil {
				t.Fatal(err)
			}
			return payload
		}

		topic := gossip.Topic{Kind: gossip.Members, Region: "a"}
		other, err := p2p.NodeKey(stranger.Host.ID())
		if err != nil {
			t.Fatal(err)
		}

		good := mine(author, now, nil)
		forged := append([]byte(nil), good...)
		forged[len(forged)-1] ^= 1
		for name, c := range map[string]struct {
			payload []byte
			want    gossip.Result
		}{
			"as it should be":               {good, gossip.Accept},
			"the limit of what is old":      {mine(author, now-uint64(clockDifferenceMax.Milliseconds())+20000, nil), gossip.Ignore}, // older than the last one
			"from a node of another region": {mine(stranger, now, nil), gossip.Ignore},
			"too far ahead": {
				mine(author, now+uint64(clockDifferenceMax.Milliseconds())+1, nil), gossip.Ignore,
			},
			"just not too far ahead": {
				mine(author, now+uint64(clockDifferenceMax.Milliseconds()), nil), gossip.Accept,
			},
			"of a later version": {append([]byte{wireVersion + 1}, good[1:]...), gossip.Ignore},
			"nothing":            {nil, gossip.Reject},
			"signature forged":   {forged, gossip.Reject},
			"in another's name":  {mine(author, now, func(b *heartbeat) { b.Node = other }), gossip.Reject},
			"for another region": {mine(author, now, func(b *heartbeat) { b.Region = "b" }), gossip.Reject},
			"for another federation": {
				mine(author, now, func(b *heartbeat) { b.Federation = "other" }), gossip.Reject,
			},
			"the next soon": {
				mine(author, now, func(b *heartbeat) { b.EveryMillis = uint32(heartbeatIntervalMin.Milliseconds()) }),
				gossip.Accept,
			},
			"the next sooner": {
				mine(author, now, func(b *heartbeat) {
					b.EveryMillis = uint32(heartbeatIntervalMin.Milliseconds()) - 1
				}),
				gossip.Reject,
			},
			"the next late": {
				mine(author, now, func(b *heartbeat) { b.EveryMillis = uint32(heartbeatIntervalMax.Milliseconds()) }),
				gossip.Accept,
			},
			"the next later": {
				mine(author, now, func(b *heartbeat) {
					b.EveryMillis = uint32(heartbeatIntervalMax.Milliseconds()) + 1
				}),
				gossip.Reject,
			},
			"longest name": {
				mine(author, now, func(b *heartbeat) { b.Name = strings.Repeat("n", nameBytesMax) }), gossip.Accept,
			},
			"name too long": {
				mine(author, now, func(b *heartbeat) { b.Name = strings.Repeat("n", nameBytesMax+1) }), gossip.Reject,
			},
			"longest version": {
				mine(author, now, func(b *heartbeat) { b.Version = strings.Repeat("v", versionBytesMax) }),
				gossip.Accept,
			},
			"version too long": {
				mine(author, now, func(b *heartbeat) { b.Version = strings.Repeat("v", versionBytesMax+1) }),
				gossip.Reject,
			},
		} {
			if got := watcher.service.validateHeartbeat(t.Context(), topic, c.payload); got.Result != c.want {
				t.Errorf("%s: %v (%s), want %v", name, got.Result, got.Why, c.want)
			}
		}

		// An old heartbeat does not revive a forgotten node.
		author.stop(t)
		testnet.Advance(forgetAfter + 3*time.Minute)
		if got := watcher.service.validateHeartbeat(t.Context(), topic, good); got.Result != gossip.Ignore {
			t.Errorf("an old beat is %v", got.Result)
		}
	})
}

func TestDigestsThatAreNotTaken(t *testing.T) {
	bubble(t, 1, func(t *testing.T, w *testnet.Net, nodes map[string][]*node) {
		watcher := nodes["b"][0]
		voter := nodes["a"][1]
		member := nodes["a"][3]
		mine := func(n *node, change func(*digest)) []byte {
			key, err := p2p.NodeKey(n.Host.ID())
			if err != nil {
				t.Fatal(err)
			}

			d := digest{
				Federation: "test",
				Region:     "a",
				Node:       key,
				Seq:        uint64(time.Now().UnixMilli()) + 1,
				Members:    []digestMember{},
			}

			change(&d)
			payload, err := encodeAndSign(&d, n.service.key)
			if err != nil {
				t.Fatal(err)
			}
			return payload
		}

		names := func(n int, state State) func(*digest) {
			return func(d *digest) {
				for i := range n {
					d.Members = append(d.Members, digestMember{
						Node:  federation.Key{byte(i), byte(i >> 8), 1},
						State: state,
					})
				}
			}
		}

		for name, c := range map[string]struct {
			payload []byte
			want    gossip.Result
		}{
			"as it should be":                 {mine(voter, func(*digest) {}), gossip.Accept},
			"the most nodes allowed":          {mine(voter, names(DigestMembersMax, Left)), gossip.Accept},
			"one more":                        {mine(voter, names(DigestMembersMax+1, Left)), gossip.Reject},
			"an unknown state":                {mine(voter, names(1, Unknown)), gossip.Reject},
			"from a node that is not a voter": {mine(member, func(*digest) {}), gossip.Ignore},
			"of another's region":             {mine(voter, func(d *digest) { d.Region = "b" }), gossip.Ignore},
			"of no region":                    {mine(voter, func(d *digest) { d.Region = "" }), gossip.Reject},
			"older than the last":             {mine(voter, func(d *digest) { d.Seq -= 100000 }), gossip.Ignore},
		} {
			if got := watcher.service.validateDigest(t.Context(), gossip.Topic{Kind: gossip.Digests}, c.payload); got.Result != c.want {
				t.Errorf("%s: %v (%s), want %v", name, got.Result, got.Why, c.want)
			}
			if len(c.payload) > 32<<10 {
				t.Errorf("%s: %d bytes", name, len(c.payload))
			}
		}

		// A member is known in its own region, but may not send the region's digest.
		for author, want := range map[*node]gossip.Result{voter: gossip.Accept, member: gossip.Ignore} {
			if got := nodes["a"][0].service.validateDigest(t.Context(), gossip.Topic{Kind: gossip.Digests}, mine(author, func(*digest) {})); got.Result != want {
				t.Errorf("in its own region, node %d: %v, want %v", author.Index, got.Result, want)
			}
		}
	})
}

func TestRostersThatAreNotTaken(t *testing.T) {
	bubble(t, 1, func(t *testing.T, w *testnet.Net, nodes map[string][]*node) {
		watcher := nodes["a"][3]
		voter := nodes["a"][1]
		member := nodes["a"][3]
		stranger := nodes["b"][0]
		mine := func(n *node, change func(*roster)) []byte {
			key, err := p2p.NodeKey(n.Host.ID())
			if err != nil {
				t.Fatal(err)
			}

			r := roster{
				digest: digest{
					Federation: "test",
					Region:     "a",
					Node:       key,
					Seq:        uint64(time.Now().UnixMilli()) + 1,
					Members:    []digestMember{},
				},
			}

			change(&r)
			payload, err := encodeAndSign(&r, n.service.key)
			if err != nil {
				t.Fatal(err)
			}
			return payload
		}

		regions := func(n int) func(*roster) {
			return func(r *roster) {
				for i := range n {
					r.OtherRegions = append(r.OtherRegions, regionCounts{
						Name: strings.Repeat("r", nameBytesMax-3) + fmt.Sprint(100+i),
					})
				}
				for i := range DigestMembersMax {
					r.Members = append(r.Members, digestMember{Node: federation.Key{byte(i), byte(i >> 8), 1}})
				}
			}
		}

		for name, c := range map[string]struct {
			payload []byte
			want    gossip.Result
		}{
			"as it should be":          {mine(voter, func(*roster) {}), gossip.Accept},
			"the most regions allowed": {mine(voter, regions(federation.RegionsMax)), gossip.Accept},
			"one region more":          {mine(voter, regions(federation.RegionsMax+1)), gossip.Reject},
			"a region without a name": {
				mine(voter, func(r *roster) { r.OtherRegions = []regionCounts{{}} }), gossip.Reject,
			},
			"of another region":               {mine(voter, func(r *roster) { r.Region = "b" }), gossip.Reject},
			"from a node that is not a voter": {mine(member, func(*roster) {}), gossip.Ignore},
			"from another region's voter":     {mine(stranger, func(*roster) {}), gossip.Ignore},
			"older than the last":             {mine(voter, func(r *roster) { r.Seq -= 100000 }), gossip.Ignore},
			"a digest instead of it":          {mine(voter, func(r *roster) { r.Region = "" }), gossip.Reject},
			"a state that a node cannot have": {
				mine(voter, func(r *roster) { r.Members = []digestMember{{State: Unknown}} }), gossip.Reject,
			},
		} {
			if got := watcher.service.validateRoster(t.Context(), gossip.Topic{Kind: gossip.Roster, Region: "a"}, c.payload); got.Result != c.want {
				t.Errorf("%s: %v (%s), want %v", name, got.Result, got.Why, c.want)
			}
			if len(c.payload) > 48<<10 {
				t.Errorf("%s: %d bytes", name, len(c.payload))
			}
		}
	})
}

// TestALargeRegionBeatsLessOften checks that the total traffic of a region stays bounded.
func TestALargeRegionBeatsLessOften(t *testing.T) {
	for nodes, want := range map[int]time.Duration{
		0: 10 * time.Second, 1: 10 * time.Second, fullRateNodes: 10 * time.Second, fullRateNodes + 1: 20 * time.Second,
		100: 40 * time.Second, 300: 2 * time.Minute, MembersMax: heartbeatIntervalMax,
	} {
		if got := heartbeatInterval(nodes); got != want {
			t.Errorf("each of %d nodes beats every %v, want %v", nodes, got, want)
		}
	}
	bubble(t, 25, func(t *testing.T, _ *testnet.Net, nodes map[string][]*node) {
		testnet.Advance(time.Minute) // until the roster has arrived
		n := nodes["a"][20]
		n.service.mu.Lock()
		defer n.service.mu.Unlock()
		if got := n.service.table.members[n.Host.ID()].heartbeat.interval(); got != 20*time.Second {
			t.Errorf("a member of 28 beats every %v, want 20 s", got)
		}
		if heard := len(n.service.table.members); heard != 1 {
			t.Errorf("a member heard %d heartbeats itself, want its own only", heard)
		}
	})
}

func TestTablesAreBounded(t *testing.T) {
	now := time.Now()
	table := newTable(30 * time.Second)
	for i := range MembersMax + 1 {
		id := peer.ID(hex.EncodeToString([]byte{byte(i), byte(i >> 8)}))
		if ok := table.addHeartbeat(id, &heartbeat{Seq: 1, EveryMillis: 10000}, now); ok != (i < MembersMax) {
			t.Fatalf("member %d taken: %v", i, ok)
		}
	}

	if !table.addHeartbeat(peer.ID(hex.EncodeToString([]byte{0, 0})), &heartbeat{Seq: 2, EveryMillis: 10000}, now) {
		t.Error("a full table takes no news of those in it")
	}

	for i := range federation.RegionsMax + 1 {
		if ok := table.addDigest(&digest{Region: string(rune(i + 1)), Seq: 1}, now); ok != (i < federation.RegionsMax) {
			t.Fatalf("region %d taken: %v", i, ok)
		}
	}

	if d := table.buildDigest(now, func(peer.ID) bool { return false }); len(d.Members) != DigestMembersMax || d.Alive != MembersMax {
		t.Errorf("the digest names %d nodes and counts %d", len(d.Members), d.Alive)
	}
}

func FuzzMessages(f *testing.F) {
	w := testnet.New(1, 3, 0)
	key := w.Nodes["a"][0].Host.Peerstore().PrivKey(w.Nodes["a"][0].Host.ID())
	node, err := p2p.NodeKey(w.Nodes["a"][0].Host.ID())
	if err != nil {
		f.Fatal(err)
	}

	for _, m := range []message{
		&heartbeat{Federation: "test", Region: "a", Node: node, Seq: 9, EveryMillis: 10000},
		&roster{
			digest:       digest{Federation: "test", Region: "a", Node: node, Members: []digestMember{}},
			OtherRegions: []regionCounts{{Name: "b", Alive: 3}},
		},
		&digest{Federation: "test", Region: "a", Node: node, Members: []digestMember{{Node: node, State: Suspect}}},
	} {
		payload, err := encodeAndSign(m, key)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(payload)
	}

	f.Add([]byte{wireVersion, 0x82, 0x40, 0x40})
	f.Fuzz(func(t *testing.T, payload []byte) {
		v := Config{}.withDefaults().Verify
		var h heartbeat
		if id, err := v.decodeAndVerify(payload, &h, "test", "a"); err == nil && (h.Region != "a" || id == "") {
			t.Errorf("taken: %+v from %v", h, id)
		}

		var d digest
		if id, err := v.decodeAndVerify(payload, &d, "test", ""); err == nil && (len(d.Members) > DigestMembersMax || id == "") {
			t.Errorf("taken: %+v from %v", d, id)
		}

		var r roster
		if id, err := v.decodeAndVerify(payload, &r, "test", "a"); err == nil && (len(r.Members) > DigestMembersMax || len(r.OtherRegions) > federation.RegionsMax || id == "") {
			t.Errorf("taken: %+v from %v", r, id)
		}
	})
}

// TestAClockThatWasSetBack: a machine starts with a clock that is hours ahead, and uses it for sequence numbers. Once
// the clock is corrected, other nodes must accept its messages at once, not only after these hours.
func TestAClockThatWasSetBack(t *testing.T) {
	bubble(t, 2, func(t *testing.T, _ *testnet.Net, nodes map[string][]*node) {
		leader := nodes["a"][0]
		s := leader.service
		s.mu.Lock()
		s.seq = uint64(time.Now().Add(6 * time.Hour).UnixMilli())
		s.table.members[leader.Host.ID()].heartbeat.Seq = s.seq
		s.mu.Unlock()
		testnet.Advance(5 * time.Minute)
		for name, by := range map[string]*node{"itself": leader, "a voter": nodes["a"][1], "a member": nodes["a"][3]} {
			if got := by.service.Regions()[0]; got.Alive != 5 {
				t.Errorf("%s counts %+v", name, got)
			}
		}

		if p := nodes["a"][1].sees(t, leader.Host.ID()); p.State != "alive" {
			t.Errorf("a voter sees it as %q", p.State)
		}
		if p := nodes["b"][1].sees(t, leader.Host.ID()); p.State != "alive" {
			t.Errorf("another region sees it as %q", p.State)
		}
	})
}

// TestTheClocksOfASiteThatWereSetBack: all machines had the same wrong clock, and accepted each other's sequence
// numbers.
func TestTheClocksOfASiteThatWereSetBack(t *testing.T) {
	bubble(t, 2, func(t *testing.T, _ *testnet.Net, nodes map[string][]*node) {
		ahead := uint64((6 * time.Hour).Milliseconds())
		for _, list := range nodes {
			for _, n := range list {
				s := n.service
				s.mu.Lock()
				s.seq += ahead
				for _, m := range s.table.members {
					m.heartbeat.Seq += ahead
				}

				for _, d := range s.table.digests {
					d.digest.Seq += ahead
				}

				if s.table.roster != nil {
					s.table.roster.roster.Seq += ahead
				}
				s.mu.Unlock()
			}
		}

		testnet.Advance(5 * time.Minute)
		for name, by := range map[string]*node{"a voter": nodes["a"][1], "a member": nodes["a"][3]} {
			if got := by.service.Regions(); len(got) != 2 || got[0].Alive != 5 || got[1].Alive != 5 || time.Since(time.UnixMilli(got[1].SeenMillis)) > 3*gossip.RosterInterval {
				t.Errorf("%s counts %+v", name, got)
			}
		}
	})
}
