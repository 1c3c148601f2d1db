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

// ClockSkewMax is how far the clock of the leader that created an entry may be ahead of this node's clock. An entry
// with a later timestamp is early, and a mirror waits before it applies it; see docs/spec/attestation.md.
const ClockSkewMax = 10 * time.Second

const (
	// earlyStreamWaitMax is how long the follower waits for an early entry with the stream open. It is shorter than the
	// server's write timeout.
	earlyStreamWaitMax = 4 * time.Second
	// earlyRetryMax is the longest time until an early entry is requested again. By then the peer may have a different
	// entry, or this node's clock may have been corrected.
	earlyRetryMax = 30 * time.Second
)

// Codes of [Refusal].
const (
	RefusedSignature  = "signature"  // an envelope's signature is wrong
	RefusedTime       = "time"       // log time goes backward
	RefusedOutcome    = "outcome"    // replay gives a different result
	RefusedGenesis    = "genesis"    // the region was bootstrapped with a different document
	RefusedForm       = "form"       // this program can't parse the entry
	RefusedUnproven   = "unproven"   // hashes for this region's lock, or vouchers for an imported state, are missing
	RefusedCheckpoint = "checkpoint" // replay gives a different root or state
	RefusedRewritten  = "rewritten"  // the region's ledger now differs from entries that this region voted for
	RefusedPanic      = "panic"      // this program has panicked, and the mirror has stopped; see panic.go
	RefusedSnapshot   = "snapshot"   // the region has pruned, and no current quorum has certified its snapshot
)

// codeUnknownVersion is the code of an entry whose state version this program does not know. That is not the region's
// fault, so the mirror reports no [Refusal]. It waits until this program is updated.
const codeUnknownVersion = "version"

// Refusal describes an entry or a checkpoint of another region that a mirror has rejected.
type Refusal struct {
	Origin string // the region
	Index  int64  // of the entry; for a checkpoint, its size
	Code   string // one of the constants above
	Detail string // at most 512 bytes
	// Agreeing is how many of the region's Peers nodes have sent the same data since the mirror last advanced. A single
	// node may be Byzantine or have a damaged disk. If most nodes agree, the region itself is responsible.
	Agreeing, Peers int
	// Unverified is the state of a snapshot for which too few regions vouch, or the zero value.
	Unverified checkpoint.StateID
}

// HasMajority reports whether most nodes of the region agree.
func (r *Refusal) HasMajority() bool { return r.Agreeing > r.Peers/2 }

// ErrForked is returned by [Follower.Run] if most of the region's voters have a different ledger than this replica. The
// replica must be rebuilt to follow them.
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

// earlyEntryError reports an entry whose timestamp is more than [ClockSkewMax] ahead of this node's clock.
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

// checkLogTimes checks the timestamps of parsed, the entries of fr. An entry has its log time, which must not go
// backward, and the clock of the leader that created it, which must not be more than [ClockSkewMax] ahead of this
// node's. It returns how many leading entries pass, and the error for the next one, if any.
func (f *Follower) checkLogTimes(parsed []*entry.Entry, fr *frame) (int, error) {
	previousMillis := f.pos.timeMillis
	limitMillis := f.cfg.Wall().Add(ClockSkewMax).UnixMilli()

	// The region's clocks may have been far ahead and have since been corrected. Waiting for the entries from that
	// period could take years, so accept them if the leader's clock in the peer's latest entry, fr.TimeMillis minus
	// fr.AheadMillis, is no longer ahead.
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

// recordEarlyEntry shows in the status and the metrics that the next entry is early: its timestamp is too far ahead of
// this node's clock. It returns how long to wait for that entry, at most earlyRetryMax.
func (f *Follower) recordEarlyEntry(e *earlyEntryError) time.Duration {
	f.metrics.early.Inc()
	f.setStatus(func(s *FollowerStatus) { s.EarlyUntil = e.until })
	return min(max(e.until.Sub(f.cfg.Wall()), 0), earlyRetryMax)
}

// checkRoot compares the root in the first frame of a stream with the replica's root, so that the replica never mixes
// two ledgers. If they differ, it returns a fault with the fork claim, by which the follower counts the peers that have
// a different ledger.
func (f *Follower) checkRoot(fr *frame) error {
	// A refusal ends the stream without entries, and usually has no root.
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

// handleForeignClaim handles data from a peer of another region that the replica has rejected, and of which fault.claim
// is a digest. It reports an invalid entry or checkpoint to OnRefused, with the number of peers that sent the same. For
// a different root, it returns [ErrForked] once a majority of the peers agrees. If it returns an error, Run must end
// with it.
func (f *Follower) handleForeignClaim(fault *peerFault) error {
	// This binary is too old, which is not the region's fault.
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

// majorityHasPrefix asks each voter of the followed region for its root at size, and reports whether a majority
// responds with root. A voter that does not respond counts against it.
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

// probePeer requests at most one entry from index size on, and returns only the first frame of the response. Unless
// that is a refusal, it has the peer's root at size.
func (f *Follower) probePeer(ctx context.Context, p peer.ID, size int64) (*frame, error) {
	ctx, cancel := context.WithTimeout(ctx, openTimeout)
	defer cancel()
	body := &requestBody{Region: f.cfg.Region, From: size, CheckpointsFrom: size, EntriesMax: 1}
	s, err := f.sendRequest(ctx, p, body)
	if err != nil {
		return nil, err
	}
	return readFrame(s)
}

// truncateError limits an error message to statusErrorMax bytes.
func truncateError(message string) string { return message[:min(len(message), statusErrorMax)] }

// refusalCodeOf returns the code of [Refusal] for an entry that was rejected with err. parsed is nil if the entry could
// not be parsed.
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
	// The ledger's first entry names a federation document that this node does not accept.
	case parsed.Kind == entry.KindGenesis && !errors.Is(err, fsm.ErrDiverged):
		return RefusedGenesis
	default:
		return RefusedOutcome
	}
}
