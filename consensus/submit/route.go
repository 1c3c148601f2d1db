package submit

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/hashicorp/raft"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/consensus/region"
	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/p2p"
)

type retryState struct {
	leaderHint       peer.ID // the leader that the last node named
	followedHint     bool    // a hint was followed without a pause; later ones wait
	triedConnected   bool    // a connected voter was looked for
	mayHaveCommitted bool    // an earlier attempt may have committed something
}

// submitUntilDecided repeats a submission until the region has decided it or another attempt is useless.
func (q *Queue) submitUntilDecided(ctx context.Context, s *submission) ([]Result, error) {
	deadline := time.Now().Add(q.cfg.retryTimeout)
	failures := 0
	retry := new(retryState)
	for ; ; s = s.cloneForRetry() {
		err := q.trySubmit(ctx, s, retry)
		if err == nil {
			return s.outcomes, nil
		}

		retry.mayHaveCommitted = retry.mayHaveCommitted || errors.Is(err, region.ErrUnknownOutcome)
		retry.leaderHint = q.leaderHint(err)
		if retry.leaderHint != "" && !retry.followedHint { // ask the named leader at once
			retry.followedHint = true
			continue
		}

		failures++
		pause := periodic.Backoff(q.cfg.retryBase, q.cfg.retryMax, failures)
		var overloaded *region.OverloadedError
		isFinal := errors.As(err, &overloaded) || errors.Is(err, ErrTooLarge)
		if isFinal || time.Now().Add(pause).After(deadline) {
			return nil, q.finalError(ctx, retry, err)
		}
		if slept := q.sleep(ctx, pause); !slept {
			return nil, q.finalError(ctx, retry, err)
		}
	}
}

// leaderHint returns the leader that the error names, if it is a voter.
func (q *Queue) leaderHint(err error) peer.ID {
	if notLeader, ok := errors.AsType[*notLeaderError](err); ok && q.cfg.Access.Role(notLeader.leader) == p2p.Voter {
		return notLeader.leader
	}
	return ""
}

// sleep waits for d. It returns false if the context or the queue ended first.
func (q *Queue) sleep(ctx context.Context, d time.Duration) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
		return true
	case <-ctx.Done():
	case <-q.ctx.Done():
	}
	return false
}

// finalError returns the final error of a submission, given the error of the last attempt.
func (q *Queue) finalError(ctx context.Context, retry *retryState, err error) error {
	if retry.mayHaveCommitted {
		// The last attempt has certainly committed nothing, but an earlier one may have.
		err = fmt.Errorf("%w (last error: %v)", region.ErrUnknownOutcome, err) //nolint:errorlint // not to be taken for region.ErrNotCommitted
	}
	if cause := cmp.Or(context.Cause(ctx), context.Cause(q.ctx)); cause != nil && !errors.Is(err, cause) {
		err = fmt.Errorf("%w (%w)", err, cause)
	}
	return err
}

// trySubmit tries once: on this node if it is the leader, otherwise on the node that target returns.
func (q *Queue) trySubmit(ctx context.Context, s *submission, retry *retryState) error {
	if q.isLeader() {
		return q.commitAsLeader(ctx, s)
	}

	hasHint := retry.leaderHint != ""
	to, isLikelyLeader := q.pickTarget(retry)
	if to == "" {
		return region.NotCommitted(errors.New("no leader is known"))
	}

	timeout := q.cfg.attemptTimeout
	// If this voter is only a guess, leave enough time to ask another one.
	if !isLikelyLeader && !retry.mayHaveCommitted {
		timeout = min(timeout, q.cfg.retryTimeout/2)
	}

	err := q.forward(ctx, s, to, timeout)
	if err == nil && hasHint {
		q.cachedLeader.Store(&to)
	}
	if err != nil {
		q.cachedLeader.Store(nil)
	}
	if errors.Is(err, errResponseTimeout) {
		q.unresponsive.Store(&unresponsivePeer{id: to, until: time.Now().Add(unresponsiveBackoff)})
	}
	return err
}

// commitAsLeader commits a submission on this node, which is the leader.
func (q *Queue) commitAsLeader(ctx context.Context, s *submission) error {
	if s.traces != nil {
		s.traces.verifyStart = time.Now()
	}
	if s.verified {
		q.rescreenAndQueue(s)
	} else {
		q.startVerification(s)
	}

	if err := q.awaitResult(ctx, s, q.cfg.attemptTimeout); err != nil {
		return err
	}
	return q.reanalyzeStale(ctx, s)
}

type unresponsivePeer struct {
	id    peer.ID
	until time.Time // do not ask it before
}

const unresponsiveBackoff = time.Minute

var errResponseTimeout = errors.New("timed out waiting for a response")

func (q *Queue) isLeader() bool {
	r := q.cfg.Region()
	return r != nil && r.IsLeader()
}

// pickTarget returns the node to ask, and whether it is thought to be the leader. It prefers the leader that the last
// node named, then the one that this node's Raft knows. A node outside Raft's configuration then asks the last known
// leader, a voter that it is connected to, or the voters in turn.
func (q *Queue) pickTarget(retry *retryState) (to peer.ID, isLikelyLeader bool) {
	if hint := retry.leaderHint; hint != "" {
		retry.leaderHint = ""
		retry.triedConnected = false // if the leader is out of reach, the connected voter relays
		return hint, true
	}

	self := q.cfg.Host.ID()
	if id := q.RaftLeader(); id != "" && id != self {
		return id, true
	}
	if q.isInRaftConfiguration() {
		return "", false // wait until this node's Raft knows the leader
	}
	if p := q.cachedLeader.Load(); p != nil {
		return *p, true
	}

	voters := slices.DeleteFunc(slices.Clone(q.cfg.Voters()), func(p peer.ID) bool { return p == self })
	if unresponsive := q.unresponsiveVoter(); len(voters) > 1 {
		voters = slices.DeleteFunc(voters, func(p peer.ID) bool { return p == unresponsive })
	}
	if len(voters) == 0 {
		return "", false
	}
	if !retry.triedConnected {
		retry.triedConnected = true
		isConnected := func(p peer.ID) bool { return len(q.cfg.Host.Network().ConnsToPeer(p)) > 0 }
		if i := slices.IndexFunc(voters, isConnected); i >= 0 {
			return voters[i], false
		}
	}

	turn := q.voterCursor.Add(1)
	return voters[turn%uint64(len(voters))], false
}

// unresponsiveVoter returns the voter that has recently failed to respond, or "".
func (q *Queue) unresponsiveVoter() peer.ID {
	if s := q.unresponsive.Load(); s != nil && time.Now().Before(s.until) {
		return s.id
	}
	return ""
}

// RaftLeader returns the leader that this node's Raft knows, or "".
func (q *Queue) RaftLeader() peer.ID {
	r := q.cfg.Region()
	if r == nil {
		return ""
	}
	id, err := peer.Decode(string(r.LeaderID()))
	if err != nil {
		return "" // no leader is known
	}
	return id
}

// isInRaftConfiguration reports whether Raft's configuration has this node.
func (q *Queue) isInRaftConfiguration() bool {
	r := q.cfg.Region()
	isSelf := func(s raft.Server) bool { return string(s.ID) == q.cfg.Host.ID().String() }
	return r != nil && slices.ContainsFunc(r.Configuration().Servers, isSelf)
}
