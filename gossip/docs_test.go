package gossip

import (
	"fmt"
	"strings"
	"testing"

	"github.com/bizra/bizra/test/kit/manual"
)

const documentPath = "../docs/spec/network.md"

func topicsTable() string {
	cfg := Config{Regions: 100}
	var b strings.Builder
	b.WriteString("| topic | content | subscribers | mesh | largest payload | expected messages a second | accepted from one peer a second, burst |\n|---|---|---|---|---|---|---|\n")
	for k := range numKinds {
		rule := k.rule()
		name, mesh := rule.name, "all subscribers"
		if rule.perRegion {
			name, mesh = name+"/‹region›", "one region"
		}
		if rule.regionalMesh {
			mesh = "inside each region"
		}

		perSecond, burst := cfg.rateLimit(int(k))
		fmt.Fprintf(&b, "| `%s` | %s | %s | %s | %d KiB | %.4g | %.0f, %d |\n",
			name, rule.content, rule.subscribers, mesh, rule.bytesMax>>10, cfg.expectedRate(k), perSecond, burst)
	}

	return b.String()
}

func gossipLimitsTable() string {
	c := Config{Regions: 4}
	var b strings.Builder
	b.WriteString("| what | limit |\n|---|---|\n")
	for _, row := range [][2]any{
		{"one RPC; the control messages in it", fmt.Sprintf("%d KiB, %d KiB", rpcBytesMax>>10, controlBytesMax>>10)},
		{
			"queues: to one peer, for validation, for delivery",
			fmt.Sprintf("%d, %d, %d messages", outboundQueueMax, voterValidateQueue, deliverQueueMax),
		},
		{
			"bytes from one peer",
			fmt.Sprintf("%d MiB a second, burst %d MiB, over all its streams; then the peer is slowed down",
				peerBytesPerSecond>>20, peerBytesBurst>>20),
		},
		{
			"message IDs offered by one peer (IHAVE)",
			fmt.Sprintf("%d a second, burst %d; at most %d from %d control messages are requested per heartbeat",
				ihaveIDsPerSecond, controlBurstSeconds*ihaveIDsPerSecond, ihaveLengthMax, ihaveMessagesMax),
		},
		{
			"message IDs requested by one peer (IWANT)",
			fmt.Sprintf("%d a second, burst %d; each at most three times",
				iwantIDsPerSecond, controlBurstSeconds*iwantIDsPerSecond),
		},
		{
			"grafts, prunes and subscription changes per peer",
			fmt.Sprintf("%d a second, burst %d; %d subscriptions in one RPC",
				graftsPerSecond, 4*subscriptionsMax, subscriptionsMax),
		},
		{
			"stream resets that make one peer repeat its subscriptions",
			fmt.Sprintf("one in %v, burst %d", resubscribeInterval, resubscribeBurst),
		},
		{
			"heartbeats from a read replica, which relays none",
			fmt.Sprintf("%d a second, burst %d", ratePerSecondMin, burstSeconds*ratePerSecondMin),
		},
		{"incoming gossip streams", fmt.Sprintf("%d, of one peer %d", streamsMax, streamsPerPeerMax)},
		{"topics that a node uses", topicsMax},
		{"peers with a behavior record", fmt.Sprintf("%d, for %v after their last message", peersMax, peerRecordTTL)},
		{
			"cached validation results",
			fmt.Sprintf("2 × %d, for %v to twice as long", cachedResultsMax, cachedResultTTL),
		},
		{
			"announcements in the outbox",
			fmt.Sprintf("%d, %d MiB; %d repetitions a second, %d of each",
				outboxEntriesMax, outboxBytesMax>>20, retransmitsPerSecond, attemptMax),
		},
		{"mute", fmt.Sprintf("%v, doubled each time up to %v; then %v of probation", muteMin, muteMax, probationDuration)},
		{
			"silence before a node enters local-only mode",
			fmt.Sprintf("%v; with a connection to another region %v", c.silenceLimit(false), c.silenceLimit(true)),
		},
	} {
		fmt.Fprintf(&b, "| %v | %v |\n", row[0], row[1])
	}

	return b.String()
}

func scoreTable() string {
	cfg := Config{Regions: 100}
	p := cfg.topicScoreParams(Certificates)
	var b strings.Builder
	b.WriteString("| behavior | score |\n|---|---|\n")
	for _, row := range [][2]string{
		{
			"time in a topic's mesh (P1)",
			fmt.Sprintf("+%.1f a minute, up to %+.0f a topic",
				timeInMeshWeight, timeInMeshWeight*float64(timeInMeshCap)),
		},
		{
			"messages delivered first (P2)",
			fmt.Sprintf("%+.0f for a mesh peer's share of the expected messages, up to %+.0f a topic; decays in %v",
				firstDeliveriesWorth, firstDeliveriesWorth*float64(firstDeliveriesSharesMax), firstDeliveriesTTL),
		},
		{"sum of P1 and P2", fmt.Sprintf("at most %+d", topicScoreCap)},
		{"missing deliveries (P3, P3b)", fmt.Sprintf("%g", p.MeshMessageDeliveriesWeight+p.MeshFailurePenaltyWeight)},
		{"invalid messages (P4)", fmt.Sprintf("%d · count²; decays in %v", invalidWeight, invalidTTL)},
		{"peers with the same address (P6)", "0"},
		{
			"broken promises and early grafts (P7)",
			fmt.Sprintf("%d · (count above %d)²; decays in %v", behaviorWeight, behaviorThreshold, behaviorTTL),
		},
	} {
		fmt.Fprintf(&b, "| %s | %s |\n", row[0], row[1])
	}

	for o := range numOffenses {
		if o.penalty() > 0 {
			fmt.Fprintf(&b, "| %s (P5) | −%g each; halves every %v |\n", map[offense]string{
				offenseSpam: "messages above the rate", offenseReplay: "replayed messages", offenseForbiddenTopic: "messages on topics that the peer may not use",
				offenseIHaveFlood: "message IDs offered above the rate", offenseIWantFlood: "message IDs requested above the rate", offenseGraftFlood: "grafts, prunes and subscription changes above the rate",
			}[o], o.penalty(), penaltyHalfLife)
		}
	}

	fmt.Fprintf(&b, "| muted (P5) | %d |\n", mutedScore)
	return b.String()
}

// The tables in docs/spec/network.md are generated from the code. After a change, run:
// go test ./gossip -run TestNetworkDocument -rewrite
func TestNetworkDocument(t *testing.T) {
	manual.CheckPart(t, documentPath, "topics", topicsTable())
	manual.CheckPart(t, documentPath, "gossip limits", gossipLimitsTable())
	manual.CheckPart(t, documentPath, "score", scoreTable())
}

// docs/spec/network.md derives these numbers.
func TestScoresMatchTheDocument(t *testing.T) {
	costs := func(invalid float64) float64 { return topicScoreCap + invalidWeight*invalid*invalid }
	for _, c := range []struct {
		invalid float64
		below   float64
		not     float64
	}{
		{1, topicScoreCap, 0},
		{2, 0, gossipThreshold},
		{3, publishThreshold, graylistThreshold},
		{4, graylistThreshold, -1000},
	} {
		if got := costs(c.invalid); got >= c.below || got < c.not {
			t.Errorf("a peer with the highest score and %v invalid messages has %v, want below %v and at least %v",
				c.invalid, got, c.below, c.not)
		}
	}

	for _, regions := range []int{1, 4, 100, 149} {
		cfg := Config{Regions: regions}
		for k := range numKinds {
			p := cfg.topicScoreParams(k)
			if p.MeshMessageDeliveriesWeight != 0 || p.MeshFailurePenaltyWeight != 0 {
				t.Errorf("%v: missing deliveries are penalized", k)
			}

			// A peer that constantly delivers its share of the expected messages.
			counter := 0.0
			for range 1000 {
				counter = min(p.FirstMessageDeliveriesCap, counter*p.FirstMessageDeliveriesDecay+cfg.expectedRate(k)*decayInterval.Seconds()/float64(cfg.deliveryShares()))
			}

			if worth := counter * p.FirstMessageDeliveriesWeight; worth > firstDeliveriesWorth || cfg.expectedRate(k) > 1 && worth < 0.9*firstDeliveriesWorth {
				t.Errorf("%d regions, %v: a share is worth %.2f, want %v", regions, k, worth, firstDeliveriesWorth)
			}
			if perSecond, _ := cfg.rateLimit(int(k)); perSecond < rateMargin*cfg.expectedRate(k) {
				t.Errorf("%d regions, %v: the rate of %v is below the expected %v",
					regions, k, perSecond, cfg.expectedRate(k))
			}
		}
	}
}
