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
	peersMax   = 1024        // peers to choose from
	nobodyWait = time.Second // until peers are listed again if there are none
)

// Reasons for leaving a peer.
const (
	leftNetwork    = "network"    // it can't be reached, or the stream failed
	leftSilent     = "silent"     // no frame for too long
	leftBehind     = "behind"     // it has fewer entries than the replica
	leftPruned     = "pruned"     // it no longer has the entries that the replica needs
	leftStale      = "stale"      // it has not heard from its region for too long
	leftRefused    = "refused"    // it does not serve this node, or not this region
	leftMalformed  = "malformed"  // it violated the format
	leftOrder      = "order"      // it sent something out of order
	leftEntry      = "entry"      // the replica refuses an entry or a seal that it sent
	leftFork       = "fork"       // its ledger doesn't continue the replica's
	leftCheckpoint = "checkpoint" // its entries do not reproduce a checkpoint that its region signed, or not in time
	leftEarly      = "early"      // its next entry is too far ahead of this node's clock
)

type fault struct {
	reason string
	err    error
	claim  *claim // what the peer sent and the replica refuses
	code   string // of [Refusal]
}

func (f *fault) Error() string { return f.err.Error() }
func (f *fault) Unwrap() error { return f.err }

// lie reports whether no honest peer does this.
func (f *fault) lie() bool {
	return f.reason == leftMalformed || f.reason == leftOrder || f.reason == leftEntry || f.reason == leftFork
}

// claim is the digest of something that the replica refuses at its current position.
type claim [sha256.Size]byte

// forkClaim is the claim that the replica has another past than the peer. It stays valid when the replica advances.
func forkClaim() *claim { return newClaim(leftFork, nil) }

func newClaim(kind string, data []byte) *claim {
	return new(claim(sha256.Sum256(slices.Concat([]byte(kind), []byte{0}, data))))
}

type candidate struct {
	failures  int // in a row
	notBefore time.Time
	claim     *claim // about the replica's current position
}

// peerHistory remembers which peers failed or lied.
type peerHistory struct {
	avoidFor time.Duration
	known    map[peer.ID]*candidate
}

func newPeerHistory(avoidFor time.Duration) *peerHistory {
	return &peerHistory{avoidFor: avoidFor, known: make(map[peer.ID]*candidate)}
}

// choose returns the first peer that may be asked now, or else how long to wait.
func (h *peerHistory) choose(peers []peer.ID, now time.Time) (p peer.ID, wait time.Duration) {
	wait = nobodyWait // the list of peers may change
	for _, p := range peers {
		c := h.known[p]
		if c == nil || !now.Before(c.notBefore) {
			return p, 0
		}
		wait = min(wait, c.notBefore.Sub(now))
	}
	return "", wait
}

// suspectFor is how long a peer is avoided that may have forged entries. After a forgery, the whole ledger must be
// fetched again.
const suspectFor = time.Hour

func (h *peerHistory) suspect(peers []peer.ID, now time.Time) {
	for _, p := range peers {
		h.known[p] = &candidate{notBefore: now.Add(suspectFor)}
	}
}

// keep forgets peers that are no longer listed, except suspects.
func (h *peerHistory) keep(peers []peer.ID, now time.Time) {
	maps.DeleteFunc(h.known, func(p peer.ID, c *candidate) bool {
		return c.notBefore.Sub(now) <= h.avoidFor && !slices.Contains(peers, p)
	})
}

// left records why a peer was left, and reports whether it has failed several times in a row.
func (h *peerHistory) left(p peer.ID, why *fault, now time.Time) (repeated bool) {
	c := h.known[p]
	if c == nil {
		c = &candidate{}
		h.known[p] = c
	}
	// An early entry is not the peer's fault, so it does not count as a failure.
	if e, ok := errors.AsType[*early](why.err); ok {
		c.notBefore = now.Add(min(max(e.until.Sub(now), retryMin), earlyMax))
		return false
	}

	c.failures++
	if why.claim != nil {
		c.claim = why.claim
	}

	wait := h.avoidFor
	if !why.lie() {
		wait = periodic.Backoff(retryMin, retryMax, c.failures)
	}

	// Half of the wait is random, so that followers that lost the same peer don't return together.
	wait = wait/2 + periodic.Jitter(wait/2)
	c.notBefore = now.Add(wait)
	return c.failures > 1
}

// avoided reports whether a peer must wait longer than after an ordinary failure.
func (h *peerHistory) avoided(p peer.ID) bool {
	return h.known[p] != nil && time.Until(h.known[p].notBefore) > retryMax
}

func (h *peerHistory) failing(p peer.ID) bool { return h.known[p] != nil && h.known[p].failures > 0 }

// served records that a peer works. If the replica has advanced, earlier claims are obsolete, except those about its
// past.
func (h *peerHistory) served(p peer.ID, advanced bool) {
	if c := h.known[p]; c != nil {
		c.failures = 0
		c.claim = nil
	}
	if !advanced {
		return
	}

	fork := forkClaim()
	for _, c := range h.known {
		if c.claim != nil && *c.claim != *fork {
			c.claim = nil
		}
	}
}

// retract forgets a claim that a peer no longer makes.
func (h *peerHistory) retract(p peer.ID, what *claim) {
	if c := h.known[p]; c != nil && c.claim != nil && *c.claim == *what {
		c.claim = nil
	}
}

func (h *peerHistory) claimants(what claim, peers []peer.ID) int {
	n := 0
	for _, p := range peers {
		if c := h.known[p]; c != nil && c.claim != nil && *c.claim == what {
			n++
		}
	}
	return n
}
