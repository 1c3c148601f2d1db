package members

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/gossip"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/test/kit/testnet"
)

// In a large idle federation, digests are rare. One leader sends as many as 148 regions would.
func TestService_LargeFederationIsNotIsolated(t *testing.T) {
	const regions = 149
	synctest.Test(t, func(t *testing.T) {
		w := testnet.New(2, 3, 2)
		defer w.Close()

		var nodes []*node
		for region, list := range w.Nodes {
			for _, n := range list {
				nodes = append(nodes, startNode(t, w, n, func(g *gossip.Config, c *Config) {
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

func TestService_TracksAliveSuspectAndLeft(t *testing.T) {
	runFederation(t, 2, func(t *testing.T, w *testnet.Net, nodes map[string][]*node) {
		watcher, other, foreignVoter := nodes["a"][1], nodes["a"][4], nodes["b"][2] // the watcher is connected to other
		localReplica, foreignReplica := nodes["a"][3], nodes["b"][3]                // read replicas
		p := watcher.viewOf(t, other.Host.ID())
		if p.State != "alive" || p.Region != "a" || p.Role != "read-replica" || !p.Connected || p.Version != "v1" || p.Entries != 7 || p.LatencyMillis != 2 || p.Score < 0 || len(p.Why) > 0 {
			t.Errorf("a read replica is seen as %+v", p)
		}
		if p := foreignVoter.viewOf(t, other.Host.ID()); p.State != "alive" || p.Region != "a" || p.Role != "read-replica" || p.Connected {
			t.Errorf("from the other region it is seen as %+v", p)
		}
		if p := foreignVoter.viewOf(t, nodes["a"][1].Host.ID()); p.State != "alive" || p.Role != "foreign" {
			t.Errorf("a voter of the other region is seen as %+v", p)
		}
		if p := localReplica.viewOf(t, other.Host.ID()); p.State != "alive" || p.Region != "a" || p.Role != "read-replica" || p.SeenMillis == 0 {
			t.Errorf("by a read replica of its region, who hears of it by the roster, it is seen as %+v", p)
		}
		for _, r := range append(localReplica.service.Regions(), foreignReplica.service.Regions()...) {
			if r.Alive != 5 || r.Suspect+r.Left != 0 {
				t.Errorf("a read replica knows of %+v", r)
			}
		}
		if own, others := len(localReplica.service.Regions()), foreignReplica.router.LocalOnly(); own != 2 || others.Local || len(others.Regions) != 1 || others.Regions[0].Heard.IsZero() {
			t.Errorf("a read replica knows of %d regions, and has heard of the others as %+v", own, others)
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
			if p := watcher.viewOf(t, other.Host.ID()); p.State != want[at] {
				t.Errorf("after %v of silence it is %q, want %q", at, p.State, want[at])
			}
		}
		testnet.Advance(time.Minute)
		if p := foreignVoter.viewOf(t, other.Host.ID()); p.State != "left" {
			t.Errorf("the other region was told %q", p.State)
		}
		w.Net.Partition(nil)
		testnet.Advance(20 * time.Second)
		if p := watcher.viewOf(t, other.Host.ID()); p.State != "alive" {
			t.Errorf("back again it is %q", p.State)
		}

		// A node that announces that it leaves counts as gone at once.
		nodes["a"][3].stop(t)
		testnet.Advance(time.Second)
		if p := watcher.viewOf(t, nodes["a"][3].Host.ID()); p.State != "left" {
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
		if r := foreignVoter.service.Regions(); len(r) != 2 || r[0].Name != "a" || r[0].Alive != 4 {
			t.Errorf("the other region knows of %+v", r)
		}
	})
}

// TestService_DelaysFirstHeartbeatUntilVoterSubscribes: its first heartbeat waits until a voter can receive it.
func TestService_DelaysFirstHeartbeatUntilVoterSubscribes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := testnet.New(1, 1, 1)
		defer w.Close()

		voter, replica := startNode(t, w, w.Nodes["a"][0]), startNode(t, w, w.Nodes["a"][1])
		defer voter.stop(t)
		defer replica.stop(t)

		testnet.Advance(1500 * time.Millisecond)
		w.ConnectAll()
		testnet.Advance(2 * time.Second)
		if got := voter.service.Neighbors(); len(got) != 1 || got[0].Name != "a1" || got[0].ClockMillis == nil || max(*got[0].ClockMillis, -*got[0].ClockMillis) > 50 {
			t.Errorf("two seconds after it connected, the read replica is seen as %+v", got)
		}
	})
}

func TestService_DropsRetiredNode(t *testing.T) {
	runFederation(t, 1, func(t *testing.T, w *testnet.Net, nodes map[string][]*node) {
		watcher, retired := nodes["a"][1], nodes["a"][3]
		if got, want := watcher.service.Summaries()["b"], (Summary{Leader: nodes["b"][0].Host.ID(), Voters: 3, VotersAlive: 3}); got != want {
			t.Errorf("the summary of region b is %+v, want %+v", got, want)
		}

		w.Removed.Store(new(retired.Host.ID()))
		watcher.Access.SetVoterChanges(map[string]p2p.VoterChanges{"a": {Retired: []peer.ID{retired.Host.ID()}}})
		if p, r := watcher.viewOf(t, retired.Host.ID()), watcher.service.Regions()[0]; p.State == "alive" || r.Alive != 3 {
			t.Errorf("a retired node is seen as %+v, and its region as %+v", p, r)
		}
	})
}

func TestValidateHeartbeat(t *testing.T) {
	runFederation(t, 1, func(t *testing.T, w *testnet.Net, nodes map[string][]*node) {
		watcher := nodes["a"][0]
		author := nodes["a"][3]
		foreignReplica := nodes["b"][3]
		now := uint64(time.Now().UnixMilli())
		signedBy := func(n *node, seq uint64, change func(*heartbeat)) []byte {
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
		other, err := p2p.NodeKey(foreignReplica.Host.ID())
		if err != nil {
			t.Fatal(err)
		}

		valid := signedBy(author, now, nil)
		forged := append([]byte(nil), valid...)
		forged[len(forged)-1] ^= 1
		for name, c := range map[string]struct {
			payload []byte
			want    gossip.Result
		}{
			"as it should be":               {valid, gossip.Accept},
			"the limit of what is old":      {signedBy(author, now-uint64(clockDifferenceMax.Milliseconds())+20000, nil), gossip.Ignore}, // older than the last one
			"from a node of another region": {signedBy(foreignReplica, now, nil), gossip.Ignore},
			"too far ahead": {
				signedBy(author, now+uint64(clockDifferenceMax.Milliseconds())+1, nil), gossip.Ignore,
			},
			"just not too far ahead": {
				signedBy(author, now+uint64(clockDifferenceMax.Milliseconds()), nil), gossip.Accept,
			},
			"of a later version": {append([]byte{wireVersion + 1}, valid[1:]...), gossip.Ignore},
			"nothing":            {nil, gossip.Reject},
			"signature forged":   {forged, gossip.Reject},
			"in another's name":  {signedBy(author, now, func(b *heartbeat) { b.Node = other }), gossip.Reject},
			"for another region": {signedBy(author, now, func(b *heartbeat) { b.Region = "b" }), gossip.Reject},
			"for another federation": {
				signedBy(author, now, func(b *heartbeat) { b.Federation = "other" }), gossip.Reject,
			},
			"the next soon": {
				signedBy(author, now, func(b *heartbeat) { b.EveryMillis = uint32(heartbeatIntervalMin.Milliseconds()) }),
				gossip.Accept,
			},
			"the next sooner": {
				signedBy(author, now, func(b *heartbeat) {
					b.EveryMillis = uint32(heartbeatIntervalMin.Milliseconds()) - 1
				}),
				gossip.Reject,
			},
			"the next late": {
				signedBy(author, now, func(b *heartbeat) { b.EveryMillis = uint32(heartbeatIntervalMax.Milliseconds()) }),
				gossip.Accept,
			},
			"the next later": {
				signedBy(author, now, func(b *heartbeat) {
					b.EveryMillis = uint32(heartbeatIntervalMax.Milliseconds()) + 1
				}),
				gossip.Reject,
			},
			"longest name": {
				signedBy(author, now, func(b *heartbeat) { b.Name = strings.Repeat("n", nameBytesMax) }), gossip.Accept,
			},
			"name too long": {
				signedBy(author, now, func(b *heartbeat) { b.Name = strings.Repeat("n", nameBytesMax+1) }), gossip.Reject,
			},
			"longest version": {
				signedBy(author, now, func(b *heartbeat) { b.Version = strings.Repeat("v", versionBytesMax) }),
				gossip.Accept,
			},
			"version too long": {
				signedBy(author, now, func(b *heartbeat) { b.Version = strings.Repeat("v", versionBytesMax+1) }),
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
		if got := watcher.service.validateHeartbeat(t.Context(), topic, valid); got.Result != gossip.Ignore {
			t.Errorf("an old beat is %v", got.Result)
		}
	})
}

func TestValidateDigest(t *testing.T) {
	runFederation(t, 1, func(t *testing.T, w *testnet.Net, nodes map[string][]*node) {
		watcher := nodes["b"][0]
		voter := nodes["a"][1]
		replica := nodes["a"][3]
		signedBy := func(n *node, change func(*digest)) []byte {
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

		withMembers := func(n int, state State) func(*digest) {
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
			"as it should be":                 {signedBy(voter, func(*digest) {}), gossip.Accept},
			"the most nodes allowed":          {signedBy(voter, withMembers(DigestMembersMax, Left)), gossip.Accept},
			"one more":                        {signedBy(voter, withMembers(DigestMembersMax+1, Left)), gossip.Reject},
			"an unknown state":                {signedBy(voter, withMembers(1, Unknown)), gossip.Reject},
			"from a node that is not a voter": {signedBy(replica, func(*digest) {}), gossip.Ignore},
			"of another's region":             {signedBy(voter, func(d *digest) { d.Region = "b" }), gossip.Ignore},
			"of no region":                    {signedBy(voter, func(d *digest) { d.Region = "" }), gossip.Reject},
			"older than the last":             {signedBy(voter, func(d *digest) { d.Seq -= 100000 }), gossip.Ignore},
		} {
			if got := watcher.service.validateDigest(t.Context(), gossip.Topic{Kind: gossip.Digests}, c.payload); got.Result != c.want {
				t.Errorf("%s: %v (%s), want %v", name, got.Result, got.Why, c.want)
			}
			if len(c.payload) > 32<<10 {
				t.Errorf("%s: %d bytes", name, len(c.payload))
			}
		}

		// A read replica is known in its own region, but may not send the region's digest.
		for author, want := range map[*node]gossip.Result{voter: gossip.Accept, replica: gossip.Ignore} {
			if got := nodes["a"][0].service.validateDigest(t.Context(), gossip.Topic{Kind: gossip.Digests}, signedBy(author, func(*digest) {})); got.Result != want {
				t.Errorf("in its own region, node %d: %v, want %v", author.Index, got.Result, want)
			}
		}
	})
}

func TestValidateRoster(t *testing.T) {
	runFederation(t, 1, func(t *testing.T, w *testnet.Net, nodes map[string][]*node) {
		watcher := nodes["a"][3]
		voter := nodes["a"][1]
		replica := nodes["a"][3]
		foreignVoter := nodes["b"][0]
		signedBy := func(n *node, change func(*roster)) []byte {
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

		withRegions := func(n int) func(*roster) {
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
			"as it should be":          {signedBy(voter, func(*roster) {}), gossip.Accept},
			"the most regions allowed": {signedBy(voter, withRegions(federation.RegionsMax)), gossip.Accept},
			"one region more":          {signedBy(voter, withRegions(federation.RegionsMax+1)), gossip.Reject},
			"a region without a name": {
				signedBy(voter, func(r *roster) { r.OtherRegions = []regionCounts{{}} }), gossip.Reject,
			},
			"of another region":               {signedBy(voter, func(r *roster) { r.Region = "b" }), gossip.Reject},
			"from a node that is not a voter": {signedBy(replica, func(*roster) {}), gossip.Ignore},
			"from another region's voter":     {signedBy(foreignVoter, func(*roster) {}), gossip.Ignore},
			"older than the last":             {signedBy(voter, func(r *roster) { r.Seq -= 100000 }), gossip.Ignore},
			"a digest instead of it":          {signedBy(voter, func(r *roster) { r.Region = "" }), gossip.Reject},
			"a state that a node cannot have": {
				signedBy(voter, func(r *roster) { r.Members = []digestMember{{State: Unknown}} }), gossip.Reject,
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

// TestService_RecoversWhenOwnClockIsSetBack: a machine starts with a clock that is hours ahead, and uses it for sequence numbers. Once
// the clock is corrected, other nodes must accept its messages at once, not only after these hours.
func TestService_RecoversWhenOwnClockIsSetBack(t *testing.T) {
	runFederation(t, 2, func(t *testing.T, _ *testnet.Net, nodes map[string][]*node) {
		leader := nodes["a"][0]
		s := leader.service
		s.mu.Lock()
		s.seq = uint64(time.Now().Add(6 * time.Hour).UnixMilli())
		s.table.members[leader.Host.ID()].heartbeat.Seq = s.seq
		s.mu.Unlock()
		testnet.Advance(5 * time.Minute)
		for name, by := range map[string]*node{"itself": leader, "a voter": nodes["a"][1], "a read replica": nodes["a"][3]} {
			if got := by.service.Regions()[0]; got.Alive != 5 {
				t.Errorf("%s counts %+v", name, got)
			}
		}

		if p := nodes["a"][1].viewOf(t, leader.Host.ID()); p.State != "alive" {
			t.Errorf("a voter sees it as %q", p.State)
		}
		if p := nodes["b"][1].viewOf(t, leader.Host.ID()); p.State != "alive" {
			t.Errorf("another region sees it as %q", p.State)
		}
	})
}

// TestService_RecoversWhenAllClocksAreSetBack: all machines had the same wrong clock, and accepted each other's sequence
// numbers.
func TestService_RecoversWhenAllClocksAreSetBack(t *testing.T) {
	runFederation(t, 2, func(t *testing.T, _ *testnet.Net, nodes map[string][]*node) {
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
		for name, by := range map[string]*node{"a voter": nodes["a"][1], "a read replica": nodes["a"][3]} {
			if got := by.service.Regions(); len(got) != 2 || got[0].Alive != 5 || got[1].Alive != 5 || time.Since(time.UnixMilli(got[1].SeenMillis)) > 3*gossip.RosterInterval {
				t.Errorf("%s counts %+v", name, got)
			}
		}
	})
}
