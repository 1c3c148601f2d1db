package attester

import (
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/bizra/bizra/consensus/attest"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/testnet"
)

func TestPublisher_LimitsEachTopic(t *testing.T) {
	tests := []struct {
		name  string
		topic string
		mutes bool
		want  []byte // the numbers of the messages that reach gossip
	}{
		{name: "only the latest vote waits", topic: attest.TopicVotes, want: []byte{0, 1, 2, 3, 7}},
		{name: "a muted driver drops it", topic: attest.TopicVotes, mutes: true, want: []byte{0, 1, 2, 3}},
		{name: "evidence never waits", topic: attest.TopicEvidence, want: []byte{0, 1, 2, 3, 4, 5, 6, 7}},
	}

	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			runFederation(t, 4, true, func(t *testing.T, f *testFederation) {
				var mu sync.Mutex
				var published []byte
				var muted atomic.Bool

				v := f.regions["a"].voters[1]
				v.stop()
				cfg := v.config()
				cfg.Metrics = prometheus.NewRegistry()
				cfg.Muted = muted.Load
				cfg.Publish = func(_ attest.Topic, data []byte) error {
					mu.Lock()
					defer mu.Unlock()
					published = append(published, data...)
					return nil
				}
				driver := check.Must(New(cfg))

				for number := range byte(2 * gossipBurst) {
					driver.publishQueue <- attest.Publish{Topic: attest.Topic{Name: test.topic}, Data: []byte{number}}
				}
				testnet.Advance(federation.GossipInterval - time.Millisecond)
				muted.Store(test.mutes)
				testnet.Advance(3 * time.Millisecond)
				check.NoError(t, driver.Close())

				if !slices.Equal(published, test.want) {
					t.Errorf("gossip got the messages %v, want %v", published, test.want)
				}
			})
		})
	}
}
