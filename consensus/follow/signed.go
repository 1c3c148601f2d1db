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

// expectation has the signed checkpoints that a mirror has not reproduced yet, and the peers that failed to. It
// outlives the mirror's followers, so a mirror that is built again does not return to the peer that forged it. It is
// safe for concurrent use.
type expectation struct {
	mu sync.Mutex
	// The time runs for the oldest checkpoint, so that newer ones do not extend it. The latest one is next. Both may be
	// nil.
	oldest, newest *checkpoint.Checkpoint
	missed         []miss // the latest last; kept for suspectFor
}

type miss struct {
	peer peer.ID
	at   time.Time
}

// ExpectCheckpoint tells the mirror that its region has signed a checkpoint. A peer whose entries do not reproduce it
// in time is left.
func (c *Mirror) ExpectCheckpoint(signed checkpoint.Checkpoint) {
	c.signed.add(&signed)

	c.mu.Lock()
	if !c.lacksSigned() {
		c.lacksSince = time.Now()
		c.silenceLimit = checkpointSilenceMax
	}
	c.lastSigned = signed.Size
	c.mu.Unlock()

	c.silenceCheck.RunWithin(checkpointSilenceMax)
}

// resetSilenceLimit is called when a peer has delivered a seal. Under load, a mirror may never catch up completely.
func (c *Mirror) resetSilenceLimit() {
	c.mu.Lock()
	defer c.mu.Unlock()

	c.silenceLimit = checkpointSilenceMax
}

// lacksSigned reports whether the mirror lacks the last signed checkpoint. The caller holds mu.
func (c *Mirror) lacksSigned() bool {
	var sealed int64
	if c.status.Seal != nil {
		sealed = c.status.Seal.Size
	}
	return sealed < c.lastSigned
}

// checkSilence leaves a silent peer if the mirror lacks the last signed checkpoint, and another peer may have it. It
// returns the time until the next check.
func (c *Mirror) checkSilence() time.Duration {
	c.mu.Lock()
	f := c.follower
	lacks := c.lacksSigned()
	since := c.lacksSince
	limit := c.silenceLimit
	c.mu.Unlock()

	if !lacks || f == nil || f.cfg.once || len(f.peers()) < 2 {
		return silenceCheckIdle
	}

	in := f.reader.Load()
	if in == nil {
		return checkpointSilenceMax
	}
	if silence := min(in.silence(), time.Since(since)); silence < limit {
		return limit - silence
	}

	// The next peer gets longer, because a round trip alone may exceed the limit.
	c.mu.Lock()
	c.silenceLimit = min(2*limit, silenceMax)
	c.mu.Unlock()

	// Only one peer is left for each checkpoint, because a Byzantine region can sign one that nobody has.
	in.interrupt()
	return silenceCheckIdle
}

const silenceCheckIdle = time.Hour // or until the next checkpoint

func (e *expectation) add(c *checkpoint.Checkpoint) {
	e.mu.Lock()
	defer e.mu.Unlock()

	switch {
	case e.oldest == nil || c.Document > e.oldest.Document:
		// Forget checkpoints under an earlier document. A thief may have signed them with keys that are replaced now.
		e.oldest = c
		e.newest = nil
	case c.Size < e.oldest.Size:
		if e.newest == nil {
			e.newest = e.oldest
		}
		e.oldest = c
	case c.Size > cmp.Or(e.newest, e.oldest).Size:
		e.newest = c
	}
}

// next returns the checkpoint to reproduce next, or nil.
func (e *expectation) next() *checkpoint.Checkpoint {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.oldest
}

// settle forgets a result of next.
func (e *expectation) settle(c *checkpoint.Checkpoint) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.oldest == c {
		e.oldest = e.newest
		e.newest = nil
	}
}

// demote puts a peer at the end of the line.
func (e *expectation) demote(p peer.ID) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.missed = slices.DeleteFunc(e.missed, func(m miss) bool { return m.peer == p })
	e.missed = append(e.missed, miss{peer: p, at: time.Now()})
}

// order sorts peers: first those that missed no checkpoint, in their order, then the others, the latest last.
func (e *expectation) order(peers []peer.ID) []peer.ID {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.missed = slices.DeleteFunc(e.missed, func(m miss) bool { return time.Since(m.at) > suspectFor })
	place := func(p peer.ID) int { return slices.IndexFunc(e.missed, func(m miss) bool { return m.peer == p }) }
	slices.SortStableFunc(peers, func(a, b peer.ID) int { return place(a) - place(b) })
	return peers
}

// checkSigned returns an error if the current peer has failed to reproduce a signed checkpoint. document is true if its
// last frame was a part of a document.
func (f *Follower) checkSigned(document bool) error {
	for signed := f.cfg.signed.next(); signed != nil; signed = f.cfg.signed.next() {
		mayStillCome := f.at.size <= signed.Size && f.at.sealedSize < signed.Size
		if mayStillCome {
			return f.checkDeadline(signed, document)
		}

		var sameRoot, sameSeal bool
		err := fsm.WithView(f.cfg.Replica, func(v *fsm.View) (err error) {
			sameRoot, sameSeal, err = reproduces(v, signed)
			return err
		})
		if errors.Is(err, merkle.ErrPruned) {
			// The mirror has passed a later checkpoint that is certified, so no peer owes this one.
			f.cfg.signed.settle(signed)
			f.awaitingSince = time.Time{}
			continue
		}
		if err != nil {
			return fmt.Errorf("%w: %w", ErrReplica, err)
		}

		if !sameRoot {
			// Either the mirror is forged, and an honest peer will say so, or the region has signed a false checkpoint.
			return f.checkDeadline(signed, document)
		}

		// Stop waiting even if the seal is missing. No peer can add one to entries that the mirror has passed.
		f.cfg.signed.settle(signed)
		f.awaitingSince = time.Time{}
		if !sameSeal && len(f.peers()) > 1 {
			return &fault{
				reason: leftCheckpoint,
				err: fmt.Errorf("the peer has not sent the checkpoint of size %d that its region signed",
					signed.Size),
			}
		}
	}
	return nil
}

// checkDeadline returns an error if the current peer has owed a checkpoint for too long, and there is another peer.
func (f *Follower) checkDeadline(c *checkpoint.Checkpoint, document bool) error {
	limit := reproduceTimeout
	if document {
		limit = documentTimeout
	}
	if f.awaitingSince.IsZero() {
		f.awaitingSince = time.Now()
	}
	if time.Since(f.awaitingSince) < limit || len(f.peers()) < 2 {
		return nil
	}

	return &fault{
		reason: leftCheckpoint,
		err: fmt.Errorf("the origin signed a checkpoint of size %d that this mirror has not "+
			"reproduced after %v (at %d entries)", c.Size, limit, f.at.size),
	}
}

// reproduces compares a checkpoint with a ledger that has at least its size.
func reproduces(v *fsm.View, c *checkpoint.Checkpoint) (sameRoot, sameSeal bool, err error) {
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

// contradicted returns the signed checkpoint that the mirror's entries contradict, or nil.
func (f *Follower) contradicted() *checkpoint.Checkpoint {
	c := f.cfg.signed.next()
	if c == nil || c.Size > f.at.size {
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
		if f.history.claimants(*forkClaim(), []peer.ID{p}) == 0 {
			f.cfg.signed.demote(p)
		}
	}
}
