package submit

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/consensus/region"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/test/kit/check"
)

// forwardTo sends proofs to another node and returns the outcomes.
func (q *Queue) forwardTo(ctx context.Context, to peer.ID, document []byte, raw ...[]byte) ([]Result, error) {
	s := &submission{raw: raw, document: document, source: &source{}, done: make(chan struct{})}
	err := q.forward(ctx, s, to, time.Hour)
	return s.outcomes, err
}

// Waiting submissions share a call within the limits, and each gets its own part of the answer.
func TestForwardsGoTogether(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var mu sync.Mutex
		var calls [][][]byte
		gate := make(chan struct{})
		q := queueOver(alone(), Config{callsMax: 2})
		q.sendRequest = func(_ peer.ID, request *submitRequest) (*submitResponse, error) {
			raw := request.Proofs
			mu.Lock()
			calls = append(calls, raw)
			mu.Unlock()
			<-gate
			if slices.ContainsFunc(raw, func(b []byte) bool { return string(b) == "fail" }) {
				return nil, region.ErrUnknownOutcome
			}

			var outcomes []Result
			for _, b := range raw {
				outcomes = append(outcomes, Result{Reject: &pci.Reject{Code: 1, Detail: string(b[:min(8, len(b))])}})
			}
			return decidedAll(request, outcomes), nil
		}

		var wg sync.WaitGroup
		send := func(to peer.ID, raw ...[]byte) {
			wg.Go(func() {
				outcomes, err := q.forwardTo(t.Context(), to, nil, raw...)
				if err != nil {
					t.Errorf("forward the proofs: %v", err)
					return
				}
				for i, o := range outcomes {
					if o.Reject.Detail != string(raw[i][:min(8, len(raw[i]))]) {
						t.Errorf("%s got the answer for %s", raw[i], o.Reject.Detail)
					}
				}
			})
			synctest.Wait()
		}

		// Two calls may run at once, so the first two submissions go alone.
		send("x", []byte("0"))
		send("x", []byte("1"))
		if len(calls) != 2 {
			t.Fatalf("%d calls: an idle node must not wait", len(calls))
		}

		for i := range 700 {
			send("x", fmt.Append(nil, "many", i))
		}

		send("y", []byte("elsewhere"))
		big := make([]byte, BytesMax/2+1)
		send("z", big)
		send("z", big)
		ctx, cancel := context.WithCancel(t.Context())
		wg.Go(func() {
			_, err := q.forwardTo(ctx, "x", nil, []byte("taken back"))
			check.ErrorIs(t, err, region.ErrNotCommitted, context.Canceled)
		})
		synctest.Wait()
		cancel()
		synctest.Wait()
		close(gate)
		wg.Wait()
		q.wg.Wait()
		if len(calls) != 2+2+1+2 {
			t.Errorf("%d calls", len(calls))
		}

		for _, raw := range calls {
			if len(raw) > ProofsMax || totalBytes(raw) > BytesMax {
				t.Errorf("a call of %d proofs and %d bytes", len(raw), totalBytes(raw))
			}
			if slices.ContainsFunc(raw, func(b []byte) bool { return string(b) == "taken back" }) {
				t.Error("what was taken back was sent")
			}
		}

		// A caller that leaves during a call does not know the outcome. A failed call fails for all its submissions.
		gate = make(chan struct{})
		ctx, cancel = context.WithCancel(t.Context())
		wg.Go(func() {
			_, err := q.forwardTo(ctx, "x", nil, []byte("left"))
			check.ErrorIs(t, err, region.ErrUnknownOutcome, context.Canceled)
		})
		wg.Go(func() {
			_, err := q.forwardTo(t.Context(), "x", nil, []byte("fail"))
			check.ErrorIs(t, err, region.ErrUnknownOutcome)
		})
		synctest.Wait()
		cancel()
		synctest.Wait()
		close(gate)
		wg.Wait()
		q.wg.Wait()
		if len(q.forwardQueues) != 0 {
			t.Errorf("calls to %d nodes are left", len(q.forwardQueues))
		}
	})
}
