package p2p

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/internal/periodic"
)

// A machine that loses power closes no connection. Raft tells the voters, but a read replica would keep waiting for its
// entries, proofs and reads. So it pings each connected voter that has gone quiet, and closes the connection if there
// is no response. That ends all requests on it, and they continue with another voter.

const (
	// QuietMax is how long a read replica may hear nothing from a voter before it pings it. A voter avoids those pings
	// by sending heartbeats more often.
	QuietMax = time.Second

	// The timeout of that ping doubles each time that a voter misses it but can still be dialed. With a fixed one, a
	// slow link or a busy voter would lose its connection during every large transfer.
	probeTimeoutMin = time.Second
	probeTimeoutMax = 16 * time.Second
	// silenceMemory is how long the timeout stays doubled. It outlasts the largest message on the slowest link.
	silenceMemory = 10 * time.Minute

	extraDialInterval = 500 * time.Millisecond // see [PeerManager.extraVoterDials]
)

// Heard records that data has arrived from a peer, which therefore needs no ping.
func (pm *PeerManager) Heard(p peer.ID) {
	pm.mu.Lock()
	defer pm.mu.Unlock()

	if state := pm.peers[p]; state != nil {
		state.heardAt = time.Now()
	}
}

// probeQuietVoters starts a probe of each connected voter that this read replica has not heard from for QuietMax. It
// returns the delay until its next run.
func (pm *PeerManager) probeQuietVoters() time.Duration {
	now := time.Now()
	pm.mu.Lock()
	defer pm.mu.Unlock()

	switch {
	case pm.targets == nil:
		return QuietMax
	case pm.targets.isVoter:
		return pm.timing.pingInterval
	}

	wait := QuietMax
	for _, id := range pm.targets.voters {
		state := pm.peers[id]
		if state == nil || state.probing || !pm.network.isConnected(id) {
			continue
		}
		if state.heardAt.IsZero() {
			state.heardAt = now // the connection is new
		}
		if left := QuietMax - now.Sub(state.heardAt); left > 0 {
			wait = min(wait, left)
			continue
		}

		if now.Sub(state.silentAt) > silenceMemory {
			state.silences = 0
		}
		timeout := periodic.Backoff(probeTimeoutMin, probeTimeoutMax, state.silences+1)
		state.probing = true
		pm.wg.Go(func() { pm.probeVoter(id, state, timeout) })
	}
	return wait
}

// probeVoter pings a voter, and closes the connection if nothing at all arrives from it within the timeout.
func (pm *PeerManager) probeVoter(id peer.ID, state *peerState, timeout time.Duration) {
	began := time.Now()
	ctx, cancel := context.WithTimeout(pm.ctx, timeout)
	defer cancel()

	// Any response shows that the voter is alive, even a refusal.
	timedOut := pm.network.ping(ctx, id) != nil && errors.Is(ctx.Err(), context.DeadlineExceeded)

	pm.mu.Lock()
	state.probing = false

	// On a slow link, the ping can be queued behind other data. And heardAt is zero if the connection has ended.
	isSilent := timedOut && !state.heardAt.IsZero() && state.heardAt.Before(began)
	if isSilent {
		state.silences++
		state.silentAt = time.Now()
		state.connError = fmt.Sprintf("no response to a ping within %v", timeout)
		pm.lostVoterAt = state.silentAt
	} else if state.heardAt.Before(began) {
		state.heardAt = began
	}
	pm.mu.Unlock()

	if isSilent {
		pm.cfg.Logger.Info("closing the connection to a silent voter", "peer", id, "ping_timeout", timeout)
		pm.network.disconnect(id)
	}
}

// extraVoterDials returns how many voters a read replica dials in addition to its preferred one. A dial to a silent
// voter takes seconds to fail, and other voters may have failed with it. So after it has lost its last voter that way,
// the replica dials another one at once, and one more after each extraDialInterval. The caller must hold mu.
func (pm *PeerManager) extraVoterDials(now time.Time) int {
	sinceLoss := now.Sub(pm.lostVoterAt)
	if sinceLoss > pm.timing.dialTimeout || slices.ContainsFunc(pm.targets.voters, pm.network.isConnected) {
		return 0
	}
	return 1 + int(sinceLoss/extraDialInterval)
}
