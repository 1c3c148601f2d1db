// Package readindex provides linearizable reads on any node in a region, similar to Raft's ReadIndex.
//
// The node requests the ledger size and root from the leader, which responds after a barrier in its term. The node
// waits to catch up, compares the root, and reads its local state. A read replica sends the request through a voter,
// possibly the only one it can reach. If it is ahead of the reported size, it also verifies the extra entries with a
// voter, since they may come from an untrusted peer.
//
// [Reader] is the client and [Serve] the server. The same protocol carries the requests of a [CertificateRequester].
// The package detects divergence but does not repair it. [Current] keeps a state machine open for in-flight reads while
// a snapshot replaces it.
package readindex

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/consensus/follow"
	"github.com/bizra/bizra/consensus/region"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/merkle"
)

const (
	leaderTimeout = 5 * time.Second // to find a leader
	retryInterval = 50 * time.Millisecond
)

var (
	// ErrNoLeader is returned if no leader responds in time, or if its entries do not arrive in time.
	ErrNoLeader = errors.New("the region has no leader that this node can reach")
	// ErrLedgerDiffers is returned on a node whose ledger has diverged from the region's.
	ErrLedgerDiffers = errors.New("this node's ledger differs from its region's, so it is not serving reads: try " +
		"another node. A read replica resyncs automatically; a voter must be replaced")
)

// Raft is the part of [region.Region] that reads need.
type Raft interface {
	Read(ctx context.Context, fn func(region.StateMachine) error) error
	ReadStale(fn func(region.StateMachine) error) error
	LeaderID() raft.ServerID
	RequestCertificate(size int64)
}

// Reader opens linearizable views of a node's state. All exported fields are required. Its methods are safe for
// concurrent use.
type Reader struct {
	Host  host.Host
	State fsm.ViewOpener
	Feed  *follow.Feed // announces the size of State's ledger

	Raft         func() Raft      // returns nil while the node is a read replica
	Leader       func() peer.ID   // the leader according to this node's Raft, or ""
	Voters       func() []peer.ID // the other voters
	NearestVoter func() peer.ID   // "" if none is known

	CanCatchUp   func() error     // returns an error if no node would send entries to this one
	Expect       func(size int64) // is called with the leader's size before the reader waits for it
	OnDivergence func(error)      // is called with each ErrLedgerDiffers

	lastResponder atomic.Value // peer.ID of the voter that returned the last read index
}

// Prefix identifies the first Size entries of a ledger.
type Prefix struct {
	Total int64 // size of the whole ledger
	Size  int64
	Root  merkle.Hash // of the first Size entries

	isOwn bool // this node is the leader that reported it, so there is nothing to compare, and Root is not set
}

// PrefixOf returns the Merkle root of the first size entries of a view's ledger, by which two nodes compare their
// ledgers. If size is 0 or exceeds the ledger, the prefix is the whole ledger.
func PrefixOf(v *fsm.View, size int64) (p Prefix, err error) {
	if p.Total, err = v.Ledger().Size(); err != nil {
		return p, err
	}
	p.Size = p.Total
	if size > 0 {
		p.Size = min(size, p.Total)
	}
	p.Root, err = v.Ledger().Root(p.Size)
	return p, err
}

// View opens a view that contains everything that the region acknowledged before the call. It returns [ErrNoLeader],
// [ErrLedgerDiffers], or [fsm.ErrNoState] while the state is being replaced.
func (r *Reader) View(ctx context.Context) (*fsm.View, error) {
	want, err := r.CatchUp(ctx)
	if err != nil {
		return nil, err
	}

	v, err := r.State.View()
	if err != nil {
		return nil, err
	}
	if err := r.checkPrefix(ctx, v, want); err != nil {
		return nil, errors.Join(err, v.Close())
	}
	return v, nil
}

// checkPrefix returns [ErrLedgerDiffers] unless a view's ledger begins with want, the size and Merkle root that the
// leader has reported. On a read replica, it also verifies the entries beyond that prefix.
func (r *Reader) checkPrefix(ctx context.Context, v *fsm.View, want Prefix) error {
	if want.isOwn {
		size, err := v.Ledger().Size()
		if err == nil && size < want.Size {
			return fsm.ErrNoState
		}
		return err
	}

	local, err := PrefixOf(v, want.Size)
	switch {
	case err != nil:
		return err
	case local.Total < want.Size:
		return fsm.ErrNoState // the state was replaced in the meantime
	case local.Root != want.Root:
		return r.reportDivergence(local, want)
	case local.Total == want.Total || r.Raft() != nil: // no later entries, or this node is a voter
		return nil
	}

	// A voter gets its later entries through Raft, but a read replica may have received them from an untrusted peer.
	return r.Confirm(ctx, v)
}

// Confirm verifies that a view's whole ledger is a prefix of the region's, by comparing its Merkle root with a voter's.
// It returns [ErrLedgerDiffers] if it is not, and [ErrNoLeader] or [merkle.ErrPruned] if it cannot find out.
func (r *Reader) Confirm(ctx context.Context, v *fsm.View) error {
	local, err := PrefixOf(v, 0)
	if err != nil {
		return err
	}

	want, err := r.RegionPrefix(ctx, local.Total)
	if err != nil {
		return err
	}
	if want.Size < local.Total || want.Root != local.Root {
		return r.reportDivergence(local, want)
	}
	return nil
}

// reportDivergence builds the [ErrLedgerDiffers] for two conflicting prefixes, passes it to OnDivergence, and returns
// it.
func (r *Reader) reportDivergence(local, want Prefix) error {
	err := fmt.Errorf("%w: of the first %d entries, the region has %d, with root %x, but this node has root %x",
		ErrLedgerDiffers, local.Size, want.Size, want.Root, local.Root)
	r.OnDivergence(err)
	return err
}

// RegionPrefix returns the Merkle root of the first size entries of the region's ledger, or of a shorter prefix if the
// region has fewer entries. It returns [merkle.ErrPruned] if the leader no longer has the root of that size.
func (r *Reader) RegionPrefix(ctx context.Context, size int64) (want Prefix, err error) {
	// Any voter that has applied these entries knows their root, so try a stale read (Applied) first. Only the leader
	// can tell that the region has fewer.
	if voter := r.preferredVoter(); voter != "" {
		want, _, err = r.requestPrefix(ctx, voter, &request{Version: version, Size: size, Applied: true})
		if err == nil && want.Size == size {
			return want, nil
		}
	}
	return r.readIndex(ctx, size)
}

// CatchUp waits until this node has applied everything that the region acknowledged before the call, and returns the
// size of the leader's ledger. On any other node it also returns the Merkle root, which [Reader.View] compares.
func (r *Reader) CatchUp(ctx context.Context) (want Prefix, err error) {
	if err := r.CanCatchUp(); err != nil {
		return want, err
	}
	ctx, cancel := context.WithTimeout(ctx, leaderTimeout)
	defer cancel()
	if want, err = r.readIndex(ctx, 0); err != nil {
		return want, err
	}

	// A read replica then leaves a peer that withholds these entries.
	r.Expect(want.Total)
	return want, r.awaitSize(ctx, want.Total)
}

// readIndex returns the size of the leader's ledger and the Merkle root of its first size entries, or of all if size is
// 0, as a linearizable read. On the leader, see [readOwnPrefix]. It retries for leaderTimeout, and then returns
// [ErrNoLeader].
func (r *Reader) readIndex(ctx context.Context, size int64) (want Prefix, err error) {
	ctx, cancel := context.WithTimeout(ctx, leaderTimeout)
	defer cancel()

	// A read replica, which has no Raft, may reach only one voter, so it lets that voter relay the request.
	req := &request{Version: version, Size: size, Relay: r.Raft() == nil}
	leaderHint := ""
	attempts := map[peer.ID]int{}
	for {
		want, leaderHint, err = r.tryReadIndex(ctx, leaderHint, attempts, req)

		// A pruned root is the leader's final response, so a retry would not help.
		if err == nil || errors.Is(err, merkle.ErrPruned) {
			return want, err
		}
		if periodic.Sleep(ctx, retryInterval) != nil {
			return want, fmt.Errorf("%w: %w", ErrNoLeader, err)
		}
	}
}

// tryReadIndex makes one attempt to get the size and Merkle root of the leader's ledger. If this node is not the
// leader, it sends req to the peer that [Reader.pickReadTarget] chooses, and counts that in attempts. If that peer is
// not the leader either, nextHint is the leader that it names.
func (r *Reader) tryReadIndex(
	ctx context.Context, leaderHint string, attempts map[peer.ID]int, req *request,
) (want Prefix, nextHint string, err error) {
	if localRaft := r.Raft(); localRaft != nil {
		want, err = readOwnPrefix(ctx, localRaft, req)
		if err == nil {
			return want, "", nil
		}
		if leaderHint == "" {
			leaderHint = string(localRaft.LeaderID())
		}
	}

	to, err := r.pickReadTarget(leaderHint, attempts)
	if err != nil {
		return want, "", err
	}

	attempts[to]++
	want, nextHint, err = r.requestPrefix(ctx, to, req)
	if err == nil {
		r.lastResponder.Store(to)
	}
	return want, nextHint, err
}

// readOwnPrefix is like [readLocalPrefix], for the leader's own reads. For the whole ledger it omits the root, which
// would cost more than most reads.
func readOwnPrefix(ctx context.Context, leader Raft, req *request) (Prefix, error) {
	if req.Size > 0 {
		return readLocalPrefix(ctx, leader, req)
	}

	var size int64
	err := leader.Read(ctx, func(s region.StateMachine) (err error) {
		size, err = fsm.Query(s, func(v *fsm.View) (int64, error) { return v.Ledger().Size() })
		return err
	})
	return Prefix{Total: size, Size: size, isOwn: true}, err
}

// preferredVoter returns the voter that responded last if it is still connected, or else the nearest one, or "". An
// unresponsive voter then delays only the reads that are in flight when it fails.
func (r *Reader) preferredVoter() peer.ID {
	last, _ := r.lastResponder.Load().(peer.ID)
	if slices.Contains(r.Voters(), last) && p2p.Connected(r.Host, last) {
		return last
	}
	return r.NearestVoter()
}

// pickReadTarget returns the peer that gets the next request: the one in leaderHint, or else the voter with the fewest
// attempts. It returns [ErrNoLeader] if it knows no voter.
func (r *Reader) pickReadTarget(leaderHint string, attempts map[peer.ID]int) (peer.ID, error) {
	if leaderHint != "" && leaderHint != r.Host.ID().String() {
		if id, err := peer.Decode(leaderHint); err == nil {
			return id, nil
		}
	}

	// MinFunc returns the first minimum, so the preferred voter wins a tie.
	voters := r.Voters()
	if preferred := r.preferredVoter(); slices.Contains(voters, preferred) {
		voters = append([]peer.ID{preferred}, voters...)
	}
	if len(voters) == 0 {
		return "", ErrNoLeader
	}
	return slices.MinFunc(voters, func(a, b peer.ID) int { return attempts[a] - attempts[b] }), nil
}

// awaitSize waits until this node has applied size ledger entries. If ctx ends first, the error matches [ErrNoLeader].
func (r *Reader) awaitSize(ctx context.Context, size int64) error {
	for {
		// Take the channel before reading the size, so that no change in between is missed.
		changed := r.Feed.Changed()
		if r.Feed.Size() >= size {
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return fmt.Errorf("this node is behind: it has %d of %d ledger entries: %w",
				r.Feed.Size(), size, ErrNoLeader)
		}
	}
}
