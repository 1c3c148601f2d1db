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
	// earlyStreamWaitMax is how long the follower waits for an early entry with the stream open. It is shorter than the
	// server's write timeout.
	earlyStreamWaitMax = 4 * time.Second
	// earlyRetryMax is the time until an early entry is requested again. Meanwhile the peer may have another one, or
	// this node's clock may have been corrected.
	earlyRetryMax = 30 * time.Second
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

// codeUnknownVersion is the code of an entry whose state version this program does not know. That is not the region's
// fault, so the mirror reports no [Refusal]. It waits until this program is updated.
const codeUnknownVersion = "version"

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

// forkError is an [ErrForked] with the number of peers that agree.
type forkError struct {
	agreeing, peers int
	size            int64
	err             error
}

func (e *forkError) Error() string {
	return fmt.Sprintf("%v: %d of %d peers, at entry %d: %v", ErrForked, e.agreeing, e.peers, e.size, e.err)
}

func (e *forkError) Unwrap() []error { return []error{ErrForked, e.err} }

// earlyEntryError is an entry whose leader's clock was too far ahead.
type earlyEntryError struct {
	index int64
	until time.Time // when it can be accepted
}

func (e *earlyEntryError) Error() string {
	return fmt.Sprintf("the clock of the leader that created entry %d is more than %v ahead of this node's clock "+
		"(waiting until %s); fix whichever clock is wrong",
		e.index, ClockSkewMax, e.until.UTC().Format(time.RFC3339Nano))
}

var errTimeWentBack = errors.New("log time went backward")

// checkLogTimes returns how many entries of a frame have acceptable log times, and what is wrong with the next one.
func (f *Follower) checkLogTimes(parsed []*entry.Entry, fr *frame) (int, error) {
	previousMillis := f.pos.timeMillis
	limitMillis := f.cfg.Wall().Add(ClockSkewMax).UnixMilli()

	// The region's clocks may have been ahead and be correct again. The peer's latest entry, which has the latest log
	// time, shows it.
	clocksRecovered := func(e *entry.Entry) bool {
		return fr.TimeMillis >= e.TimeMillis && fr.TimeMillis-fr.AheadMillis <= limitMillis
	}
	for i, e := range parsed {
		switch {
		case e.TimeMillis < previousMillis:
			return i, fmt.Errorf("%w from %d to %d", errTimeWentBack, previousMillis, e.TimeMillis)
		case e.ClockMillis() > limitMillis && !clocksRecovered(e):
			return i, &earlyEntryError{f.pos.size + int64(i), time.UnixMilli(e.ClockMillis()).Add(-ClockSkewMax)}
		}
		previousMillis = e.TimeMillis
	}

	return len(parsed), nil
}

// recordEarlyEntry records that the next entry is early, and returns the time to wait.
func (f *Follower) recordEarlyEntry(e *earlyEntryError) time.Duration {
	f.metrics.early.Inc()
	f.setStatus(func(s *FollowerStatus) { s.EarlyUntil = e.until })
	return min(max(e.until.Sub(f.cfg.Wall()), 0), earlyRetryMax)
}

// checkRoot compares the peer's root at the replica's size with the replica's, so that the replica never mixes two
// ledgers.
func (f *Follower) checkRoot(fr *frame) error {
	if fr.Kind == frameRefusal {
		return nil
	}

	root, err := fsm.Query(f.cfg.Replica, func(v *fsm.View) (tlog.Hash, error) { return v.Ledger().Root(f.pos.size) })
	if err != nil {
		return fmt.Errorf("%w: %w", ErrReplica, err)
	}
	if !bytes.Equal(root[:], fr.Root) {
		return &peerFault{
			reason: reasonFork,
			err: fmt.Errorf("its first %d entries have root %x, but the local root is %x",
				f.pos.size, fr.Root, root[:]),
			claim: forkClaim(),
		}
	}

	return nil
}

// handleForeignClaim reports a claim about a foreign ledger. It concerns the region, not the replica. If it returns an
// error, Run must end with it.
func (f *Follower) handleForeignClaim(fault *peerFault) error {
	if fault.code == codeUnknownVersion {
		return nil
	}

	peers := f.peers()
	agreeing := f.history.countClaimants(*fault.claim, peers)
	if fault.reason != reasonFork {
		r := &Refusal{
			Origin:   f.cfg.Region,
			Index:    f.pos.size,
			Code:     fault.code,
			Detail:   truncateError(fault.Error()),
			Agreeing: agreeing,
			Peers:    len(peers),
		}

		f.metrics.refused.WithLabelValues(r.Code).Inc()
		if r.HasMajority() {
			f.cfg.Logger.Error("most of a region's nodes are sending entries or checkpoints that fail replay; not "+
				"voting for them, will retry later",
				"code", r.Code, "index", r.Index, "agreeing", agreeing, "peers", len(peers), "error", fault.err)
		}
		return f.cfg.OnRefused(r)
	}

	if agreeing <= len(peers)/2 {
		return nil
	}
	return &forkError{agreeing: agreeing, peers: len(peers), size: f.pos.size, err: fault.err}
}

// majorityHasPrefix reports whether most voters have a ledger that starts with this many entries and this root.
func (f *Follower) majorityHasPrefix(ctx context.Context, size int64, root tlog.Hash) bool {
	peers := f.regionVoters()
	matching := 0
	for _, p := range peers {
		if fr, err := f.probePeer(ctx, p, size); err == nil && bytes.Equal(fr.Root, root[:]) {
			matching++
		}
	}
	return matching > len(peers)/2
}

// probePeer returns the first frame that a peer sends for a size.
func (f *Follower) probePeer(ctx context.Context, p peer.ID, size int64) (*frame, error) {
	ctx, cancel := context.WithTimeout(ctx, openTimeout)
	defer cancel()
	s, err := f.sendRequest(ctx, p, &requestBody{Region: f.cfg.Region, From: size, SealsFrom: size, EntriesMax: 1})
	if err != nil {
		return nil, err
	}
	return readFrame(s)
}

func truncateError(message string) string { return message[:min(len(message), statusErrorMax)] }

func refusalCodeOf(err error, parsed *entry.Entry) string {
	switch {
	case parsed == nil:
		return RefusedForm
	case fsm.IsVersionUnknown(err):
		return codeUnknownVersion
	case errors.Is(err, errSignature):
		return RefusedSignature
	case errors.Is(err, errTimeWentBack):
		return RefusedTime
	case parsed.Kind == entry.KindGenesis && !errors.Is(err, fsm.ErrDiverged):
		return RefusedGenesis
	default:
		return RefusedOutcome
	}
}
