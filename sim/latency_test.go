package sim

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/libp2p/go-libp2p/core/protocol"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/sim/internal/world"
	"github.com/bizra/bizra/sim/memnet"
	"github.com/bizra/bizra/test/kit/check"
)

// blockProtocol delays all writes of a protocol between regions for longer than a test lasts.
func (w *testbed) blockProtocol(blocked protocol.ID) {
	w.Impair("blocked", func(from, to *world.Node, proto protocol.ID, _ time.Duration) (i memnet.Impairment) {
		if proto == blocked && from.Region != to.Region {
			i.Delay = time.Hour
		}
		return i
	})
}

// submitAndPoll returns how long a proof takes to be attested if nobody requests its certificate.
func (w *testbed) submitAndPoll(ctx context.Context, at *world.Node) (time.Duration, error) {
	began := time.Now()
	receipt, err := w.Submit(ctx, at)

	for certified := int64(0); err == nil && certified <= receipt.Index; {
		<-time.After(10 * time.Millisecond)
		err = errors.Join(ctx.Err(), at.Read(func(v *fsm.View) (err error) {
			certified, err = v.CertifiedSize()
			return err
		}))
	}
	return time.Since(began), err
}

// The bounds are about a tenth above the medians, which -v prints.
func TestCertificate_LatencyUnderSteadyLoad(t *testing.T) {
	check.E2E(t)

	const ms = time.Millisecond
	tests := []struct {
		name    string
		oneWay  time.Duration // between regions
		waits   bool
		blocked protocol.ID
		want    time.Duration
	}{
		{name: "a client waits", oneWay: 50 * ms, waits: true, want: 120 * ms},
		{name: "only gossip", oneWay: 50 * ms, waits: true, blocked: p2p.ProtocolAttest, want: 1800 * ms},
		{name: "no gossip", oneWay: 50 * ms, waits: true, blocked: p2p.ProtocolGossip, want: 120 * ms},
		{name: "nobody waits", oneWay: 150 * ms, want: 900 * ms},
		{name: "nobody waits far away", oneWay: 700 * ms, want: 2300 * ms},
	}

	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			configure := func(c *world.Config) {
				c.Latency = func(from, to string) time.Duration {
					if from == to {
						return world.LatencyNear
					}
					return test.oneWay
				}
			}
			withTestbed(t, configure, func(t *testing.T, w *testbed) {
				<-time.After(20 * time.Second) // distant regions take long to connect
				w.warmUp(t)
				w.blockProtocol(test.blocked)
				defer w.Impair("blocked", nil)

				took := w.timeCertificates(t, test.waits)
				median := took[len(took)/2]
				t.Logf("median %v, longest %v", median, took[len(took)-1])
				if median > test.want {
					t.Errorf("the median time to a certificate is %v, want at most %v", median, test.want)
				}
			})
		})
	}
}

// timeCertificates returns the sorted times from a proof to its certificate, while region a gets a proof every 70 ms.
// If waits is set, it instead times an additional client that requests a certificate for each proof.
func (w *testbed) timeCertificates(t *testing.T, waits bool) []time.Duration {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()

	const proofs = 200
	polled := make([]time.Duration, proofs)
	var load sync.WaitGroup
	for i := range proofs {
		load.Go(func() {
			<-time.After(time.Duration(i) * 70 * time.Millisecond)
			var err error
			if polled[i], err = w.submitAndPoll(ctx, w.Leader("a")); err != nil {
				t.Errorf("proof %d: %v", i, err)
			}
		})
	}
	defer load.Wait()

	if !waits {
		load.Wait()
		return slices.Sorted(slices.Values(polled))
	}

	var waited []time.Duration
	for began := time.Now(); time.Since(began) < 12*time.Second; {
		waited = append(waited, w.submitAndWait(t, w.Leader("a")))
	}
	return slices.Sorted(slices.Values(waited))
}
