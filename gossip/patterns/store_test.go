package patterns

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"pgregory.net/rapid"

	"github.com/bizra/bizra/gossip"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/pattern"
	"github.com/bizra/bizra/test/kit/testnet"
)

// referenceStore is a simple reference implementation. It keeps all patterns and sorts them.
type referenceStore []*pci.Envelope

func (ref referenceStore) names(most, perAgent int) []string {
	type one struct {
		env    *pci.Envelope
		p      pattern.Pattern
		impact float64
	}

	latest := make(map[string]one)
	for _, env := range ref {
		p, err := pattern.ReadData(env.Payload.Data)
		if err != nil {
			panic(err)
		}
		key := env.Sender.AgentID + "/" + p.Name
		if old, ok := latest[key]; !ok || env.TimestampMicros() > old.env.TimestampMicros() {
			latest[key] = one{env, p, p.Impact()}
		}
	}

	var all []one
	for _, o := range latest {
		all = append(all, o)
	}

	slices.SortFunc(all, func(a, b one) int {
		if a.impact != b.impact {
			if a.impact > b.impact {
				return -1
			}
			return 1
		}
		return strings.Compare(fmt.Sprintf("%x", a.env.Digest()), fmt.Sprintf("%x", b.env.Digest()))
	})

	var names []string
	of := make(map[string]int)
	for _, o := range all {
		of[o.env.Sender.AgentID]++
		if of[o.env.Sender.AgentID] <= perAgent && len(names) < most {
			names = append(names, o.env.Sender.AgentID+"/"+o.p.Name)
		}
	}

	return names
}

// Which patterns are kept does not depend on the order in which they arrive.
func TestStore_KeepsHighestImpactInAnyOrder(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		sign, all := newSigners(), referenceStore(nil)
		const most, perAgent = 6, 3
		for i := range rapid.IntRange(1, 25).Draw(rt, "count") {
			agent := fmt.Sprintf("agent-%d", rapid.IntRange(0, 3).Draw(rt, "agent"))
			potential := float64(rapid.IntRange(0, 8).Draw(rt, "potential")) / 8
			all = append(all, sign.signPattern(agent, fmt.Sprintf("p%d", i), potential, rapid.Int64Range(1, 50).Draw(rt, "observations"), int64(i+1)*1000))
		}

		want := all.names(most, perAgent)
		for range 2 {
			s, _ := newTestStore(t, nil)
			s.max, s.perAgentMax = most, perAgent
			for _, env := range rapid.Permutation(all).Draw(rt, "order") {
				if _, err := s.Add(env); err != nil {
					rt.Fatal(err)
				}
			}

			var got []string
			for _, item := range s.List(Filter{}, 0, ListMax) {
				got = append(got, item.Agent+"/"+item.Name)
			}

			if !slices.Equal(got, want) {
				rt.Fatalf("kept %v, want %v", got, want)
			}
		}
	})
}

func TestStore_ReplacesPatternWithSameName(t *testing.T) {
	sign := newSigners()
	first, second := sign.signPattern("x", "p", 0.9, 100, 2000), sign.signPattern("x", "p", 0.1, 1, 3000)
	for name, both := range map[string][]*pci.Envelope{
		"in order":     {first, second},
		"out of order": {second, first},
		"again":        {first, second, second, first},
	} {
		s, _ := newTestStore(t, nil)
		for _, env := range both {
			if _, err := s.Add(env); err != nil {
				t.Fatal(err)
			}
		}
		if items := s.List(Filter{}, 0, 10); len(items) != 1 || items[0].Observations != 1 {
			t.Errorf("%s: the store lists %+v, want only the later pattern", name, items)
		}
	}
}

func TestStore_ListAndGet(t *testing.T) {
	sign := newSigners()
	s, _ := newTestStore(t, nil)
	var third *pci.Envelope
	for i := range 10 {
		third = sign.signPattern(fmt.Sprintf("agent-%d", i%2), fmt.Sprintf("p%d", i), float64(i)/10, 7, int64(i+1)*1000)
		if kept, err := s.Add(third); err != nil || !kept {
			t.Fatalf("Add returned %v, %v; want the pattern kept", kept, err)
		}
	}

	for _, c := range []struct {
		filter        Filter
		offset, limit int
		want          string
	}{
		{Filter{}, 0, 3, "p9 p8 p7"},
		{Filter{}, 8, 5, "p1 p0"},
		{Filter{}, 10, 5, ""},
		{Filter{}, 0, 0, ""},
		{Filter{}, 0, -1, ""},
		{Filter{Agent: "agent-1"}, 1, 2, "p7 p5"},
		{Filter{Region: "b"}, 0, 9, ""},
		{Filter{Region: "a", Name: "p4"}, 0, 9, "p4"},
	} {
		var got []string
		for _, item := range s.List(c.filter, c.offset, c.limit) {
			got = append(got, item.Name)
		}
		if strings.Join(got, " ") != c.want {
			t.Errorf("%+v from %d, at most %d: %v, want %q", c.filter, c.offset, c.limit, got, c.want)
		}
	}

	item, env, ok := s.Get(third.Digest())
	if !ok || env != third || item.Name != "p9" || item.Impact <= 0 || item.Elevated != third.Timestamp {
		t.Errorf("got %+v, %v", item, ok)
	}
	if _, _, ok := s.Get([32]byte{}); ok {
		t.Error("a digest of nothing gives a pattern")
	}

	// The simulator asks thousands of nodes for a name, again and again, until they have it.
	if n := testing.AllocsPerRun(100, func() { s.List(Filter{Name: "absent"}, 0, 1) }); n > 0 {
		t.Errorf("a search for a name that no pattern has made %v allocations, want none", n)
	}
}

func TestStore_IsBounded(t *testing.T) {
	sign := newSigners()
	registry := prometheus.NewRegistry()
	s, _ := newTestStore(t, func(c *Config) { c.Metrics = registry })
	s.max, s.perAgentMax = 5, 2
	for i := range 4 {
		kept, err := s.Add(sign.signPattern("greedy", fmt.Sprintf("p%d", i), 0.9, int64(10+i), int64(i+1)*1000))
		if err != nil || !kept {
			t.Errorf("pattern %d: %v, %v", i, kept, err)
		}
	}

	if s.Len() != 2 {
		t.Errorf("one agent holds %d places", s.Len())
	}

	for i := range 4 {
		if _, err := s.Add(sign.signPattern(fmt.Sprintf("other-%d", i), "p", 0.5, 10, 1000)); err != nil {
			t.Fatal(err)
		}
	}

	if kept, err := s.Add(sign.signPattern("late", "p", 0.1, 1, 1000)); err != nil || kept || s.Len() != 5 {
		t.Errorf("the least was kept: %v, %v; %d patterns", kept, err, s.Len())
	}
}

func TestValidateMessage(t *testing.T) {
	sign := newSigners()
	valid := sign.signPattern("x", "p", 0.5, 10, 1000)
	other := sign.by["x"].Sign("session.open", map[string]any{"region": "a", "session": "s"}, "")
	odd := sign.by["x"].Sign(action.PatternElevate, map[string]any{"region": "a", "name": "p"}, "")
	forged := []byte(strings.Replace(string(valid.Canonical()), "it is so", "it is no", 1))
	_, g := newTestStore(t, func(c *Config) {
		c.Validate = func(ctx context.Context, env *pci.Envelope, p *pattern.Pattern) gossip.Validation {
			if p.Name == "unwanted" {
				return gossip.Validation{Result: gossip.Ignore}
			}
			return acceptAll(ctx, env, p)
		}
	})

	for name, c := range map[string]struct {
		payload []byte
		want    gossip.Result
	}{
		"as it should be":     {valid.Canonical(), gossip.Accept},
		"not canonical":       {append([]byte(" "), valid.Canonical()...), gossip.Reject},
		"signature forged":    {forged, gossip.Reject},
		"another action":      {other.Canonical(), gossip.Reject},
		"data of other form":  {odd.Canonical(), gossip.Ignore},
		"refused by the node": {sign.signPattern("x", "unwanted", 0.5, 10, 1000).Canonical(), gossip.Ignore},
		"nothing":             {nil, gossip.Reject},
	} {
		if got := g.handler.Validate(t.Context(), gossip.Topic{Kind: gossip.Patterns}, c.payload); got.Result != c.want {
			t.Errorf("%s: %v (%s), want %v", name, got.Result, got.Why, c.want)
		}
	}

	s, _ := newTestStore(t, nil)
	if _, err := s.Add(other); !errors.Is(err, ErrNotPattern) {
		t.Errorf("%v, want ErrNotPattern", err)
	}
}

func TestShare_ReachesEveryNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := testnet.New(3, 3, 2)
		defer w.Close()

		stores := make(map[*testnet.Node]*Store)
		var routers []*gossip.Router
		for _, nodes := range w.Nodes {
			for _, n := range nodes {
				r, err := gossip.New(n.Host, n.Access, gossip.Config{
					Federation: w.Fed.Document.Name,
					Regions:    3,
					Voter:      n.Voter,
					Logger:     testnet.DiscardLogger(),
				})
				if err != nil {
					t.Fatal(err)
				}

				s := New(Config{Gossip: r, Validate: acceptAll})
				r.Start()
				routers = append(routers, r)
				stores[n] = s
			}
		}

		w.ConnectAll()
		testnet.Advance(5 * time.Second)
		env := newSigners().signPattern("x", "p", 0.5, 10, time.Now().UnixMilli())
		if err := stores[w.Nodes["a"][0]].Share(env, time.Now().Add(time.Minute)); err != nil {
			t.Fatal(err)
		}

		testnet.Advance(5 * time.Second)
		for n, s := range stores {
			if _, got, ok := s.Get(env.Digest()); !ok || string(got.Canonical()) != string(env.Canonical()) {
				t.Errorf("node %d of region %s has not got it", n.Index, n.Region)
			}
		}

		for _, r := range routers {
			_ = r.Close()
		}
	})
}

func FuzzJudge(f *testing.F) {
	sign := newSigners()
	f.Add(sign.signPattern("x", "p", 0.5, 10, 1000).Canonical())
	f.Add(sign.by["x"].Sign("session.open", map[string]any{"region": "a", "session": "s"}, "").Canonical())
	leader := sign.fed.Agent("a", 1000)
	leader.Key = sign.fed.Cosign["a"]
	f.Add(leader.Sign(actionSummary, map[string]any{"region": "a", "own": pattern.ListData(listedPatterns(2, "p")), "parent": []any{}}, "").Canonical())
	f.Add([]byte(`{"payload":{"action":"pattern.elevate"}}`))
	f.Fuzz(func(t *testing.T, payload []byte) {
		s, g := newTestStore(t, nil)
		v := g.handler.Validate(t.Context(), gossip.Topic{Kind: gossip.Patterns}, payload)
		g.handler.Deliver(gossip.Message{Payload: payload})
		if v.Result == gossip.Accept && s.Len()+len(s.summaries) != 1 {
			t.Error("what was accepted is not kept")
		}
	})
}

func TestStore_KeepsLatestPatternsOfFinder(t *testing.T) {
	sign := newSigners()
	ended := sign.signPattern("finder", "ended", 1, 1000, 1)
	doc := *sign.fed.Document
	doc.Constitution.Finders = []string{fmt.Sprintf("%x", ended.Sender.PublicKey)}
	s, _ := newTestStore(t, func(c *Config) { c.Document = func() *federation.Document { return &doc } })
	s.max = 3
	s.perAgentMax = 1

	sent := []*pci.Envelope{ended, sign.signPattern("finder", "current", 0, 4, 2)}
	for i := range 10 {
		sent = append(sent, sign.signPattern(fmt.Sprint("loud-", i), "flood", 1, pattern.ObservationsMax, 3))
	}
	for _, env := range sent {
		if _, err := s.Add(env); err != nil {
			t.Fatal(err)
		}
	}

	if got := s.List(Filter{Agent: "finder"}, 0, ListMax); len(got) != 1 || got[0].Name != "current" || s.Len() != s.max {
		t.Errorf("after a flood, the store has %d patterns, and of the finder %+v, want 3 and its current one", s.Len(), got)
	}
}
