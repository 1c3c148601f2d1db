package follow

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/merkle"
)

// A peer that serves another region's ledger is authenticated only by its node key, which may be that of a removed
// voter. It can send old entries, send them slowly, omit unsigned checkpoints, or forge a ledger from the region's
// proofs. Replay detects none of that, but the checkpoints that the region signs do. So a mirror leaves a peer that
// does not reproduce a signed checkpoint in time.
//
// An honest peer misses that deadline too if the mirror is far behind. So the peer is not avoided, but only demoted to
// the end of the list. The peers then rotate, and each continues where the previous one stopped.

const (
	// reproduceTimeout is how long a peer may take to deliver what reproduces a signed checkpoint: the entries and the
	// unsigned checkpoint.
	reproduceTimeout = 30 * time.Second
	// documentTimeout applies instead while a federation document arrives, because the next peer would have to send it
	// from its start.
	documentTimeout = 4 * reproduceTimeout
	// checkpointSilenceMax is how long a peer may send nothing at all while it owes a signed checkpoint. A voter sends
	// each checkpoint before the region signs it, so such a peer has probably lost power.
	checkpointSilenceMax = 300 * time.Millisecond
)

// checkpointTracker holds the signed checkpoints that a mirror has not reproduced yet, and the peers that were demoted
// for failing to. It outlives the mirror's followers, so a rebuilt mirror does not return to the peer that forged its
// ledger. It is safe for concurrent use.
type checkpointTracker struct {
	mu sync.Mutex
	// The deadline runs for the oldest checkpoint, so that later ones do not extend it. Once that is reproduced, the
	// latest one takes its place. Both may be nil.
	oldest, latest *checkpoint.Checkpoint
	demotions      []demotion // in chronological order; each is kept for suspectFor
}

// demotion records when a peer was moved to the end of the list.
type demotion struct {
	peer peer.ID
	at   time.Time
}

// ExpectCheckpoint tells the mirror that the mirrored region has signed a checkpoint. The mirror switches to another
// peer if the current one goes silent, or if its entries do not reproduce that checkpoint in time.
func (m *Mirror) ExpectCheckpoint(signed checkpoint.Checkpoint) {
	m.checkpoints.expect(&signed)

	m.mu.Lock()

	// Restart the silence timer only if the mirror had caught up. Otherwise, a steady flow of checkpoints would
	// postpone the check forever.
	if !m.lacksSignedCheckpoint() {
		m.lacksSignedSince = time.Now()
		m.silenceLimit = checkpointSilenceMax
	}
	m.lastSignedSize = signed.Size
	m.mu.Unlock()

	m.silenceCheck.RunWithin(checkpointSilenceMax)
}

// resetSilenceLimit restores the time for which a peer may send nothing, which [Mirror.checkSilence] doubles at each
// failover. It is called whenever a peer delivers a checkpoint, and not only when the mirror has caught up, because
// under load that may never happen.
func (m *Mirror) resetSilenceLimit() {
	m.mu.Lock()
	defer m.mu.Unlock()

	m.silenceLimit = checkpointSilenceMax
}

// lacksSignedCheckpoint reports whether the mirrored region has signed a checkpoint beyond the last one that the mirror
// has reproduced. The caller must hold mu.
func (m *Mirror) lacksSignedCheckpoint() bool {
	var sealed int64
	if m.status.Checkpoint != nil {
		sealed = m.status.Checkpoint.Size
	}
	return sealed < m.lastSignedSize
}

// checkSilence interrupts the stream if the peer has been silent for too long while the mirror lacks the last
// checkpoint that the mirrored region has signed, and there is another peer to try. This fails over much faster than
// the heartbeat timeout. It runs as a [periodic.Task], and returns the delay until its next run.
func (m *Mirror) checkSilence() time.Duration {
	m.mu.Lock()
	f := m.follower
	lacks := m.lacksSignedCheckpoint()
	since := m.lacksSignedSince
	limit := m.silenceLimit
	m.mu.Unlock()

	if !lacks || f == nil || f.cfg.singlePass || len(f.peers()) < 2 {
		return silenceCheckIdle
	}

	reader := f.reader.Load()
	if reader == nil {
		return checkpointSilenceMax
	}
	if silence := min(reader.silentFor(), time.Since(since)); silence < limit {
		return limit - silence
	}

	// Give the next peer more time, because the round trip to a distant region may alone exceed the limit.
	m.mu.Lock()
	m.silenceLimit = min(2*limit, silenceMax)
	m.mu.Unlock()

	// Go idle after the interruption, until the next checkpoint. A Byzantine region can sign one that no peer has, and
	// the mirror must not leave one peer after another for it.
	reader.interrupt()
	return silenceCheckIdle
}

const silenceCheckIdle = time.Hour // or until the next checkpoint

// expect records a signed checkpoint that the mirror must reproduce by replaying its region's entries. Of all pending
// checkpoints, the tracker keeps only the smallest and the largest.
func (t *checkpointTracker) expect(c *checkpoint.Checkpoint) {
	t.mu.Lock()
	defer t.mu.Unlock()

	switch {
	case t.oldest == nil || c.Document > t.oldest.Document:
		// Forget checkpoints under an earlier version of the federation document, which lists the regions' keys. They
		// may have been signed with stolen keys that are now retired.
		t.oldest = c
		t.latest = nil
	case c.Size < t.oldest.Size:
		if t.latest == nil {
			t.latest = t.oldest
		}
		t.oldest = c
	case c.Size > cmp.Or(t.latest, t.oldest).Size:
		t.latest = c
	}
}

// oldestPending returns the checkpoint to reproduce next, or nil.
func (t *checkpointTracker) oldestPending() *checkpoint.Checkpoint {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.oldest
}

// resolve stops waiting for the checkpoint c, a result of oldestPending, and waits for the latest pending one instead.
// It does nothing if a concurrent call of expect has displaced c.
func (t *checkpointTracker) resolve(c *checkpoint.Checkpoint) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.oldest == c {
		t.oldest = t.latest
		t.latest = nil
	}
}

// demotePeer makes p the last peer to try; see [checkpointTracker.sortPeers]. Unlike a backoff, that still allows p to
// be used, because an honest peer can be too slow as well.
func (t *checkpointTracker) demotePeer(p peer.ID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.demotions = slices.DeleteFunc(t.demotions, func(d demotion) bool { return d.peer == p })
	t.demotions = append(t.demotions, demotion{peer: p, at: time.Now()})
}

// sortPeers sorts peers in place by preference, and returns them. Peers without a recent demotion come first, in their
// original order. Peers that were demoted, usually for failing to deliver a signed checkpoint, follow, the most recent
// one last.
func (t *checkpointTracker) sortPeers(peers []peer.ID) []peer.ID {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.demotions = slices.DeleteFunc(t.demotions, func(d demotion) bool { return time.Since(d.at) > suspectFor })

	// A peer that was not demoted has rank -1.
	rank := func(p peer.ID) int {
		return slices.IndexFunc(t.demotions, func(d demotion) bool { return d.peer == p })
	}
	slices.SortStableFunc(peers, func(a, b peer.ID) int { return rank(a) - rank(b) })
	return peers
}

// checkSignedCheckpoints compares the replica with the checkpoints that the followed region has signed, and stops
// waiting for those that it has reproduced. It returns a fault if the current peer has missed the deadline for one, or
// has omitted the unsigned checkpoint that belongs in the stream at that size. inDocument is true if the last frame was
// a part of a federation document, which extends the deadline.
func (f *Follower) checkSignedCheckpoints(inDocument bool) error {
	for signed := f.cfg.checkpoints.oldestPending(); signed != nil; signed = f.cfg.checkpoints.oldestPending() {
		mayStillCome := f.pos.size <= signed.Size && f.pos.sealedSize < signed.Size
		if mayStillCome {
			return f.checkReproduceDeadline(signed, inDocument)
		}

		var sameRoot, sameCheckpoint bool
		err := fsm.WithView(f.cfg.Replica, func(v *fsm.View) (err error) {
			sameRoot, sameCheckpoint, err = compareCheckpoint(v, signed)
			return err
		})
		if errors.Is(err, merkle.ErrPruned) {
			// Only certified entries are pruned, so the replica has passed a later checkpoint, and no peer owes this
			// one.
			f.cfg.checkpoints.resolve(signed)
			f.checkpointOwedSince = time.Time{}
			continue
		}
		if err != nil {
			return fmt.Errorf("%w: %w", ErrReplica, err)
		}

		if !sameRoot {
			// Either the mirror is forged, and an honest peer will say so, or the region has signed a false checkpoint.
			return f.checkReproduceDeadline(signed, inDocument)
		}

		// Stop waiting even if the checkpoint is missing. No peer can add one to entries that the mirror has passed.
		f.cfg.checkpoints.resolve(signed)
		f.checkpointOwedSince = time.Time{}
		if !sameCheckpoint && len(f.peers()) > 1 {
			return &peerFault{
				reason: reasonCheckpoint,
				err: fmt.Errorf("the peer has not sent the checkpoint of size %d that its region signed",
					signed.Size),
			}
		}
	}
	return nil
}

// checkReproduceDeadline returns a fault if the current peer takes too long to send the entries that reproduce a
// checkpoint signed by its region, and there is another peer to try. The first call starts the timer. inDocument
// selects the longer timeout that applies while a federation document arrives, because the next peer would have to send
// that from its start.
func (f *Follower) checkReproduceDeadline(signed *checkpoint.Checkpoint, inDocument bool) error {
	limit := reproduceTimeout
	if inDocument {
		limit = documentTimeout
	}
	if f.checkpointOwedSince.IsZero() {
		f.checkpointOwedSince = time.Now()
	}
	if time.Since(f.checkpointOwedSince) < limit || len(f.peers()) < 2 {
		return nil
	}

	return &peerFault{
		reason: reasonCheckpoint,
		err: fmt.Errorf("the origin signed a checkpoint of size %d that this mirror has not "+
			"reproduced after %v (at %d entries)", signed.Size, limit, f.pos.size),
	}
}

// compareCheckpoint reports whether the ledger in v has the root of c at that size, and whether it has also computed a
// checkpoint equal to c. The ledger must have at least c.Size entries.
func compareCheckpoint(v *fsm.View, c *checkpoint.Checkpoint) (sameRoot, sameCheckpoint bool, err error) {
	root, err := v.Ledger().Root(c.Size)
	if err != nil || root != c.Root {
		return false, false, err
	}

	// Find the first checkpoint of at least that size. If there is none, number is the count of checkpoints.
	number, err := v.CheckpointFrom(c.Size)
	if err != nil || number == v.CheckpointCount() {
		return true, false, err
	}
	unsigned, err := v.CheckpointAt(number)
	return true, err == nil && *unsigned.Checkpoint() == *c, err
}

// contradictedCheckpoint takes the oldest checkpoint that the followed region has signed and the replica has not
// reproduced. It returns that if the replica has a different root at its size, and otherwise nil.
func (f *Follower) contradictedCheckpoint() *checkpoint.Checkpoint {
	c := f.cfg.checkpoints.oldestPending()
	if c == nil || c.Size > f.pos.size {
		return nil
	}
	root, err := fsm.Query(f.cfg.Replica, func(v *fsm.View) ([32]byte, error) { return v.Ledger().Root(c.Size) })
	if err != nil || root == c.Root { // a read error surfaces with the next frame of any peer
		return nil
	}
	return c
}

// demoteForgers moves every peer to the end of the list that has not reported a different root than the mirror's (the
// fork claim). It is called when most peers have, so that the rebuilt mirror starts with one of them, and not with the
// peer that forged the old one.
func (f *Follower) demoteForgers() {
	for _, p := range f.peers() {
		if f.history.countClaimants(*forkClaim(), []peer.ID{p}) == 0 {
			f.cfg.checkpoints.demotePeer(p)
		}
	}
}
