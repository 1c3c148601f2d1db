package status

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/consensus/attest"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/gossip"
	"github.com/bizra/bizra/protocol/checkpoint"
)

// SignersInterval is the time between two calls of [Reporter.WatchSigners].
const SignersInterval = 10 * time.Second

// signerWatch finds the regions that cannot sign for this one, even while the others form a quorum.
//
// Missing cosignatures don't show that, because nobody cosigns a checkpoint that is already certified, so a healthy but
// distant region may never cosign. The leader therefore asks such a region's leader to vouch for a checkpoint.
type signerWatch struct {
	regions map[string]*signer // owned by the caller of update

	mu         sync.Mutex
	notSigning []string // sorted
}

// signer is what a signerWatch knows about another region.
type signer struct {
	confirmedSize int64                  // of the latest checkpoint that it has cosigned or vouched for
	awaited       *checkpoint.Checkpoint // that it has yet to vouch for, or nil
	deadline      time.Time              // for awaited
	isOverdue     bool                   // it has missed a deadline, and confirmed nothing since
}

// signerRound is the input of one [signerWatch.update].
type signerRound struct {
	regions  []attest.RegionStatus // the other ones, sorted
	latest   *checkpoint.Checkpoint
	leaderOf func(region string) peer.ID // "" if the region has no leader
	canVouch func(voter peer.ID, point *checkpoint.Checkpoint) bool
}

// WatchSigners checks which other regions can sign, if this node is the leader. Only one goroutine may call it.
func (rp *Reporter) WatchSigners(ctx context.Context) {
	st := rp.Attest()
	latest, err := fsm.Query(rp.State, (*fsm.View).LastCheckpoint)
	if !st.Leading || err != nil || latest == nil {
		rp.signers.update(signerRound{}) // what this node has learned would be out of date in its next term
		return
	}

	summaries := rp.Liveness.Summaries()
	isOwn := func(r attest.RegionStatus) bool { return r.Region == rp.DataDir.Identity.Region }
	rp.signers.update(signerRound{
		regions:  slices.DeleteFunc(slices.Clone(st.Regions), isOwn),
		latest:   latest.Checkpoint(),
		leaderOf: func(region string) peer.ID { return summaries[region].Leader },
		canVouch: func(voter peer.ID, point *checkpoint.Checkpoint) bool { return rp.CanVouch(ctx, voter, point) },
	})
}

// update checks the regions of a round concurrently, and forgets all others.
func (w *signerWatch) update(round signerRound) {
	regions := make(map[string]*signer)
	var checks sync.WaitGroup
	for _, r := range round.regions {
		s := w.regions[r.Region]
		if s == nil {
			s = &signer{}
		}
		regions[r.Region] = s
		checks.Go(func() { s.check(r, round) })
	}
	checks.Wait()
	w.regions = regions

	w.mu.Lock()
	defer w.mu.Unlock()

	w.notSigning = nil
	for _, r := range round.regions {
		if regions[r.Region].isOverdue {
			w.notSigning = append(w.notSigning, r.Region)
		}
	}
}

// check looks for a sign that a region can sign, and sets it a deadline for the next one. An idle federation makes no
// checkpoints, so it sends no requests either.
func (s *signer) check(r attest.RegionStatus, round signerRound) {
	leader := round.leaderOf(r.Region)
	if r.Cosigned > s.confirmedSize {
		*s = signer{confirmedSize: r.Cosigned}
	} else if s.awaited != nil && leader != "" && round.canVouch(leader, s.awaited) {
		*s = signer{confirmedSize: s.awaited.Size}
	}

	hasMissedDeadline := s.awaited != nil && !time.Now().Before(s.deadline)
	isInDoubt := s.awaited == nil && (s.confirmedSize < round.latest.Size || leader == "")
	if hasMissedDeadline || isInDoubt {
		// A region's digests name its leader, so a new leader needs time to become known. The awaited checkpoint moves
		// on, because a region that catches up from a snapshot never gets the older ones.
		s.isOverdue = hasMissedDeadline
		s.awaited = round.latest
		s.deadline = time.Now().Add(2 * gossip.DigestInterval(len(round.regions)+1))
	}
}

// listNotSigning returns the sorted names of the regions that have missed their deadline.
func (w *signerWatch) listNotSigning() []string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.notSigning
}
