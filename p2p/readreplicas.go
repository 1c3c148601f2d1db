package p2p

import (
	"errors"
	"slices"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
)

// The ledger determines who is a read replica. A node checks a role for every stream and every message, so it caches
// the lookups for the read replicas that it deals with. The cached read replicas are also the ones that it dials and
// reports to other nodes.

// ReplicaCacheMax is the most read replicas that a node caches. It looks up any others in its ledger each time.
const ReplicaCacheMax = 4096

// refreshReplica looks up a peer in the ledger, and updates the replica cache: it adds a valid read replica if there is
// room, and evicts any other peer. It returns the error of [AccessConfig.ReadReplica].
func (a *Access) refreshReplica(p peer.ID) error {
	// Without this lock, a result from before a revocation could be cached after RecheckReadReplicas has run.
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
		// The peer keeps its role without being cached.
		if len(a.replicaCache) >= ReplicaCacheMax {
			return nil
		}
		a.replicaCacheVersion++
	}
	a.replicaCache[p] = expiry
	return nil
}

// cacheReplica is like [Access.refreshReplica], but skips the ledger lookup if the peer is already cached. It returns
// nil if the peer is a read replica according to the ledger.
func (a *Access) cacheReplica(p peer.ID) error {
	if a.isCachedReplica(p) {
		return nil
	}
	return a.refreshReplica(p)
}

// evictReplica removes a read replica from the cache. That does not change its role.
func (a *Access) evictReplica(p peer.ID) {
	a.mu.Lock()
	defer a.mu.Unlock()

	if _, isCached := a.replicaCache[p]; isCached {
		delete(a.replicaCache, p)
		a.replicaCacheVersion++
	}
}

// isCachedReplica reports whether the peer is a cached read replica whose access has not expired.
func (a *Access) isCachedReplica(p peer.ID) bool {
	a.mu.Lock()
	defer a.mu.Unlock()

	expiry, isCached := a.replicaCache[p]
	return isCached && !hasExpired(expiry)
}

// isKnownNode reports whether the peer is a node of any region, as far as that is known without a lookup in this
// region's ledger.
func (a *Access) isKnownNode(p peer.ID) bool {
	raft, hasRaft := a.cfg.Raft()
	isListed := a.configuredRole(p, a.directory.Load(), raft, hasRaft) != Unauthorized
	return isListed || a.isCachedReplica(p) || len(a.claimingRegions(p)) > 0
}

// hasExpired reports whether expiry has passed. The zero time never does.
func hasExpired(expiry time.Time) bool { return !expiry.IsZero() && !time.Now().Before(expiry) }

// replicasToRecheck returns the cached read replicas that need another ledger lookup: the expired ones, or all of them
// if the ledger's grants have changed.
func (a *Access) replicasToRecheck(grantsChanged bool) (ids []peer.ID) {
	// Wait for a running lookup, which may be about to cache a result from before the change.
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

// RecheckReadReplicas looks up read replicas in the ledger again, and disconnects those whose access has ended. That
// ends their streams in both directions. version must change whenever one of the ledger's grants does, and is 0 without
// a ledger. Call it soon after each change, and periodically.
func (pm *PeerManager) RecheckReadReplicas(version int64) {
	changed := pm.grantsVersion.Swap(version) != version
	ids := pm.access.replicasToRecheck(changed)
	if changed {
		// While a node starts or catches up, its address book can list read replicas that its ledger shows only now.
		ids = slices.Concat(ids, pm.book.Peers(), []peer.ID{pm.network.self()})
		slices.Sort(ids)
	}

	for _, id := range slices.Compact(ids) {
		wasCached := pm.access.isCachedReplica(id)
		switch err := pm.access.refreshReplica(id); {
		case err == nil && !wasCached:
			pm.onNewAddress(id)
		case err == nil || errors.Is(err, ErrUnauthorized): // the ledger may still be behind
		case pm.access.Role(id) < Foreign && id != pm.network.self(): // its access has ended, and it is not a voter
			pm.book.Forget(id)
			pm.network.disconnect(id)
		}
	}
}

// storePendingReplicas stores the addresses of read replicas that a voter has reported, but that this node's ledger
// does not list yet. They get no role until it does. Call it after [PeerManager.Learn], which has looked them up.
func (pm *PeerManager) storePendingReplicas(records []PeerRecord) {
	for _, r := range records[:min(len(records), JoinPeersMax)] {
		id, err := peer.IDFromBytes(r.ID)
		if err == nil && r.Role == ReadReplica.String() && !pm.wouldPruneReplica(id) && !pm.access.isKnownNode(id) {
			pm.book.Learn(id, r.Addresses)
		}
	}
}

// Refusal returns why a voter refused this node in the latest exchange with one, or nil. It may be [ErrOperatorsOnly].
func (pm *PeerManager) Refusal() error {
	pm.mu.Lock()
	defer pm.mu.Unlock()
	return pm.refusal
}

// setRefusal records why a voter has refused this node, for [PeerManager.Refusal]. nil means that it was accepted.
func (pm *PeerManager) setRefusal(reason error) {
	pm.mu.Lock()
	defer pm.mu.Unlock()
	pm.refusal = reason
}
