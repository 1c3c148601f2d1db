package follow

import (
	"crypto/sha256"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/p2p"
)

const (
	peersMax       = 1024                  // the most peers to choose from
	noPeersWait    = time.Second           // the longest wait before the peers are listed again
	noPeersWaitMin = 50 * time.Millisecond // the first such wait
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
	reasonEntry      = "entry"      // the replica rejected an entry or a checkpoint that it sent
	reasonFork       = "fork"       // its ledger doesn't extend the replica's
	reasonCheckpoint = "checkpoint" // its entries do not reproduce a checkpoint that its region signed, or not in time
	reasonEarly      = "early"      // its next entry is too far ahead of this node's clock
)

// peerFault is an error that is attributed to a peer or its connection, and makes the follower leave that peer.
type peerFault struct {
	reason string // one of the constants above; also a metric label
	err    error
	claim  *claim // identifies the data that the replica rejected; may be nil
	code   string // of [Refusal]
}

func (f *peerFault) Error() string { return f.err.Error() }
func (f *peerFault) Unwrap() error { return f.err }

// isMisbehavior reports whether the peer sent invalid data, as opposed to being slow, behind or unreachable. Such a
// peer is avoided for longer.
func (f *peerFault) isMisbehavior() bool {
	return f.reason == reasonMalformed || f.reason == reasonOrder || f.reason == reasonEntry || f.reason == reasonFork
}

// claim is the digest of data that a peer sent and that the replica rejected at its current position. Peers with equal
// claims sent the same data. If they are a majority, the problem is not one faulty peer.
type claim [sha256.Size]byte

// forkClaim returns the claim that the peer's ledger does not extend the replica's. Unlike other claims, it stays valid
// when the replica advances.
func forkClaim() *claim { return newClaim(reasonFork, nil) }

// newClaim returns the digest of data that a peer sent and the replica rejected, so that the follower can count the
// peers that sent the same. kind says where the data belongs, such as "entry 5".
func newClaim(kind string, data []byte) *claim {
	return new(claim(sha256.Sum256(slices.Concat([]byte(kind), []byte{0}, data))))
}

// peerRecord is the backoff state and the latest claim of one peer.
type peerRecord struct {
	failures  int       // consecutive
	notBefore time.Time // end of the backoff
	claim     *claim    // about the replica's current position
	// cannotServe is set if the peer last refused because it is at capacity, or has pruned what the replica needs.
	cannotServe bool
}

// peerHistory remembers which peers have failed or sent invalid data. It is not safe for concurrent use.
type peerHistory struct {
	avoidFor time.Duration
	records  map[peer.ID]*peerRecord
}

func newPeerHistory(avoidFor time.Duration) *peerHistory {
	return &peerHistory{avoidFor: avoidFor, records: make(map[peer.ID]*peerRecord)}
}

// firstAvailable returns the first of peers whose backoff has expired. If there is none, it returns how long to wait
// before the next call.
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

// suspectFor is how long a peer that may have forged entries is avoided. It is long because each forgery forces the
// replica to fetch the whole ledger again.
const suspectFor = time.Hour

// markSuspects avoids each of peers for suspectFor, because they may have forged entries.
func (h *peerHistory) markSuspects(peers []peer.ID, now time.Time) {
	for _, p := range peers {
		h.records[p] = &peerRecord{notBefore: now.Add(suspectFor)}
	}
}

// forgetUnlisted drops the records of all peers that are not in peers. It keeps those of suspects, the peers that may
// have forged entries, so that they cannot escape their backoff by disappearing briefly. It recognizes them by a
// backoff that is longer than h.avoidFor.
func (h *peerHistory) forgetUnlisted(peers []peer.ID, now time.Time) {
	maps.DeleteFunc(h.records, func(p peer.ID, record *peerRecord) bool {
		return record.notBefore.Sub(now) <= h.avoidFor && !slices.Contains(peers, p)
	})
}

// recordFault records the fault for which p was left, and starts its backoff: up to h.avoidFor after invalid data, and
// an exponential backoff after other failures. It reports whether p has failed more than once in a row.
func (h *peerHistory) recordFault(p peer.ID, fault *peerFault, now time.Time) (repeated bool) {
	record := h.records[p]
	if record == nil {
		record = &peerRecord{}
		h.records[p] = record
	}

	record.cannotServe = errors.Is(fault.err, p2p.ErrBusy) || fault.reason == reasonPruned

	// An entry that is ahead of this node's clock is not the peer's fault, so it does not count as a failure. Retry
	// when the entry is due.
	if e, ok := errors.AsType[*earlyEntryError](fault.err); ok {
		record.notBefore = now.Add(min(max(e.until.Sub(now), retryMin), earlyRetryMax))
		return false
	}

	record.failures++

	// A claim identifies the rejected data, to count the peers that sent the same. A later fault without one, such as a
	// network error, does not withdraw it.
	if fault.claim != nil {
		record.claim = fault.claim
	}

	wait := h.avoidFor
	if !fault.isMisbehavior() {
		wait = periodic.Backoff(retryMin, retryMax, record.failures)
	}

	// Add jitter, so that followers that lost the same peer don't all reconnect at once.
	wait = wait/2 + periodic.Jitter(wait/2)
	record.notBefore = now.Add(wait)
	return record.failures > 1
}

// isAvoided reports whether the remaining backoff of p is longer than any ordinary failure causes, because p has sent
// invalid data or may have forged entries.
func (h *peerHistory) isAvoided(p peer.ID) bool {
	return h.records[p] != nil && time.Until(h.records[p].notBefore) > retryMax
}

// cannotServe reports whether p last refused because it is at capacity, or has pruned what the replica needs.
func (h *peerHistory) cannotServe(p peer.ID) bool {
	return h.records[p] != nil && h.records[p].cannotServe
}

// isFailing reports whether p has failed since it last delivered a valid frame.
func (h *peerHistory) isFailing(p peer.ID) bool {
	return h.records[p] != nil && h.records[p].failures > 0
}

// recordSuccess records that p has delivered a valid frame, which clears its failures and its claim, the digest of what
// the replica last rejected from it. advanced says whether the replica has gained an entry or a checkpoint.
func (h *peerHistory) recordSuccess(p peer.ID, advanced bool) {
	if record := h.records[p]; record != nil {
		record.failures = 0
		record.cannotServe = false
		record.claim = nil
	}
	if !advanced {
		return
	}

	// The other peers' claims were about the replica's previous position, so they are obsolete. Only a fork claim,
	// which says that the peer has different earlier entries, still holds.
	fork := forkClaim()
	for _, record := range h.records {
		if record.claim != nil && *record.claim != *fork {
			record.claim = nil
		}
	}
}

// retractClaim stops counting p among the peers that sent the rejected data whose digest is target.
func (h *peerHistory) retractClaim(p peer.ID, target *claim) {
	if record := h.records[p]; record != nil && record.claim != nil && *record.claim == *target {
		record.claim = nil
	}
}

// countClaimants returns how many of peers have sent the same rejected data, whose digest is target. If most of them
// have, the problem is not one faulty peer.
func (h *peerHistory) countClaimants(target claim, peers []peer.ID) int {
	n := 0
	for _, p := range peers {
		if record := h.records[p]; record != nil && record.claim != nil && *record.claim == target {
			n++
		}
	}
	return n
}
