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

// retryState is carried from one attempt of a submission to the next.
type retryState struct {
	leaderHint       peer.ID // the leader that the last contacted node reported
	followedHint     bool    // one hint was followed without backoff; later ones must wait
	triedConnected   bool    // an already connected voter has had its turn
	mayHaveCommitted bool    // an earlier attempt ended with an unknown outcome
}

// submitUntilDecided retries a submission with exponential backoff until all its proofs have results. It gives up when
// ctx ends, after Config.retryTimeout, or if the submission is too large or a node is overloaded. Retrying is safe,
// because a proof that is already in the ledger gets the same receipt again.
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
		// Follow only the first hint immediately, so that nodes with stale hints cannot cause a busy loop.
		if retry.leaderHint != "" && !retry.followedHint {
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

// leaderHint returns the leader that a [notLeaderError] reports, or "". It ignores a hint that is not a known voter.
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

// finalError returns the error with which a submission gives up, given the error of its last attempt. It adds the cause
// if ctx has ended or the queue is closed.
func (q *Queue) finalError(ctx context.Context, retry *retryState, err error) error {
	if retry.mayHaveCommitted {
		// Even if the last attempt has certainly committed nothing, an earlier one may have.
		err = fmt.Errorf("%w (last error: %v)", region.ErrUnknownOutcome, err) //nolint:errorlint // must not match region.ErrNotCommitted
	}
	if cause := cmp.Or(context.Cause(ctx), context.Cause(q.ctx)); cause != nil && !errors.Is(err, cause) {
		err = fmt.Errorf("%w (%w)", err, cause)
	}
	return err
}

// trySubmit makes one attempt to commit a submission: on this node if it is the leader, and otherwise by forwarding it
// to the node from [Queue.pickTarget]. It updates the cached leader and the unresponsive voter for later attempts.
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

	// If this voter is only a guess, leave enough time to try another one.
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

	// A read replica closes its connection to a silent voter. The next attempt must not wait for a dial to that voter,
	// or to another one that has failed with it.
	isUnreachable := err != nil && !p2p.Connected(q.cfg.Host, to)
	if isUnreachable {
		retry.triedConnected = false
	}
	if isUnreachable || errors.Is(err, errResponseTimeout) {
		q.unresponsive.Store(&unresponsivePeer{id: to, until: time.Now().Add(unresponsiveBackoff)})
	}
	return err
}

// commitAsLeader verifies the signatures of a submission, analyzes its tool calls, commits it, and waits for its
// results. It then retries the calls that were denied because the policy or the agents changed after their analysis.
func (q *Queue) commitAsLeader(ctx context.Context, s *submission) error {
	if s.traces != nil {
		s.traces.verifyStart = time.Now()
	}
	if s.verified {
		// An earlier attempt has verified the signatures, so only the analysis is repeated.
		q.rescreenAndQueue(s)
	} else {
		q.startVerification(s)
	}

	if err := q.awaitResult(ctx, s, q.cfg.attemptTimeout); err != nil {
		return err
	}
	return q.reanalyzeStale(ctx, s)
}

// unresponsivePeer is a voter that has timed out or could not be dialed.
type unresponsivePeer struct {
	id    peer.ID
	until time.Time // avoid it until then
}

const unresponsiveBackoff = time.Minute

var errResponseTimeout = errors.New("timed out waiting for a response")

func (q *Queue) isLeader() bool {
	r := q.cfg.Region()
	return r != nil && r.IsLeader()
}

// pickTarget returns the node to forward a submission to, or "", and whether that node is believed to be the leader. It
// prefers the hint, the leader that the last contacted node reported, which it uses only once. Next is the leader that
// this node's Raft knows. A node outside the Raft configuration, such as a read replica, falls back to the last hint
// that worked if it is still connected, then to any connected voter, and then to all voters in turn.
func (q *Queue) pickTarget(retry *retryState) (to peer.ID, isLikelyLeader bool) {
	if hint := retry.leaderHint; hint != "" {
		retry.leaderHint = ""
		retry.triedConnected = false // if that leader is unreachable, a connected voter can relay
		return hint, true
	}

	self := q.cfg.Host.ID()
	if id := q.RaftLeader(); id != "" && id != self {
		return id, true
	}
	if q.isInRaftConfiguration() {
		return "", false // wait until this node's Raft knows the leader
	}
	if p := q.cachedLeader.Load(); p != nil && p2p.Connected(q.cfg.Host, *p) {
		return *p, true
	}

	voters := slices.DeleteFunc(slices.Clone(q.cfg.Voters()), func(p peer.ID) bool { return p == self })
	// A voter that hangs can keep its connections, so it would otherwise be picked again.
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

// isInRaftConfiguration reports whether this node is a server in its own Raft configuration.
func (q *Queue) isInRaftConfiguration() bool {
	r := q.cfg.Region()
	isSelf := func(s raft.Server) bool { return string(s.ID) == q.cfg.Host.ID().String() }
	return r != nil && slices.ContainsFunc(r.Configuration().Servers, isSelf)
}
