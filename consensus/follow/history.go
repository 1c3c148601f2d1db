package follow

import (
	"crypto/sha256"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/internal/periodic"
)

const (
	peersMax    = 1024        // peers to choose from
	noPeersWait = time.Second // until peers are listed again if there are none
)

// Reasons for leaving a peer.
const (
	reasonNetwork    = "network"    // it can't be reached, or the stream failed
	reasonSilent     = "silent"     // no frame for too long
	reasonBehind     = "behind"     // it has fewer entries than the replica
	reasonPruned     = "pruned"     // it no longer has the entries that the replica needs
	reasonStale      = "stale"      // it has not heard from its region for too long
	reasonRefused    = "refused"    // it does not serve this node, or not this region
	reasonMalformed  = "malformed"  // it violated the format
	reasonOrder      = "order"      // it sent something out of order
	reasonEntry      = "entry"      // the replica refuses an entry or a seal that it sent
	reasonFork       = "fork"       // its ledger doesn't continue the replica's
	reasonCheckpoint = "checkpoint" // its entries do not reproduce a checkpoint that its region signed, or not in time
	reasonEarly      = "early"      // its next entry is too far ahead of this node's clock
)

type peerFault struct {
	reason string
	err    error
	claim  *claim // what the peer sent and the replica refuses
	code   string // of [Refusal]
}

func (f *peerFault) Error() string { return f.err.Error() }
func (f *peerFault) Unwrap() error { return f.err }

// isMisbehavior reports whether no honest peer does this.
func (f *peerFault) isMisbehavior() bool {
	return f.reason == reasonMalformed || f.reason == reasonOrder || f.reason == reasonEntry || f.reason == reasonFork
}

// claim is the digest of something that the replica refuses at its current position.
type claim [sha256.Size]byte

// forkClaim is the claim that the replica has another past than the peer. It stays valid when the replica advances.
func forkClaim() *claim { return newClaim(reasonFork, nil) }

func newClaim(kind string, data []byte) *claim {
	return new(claim(sha256.Sum256(slices.Concat([]byte(kind), []byte{0}, data))))
}

type peerRecord struct {
	failures  int // in a row
	notBefore time.Time
	claim     *claim // about the replica's current position
}

// peerHistory remembers which peers failed or lied.
type peerHistory struct {
	avoidFor time.Duration
	records  map[peer.ID]*peerRecord
}

func newPeerHistory(avoidFor time.Duration) *peerHistory {
	return &peerHistory{avoidFor: avoidFor, records: make(map[peer.ID]*peerRecord)}
}

// firstAvailable returns the first peer that may be asked now, or else how long to wait.
func (h *peerHistory) firstAvailable(peers []peer.ID, now time.Time) (p peer.ID, wait time.Duration) {
	wait = noPeersWait // the list of peers may change
	for _, p := range peers {
		record := h.records[p]
		if record == nil || !now.Before(record.notBefore) {
			return p, 0
		}
		wait = min(wait, record.notBefore.Sub(now))
	}
	return "", wait
}

// suspectFor is how long a peer is avoided that may have forged entries. After a forgery, the whole ledger must be
// fetched again.
const suspectFor = time.Hour

func (h *peerHistory) markSuspects(peers []peer.ID, now time.Time) {
	for _, p := range peers {
		h.records[p] = &peerRecord{notBefore: now.Add(suspectFor)}
	}
}

// forgetUnlisted forgets peers that are no longer listed, except suspects.
func (h *peerHistory) forgetUnlisted(peers []peer.ID, now time.Time) {
	maps.DeleteFunc(h.records, func(p peer.ID, record *peerRecord) bool {
		return record.notBefore.Sub(now) <= h.avoidFor && !slices.Contains(peers, p)
	})
}

// recordFault records why a peer was left, and reports whether it has failed several times in a row.
func (h *peerHistory) recordFault(p peer.ID, fault *peerFault, now time.Time) (repeated bool) {
	record := h.records[p]
	if record == nil {
		record = &peerRecord{}
		h.records[p] = record
	}
	// An early entry is not the peer's fault, so it does not count as a failure.
	if e, ok := errors.AsType[*earlyEntryError](fault.err); ok {
		record.notBefore = now.Add(min(max(e.until.Sub(now), retryMin), earlyRetryMax))
		return false
	}

	record.failures++
	if fault.claim != nil {
		record.claim = fault.claim
	}

	wait := h.avoidFor
	if !fault.isMisbehavior() {
		wait = periodic.Backoff(retryMin, retryMax, record.failures)
	}

	// Half of the wait is random, so that followers that lost the same peer don't return together.
	wait = wait/2 + periodic.Jitter(wait/2)
	record.notBefore = now.Add(wait)
	return record.failures > 1
}

// isAvoided reports whether a peer must wait longer than after an ordinary failure.
func (h *peerHistory) isAvoided(p peer.ID) bool {
	return h.records[p] != nil && time.Until(h.records[p].notBefore) > retryMax
}

func (h *peerHistory) isFailing(p peer.ID) bool {
	return h.records[p] != nil && h.records[p].failures > 0
}

// recordSuccess records that a peer works. If the replica has advanced, earlier claims are obsolete, except those about
// its past.
func (h *peerHistory) recordSuccess(p peer.ID, advanced bool) {
	if record := h.records[p]; record != nil {
		record.failures = 0
		record.claim = nil
	}
	if !advanced {
		return
	}

	fork := forkClaim()
	for _, record := range h.records {
		if record.claim != nil && *record.claim != *fork {
			record.claim = nil
		}
	}
}

// retractClaim forgets a claim that a peer no longer makes.
func (h *peerHistory) retractClaim(p peer.ID, target *claim) {
	if record := h.records[p]; record != nil && record.claim != nil && *record.claim == *target {
		record.claim = nil
	}
}

func (h *peerHistory) countClaimants(target claim, peers []peer.ID) int {
	n := 0
	for _, p := range peers {
		if record := h.records[p]; record != nil && record.claim != nil && *record.claim == target {
			n++
		}
	}
	return n
}
