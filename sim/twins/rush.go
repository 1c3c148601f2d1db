package twins

import (
	"slices"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"

	"github.com/bizra/bizra/p2p"
)

// This file has the steps in which clients request many certificates in a short time.

// rushInterval is the time between two proofs of the words rush and await. Gossip has no budget for so many.
const rushInterval = 50 * time.Millisecond

// rushCertificates appends entries to a copy's ledgers, and requests a certificate for each.
func (r *runner) rushCertificates(step scheduleStep) error {
	r.isRushing.Store(true)
	defer r.isRushing.Store(false)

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

// awaitCertificates submits proofs to an honest region, and requests a certificate for each on another one of its
// nodes.
func (r *runner) awaitCertificates(step scheduleStep) error {
	if !slices.Contains(r.honestRegions(), step.name) {
		return nil
	}

	r.isRushing.Store(true)
	defer r.isRushing.Store(false)

	for i := range step.numbers[0] {
		index, err := r.submit(step.name)
		if err != nil {
			return nil // the region may be away; the final checks require its progress
		}

		running := r.world.RunningIn(step.name)
		_, _ = running[i%len(running)].Running().RequestCertificate(index + 1)
		r.sleep(rushInterval)
	}
	return nil
}

// recordExchange records who takes part in exchanges while clients wait. It is the tap of the original's network.
func (r *runner) recordExchange(from, _ peer.ID, proto protocol.ID, _ []byte) {
	if proto != p2p.ProtocolAttest || !r.isRushing.Load() {
		return
	}

	if r.isLiar(r.world.Node(from).Region) {
		r.markReached("a Byzantine region served waiting clients")
	} else {
		r.markReached("an honest region served waiting clients")
	}
}
