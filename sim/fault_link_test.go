package sim

import (
	"testing"
	"time"

	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/test/kit/check"
)

// Under total loss, a write draws a delay of more than a minute.
func TestLinkFault_LossEndsWithFault(t *testing.T) {
	withTestbed(t, fewerVotersInFirstTier, func(t *testing.T, w *testbed) {
		w.warmUp(t)
		fault := check.Must(NewFault(FaultConfig{Kind: "loss", Rate: 1}))
		check.NoError(t, fault.Begin(w))

		responded := make(chan error, 1)
		go func() {
			from, to := w.Nodes("a")[0].Host, w.Nodes("b")[0].Host
			_, err := p2p.RequestAccess(t.Context(), from, to.ID(), p2p.AccessRequest{})
			responded <- err
		}()

		<-time.After(5 * time.Second)
		if len(responded) > 0 {
			t.Fatalf("a request has ended during total loss: %v", <-responded)
		}

		check.NoError(t, fault.End(w))
		ended := time.Now()
		check.NoError(t, <-responded)
		if waited := time.Since(ended); waited > time.Second {
			t.Errorf("the response came %v after the fault had ended", waited)
		}
	})
}
