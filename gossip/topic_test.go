package gossip

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/bizra/bizra/test/kit/testnet"
)

func FuzzTopic(f *testing.F) {
	for k := range numKinds {
		f.Add(Topic{Kind: k, Region: "a"}.fullName("test"))
	}

	f.Add("/bizra/test/votes/")
	f.Add("/bizra/other/evidence")
	f.Fuzz(func(t *testing.T, name string) {
		topic, ok := parseTopic("test", name)
		if ok && (topic.fullName("test") != name || len(topic.Region) > regionBytesMax || topic.Kind >= numKinds) {
			t.Errorf("%q was read as %+v", name, topic)
		}
	})
}

func TestPublish_TopicPermissions(t *testing.T) {
	runFederation(t, 3, 3, 2, func(t *testing.T, w *testFederation) {
		w.startAll()
		for _, c := range []struct {
			topic    Topic
			from     *node
			receives func(n *node) bool
			refused  bool
		}{
			{topic: Topic{Kind: Checkpoints}, from: w.nodes["a"][0], receives: func(n *node) bool { return n.Voter }},
			{
				topic:    Topic{Kind: Votes, Region: "b"},
				from:     w.nodes["a"][0],
				receives: func(n *node) bool { return n.Voter && n.Region == "b" },
			},
			{topic: Topic{Kind: Certificates}, from: w.nodes["b"][0], receives: func(*node) bool { return true }},
			{topic: Topic{Kind: Patterns}, from: w.nodes["c"][0], receives: func(*node) bool { return true }},
			{topic: Topic{Kind: Evidence}, from: w.nodes["c"][1], receives: func(*node) bool { return true }},
			{topic: Topic{Kind: Digests}, from: w.nodes["c"][0], receives: func(n *node) bool { return n.Voter }},
			{
				topic:    Topic{Kind: Roster, Region: "c"},
				from:     w.nodes["c"][0],
				receives: func(n *node) bool { return n.Region == "c" },
			},
			{
				topic:    Topic{Kind: Members, Region: "c"},
				from:     w.nodes["c"][4],
				receives: func(n *node) bool { return n.Voter && n.Region == "c" },
			},
			{topic: Topic{Kind: Members, Region: "c"}, from: w.nodes["a"][0], refused: true},
			{topic: Topic{Kind: Roster, Region: "c"}, from: w.nodes["a"][0], refused: true},
			{topic: Topic{Kind: Digests}, from: w.nodes["a"][4], refused: true},
			{topic: Topic{Kind: Checkpoints}, from: w.nodes["a"][4], refused: true},
			{topic: Topic{Kind: Votes, Region: "a"}, from: w.nodes["a"][4], refused: true},
			{topic: Topic{Kind: Votes}, from: w.nodes["a"][0], refused: true},
			{topic: Topic{Kind: numKinds}, from: w.nodes["a"][0], refused: true},
		} {
			payload := fmt.Sprintf("ok:%s:%v", c.from.Region, c.topic)
			err := c.from.router.Publish(c.topic, []byte(payload))
			if c.refused {
				if !errors.Is(err, ErrTopic) {
					t.Errorf("%v from a node of %s: %v, want ErrTopic", c.topic, c.from.Region, err)
				}
				continue
			}

			if err != nil {
				t.Fatal(err)
			}

			testnet.Advance(8 * time.Second)
			for _, n := range w.all() {
				want := 0
				if c.receives(n) && n != c.from {
					want = 1
				}
				if got := n.receivedCount(payload); got != want {
					t.Errorf("%v from a node of %s: node %d of %s got it %d times, want %d",
						c.topic, c.from.Region, n.Index, n.Region, got, want)
				}
			}
		}
	})
}
