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

type attempts struct {
	hint     peer.ID // the leader that the last node named
	followed bool    // a hint was followed without a pause; later ones wait
	looked   bool    // a connected voter was looked for
	doubt    bool    // an earlier attempt may have committed something
}

// submitUntilDecided repeats a submission until the region has decided it or another attempt is useless.
func (q *Queue) submitUntilDecided(ctx context.Context, s *submission) ([]Result, error) {
	until := time.Now().Add(q.cfg.patience)
	failures := 0
	tried := new(attempts)
	for ; ; s = s.again() {
		err := q.attempt(ctx, s, tried)
		if err == nil {
			return s.outcomes, nil
		}

		tried.doubt = tried.doubt || errors.Is(err, region.ErrUnknownOutcome)
		tried.hint = q.named(err)
		if tried.hint != "" && !tried.followed { // ask the named leader at once
			tried.followed = true
			continue
		}

		failures++
		pause := periodic.Backoff(q.cfg.retryBase, q.cfg.retryMax, failures)
		var over *region.OverloadedError
		final := errors.As(err, &over) || errors.Is(err, ErrTooLarge)
		if final || time.Now().Add(pause).After(until) {
			return nil, q.giveUp(ctx, tried, err)
		}
		if slept := q.sleep(ctx, pause); !slept {
			return nil, q.giveUp(ctx, tried, err)
		}
	}
}

// named returns the leader that the error names, if it is a voter.
func (q *Queue) named(err error) peer.ID {
	if n, ok := errors.AsType[*notLeaderError](err); ok && q.cfg.Access.Role(n.leader) == p2p.Voter {
		return n.leader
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

// giveUp returns the final error of a submission, given the error of the last attempt.
func (q *Queue) giveUp(ctx context.Context, a *attempts, err error) error {
	if a.doubt {
		// The last attempt has certainly committed nothing, but an earlier one may have.
		err = fmt.Errorf("%w (last error: %v)", region.ErrUnknownOutcome, err) //nolint:errorlint // not to be taken for region.ErrNotCommitted
	}
	if cause := cmp.Or(context.Cause(ctx), context.Cause(q.ctx)); cause != nil && !errors.Is(err, cause) {
		err = fmt.Errorf("%w (%w)", err, cause)
	}
	return err
}

// attempt tries once: on this node if it is the leader, otherwise on the node that target returns.
func (q *Queue) attempt(ctx context.Context, s *submission, a *attempts) error {
	if q.leading() {
		return q.lead(ctx, s)
	}

	named := a.hint != ""
	to, leads := q.target(a)
	if to == "" {
		return region.NotCommitted(errors.New("no leader is known"))
	}

	limit := q.cfg.attemptTimeout
	// If this voter is only a guess, leave enough time to ask another one.
	if !leads && !a.doubt {
		limit = min(limit, q.cfg.patience/2)
	}

	err := q.forward(ctx, s, to, limit)
	if err == nil && named {
		q.leads.Store(&to)
	}
	if err != nil {
		q.leads.Store(nil)
	}
	if errors.Is(err, errSilent) {
		q.silent.Store(&silence{id: to, until: time.Now().Add(silentFor)})
	}
	return err
}

// lead commits a submission on this node, which is the leader.
func (q *Queue) lead(ctx context.Context, s *submission) error {
	if s.traced != nil {
		s.traced.began = time.Now()
	}
	if s.checked {
		q.screenAgain(s)
	} else {
		q.verify(s)
	}

	if err := q.wait(ctx, s, q.cfg.attemptTimeout); err != nil {
		return err
	}
	return q.reanalyze(ctx, s)
}

type silence struct {
	id    peer.ID
	until time.Time // do not ask it before
}

const silentFor = time.Minute

var errSilent = errors.New("timed out waiting for a response")

func (q *Queue) leading() bool {
	r := q.cfg.Region()
	return r != nil && r.IsLeader()
}

// target returns the node to ask, and whether it is thought to be the leader. It prefers the leader that the last node
// named, then the one that this node's Raft knows. A node outside Raft's configuration then asks the last known leader,
// a voter that it is connected to, or the voters in turn.
func (q *Queue) target(tried *attempts) (to peer.ID, leads bool) {
	if hint := tried.hint; hint != "" {
		tried.hint = ""
		tried.looked = false // if the leader is out of reach, the connected voter relays
		return hint, true
	}

	self := q.cfg.Host.ID()
	if id := q.RaftLeader(); id != "" && id != self {
		return id, true
	}
	if q.configured() {
		return "", false // wait until this node's Raft knows the leader
	}
	if p := q.leads.Load(); p != nil {
		return *p, true
	}

	voters := slices.DeleteFunc(slices.Clone(q.cfg.Voters()), func(p peer.ID) bool { return p == self })
	if silent := q.silentVoter(); len(voters) > 1 {
		voters = slices.DeleteFunc(voters, func(p peer.ID) bool { return p == silent })
	}
	if len(voters) == 0 {
		return "", false
	}
	if !tried.looked {
		tried.looked = true
		connected := func(p peer.ID) bool { return len(q.cfg.Host.Network().ConnsToPeer(p)) > 0 }
		if i := slices.IndexFunc(voters, connected); i >= 0 {
			return voters[i], false
		}
	}

	turn := q.asked.Add(1)
	return voters[turn%uint64(len(voters))], false
}

// silentVoter returns the voter that has recently failed to respond, or "".
func (q *Queue) silentVoter() peer.ID {
	if s := q.silent.Load(); s != nil && time.Now().Before(s.until) {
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

// configured reports whether Raft's configuration has this node.
func (q *Queue) configured() bool {
	r := q.cfg.Region()
	isSelf := func(s raft.Server) bool { return string(s.ID) == q.cfg.Host.ID().String() }
	return r != nil && slices.ContainsFunc(r.Configuration().Servers, isSelf)
}
