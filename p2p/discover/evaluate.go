package discover

import (
	"slices"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/p2p"
)

// evaluation is what a node's response proves.
type evaluation struct {
	// next is the history with the response's changes. It is nil unless the sender is a voter before or after them.
	next *history
	// hasNewLogKey means that nobody vouches for the sender, and that its log key is backed only by later documents.
	hasNewLogKey bool
}

// evaluateResponse returns the voter history that results from adding the changes that node id has sent to was, the
// client's verified history. It ignores them unless their head, the list of their digests, is signed with an acceptable
// log key (the region's signing key), or may be unsigned. It returns the zero evaluation if the sender is not a voter.
//
// It does not verify the head's signature: [round.queryNode] downloads changes only after it has done that.
func (f *Finder) evaluateResponse(was *history, id peer.ID, res *response) (v evaluation) {
	key, err := p2p.NodeKey(id)
	if err != nil {
		return evaluation{}
	}

	v.next = was.withChanges(res.Changes)
	switch {
	case f.allowsUnsignedHead(was, id, &res.Head):
	case was.acceptsLogKey(res.Head.LogKey, v.next, was.isVoter(key) || f.isVouchedByUser(was, id)):
	case was.leadsToLogKey(res.Head.LogKey, v.next):
		// Only later federation documents back this key, so another voter may still contradict the response.
		v.hasNewLogKey = true
	default: // the key is not acceptable, so ignore the changes
		v.next = was
	}

	// Only a voter may serve a history. A removed voter still has the log key, and could send proofs that the region
	// has rejected.
	if !was.isVoter(key) && !v.next.isVoter(key) {
		return evaluation{}
	}
	return v
}

// isVouchedByUser reports whether the user has vouched for a node, by naming its ID: in the current call of
// [Finder.Meet], or in a seed address. Seeds count only at first contact, as with a new invitation, while the voter
// history was has not yet reached the federation document that the client trusts.
func (f *Finder) isVouchedByUser(was *history, id peer.ID) bool {
	hasID := func(node peer.AddrInfo) bool { return node.ID == id }
	return id == f.vouchedPeer || (!was.reachesTrusted && slices.ContainsFunc(f.seeds, hasID))
}

// allowsUnsignedHead reports whether peerHead, a node's list of the changes to its region's voters, has no signature,
// but is acceptable because the user has named that node. After a disaster recovery, a region has no signing key until
// the other regions accept it again, but its operators must log in before that. The exemption gives such a node no
// extra power, because it could also present a new signing key of its own.
func (f *Finder) allowsUnsignedHead(was *history, id peer.ID, peerHead *head) bool {
	return len(peerHead.Signature) == 0 && f.isVouchedByUser(was, id)
}

// applyResponses merges the responses of a round of queries into the finder's verified history of the voters, except
// those that another response contradicts. It then stores the addresses that verified voters have reported. The caller
// must hold queryLock.
func (f *Finder) applyResponses(responses []*nodeResponse) {
	credible := slices.DeleteFunc(slices.Clone(responses), func(res *nodeResponse) bool {
		return res.isContradicted(responses)
	})

	// Apply the responses of removed voters last, so that their removal is known by then. A history only grows, so a
	// federation document that one of them has forged would otherwise stay.
	isRemoved := func(id peer.ID) bool {
		return slices.ContainsFunc(credible, func(res *nodeResponse) bool {
			return res.next != nil && res.next.isRemoved(id)
		})
	}
	for _, removed := range []bool{false, true} {
		for _, res := range credible {
			if isRemoved(res.id) == removed {
				f.applyResponse(res)
			}
		}
	}

	// Store only addresses that come from voters, so that other nodes cannot displace them.
	for _, res := range responses {
		if f.isVoter(res.id) {
			f.learnAddresses(res.Voters)
		}
	}
}

// isContradicted reports whether a response is signed with a new log key (the region's signing key), and its sender
// would not be a voter if its changes were applied after those of another response. In a federation of one region, a
// former operator can sign a federation document that introduces a new key. Any voter that knows of that operator's
// removal exposes the forgery.
func (r *nodeResponse) isContradicted(others []*nodeResponse) bool {
	if !r.hasNewLogKey {
		return false
	}

	key, _ := p2p.NodeKey(r.id) // evaluateResponse has checked it
	return slices.ContainsFunc(others, func(other *nodeResponse) bool {
		return other != r && other.next != nil && !other.next.withChanges(r.Changes).isVoter(key)
	})
}

// applyResponse adds the changes of voters in a response to the finder's verified history, and stores the sender's
// addresses, provided that the sender is a voter. The caller must hold queryLock.
func (f *Finder) applyResponse(res *nodeResponse) {
	// Evaluate it again, because an earlier response of this round may have removed the sender.
	next := f.evaluateResponse(f.history, res.id, res.response).next
	if next == nil {
		return
	}

	for _, address := range res.addresses {
		f.book.Learn(res.id, []string{address.String()})
	}
	for _, c := range f.host.Network().ConnsToPeer(res.id) {
		f.book.Confirm(res.id, []string{c.RemoteMultiaddr().String()})
	}

	f.mu.Lock()
	defer f.mu.Unlock()
	f.history = next
	f.lastResponse = time.Now().Round(0) // by the wall clock, which advances while the machine sleeps
}
