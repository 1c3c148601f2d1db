package follow

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/entry"
)

// ClockSkewMax is how far the clock of the leader that made an entry may be ahead of this node's clock. Mirrors of
// other regions' ledgers wait with entries that are earlier; see docs/reference/protocol.md.
const ClockSkewMax = 10 * time.Second

const (
	// earlyHereMax is how long the follower waits for an early entry with the stream open. It is shorter than the
	// server's write timeout.
	earlyHereMax = 4 * time.Second
	// earlyMax is the time until an early entry is requested again. Meanwhile the peer may have another one, or this
	// node's clock may have been corrected.
	earlyMax = 30 * time.Second
)

// Codes of [Refusal].
const (
	RefusedSignature = "signature" // an envelope's signature is wrong
	RefusedTime      = "time"      // log time goes back
	RefusedOutcome   = "outcome"   // re-execution has another result
	RefusedGenesis   = "genesis"   // the region was bootstrapped with another document
	RefusedForm      = "form"      // this program can't parse the entry
	RefusedUnproven  = "unproven"  // hashes for this region's lock, or vouchers for an imported state, are missing
	RefusedSeal      = "seal"      // re-execution gives another ledger or state
	RefusedRewritten = "rewritten" // the region has another ledger now, and entries of this mirror were voted for
	RefusedPanic     = "panic"     // this program has panicked, and the mirror has stopped; see panic.go
	RefusedSnapshot  = "snapshot"  // the region has pruned, and no present quorum has certified its snapshot
)

// unknownVersion is the code of an entry whose state version this program does not know. That is not the region's
// fault, so the mirror reports no [Refusal]. It waits until this program is updated.
const unknownVersion = "version"

// Refusal is an entry or a seal of another region that a mirror refuses.
type Refusal struct {
	Origin string // the region
	Index  int64  // of the entry; for a seal, its size
	Code   string // one of the constants above
	Detail string // at most 512 bytes
	// Agreeing of Peers nodes have sent the same since the mirror last advanced. A single node may lie or have a
	// damaged disk. If most nodes agree, the region itself is responsible.
	Agreeing, Peers int
	// Unverified is the state of a snapshot for which too few regions vouch, or the zero value.
	Unverified checkpoint.StateID
}

// HasMajority reports whether most nodes of the region agree.
func (r *Refusal) HasMajority() bool { return r.Agreeing > r.Peers/2 }

// ErrForked is returned by [Follower.Run] if most of the region's voters have another ledger than this replica. The
// replica must be built again to follow them.
var ErrForked = errors.New("the region's ledger differs from this mirror")

// forked is an [ErrForked] with the number of peers that agree.
type forked struct {
	agreeing, peers int
	at              int64
	err             error
}

func (e *forked) Error() string {
	return fmt.Sprintf("%v: %d of %d peers, at entry %d: %v", ErrForked, e.agreeing, e.peers, e.at, e.err)
}

func (e *forked) Unwrap() []error { return []error{ErrForked, e.err} }

// early is an entry whose leader's clock was too far ahead.
type early struct {
	index int64
	until time.Time // when it can be accepted
}

func (e *early) Error() string {
	return fmt.Sprintf("the clock of the leader that created entry %d is more than %v ahead of this node's clock "+
		"(waiting until %s); fix whichever clock is wrong",
		e.index, ClockSkewMax, e.until.UTC().Format(time.RFC3339Nano))
}

var errTimeBack = errors.New("log time went backward")

// times returns how many entries of a frame have acceptable log times, and what is wrong with the next one.
func (f *Follower) times(parsed []*entry.Entry, fr *frame) (int, error) {
	last := f.at.timeMillis
	latest := f.cfg.Wall().Add(ClockSkewMax).UnixMilli()

	// The region's clocks may have been ahead and be correct again. The peer's latest entry, which has the latest log
	// time, shows it.
	rightAgain := func(e *entry.Entry) bool {
		return fr.TimeMillis >= e.TimeMillis && fr.TimeMillis-fr.AheadMillis <= latest
	}
	for i, e := range parsed {
		switch {
		case e.TimeMillis < last:
			return i, fmt.Errorf("%w from %d to %d", errTimeBack, last, e.TimeMillis)
		case e.ClockMillis() > latest && !rightAgain(e):
			return i, &early{f.at.size + int64(i), time.UnixMilli(e.ClockMillis()).Add(-ClockSkewMax)}
		}
		last = e.TimeMillis
	}

	return len(parsed), nil
}

// waitEarly records that the next entry is early, and returns the time to wait.
func (f *Follower) waitEarly(e *early) time.Duration {
	f.metrics.early.Inc()
	f.set(func(s *FollowerStatus) { s.EarlyUntil = e.until })
	return min(max(e.until.Sub(f.cfg.Wall()), 0), earlyMax)
}

// checkRoot compares the peer's root at the replica's size with the replica's, so that the replica never mixes two
// ledgers.
func (f *Follower) checkRoot(fr *frame) error {
	if fr.Kind == frameRefusal {
		return nil
	}

	root, err := fsm.Query(f.cfg.Replica, func(v *fsm.View) (tlog.Hash, error) { return v.Ledger().Root(f.at.size) })
	if err != nil {
		return fmt.Errorf("%w: %w", ErrReplica, err)
	}
	if !bytes.Equal(root[:], fr.Root) {
		return &fault{
			reason: leftFork,
			err: fmt.Errorf("its first %d entries have root %x, but the local root is %x",
				f.at.size, fr.Root, root[:]),
			claim: forkClaim(),
		}
	}

	return nil
}

// foreignClaim reports a claim about a foreign ledger. It concerns the region, not the replica. If it returns an error,
// Run must end with it.
func (f *Follower) foreignClaim(why *fault) error {
	if why.code == unknownVersion {
		return nil
	}

	peers := f.peers()
	agree := f.history.claimants(*why.claim, peers)
	if why.reason != leftFork {
		r := &Refusal{
			Origin:   f.cfg.Region,
			Index:    f.at.size,
			Code:     why.code,
			Detail:   cut(why.Error()),
			Agreeing: agree,
			Peers:    len(peers),
		}

		f.metrics.refused.WithLabelValues(r.Code).Inc()
		if r.HasMajority() {
			f.cfg.Logger.Error("most of a region's nodes are sending entries or checkpoints that fail replay; not "+
				"voting for them, will retry later",
				"code", r.Code, "index", r.Index, "agreeing", agree, "peers", len(peers), "error", why.err)
		}
		return f.cfg.OnRefused(r)
	}

	if agree <= len(peers)/2 {
		return nil
	}
	return &forked{agreeing: agree, peers: len(peers), at: f.at.size, err: why.err}
}

// mostHave reports whether most voters have a ledger that starts with this many entries and this root.
func (f *Follower) mostHave(ctx context.Context, size int64, root tlog.Hash) bool {
	peers := f.regionVoters()
	have := 0
	for _, p := range peers {
		if fr, err := f.ask(ctx, p, size); err == nil && bytes.Equal(fr.Root, root[:]) {
			have++
		}
	}
	return have > len(peers)/2
}

// ask returns the first frame that a peer sends for a size.
func (f *Follower) ask(ctx context.Context, p peer.ID, size int64) (*frame, error) {
	ctx, cancel := context.WithTimeout(ctx, openTimeout)
	defer cancel()
	s, err := f.send(ctx, p, &requestBody{Region: f.cfg.Region, From: size, SealsFrom: size, EntriesMax: 1})
	if err != nil {
		return nil, err
	}
	return readFrame(s)
}

func cut(text string) string { return text[:min(len(text), statusErrorMax)] }

func codeOf(err error, parsed *entry.Entry) string {
	switch {
	case parsed == nil:
		return RefusedForm
	case fsm.IsVersionUnknown(err):
		return unknownVersion
	case errors.Is(err, errSignature):
		return RefusedSignature
	case errors.Is(err, errTimeBack):
		return RefusedTime
	case parsed.Kind == entry.KindGenesis && !errors.Is(err, fsm.ErrDiverged):
		return RefusedGenesis
	default:
		return RefusedOutcome
	}
}
