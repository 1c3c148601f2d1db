package pool

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
	"golang.org/x/time/rate"
)

func TestStrangersCannotKeepAnAgentOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &Provider{
			strangers: allowance{rate: rate.NewLimiter(strangerPerSecond, requestBurst)},
			known:     map[peer.ID]*allowance{"agent": {rate: rate.NewLimiter(agentPerSecond, requestBurst)}},
		}
		var open []func()
		entered := func(name func(i int) peer.ID) (n int) {
			for i := range 100 {
				if leave, ok := p.enter(name(i)); ok {
					n, open = n+1, append(open, leave)
				}
			}
			return n
		}

		stranger, agent := func(i int) peer.ID { return peer.ID(rune(i)) }, func(int) peer.ID { return "agent" }
		expect := func(when string, strangers, agents int) {
			t.Helper()
			if s, a := entered(stranger), entered(agent); s != strangers || a != agents {
				t.Errorf("%s, %d streams of strangers and %d of an agent enter, want %d and %d",
					when, s, a, strangers, agents)
			}
		}

		expect("at first", streamsMax, streamsMax)
		<-time.After(time.Second)
		expect("while those are open", 0, 0)
		for _, leave := range open {
			leave()
		}
		expect("a second after the first", strangerPerSecond, agentPerSecond)
	})
}
