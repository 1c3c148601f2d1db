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

// rush appends entries to a copy's ledgers, and requests a certificate for each.
func (r *runner) rush(step scheduleStep) error {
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
func (r *runner) await(step scheduleStep) error {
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
func (r *runner) noteDirect(from, _ peer.ID, proto protocol.ID, _ []byte) {
	if proto != p2p.ProtocolDirect {
		return
	}

	if r.lies(r.world.Node(from).Region) {
		r.reach("a Byzantine region sent messages directly")
	} else {
		r.reach("an honest region sent messages directly")
	}
}
