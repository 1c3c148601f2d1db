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

// refreshReplica asks the ledger about a peer, and remembers or forgets it. It returns the error of
// [AccessConfig.ReadReplica].
func (a *Access) refreshReplica(p peer.ID) error {
	// Without this lock, a result from before a revocation could be stored after the recheck.
	a.replicaLookupMu.Lock()
	defer a.replicaLookupMu.Unlock()

	expiry, err := a.cfg.ReadReplica(p)
	if err != nil {
		a.evictReplica(p)
		return err
	}

	a.mu.Lock()
	defer a.mu.Unlock()

	if _, isCached := a.replicaCache[p]; !isCached {
		if len(a.replicaCache) >= AdmissionsMax {
			return nil
		}
		a.replicaCacheVersion++
	}
	a.replicaCache[p] = expiry
	return nil
}

// cacheReplica is admit for a peer that may be remembered already.
func (a *Access) cacheReplica(p peer.ID) error {
	if a.isCachedReplica(p) {
		return nil
	}
	return a.refreshReplica(p)
}

// evictReplica forgets a read replica, which keeps its role.
func (a *Access) evictReplica(p peer.ID) {
	a.mu.Lock()
	defer a.mu.Unlock()

	if _, isCached := a.replicaCache[p]; isCached {
		delete(a.replicaCache, p)
		a.replicaCacheVersion++
	}
}

// isCachedReplica reports whether the peer is a remembered read replica whose time is not over.
func (a *Access) isCachedReplica(p peer.ID) bool {
	a.mu.Lock()
	defer a.mu.Unlock()

	expiry, isCached := a.replicaCache[p]
	return isCached && !hasExpired(expiry)
}

// isKnownNode reports whether the peer is a node of any region, as far as that is known without reading the ledger.
func (a *Access) isKnownNode(p peer.ID) bool {
	raft, hasRaft := a.cfg.Raft()
	isListed := a.configuredRole(p, a.directory.Load(), raft, hasRaft) != Unauthorized
	return isListed || a.isCachedReplica(p) || len(a.claimingRegions(p)) > 0
}

func hasExpired(expiry time.Time) bool { return !expiry.IsZero() && !time.Now().Before(expiry) }

// replicasToRecheck returns the remembered read replicas whose time is over, or all of them if the ledger's grants have
// changed.
func (a *Access) replicasToRecheck(grantsChanged bool) (ids []peer.ID) {
	a.replicaLookupMu.Lock()
	defer a.replicaLookupMu.Unlock()
	a.mu.Lock()
	defer a.mu.Unlock()

	for id, expiry := range a.replicaCache {
		if grantsChanged || hasExpired(expiry) {
			ids = append(ids, id)
		}
	}
	return ids
}

// RecheckReadReplicas asks the ledger about read replicas again, and disconnects those whose access has ended. That
// ends their streams in both directions. version must change whenever a grant does, and is 0 without a ledger. Call it
// soon after each change, and from time to time.
func (pm *PeerManager) RecheckReadReplicas(version int64) {
	changed := pm.grantsVersion.Swap(version) != version
	ids := pm.access.replicasToRecheck(changed)
	if changed {
		// The address book is older than the ledger of a node that starts or catches up.
		ids = slices.Concat(ids, pm.book.Peers(), []peer.ID{pm.network.self()})
		slices.Sort(ids)
	}

	for _, id := range slices.Compact(ids) {
		wasCached := pm.access.isCachedReplica(id)
		switch err := pm.access.refreshReplica(id); {
		case err == nil && !wasCached:
			pm.onNewAddress(id)
		case err == nil || errors.Is(err, ErrUnauthorized): // the ledger may still be behind
		case pm.access.Role(id) < Foreign && id != pm.network.self():
			pm.book.Forget(id)
			pm.network.disconnect(id)
		}
	}
}

// storePendingReplicas stores the addresses of read replicas that a voter has named, and that this node's ledger does
// not show yet. They get no role until it does. Call it after [PeerManager.Learn], which has asked the ledger about
// them.
func (pm *PeerManager) storePendingReplicas(records []PeerRecord) {
	for _, r := range records[:min(len(records), JoinPeersMax)] {
		id, err := peer.IDFromBytes(r.ID)
		if err == nil && r.Role == ReadReplica.String() && !pm.wouldPruneReplica(id) && !pm.access.isKnownNode(id) {
			pm.book.Learn(id, r.Addresses)
		}
	}
}

// Refusal returns why a voter has refused this node in their last exchange, or nil. It may be [ErrOperatorsOnly].
func (pm *PeerManager) Refusal() error {
	pm.mu.Lock()
	defer pm.mu.Unlock()
	return pm.refusal
}

func (pm *PeerManager) setRefusal(reason error) {
	pm.mu.Lock()
	defer pm.mu.Unlock()
	pm.refusal = reason
}
