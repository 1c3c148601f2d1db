package discover

import (
	"slices"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/p2p"
)

// verdict is what a response proves.
type verdict struct {
	// next is the history with the response's changes. It is nil unless the sender votes before or after them, because
	// a removed voter still has the log key, and could send proofs that the region has refused.
	next *history
	// hasNewKey says that nobody vouches for the sender, and that only later documents vouch for its log key.
	hasNewKey bool
}

// evaluate returns what a node's response adds to a history.
func (f *Finder) evaluate(was *history, id peer.ID, res *response) (v verdict) {
	key, err := p2p.NodeKey(id)
	if err != nil {
		return verdict{}
	}

	v.next = was.with(res.Changes)
	switch {
	case f.isExemptFromKey(was, id, &res.Head):
	case was.acceptsKey(res.Head.LogKey, v.next, was.isVoter(key) || f.isNamed(was, id)):
	case was.leadsToKey(res.Head.LogKey, v.next):
		v.hasNewKey = true
	default:
		v.next = was
	}

	if !was.isVoter(key) && !v.next.isVoter(key) {
		return verdict{}
	}
	return v
}

// isNamed reports whether the user has just named a node by its ID, or the invitation that the client begins with.
func (f *Finder) isNamed(was *history, id peer.ID) bool {
	hasID := func(node peer.AddrInfo) bool { return node.ID == id }
	return id == f.met || (!was.anchored && slices.ContainsFunc(f.named, hasID))
}

// isExemptFromKey reports whether a head counts without a signature. A recovered region has no log key until it is
// readmitted, but its operators must log in before that. The exemption gives a named node nothing that it did not
// have: it could show a new log key of its own.
func (f *Finder) isExemptFromKey(was *history, id peer.ID, named *head) bool {
	return len(named.Signature) == 0 && f.isNamed(was, id)
}

// takeAll takes the answers of a round, last those of nodes that an answer removes. A history only grows, so a document
// that such a node has invented would otherwise stay.
func (f *Finder) takeAll(answers []*answer) {
	credible := slices.DeleteFunc(slices.Clone(answers), func(a *answer) bool { return a.isContradicted(answers) })

	isRemoved := func(id peer.ID) bool {
		return slices.ContainsFunc(credible, func(a *answer) bool { return a.next != nil && a.next.isRemoved(id) })
	}
	for _, removed := range []bool{false, true} {
		for _, a := range credible {
			if isRemoved(a.id) == removed {
				f.take(a)
			}
		}
	}

	// Only addresses from voters are stored, so that a stranger cannot displace them.
	for _, a := range answers {
		if f.isVoter(a.id) {
			f.learn(a.Voters)
		}
	}
}

// isContradicted reports whether an answer rests on a new key, and its sender would not vote after another answer. In a
// federation of one region, a former operator can sign a document with a new key. Any voter that knows of that
// operator's removal exposes it.
func (a *answer) isContradicted(others []*answer) bool {
	if !a.hasNewKey {
		return false
	}

	key, _ := p2p.NodeKey(a.id) // evaluate has checked it
	return slices.ContainsFunc(others, func(other *answer) bool {
		return other != a && other.next != nil && !other.next.with(a.Changes).isVoter(key)
	})
}

// take adds the changes of an answer, if they still count after those that were taken before.
func (f *Finder) take(a *answer) {
	next := f.evaluate(f.history, a.id, a.response).next
	if next == nil {
		return
	}

	for _, address := range a.addresses {
		f.book.Learn(a.id, []string{address.String()})
	}
	for _, c := range f.host.Network().ConnsToPeer(a.id) {
		f.book.Confirm(a.id, []string{c.RemoteMultiaddr().String()})
	}

	f.mu.Lock()
	defer f.mu.Unlock()
	f.history = next
	f.heard = time.Now().Round(0)
}
