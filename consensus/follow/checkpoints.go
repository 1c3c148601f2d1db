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

// A peer that serves another region's ledger shows only a node key, which may be that of a removed voter. It can send
// old entries, send them slowly, leave out seals, or forge a ledger from the region's proofs. Re-execution finds none
// of that, but the checkpoints that the region signs do. So a mirror leaves a peer that does not reproduce a signed
// checkpoint in time.
//
// An honest peer misses that time too if the mirror is far behind. So the peer is not avoided, but only goes to the end
// of the line. The peers then take turns, and the next one continues where the last one stopped.

const (
	reproduceTimeout = 30 * time.Second
	// documentTimeout applies instead while a federation document arrives, because the next peer would have to send it
	// from its start.
	documentTimeout = 4 * reproduceTimeout
	// checkpointSilenceMax is how long a peer may send nothing at all while it owes a signed checkpoint. A voter sends
	// each seal before the region signs it, so such a peer has probably lost power.
	checkpointSilenceMax = 300 * time.Millisecond
)

// checkpointTracker has the signed checkpoints that a mirror has not reproduced yet, and the peers that failed to. It
// outlives the mirror's followers, so a mirror that is built again does not return to the peer that forged it. It is
// safe for concurrent use.
type checkpointTracker struct {
	mu sync.Mutex
	// The time runs for the oldest checkpoint, so that newer ones do not extend it. The latest one is next. Both may be
	// nil.
	oldest, latest *checkpoint.Checkpoint
	demotions      []demotion // the latest last; kept for suspectFor
}

type demotion struct {
	peer peer.ID
	at   time.Time
}

// ExpectCheckpoint tells the mirror that its region has signed a checkpoint. A peer whose entries do not reproduce it
// in time is left.
func (m *Mirror) ExpectCheckpoint(signed checkpoint.Checkpoint) {
	m.checkpoints.expect(&signed)

	m.mu.Lock()
	if !m.lacksSignedCheckpoint() {
		m.lacksSignedSince = time.Now()
		m.silenceLimit = checkpointSilenceMax
	}
	m.lastSignedSize = signed.Size
	m.mu.Unlock()

	m.silenceCheck.RunWithin(checkpointSilenceMax)
}

// resetSilenceLimit is called when a peer has delivered a seal. Under load, a mirror may never catch up completely.
func (m *Mirror) resetSilenceLimit() {
	m.mu.Lock()
	defer m.mu.Unlock()

	m.silenceLimit = checkpointSilenceMax
}

// lacksSignedCheckpoint reports whether the mirror lacks the last signed checkpoint. The caller holds mu.
func (m *Mirror) lacksSignedCheckpoint() bool {
	var sealed int64
	if m.status.Seal != nil {
		sealed = m.status.Seal.Size
	}
	return sealed < m.lastSignedSize
}

// checkSilence leaves a silent peer if the mirror lacks the last signed checkpoint, and another peer may have it. It
// returns the time until the next check.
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

	// The next peer gets longer, because a round trip alone may exceed the limit.
	m.mu.Lock()
	m.silenceLimit = min(2*limit, silenceMax)
	m.mu.Unlock()

	// Only one peer is left for each checkpoint, because a Byzantine region can sign one that nobody has.
	reader.interrupt()
	return silenceCheckIdle
}

const silenceCheckIdle = time.Hour // or until the next checkpoint

func (t *checkpointTracker) expect(c *checkpoint.Checkpoint) {
	t.mu.Lock()
	defer t.mu.Unlock()

	switch {
	case t.oldest == nil || c.Document > t.oldest.Document:
		// Forget checkpoints under an earlier document. A thief may have signed them with keys that are replaced now.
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

// resolve forgets a result of next.
func (t *checkpointTracker) resolve(c *checkpoint.Checkpoint) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.oldest == c {
		t.oldest = t.latest
		t.latest = nil
	}
}

// demotePeer puts a peer at the end of the line.
func (t *checkpointTracker) demotePeer(p peer.ID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.demotions = slices.DeleteFunc(t.demotions, func(d demotion) bool { return d.peer == p })
	t.demotions = append(t.demotions, demotion{peer: p, at: time.Now()})
}

// sortPeers sorts peers: first those that missed no checkpoint, in their order, then the others, the latest last.
func (t *checkpointTracker) sortPeers(peers []peer.ID) []peer.ID {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.demotions = slices.DeleteFunc(t.demotions, func(d demotion) bool { return time.Since(d.at) > suspectFor })
	rank := func(p peer.ID) int {
		return slices.IndexFunc(t.demotions, func(d demotion) bool { return d.peer == p })
	}
	slices.SortStableFunc(peers, func(a, b peer.ID) int { return rank(a) - rank(b) })
	return peers
}

// checkSignedCheckpoints returns an error if the current peer has failed to reproduce a signed checkpoint. document is
// true if its last frame was a part of a document.
func (f *Follower) checkSignedCheckpoints(inDocument bool) error {
	for signed := f.cfg.checkpoints.oldestPending(); signed != nil; signed = f.cfg.checkpoints.oldestPending() {
		mayStillCome := f.pos.size <= signed.Size && f.pos.sealedSize < signed.Size
		if mayStillCome {
			return f.checkReproduceDeadline(signed, inDocument)
		}

		var sameRoot, sameSeal bool
		err := fsm.WithView(f.cfg.Replica, func(v *fsm.View) (err error) {
			sameRoot, sameSeal, err = compareCheckpoint(v, signed)
			return err
		})
		if errors.Is(err, merkle.ErrPruned) {
			// The mirror has passed a later checkpoint that is certified, so no peer owes this one.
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

		// Stop waiting even if the seal is missing. No peer can add one to entries that the mirror has passed.
		f.cfg.checkpoints.resolve(signed)
		f.checkpointOwedSince = time.Time{}
		if !sameSeal && len(f.peers()) > 1 {
			return &peerFault{
				reason: reasonCheckpoint,
				err: fmt.Errorf("the peer has not sent the checkpoint of size %d that its region signed",
					signed.Size),
			}
		}
	}
	return nil
}

// checkReproduceDeadline returns an error if the current peer has owed a checkpoint for too long, and there is another
// peer.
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

// compareCheckpoint compares a checkpoint with a ledger that has at least its size.
func compareCheckpoint(v *fsm.View, c *checkpoint.Checkpoint) (sameRoot, sameSeal bool, err error) {
	root, err := v.Ledger().Root(c.Size)
	if err != nil || root != c.Root {
		return false, false, err
	}
	number, err := v.SealFrom(c.Size)
	if err != nil || number == v.Seals() {
		return true, false, err
	}
	seal, err := v.SealAt(number)
	return true, err == nil && *seal.Checkpoint() == *c, err
}

// contradictedCheckpoint returns the signed checkpoint that the mirror's entries contradict, or nil.
func (f *Follower) contradictedCheckpoint() *checkpoint.Checkpoint {
	c := f.cfg.checkpoints.oldestPending()
	if c == nil || c.Size > f.pos.size {
		return nil
	}
	root, err := fsm.Query(f.cfg.Replica, func(v *fsm.View) ([32]byte, error) { return v.Ledger().Root(c.Size) })
	if err != nil || root == c.Root { // the next frame of any peer reports the error
		return nil
	}
	return c
}

// demoteForgers is called when most peers have another ledger than the mirror. The new mirror must begin with one of
// them.
func (f *Follower) demoteForgers() {
	for _, p := range f.peers() {
		if f.history.countClaimants(*forkClaim(), []peer.ID{p}) == 0 {
			f.cfg.checkpoints.demotePeer(p)
		}
	}
}
