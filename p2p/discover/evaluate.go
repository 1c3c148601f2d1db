package discover

import (
	"slices"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/p2p"
)

// evaluation is what a response proves.
type evaluation struct {
	// next is the history with the response's changes. It is nil unless the sender votes before or after them, because
	// a removed voter still has the log key, and could send proofs that the region has refused.
	next *history
	// hasNewKey says that nobody vouches for the sender, and that only later documents vouch for its log key.
	hasNewKey bool
}

// evaluateResponse returns what a node's response adds to a history.
func (f *Finder) evaluateResponse(was *history, id peer.ID, res *response) (v evaluation) {
	key, err := p2p.NodeKey(id)
	if err != nil {
		return evaluation{}
	}

	v.next = was.withChanges(res.Changes)
	switch {
	case f.allowsUnsignedHead(was, id, &res.Head):
	case was.acceptsKey(res.Head.LogKey, v.next, was.isVoter(key) || f.isVouchedByUser(was, id)):
	case was.leadsToKey(res.Head.LogKey, v.next):
		v.hasNewKey = true
	default:
		v.next = was
	}

	if !was.isVoter(key) && !v.next.isVoter(key) {
		return evaluation{}
	}
	return v
}

// isVouchedByUser reports whether the user has just named a node by its ID, or the invitation that the client begins
// with.
func (f *Finder) isVouchedByUser(was *history, id peer.ID) bool {
	hasID := func(node peer.AddrInfo) bool { return node.ID == id }
	return id == f.vouchedPeer || (!was.reachesTrusted && slices.ContainsFunc(f.seeds, hasID))
}

// allowsUnsignedHead reports whether a head counts without a signature. A recovered region has no log key until it is
// readmitted, but its operators must log in before that. The exemption gives a named node nothing that it did not
// have: it could show a new log key of its own.
func (f *Finder) allowsUnsignedHead(was *history, id peer.ID, peerHead *head) bool {
	return len(peerHead.Signature) == 0 && f.isVouchedByUser(was, id)
}

// applyResponses takes the answers of a round, last those of nodes that an answer removes. A history only grows, so a
// document that such a node has invented would otherwise stay.
func (f *Finder) applyResponses(responses []*nodeResponse) {
	credible := slices.DeleteFunc(slices.Clone(responses), func(res *nodeResponse) bool {
		return res.isContradicted(responses)
	})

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

	// Only addresses from voters are stored, so that a stranger cannot displace them.
	for _, res := range responses {
		if f.isVoter(res.id) {
			f.learnAddresses(res.Voters)
		}
	}
}

// isContradicted reports whether an answer rests on a new key, and its sender would not vote after another answer. In a
// federation of one region, a former operator can sign a document with a new key. Any voter that knows of that
// operator's removal exposes it.
func (r *nodeResponse) isContradicted(others []*nodeResponse) bool {
	if !r.hasNewKey {
		return false
	}

	key, _ := p2p.NodeKey(r.id) // evaluate has checked it
	return slices.ContainsFunc(others, func(other *nodeResponse) bool {
		return other != r && other.next != nil && !other.next.withChanges(r.Changes).isVoter(key)
	})
}

// applyResponse adds the changes of an answer, if they still count after those that were taken before.
func (f *Finder) applyResponse(res *nodeResponse) {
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
	f.lastResponse = time.Now().Round(0)
}
