package patterns

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/gossip"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/protocol/pattern"
	"github.com/bizra/bizra/test/kit/testregion"
)

// summaryFixture is a federation of the regions a and b. Each has a real state machine, and one store that gets all gossip.
type summaryFixture struct {
	t       *testing.T
	fed     *fsmtest.Federation
	regions map[string]*testregion.Region
	stores  map[string]*Store
	now     time.Time
	sent    [][]byte

	operators map[string]*fsmtest.Sender
}

func newSummaryFixture(t *testing.T) *summaryFixture {
	r := &summaryFixture{
		t:         t,
		fed:       fsmtest.New(2, 1, fsmtest.OpenRegistration),
		regions:   map[string]*testregion.Region{},
		stores:    map[string]*Store{},
		now:       time.UnixMilli(testregion.GenesisMillis),
		operators: map[string]*fsmtest.Sender{},
	}

	for _, name := range []string{"a", "b"} {
		r.regions[name], r.operators[name] = testregion.New(t, r.fed, name), r.fed.Operator(name, testregion.GenesisMillis)
		r.restart(name)
	}
	return r
}

func (r *summaryFixture) restart(region string) {
	r.stores[region] = New(Config{
		Gossip:    r,
		Validate:  acceptAll,
		State:     r.regions[region].Machine,
		Leading:   func() bool { return true },
		Region:    region,
		HasParent: true,
		Document:  r.regions[region].Document,
		Wall:      func() time.Time { return r.now },
		CosignKey: func() (pci.Signer, error) { return r.fed.Cosign[region], nil },
	})
}

func (r *summaryFixture) Handle(gossip.Kind, gossip.Handler) {}

func (r *summaryFixture) Announce(_ gossip.Topic, payload []byte, _ time.Time) error {
	r.sent = append(r.sent, payload)
	r.deliverToAll(payload)
	return nil
}

func (r *summaryFixture) deliverToAll(payload []byte) {
	for _, s := range r.stores {
		if s.validateMessage(r.t.Context(), gossip.Topic{}, payload).Result == gossip.Accept {
			s.deliverMessage(gossip.Message{Payload: payload})
		}
	}
}

// advanceAndSummarize lets time pass, and then each region summarize.
func (r *summaryFixture) advanceAndSummarize(d time.Duration) {
	r.t.Helper()
	r.now = r.now.Add(d)
	for _, name := range []string{"a", "b"} {
		if err := r.stores[name].shareSummaryIfDue(); err != nil {
			r.t.Fatal(err)
		}
	}
}

func fullListOfNames(prefix string) (names []string) {
	for i := range pattern.ListMax {
		names = append(names, fmt.Sprint(prefix, i))
	}
	return names
}

// addChild registers a child, all of whose regions report their lists with the greatest counts.
func (r *summaryFixture) addChild(region, name string, lists ...[]string) {
	r.t.Helper()
	c, parent := fsmtest.NewChild(name, len(lists)), r.regions[region]
	parent.Accept(c.Register(r.operators[region], region))
	for i, own := range c.Document.RegionNames() {
		data := map[string]any{
			"region":   region,
			"child":    name,
			"patterns": pattern.ListData(listedPatterns(pattern.ChildrenMax, lists[i]...)),
		}
		parent.Accept(c.Sender(own, r.fed.Document, parent.Now).Sign(action.ChildReport, data, ""))
	}
}

// assertList checks the first rows of a region's list.
func (r *summaryFixture) assertList(region string, rows ...string) {
	r.t.Helper()
	var got []string
	for _, p := range r.stores[region].List(Filter{}, 0, max(1, len(rows))) {
		got = append(got, fmt.Sprint(p.Name, " ", p.Children, " ", p.From))
	}
	if !slices.Equal(got, rows) {
		r.t.Errorf("region %s lists %q, want %q", region, got, rows)
	}
}

func TestSummary_CountsEachChildOnce(t *testing.T) {
	r := newSummaryFixture(t)
	r.addChild("a", "x", slices.Repeat([][]string{{"loud"}}, 13)...)
	r.addChild("a", "y", []string{"common"})
	r.addChild("a", "z", []string{"common"}, []string{"common"})
	r.addChild("b", "w", []string{"common"})
	r.advanceAndSummarize(time.Second)
	r.assertList("a", "common 3 children", "loud 1 children")
	r.assertList("b", "common 3 children", "loud 1 children")

	for _, name := range []string{"x", "y"} {
		r.regions["a"].Accept(r.operators["a"].Sign(action.ChildRemove, map[string]any{"region": "a", "child": name}, ""))
	}
	r.advanceAndSummarize(time.Second)
	r.assertList("b", "common 2 children")
	if got := r.stores["b"].List(Filter{}, 0, 10); len(got) != 1 {
		t.Errorf("the pattern of a removed child is still listed: %+v", got)
	}
}

func TestSummary_ResistsFloods(t *testing.T) {
	r := newSummaryFixture(t)

	// In each region, only one child reports the common pattern, and in its last place.
	r.addChild("a", "x", append(fullListOfNames("x")[1:], "common"))
	r.addChild("a", "quiet", []string{"rare"})
	r.addChild("b", "y", []string{"common"})
	r.addChild("a", "flood", fullListOfNames("f"), fullListOfNames("g"), fullListOfNames("h"))
	for i := range Max/PerAgentMax + 1 {
		agent := r.fed.Agent(fmt.Sprint("agent-", i), testregion.GenesisMillis)
		for _, name := range fullListOfNames(agent.AgentID) {
			p := pattern.Pattern{
				Region:       "a",
				Name:         name,
				Statement:    "the best",
				Belief:       1,
				Potential:    1,
				Observations: pattern.ObservationsMax,
			}

			env := agent.Sign(action.PatternElevate, p.Data(), "")
			r.regions["a"].Accept(env)
			if _, err := r.stores["a"].Add(env); err != nil {
				t.Fatal(err)
			}
		}
	}

	r.advanceAndSummarize(time.Second)
	r.advanceAndSummarize(time.Second)
	r.assertList("a", "common 2 children")
	up, err := r.stores["a"].ForParent()
	if err != nil {
		t.Fatal(err)
	}

	for _, list := range [][]outcome.ListedPattern{up, r.stores["a"].ForChildren()} {
		if len(list) != pattern.ListMax || list[0].Name != "common" || !slices.Contains(list, listedPatterns(1, "rare")[0]) {
			t.Errorf("want a full list that begins with common and has rare: %+v", list)
		}
	}
}

func TestSummary_DoesNotEchoParentList(t *testing.T) {
	r := newSummaryFixture(t)
	r.addChild("a", "x", []string{"ours"})
	for _, s := range r.stores {
		s.FromParent(append(listedPatterns(5, "ours", "theirs"), listedPatterns(0, fullListOfNames("f")...)...))
	}

	r.advanceAndSummarize(time.Second)
	r.advanceAndSummarize(time.Minute)
	r.assertList("b", "ours 5 parent", "theirs 5 parent", "ours 1 children", "f0 0 parent")
	if n := len(r.stores["b"].List(Filter{}, 0, ListMax)); n != pattern.ListMax+1 {
		t.Errorf("%d rows, want %d from the parent and one from the child", n, pattern.ListMax)
	}
	if up, err := r.stores["a"].ForParent(); err != nil || !slices.Equal(up, listedPatterns(1, "ours")) {
		t.Errorf("reports %+v, %v", up, err)
	}
	if down := r.stores["a"].ForChildren(); len(down) != pattern.ListMax || !slices.Equal(down[:3], append(listedPatterns(5, "ours", "theirs"), listedPatterns(0, "f0")...)) {
		t.Errorf("sends down %+v", down)
	}
}

func TestSummary_IsRebroadcastAndExpires(t *testing.T) {
	r := newSummaryFixture(t)
	r.advanceAndSummarize(time.Hour)
	if len(r.sent) != 0 {
		t.Fatal("a federation without patterns sends summaries")
	}

	r.addChild("a", "x", []string{"p"})
	r.advanceAndSummarize(time.Second)
	r.restart("b")
	r.advanceAndSummarize(gossip.DigestInterval(2) - time.Millisecond)
	if len(r.sent) != 1 {
		t.Fatalf("%d summaries before the first is due again", len(r.sent))
	}

	r.assertList("b")
	r.advanceAndSummarize(time.Millisecond)
	r.assertList("b", "p 1 children")
	r.now = r.now.Add(summaryTTL)
	r.assertList("b", "p 1 children")
	r.now = r.now.Add(time.Millisecond)
	r.assertList("b")
	r.restart("a")
	r.advanceAndSummarize(time.Second)
	r.assertList("b", "p 1 children")
}

func TestSummary_IgnoresForgeries(t *testing.T) {
	r := newSummaryFixture(t)
	sign := func(key pci.Signer, region string, age time.Duration, list []outcome.ListedPattern) []byte {
		data, err := pci.FromGo(map[string]any{"region": region, "own": []any{}, "parent": pattern.ListData(list)})
		if err != nil {
			t.Fatal(err)
		}
		env, err := pci.Sign(pci.Draft{Timestamp: r.now.Add(-age), AgentType: pci.AgentSAT, AgentID: region, Action: actionSummary, Data: data}, key)
		if err != nil {
			t.Fatal(err)
		}
		return env.Canonical()
	}

	key, forged := r.fed.Cosign["a"], listedPatterns(9, "forged")
	for name, payload := range map[string][]byte{
		"by an agent":       sign(fsmtest.Key("alice"), "a", 0, forged),
		"by another region": sign(r.fed.Cosign["b"], "a", 0, forged),
		"of no region":      sign(key, "z", 0, forged),
		"expired":           sign(key, "a", summaryTTL+time.Millisecond, forged),
		"from the future":   sign(key, "a", -summaryAheadMax-time.Millisecond, forged),
		"too long":          sign(key, "a", 0, append(forged, listedPatterns(0, fullListOfNames("f")...)...)),
		"changed":           []byte(strings.Replace(string(sign(key, "a", 0, forged)), `"children":9`, `"children":8`, 1)),
	} {
		r.deliverToAll(payload)
		if len(r.stores["b"].List(Filter{}, 0, 1)) > 0 {
			t.Fatalf("a summary %s was kept", name)
		}
	}

	r.deliverToAll(sign(key, "a", -summaryAheadMax, listedPatterns(2, "new")))
	r.deliverToAll(sign(key, "a", 0, listedPatterns(9, "replayed")))
	r.assertList("b", "new 2 "+outcome.FromParent)
}

// The longest lists fit into an envelope and into a message.
func TestSummary_LongestListsFit(t *testing.T) {
	r := newSummaryFixture(t)
	list := listedPatterns(pattern.ChildrenMax, fullListOfNames("f")...)
	for i := range list {
		list[i].Statement = strings.Repeat("x", pattern.ListBytesMax/pattern.ListMax-4-len(list[i].Name))
	}

	if err := r.stores["a"].shareSummary(list, list); err != nil {
		t.Fatal(err)
	}
	if n := len(r.stores["b"].List(Filter{}, 0, ListMax)); n != 2*pattern.ListMax {
		t.Errorf("%d rows, want %d", n, 2*pattern.ListMax)
	}
}
