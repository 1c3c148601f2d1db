package sim

import (
	"context"
	"slices"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"

	"github.com/bizra/bizra/node"
	"github.com/bizra/bizra/p2p"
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

		err := awaitCertificate(ctx, at, proof.index+1)
		if err != nil && ctx.Err() == nil {
			return // the node has crashed
		}

		// A wait that times out counts with that time, so that a stall cannot improve the result.
		k.mu.Lock()
		defer k.mu.Unlock()
		t.waited = append(t.waited, time.Since(proof.submitted))
	})
}

// timeWaits returns how long the clients of honest regions have waited.
func (k *work) timeWaits() report.Timing {
	var took []time.Duration
	for _, group := range k.agentGroupsOf(false) {
		took = append(took, group.tally.waited...)
	}

	return report.Timing{
		Name:  report.TimingWaiting,
		What:  "proof submitted → its node has the certificate",
		Count: len(took),
		Took:  report.QuantilesOf(took),
	}
}

// rushInterval is the time between two proofs of the words rush and await. Gossip has no budget for so many.
const rushInterval = 50 * time.Millisecond

// rush appends entries to a copy's ledgers, and requests a certificate for each.
func (r *twinsRun) rush(step twinStep) error {
	rushed := r.copyOf(step)
	for range step.numbers[1] {
		r.appendTo(rushed, 1)
		for _, leader := range rushed.Leaders() {
			up := leader.Running()
			_, _ = up.RequestCertificate(up.RaftStatus().Entries) // a copy that fails harms only the liars
		}
		r.sleep(rushInterval)
	}
	return nil
}

// await submits proofs to an honest region, and requests a certificate for each on another one of its nodes.
func (r *twinsRun) await(step twinStep) error {
	if !slices.Contains(r.honest(), step.name) {
		return nil
	}

	for i := range step.numbers[0] {
		index, err := r.submit(step.name)
		if err != nil {
			return nil //nolint:nilerr // the region may be away; the final checks require its progress
		}

		running := r.world.RunningIn(step.name)
		_, _ = running[i%len(running)].Running().RequestCertificate(index + 1)
		r.sleep(rushInterval)
	}
	return nil
}

// noteDirect records who uses the direct protocol. It is the tap of the original's network.
func (r *twinsRun) noteDirect(from, _ peer.ID, proto protocol.ID, _ []byte) {
	if proto != p2p.ProtocolDirect {
		return
	}

	if r.lies(r.world.Node(from).Region) {
		r.reach("a Byzantine region sent messages directly")
	} else {
		r.reach("an honest region sent messages directly")
	}
}
