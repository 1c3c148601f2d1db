package p2p

import (
	"errors"
	"slices"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
)

// The ledger says who is a read replica. A node remembers the result for the read replicas that it deals with,
// because it checks a role for every stream and every message. These are also the read replicas that it dials and tells
// others of.

// AdmissionsMax is the most read replicas that a node remembers. For further ones, it asks its ledger each time.
const AdmissionsMax = 4096

// admit asks the ledger about a peer, and remembers or forgets it. It returns the error of [AccessConfig.ReadReplica].
func (a *Access) admit(p peer.ID) error {
	// Without this lock, a result from before a revocation could be stored after the recheck.
	a.admitting.Lock()
	defer a.admitting.Unlock()

	until, err := a.cfg.ReadReplica(p)
	if err != nil {
		a.dismiss(p)
		return err
	}

	a.mu.Lock()
	defer a.mu.Unlock()

	if _, known := a.admitted[p]; !known {
		if len(a.admitted) >= AdmissionsMax {
			return nil
		}
		a.admissions++
	}
	a.admitted[p] = until
	return nil
}

// meet is admit for a peer that may be remembered already.
func (a *Access) meet(p peer.ID) error {
	if a.remembers(p) {
		return nil
	}
	return a.admit(p)
}

// dismiss forgets a read replica, which keeps its role.
func (a *Access) dismiss(p peer.ID) {
	a.mu.Lock()
	defer a.mu.Unlock()

	if _, known := a.admitted[p]; known {
		delete(a.admitted, p)
		a.admissions++
	}
}

// remembers reports whether the peer is a remembered read replica whose time is not over.
func (a *Access) remembers(p peer.ID) bool {
	a.mu.Lock()
	defer a.mu.Unlock()

	until, known := a.admitted[p]
	return known && !isOver(until)
}

// isKnownNode reports whether the peer is a node of any region, as far as that is known without reading the ledger.
func (a *Access) isKnownNode(p peer.ID) bool {
	raft, hasRaft := a.cfg.Raft()
	isListed := a.roleOf(p, a.listed.Load(), raft, hasRaft) != Unauthorized
	return isListed || a.remembers(p) || len(a.claims(p)) > 0
}

func isOver(until time.Time) bool { return !until.IsZero() && !time.Now().Before(until) }

// doubtful returns the remembered read replicas whose time is over, or all of them if the ledger's grants have changed.
func (a *Access) doubtful(grantsChanged bool) (ids []peer.ID) {
	a.admitting.Lock()
	defer a.admitting.Unlock()
	a.mu.Lock()
	defer a.mu.Unlock()

	for id, until := range a.admitted {
		if grantsChanged || isOver(until) {
			ids = append(ids, id)
		}
	}
	return ids
}

// RecheckReadReplicas asks the ledger about read replicas again, and disconnects those whose access has ended. That
// ends their streams in both directions. version must change whenever a grant does, and is 0 without a ledger. Call it
// soon after each change, and from time to time.
func (k *PeerManager) RecheckReadReplicas(version int64) {
	changed := k.grantsVersion.Swap(version) != version
	ids := k.access.doubtful(changed)
	if changed {
		// The address book is older than the ledger of a node that starts or catches up.
		ids = slices.Concat(ids, k.book.Peers(), []peer.ID{k.network.self()})
		slices.Sort(ids)
	}

	for _, id := range slices.Compact(ids) {
		wasKnown := k.access.remembers(id)
		switch err := k.access.admit(id); {
		case err == nil && !wasKnown:
			k.onNewAddress(id)
		case err == nil || errors.Is(err, ErrUnauthorized): // the ledger may still be behind
		case k.access.Role(id) < Foreign && id != k.network.self():
			k.book.Forget(id)
			k.network.disconnect(id)
		}
	}
}

// keepForLater stores the addresses of read replicas that a voter has named, and that this node's ledger does not show
// yet. They get no role until it does. Call it after [PeerManager.Learn], which has asked the ledger about them.
func (k *PeerManager) keepForLater(records []PeerRecord) {
	for _, r := range records[:min(len(records), JoinPeersMax)] {
		id, err := peer.IDFromBytes(r.ID)
		if err == nil && r.Role == ReadReplica.String() && !k.wouldForget(id) && !k.access.isKnownNode(id) {
			k.book.Learn(id, r.Addresses)
		}
	}
}

// Refusal returns why a voter has refused this node in their last exchange, or nil. It may be [ErrOperatorsOnly].
func (k *PeerManager) Refusal() error {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.refusal
}

func (k *PeerManager) setRefusal(reason error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.refusal = reason
}
