package sim

import (
	"context"
	"time"

	"github.com/bizra/bizra/node"
	"github.com/bizra/bizra/sim/report"
)

// requestAgainAfter is when a waiting client repeats its request for a certificate, as the HTTP API does.
const requestAgainAfter = time.Second

// awaitCertificate waits as a client of a node, until its state has a certificate that covers size entries.
func awaitCertificate(ctx context.Context, at *node.Node, size int64) error {
	for ctx.Err() == nil {
		next, err := at.RequestCertificate(size)
		if next == nil {
			return err
		}

		select {
		case <-next:
		case <-time.After(requestAgainAfter):
		case <-ctx.Done():
		}
	}
	return context.Cause(ctx)
}

// awaitAttested lets the sender of a proof wait for its certificate, in the background.
func (k *work) awaitAttested(ctx context.Context, at *node.Node, t *tally, proof timedProof) {
	k.wg.Go(func() {
		ctx, cancel := context.WithTimeout(ctx, receiptTimeout)
		defer cancel()

		// A wait that fails counts with its timeout, so that neither a stall nor a crash can improve the result.
		err := awaitCertificate(ctx, at, proof.index+1)
		took := time.Since(proof.submitted)
		if err != nil {
			took = max(took, receiptTimeout)
		}

		k.mu.Lock()
		defer k.mu.Unlock()
		t.waited = append(t.waited, took)
	})
}

// measureWaits returns how long the clients of honest regions have waited.
func (k *work) measureWaits() report.Timing {
	var took []time.Duration
	for _, group := range k.agentGroupsOf(false) {
		took = append(took, group.tally.waited...)
		took = append(took, group.tally.timeouts()...)
	}

	return report.Timing{
		Name:  report.TimingWaiting,
		What:  "proof submitted → its node has the certificate",
		Count: len(took),
		Took:  report.QuantilesOf(took),
	}
}
