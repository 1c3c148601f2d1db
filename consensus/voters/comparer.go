package voters

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/protocol/merkle"
)

const (
	checkpointsKept = 64 // latest checkpoints that are compared

	checkpointRetryMin = 10 * time.Millisecond // first backoff for a voter that lacks the latest checkpoint
	checkpointRetryMax = 2 * time.Second

	// followerInterval is the minimum time between two requests of a follower to one voter. Followers can afford to
	// wait: only the leader's comparison delays a certificate, and a checkpoint covers the earlier ones.
	followerInterval = 500 * time.Millisecond
)

// Divergence means that a majority of the voters computed a different checkpoint than this replica, which must stop.
type Divergence struct {
	Number   int64 // of the checkpoint
	Own      CheckpointDigest
	Majority CheckpointDigest
	With     []peer.ID // voters of the majority
	OfVoters int       // number of voters; With has more than half of them
}

func (d *Divergence) Error() string {
	names := make([]string, len(d.With))
	for i, p := range d.With {
		names[i] = p.String()
	}
	return fmt.Sprintf("this replica has diverged from its region: checkpoint %d covers %d ledger entries locally "+
		"and its body has SHA-256 %x; %d of %d voters (%s) have %d entries and %x. Keep the data directory. If "+
		"any of those voters is running from an older copy of its disk, some acknowledged proofs may exist only "+
		"here: stop those voters and run `bizra region recover --data-dir DIR` on this directory. Otherwise, run "+
		"`bizra ledger audit --data-dir DIR` on it and replace the voter with `bizra invite voter --replace NAME`",
		d.Number, d.Own.Size, d.Own.Body, len(d.With), d.OfVoters, strings.Join(names, ", "),
		d.Majority.Size, d.Majority.Body)
}

// ComparerConfig configures [CheckpointComparer].
type ComparerConfig struct {
	Self peer.ID
	// Voters returns the region's current voters, which may include this node.
	Voters func() []peer.ID
	// Read reads this node's state, possibly stale.
	Read Reader
	// GetCheckpoints requests checkpoint digests from a voter; see [StatusClient.Checkpoints]. It may return additional
	// ones.
	GetCheckpoints func(ctx context.Context, p peer.ID, numbers []int64) ([]CheckpointDigest, error)
	// OnDiverged is called once if this replica must stop. Close waits for it.
	OnDiverged func(*Divergence)
	// OnAgreed is called with each newer checkpoint that a majority agrees on.
	OnAgreed func(number int64)
	// Following reports whether another node is the leader. It may be nil.
	Following func() bool
	Logger    *slog.Logger
}

// CheckpointComparer compares the checkpoints of this replica with those of the other voters, to detect a state machine
// that has diverged. The goroutine of run owns all fields except agreed.
type CheckpointComparer struct {
	cfg              ComparerConfig
	wake             chan struct{}
	responses        chan digestResponse
	agreedCheckpoint atomic.Int64 // latest checkpoint that a majority agrees on, or -1

	peerDigests          map[int64]map[peer.ID]CheckpointDigest // of the other voters, by checkpoint number
	ownDigests           map[int64]CheckpointDigest             // of this replica, the last checkpointsKept
	latestCheckpoint     int64                                  // number of this replica's latest checkpoint, or -1
	peers                map[peer.ID]*comparedPeer
	lastWarnedCheckpoint int64 // latest checkpoint for which a disagreement without majority was logged
	ctx                  context.Context
	cancel               context.CancelFunc
	loop, requests       sync.WaitGroup
}

// comparedPeer is the state of the requests to one other voter.
type comparedPeer struct {
	inFlight            bool
	requestedCheckpoint int64 // the latest checkpoint in the last request
	requestedAt         time.Time
	retryAt             time.Time // earliest next request
	backoff             time.Duration
}

type digestResponse struct {
	from    peer.ID
	digests []CheckpointDigest
	err     error
}

// NewCheckpointComparer starts comparing this replica's checkpoints with those of the other voters, to detect a
// diverged state machine. Close ends it.
func NewCheckpointComparer(cfg ComparerConfig) *CheckpointComparer {
	s := &CheckpointComparer{
		cfg:                  cfg,
		wake:                 make(chan struct{}, 1),
		responses:            make(chan digestResponse),
		peerDigests:          make(map[int64]map[peer.ID]CheckpointDigest),
		ownDigests:           make(map[int64]CheckpointDigest),
		latestCheckpoint:     -1,
		peers:                make(map[peer.ID]*comparedPeer),
		lastWarnedCheckpoint: -1,
	}

	s.agreedCheckpoint.Store(-1)
	s.ctx, s.cancel = context.WithCancel(context.Background())
	s.loop.Go(s.run)
	return s
}

// Close stops and waits for all goroutines.
func (s *CheckpointComparer) Close() error {
	s.cancel()
	s.loop.Wait()
	return nil
}

// Sealed must be called when this replica has applied a seal, or has become the leader. It wakes the comparison with
// the other voters, and does not block.
func (s *CheckpointComparer) Sealed() { periodic.Wake(s.wake) }

// Agreed returns the latest checkpoint that a majority of the voters, including this one, has computed identically
// since this node started. This node may sign checkpoints only up to that one. ok is false if there is none.
func (s *CheckpointComparer) Agreed() (number int64, ok bool) {
	n := s.agreedCheckpoint.Load()
	return n, n >= 0
}

// run compares this replica's checkpoints with those of the other voters, and requests the missing ones, after every
// wakeup, response and timer. It returns on Close, or after it has reported that this replica differs from the
// majority.
func (s *CheckpointComparer) run() {
	defer s.requests.Wait()

	timer := time.NewTimer(0)
	defer func() { timer.Stop() }()

	for {
		select {
		case <-s.ctx.Done():
			return
		case <-s.wake:
		case <-timer.C:
		case r := <-s.responses:
			s.handleResponse(r)
		}

		if err := s.loadOwnCheckpoints(); err != nil {
			s.cfg.Logger.Warn("failed to read this replica's checkpoints", "error", err)
		}
		if d := s.compareWithMajority(); d != nil {
			s.cancel()
			s.cfg.Logger.Error("stopping this replica", "error", d)
			s.cfg.OnDiverged(d)
			return
		}

		// A new timer is cheaper than Reset, which makes the runtime scan all timers.
		timer.Stop()
		wait := s.sendDueRequests(time.Now())
		timer = time.NewTimer(wait)
	}
}

// loadOwnCheckpoints reads the digests of the checkpoints that this replica has computed since the last call, to
// compare them with the other voters'. It keeps only the last [checkpointsKept], and drops the other voters' digests
// for older ones.
func (s *CheckpointComparer) loadOwnCheckpoints() error {
	return s.cfg.Read(s.ctx, func(v StateView) error {
		latest := v.CheckpointCount() - 1
		for n := max(s.latestCheckpoint+1, latest-checkpointsKept+1, 0); n <= latest; n++ {
			unsigned, err := v.CheckpointAt(n)
			if errors.Is(err, merkle.ErrPruned) {
				continue
			}
			if err != nil {
				return err
			}
			s.ownDigests[n] = digestOfCheckpoint(n, unsigned)
			s.latestCheckpoint = n
		}

		for n := range s.ownDigests {
			if n <= s.latestCheckpoint-checkpointsKept {
				delete(s.ownDigests, n)
				delete(s.peerDigests, n)
			}
		}

		return nil
	})
}

// handleResponse records another voter's digests of those checkpoints that this replica has computed too. If the
// requested checkpoint is not among them, it backs off before the next request.
func (s *CheckpointComparer) handleResponse(r digestResponse) {
	voter, known := s.peers[r.from]
	if !known {
		return // it is no longer a voter
	}

	voter.inFlight = false
	if r.err != nil {
		s.cfg.Logger.Debug("failed to fetch a voter's checkpoints", "peer", r.from, "error", r.err)
	}

	for _, digest := range r.digests {
		if _, haveOwn := s.ownDigests[digest.Number]; !haveOwn {
			continue
		}
		if s.peerDigests[digest.Number] == nil {
			s.peerDigests[digest.Number] = make(map[peer.ID]CheckpointDigest)
		}
		s.peerDigests[digest.Number][r.from] = digest
	}

	// Check the requested checkpoint, not the latest. This replica may have a newer one by now, which is no reason to
	// back off.
	if _, reported := s.peerDigests[voter.requestedCheckpoint][r.from]; reported {
		voter.backoff = 0
		voter.retryAt = time.Time{}
		return
	}

	voter.backoff = min(max(2*voter.backoff, checkpointRetryMin), checkpointRetryMax)
	voter.retryAt = time.Now().Add(voter.backoff)
}

// sendDueRequests asks each voter for its digest of the latest checkpoint, unless it has reported that, a request is in
// flight, or it is backing off. It returns the time until the next call.
func (s *CheckpointComparer) sendDueRequests(now time.Time) time.Duration {
	if s.latestCheckpoint < 0 {
		return time.Minute // there is no checkpoint yet, and Sealed wakes run
	}

	wait := checkpointRetryMax
	voters := s.cfg.Voters()
	maps.DeleteFunc(s.peers, func(p peer.ID, _ *comparedPeer) bool { return !slices.Contains(voters, p) })
	if len(voters) == 1 && voters[0] == s.cfg.Self && s.agreedCheckpoint.Load() == s.latestCheckpoint {
		return time.Minute // this is the only voter, and Sealed wakes run
	}

	following := s.cfg.Following != nil && s.cfg.Following()
	for _, id := range voters {
		if id == s.cfg.Self {
			continue
		}

		p := s.peers[id]
		if p == nil {
			p = &comparedPeer{}
			s.peers[id] = p
		}

		delay := p.retryAt.Sub(now)

		// A follower asks less often, because only the leader's comparison delays the signing of a checkpoint.
		if following {
			delay = max(delay, p.requestedAt.Add(followerInterval).Sub(now))
		}

		_, reported := s.peerDigests[s.latestCheckpoint][id]
		switch {
		case p.inFlight || reported:
		case delay > 0:
			wait = min(wait, delay)
		default:
			p.inFlight = true
			p.requestedCheckpoint = s.latestCheckpoint
			p.requestedAt = now
			s.requestCheckpoints(id)
		}
	}

	return wait
}

// requestCheckpoints requests a voter's digests of checkpoints in the background: the latest, and as many earlier ones
// as fit on which no majority is known yet. The response goes to run.
func (s *CheckpointComparer) requestCheckpoints(id peer.ID) {
	numbers := []int64{s.latestCheckpoint}
	agreed := s.agreedCheckpoint.Load()
	for n := s.latestCheckpoint - 1; n > agreed && n >= 0 && len(numbers) < CheckpointsPerRequestMax; n-- {
		numbers = append(numbers, n)
	}
	s.requests.Go(func() {
		digests, err := s.cfg.GetCheckpoints(s.ctx, id, numbers)
		select {
		case s.responses <- digestResponse{id, digests, err}:
		case <-s.ctx.Done():
		}
	})
}

// compareWithMajority compares this replica's checkpoints with the digests that the other voters have reported, from
// the latest back to the last agreed one. It advances agreedCheckpoint, up to which this node may sign, to the latest
// checkpoint that a majority including this node shares. It returns a Divergence if a majority has a different digest,
// so that this replica must stop.
func (s *CheckpointComparer) compareWithMajority() *Divergence {
	voters := s.cfg.Voters()
	for _, n := range slices.Backward(slices.Sorted(maps.Keys(s.ownDigests))) {
		if n <= s.agreedCheckpoint.Load() {
			break
		}

		majority, supporters, disagree := s.mostCommonDigest(n, voters)
		switch {
		case len(supporters) <= len(voters)/2:
			// Without a majority, nobody knows which replica is wrong, so none may stop and none may sign.
			if disagree && n > s.lastWarnedCheckpoint {
				s.lastWarnedCheckpoint = n
				s.cfg.Logger.Error("voters disagree on a checkpoint and there is no majority; it will not be signed",
					"checkpoint", n)
			}
		case majority != s.ownDigests[n]:
			return &Divergence{
				Number: n, Own: s.ownDigests[n], Majority: majority, With: supporters, OfVoters: len(voters),
			}
		case slices.Contains(supporters, s.cfg.Self):
			// A non-voter is never among the supporters: it compares its checkpoints, but must not sign them.
			s.agreedCheckpoint.Store(n)
			s.cfg.OnAgreed(n)
		}
	}

	return nil
}

// mostCommonDigest returns the digest of checkpoint n that the most voters have computed, and those voters. disagree is
// true if any voter has reported a different one.
func (s *CheckpointComparer) mostCommonDigest(
	n int64, voters []peer.ID,
) (best CheckpointDigest, supporters []peer.ID, disagree bool) {
	votersByDigest := make(map[CheckpointDigest][]peer.ID)
	for _, id := range voters {
		if id == s.cfg.Self {
			votersByDigest[s.ownDigests[n]] = append(votersByDigest[s.ownDigests[n]], id)
		} else if digest, ok := s.peerDigests[n][id]; ok {
			votersByDigest[digest] = append(votersByDigest[digest], id)
		}
	}

	for digest, ids := range votersByDigest {
		if len(ids) > len(supporters) {
			best = digest
			supporters = ids
		}
	}

	return best, supporters, len(votersByDigest) > 1
}

// Withheld requests a node's digests of withheld checkpoints. See [WithheldReader].
func (c *StatusClient) Withheld(ctx context.Context, p peer.ID, numbers []int64) ([]CheckpointDigest, error) {
	s, err := c.sendRequest(ctx, p, &statusRequest{Withheld: numbers})
	if err != nil {
		return nil, err
	}
	return s.Withheld, nil
}

// Checkpoints requests a node's digests of the checkpoints with these numbers. The result also has its latest ones.
func (c *StatusClient) Checkpoints(ctx context.Context, p peer.ID, numbers []int64) ([]CheckpointDigest, error) {
	s, err := c.Status(ctx, p, numbers...)
	if err != nil {
		return nil, err
	}
	return s.Checkpoints, nil
}
