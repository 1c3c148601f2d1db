package gossip

import (
	"fmt"
	"testing"
	"time"

	"github.com/bizra/bizra/test/kit/testnet"
)

// Three voters of a region send an endless stream of valid messages to one honest node, each below its own rate. What
// the node relays counts against its own rate at its peers, which must not mute it.
func TestAFloodOfValidMessagesMutesNobodyHonest(t *testing.T) {
	for _, topic := range []Topic{certificates, {Kind: Checkpoints}, {Kind: Evidence}, {Kind: Patterns}} {
		t.Run(topic.String(), func(t *testing.T) {
			if muted, got := flood(t, topic, false); muted != 0 || got != 2 {
				t.Errorf("%d honest nodes penalize the victim, and %d of 2 voters receive its message", muted, got)
			}
		})
		t.Run(topic.String()+", undefended", func(t *testing.T) {
			// A node outside the victim's mesh may not penalize it.
			if muted, _ := flood(t, topic, true); muted < 2 {
				t.Errorf("%d of 4 honest nodes penalize the victim although the defense is off: the test shows nothing",
					muted)
			}
		})
	}
}

// flood returns how many honest nodes penalize the victim, and how many voters still receive its messages.
func flood(t *testing.T, topic Topic, off bool) (muted, heard int) {
	const perSecond, seconds = 15, 60
	bubble(t, 2, 3, 2, func(t *testing.T, w *world) {
		liars, victim := w.nodes["b"], w.nodes["a"][0]
		var out []*testnet.Node
		for _, n := range liars {
			out = append(out, n.Node)
		}

		for _, n := range w.nodes["a"] {
			n.start(func(c *Config) { c.disabled.relayLimits = off })
		}

		w.ConnectAll(out...)
		testnet.Advance(5 * time.Second)
		var rogues []*rogue
		for _, n := range liars[:3] {
			rogues = append(rogues, n.attack(victim))
		}

		for i := range perSecond * seconds {
			for k, r := range rogues {
				r.publish(topic, fmt.Sprintf("ok:b:flood %d %d", k, i))
			}
			testnet.Advance(time.Second / perSecond)
		}

		if n, _ := validatedBy(victim, "ok:b:flood"); n < perSecond*seconds {
			t.Fatalf("the victim validated %d messages: the attack did not happen", n)
		}

		for _, n := range w.nodes["a"][1:] {
			if st := n.router.PeerStatus(victim.Host.ID()); st.Muted || st.Score < 0 {
				muted++
			}
		}

		const honest = "ok:a:after the attack"
		if err := victim.router.Publish(topic, []byte(honest)); err != nil {
			t.Fatal(err)
		}

		testnet.Advance(5 * time.Second)
		for _, n := range w.nodes["a"][1:3] {
			heard += n.received(honest)
		}
	})

	return muted, heard
}

func TestUnusedRelayLimitsAreRemoved(t *testing.T) {
	bubble(t, 2, 1, 0, func(t *testing.T, w *world) {
		n := w.nodes["a"][0]
		n.start()
		for i := range 100 {
			if !n.router.takeRelayToken(Certificates, fmt.Sprint("region ", i), time.Now()) {
				t.Fatal("the first message of a region is not relayed")
			}
			testnet.Advance(10 * time.Second)
		}

		if kept := len(n.router.relays.limits); kept > relayLimitsSweepMin {
			t.Errorf("%d relay limits are stored, although at most one is in use", kept)
		}

		for n.router.takeRelayToken(Certificates, "greedy", time.Now()) {
		}

		for i := range 2 * relayLimitsSweepMin {
			n.router.takeRelayToken(Certificates, fmt.Sprint("region ", i), time.Now())
		}

		if n.router.takeRelayToken(Certificates, "greedy", time.Now()) {
			t.Error("the limit of a region that exhausted it was removed")
		}
	})
}
