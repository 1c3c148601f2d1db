package amend

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/attestation"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/merkle"
)

const (
	// IdleInterval is the time between two calls of [Driver.Poll] on a node that does not lead, and after a failure.
	IdleInterval = 3 * time.Second
	// A leader polls every watchInterval, and every busyInterval while the document is being changed. A region gets no
	// certificate from the moment the others adopt a document until it has followed, so both must be short.
	watchInterval = time.Second
	busyInterval  = 250 * time.Millisecond
	// The timeout of round r is r × roundTimeout, so that rounds eventually become long enough for a slow network.
	roundTimeout          = 10 * time.Second
	roundTimeoutFactorMax = 12
)

// Raft commits commands to the region's log. A *region.Region implements it.
type Raft interface {
	IsLeader() bool
	StepDocument(s *entry.DocumentStep, document []byte, proof ...merkle.Hash) error
	Attest(ctx context.Context, command []byte) (*attestation.Result, error)
}

// Driver proposes the steps that a [Federation] picks, and takes over the other regions' locks after each change.
// All that it must remember is in the region's state, so a new leader continues where the old one stopped.
type Driver struct {
	Ledgers Ledgers
	// FetchProof returns a consistency proof between two tree heads of an origin, from the mirror of another voter.
	FetchProof func(ctx context.Context, origin string, a, b checkpoint.TreeHead) (proof tlog.TreeProof, found bool)
	CosignKey  func() (pci.Signer, error)
	Log        *slog.Logger

	round             int64     // latest round of this region
	roundSince        time.Time // when this node first saw that round
	lastStep          string    // stepName of the step that this node committed last
	endedByVersion    atomic.Int64
	replacedByVersion atomic.Int64
}

// EndedBy returns the version of the federation document that removed or replaced this region, or 0. Any goroutine may
// call it.
func (d *Driver) EndedBy() int64 { return d.endedByVersion.Load() }

// ReplacedBy returns the version of the federation document that replaces this region with a successor that has new
// keys, if the signatures of that decision are verified. Otherwise, it returns 0. Any goroutine may call it.
func (d *Driver) ReplacedBy() int64 { return d.replacedByVersion.Load() }

// Poll takes the region's next step in changing the federation document, which lists the regions and their keys, if
// there is one and this node is the leader. It returns the delay until the next call. Calls must not overlap.
func (d *Driver) Poll(ctx context.Context, raft Raft) time.Duration {
	if !raft.IsLeader() || len(d.Ledgers.Document().Regions) < 2 {
		return IdleInterval
	}

	votes, err := d.Ledgers.Federation()
	if err != nil {
		d.Log.Debug("cannot read the regions' votes on the next federation document", "error", err)
		return IdleInterval
	}

	// If a document readmits a recovered region, also ask other voters for the consistency proof of its ledger.
	votes.ProveKept = func(origin string, keeps federation.LedgerPrefix) (tlog.TreeProof, error) {
		return d.proveKept(ctx, origin, keeps)
	}
	votes.TimedOut = d.hasRoundTimedOut(votes.Choices[votes.Region].Round())

	// 1. Finish the last change with the handover, which is like a view change: the regions report their locks, and
	// take over the largest.
	mayVote, err := d.advanceHandover(ctx, raft, votes.Document)
	if err != nil {
		d.Log.Debug("cannot import the other regions' locks yet", "error", err)
	}

	// 2. Adopt the next document if it is decided. This does not wait for the handover, because the others may have
	// replaced the reports that it needs with newer ones.
	if s := votes.AdoptStep(); s != nil {
		if delay, removed := d.adoptDocument(raft, votes, s); !removed {
			return delay
		}
		// A removed region keeps voting. A Byzantine region may have shown the decision to it alone, and then the
		// others need its votes.
	}

	// 3. Vote on the next document.
	if mayVote {
		if s := votes.VoteStep(); s != nil {
			return d.proposeVote(raft, votes, s)
		}
	}

	// Poll more often during a handover or a vote, unless this region was removed.
	if changing := !mayVote || d.round > 0; changing && d.EndedBy() == 0 {
		return busyInterval
	}
	return watchInterval
}

// proveKept returns the consistency proof between keeps, the entries that the recovered region origin keeps, and this
// region's lock. Unlike [Ledgers.ProveKept], it asks other voters if this node's mirror of the ledger cannot supply the
// proof. Waiting for the mirror would not help, because the missing entries may have been lost with the origin's disks.
func (d *Driver) proveKept(ctx context.Context, origin string, keeps federation.LedgerPrefix) (tlog.TreeProof, error) {
	proof, err := d.Ledgers.ProveKept(origin, keeps)
	unproven, ok := errors.AsType[*unprovenError](err)

	// With an empty lock, the error means that the mirror contradicts the kept entries, which no proof can fix.
	if !ok || unproven.lock.Size == 0 {
		return proof, err
	}

	if proof, found := d.FetchProof(ctx, origin, unproven.lock, unproven.kept); found {
		return proof, nil
	}
	return nil, err
}

// hasRoundTimedOut reports whether round, the region's latest in the vote on the next federation document, has taken
// too long. Later rounds get more time. The first call with a new round starts the timer. Round 0, before any vote,
// never times out.
func (d *Driver) hasRoundTimedOut(round int64) bool {
	if round != d.round {
		d.round = round
		d.roundSince = time.Now()
	}
	return round > 0 && time.Since(d.roundSince) > roundTimeout*time.Duration(min(round, roundTimeoutFactorMax))
}

// adoptDocument proposes the step that adopts the federation document that the regions have decided on, and returns the
// delay until the next poll. If the document removes or replaces this region, it proposes nothing, records that for
// [Driver.EndedBy], and sets removed.
func (d *Driver) adoptDocument(
	raft Raft, votes *Federation, step *entry.DocumentStep,
) (delay time.Duration, removed bool) {
	canonical := votes.Text(step.Digest)
	if canonical == nil {
		return busyInterval, false // this node will soon get it from a region that has the document
	}

	next, err := federation.Parse(canonical)
	if err != nil {
		d.Log.Warn("this binary cannot parse the federation document that the regions adopted; "+
			"upgrade to the release they are running", "version", step.Version, "error", err)
		return time.Minute, false
	}

	stays, err := query(d.Ledgers, votes.Region, func(v *fsm.View) (bool, error) { return v.ContinuesLedger(next) })
	if err != nil {
		d.Log.Debug("failed to check whether the next federation document includes this region", "error", err)
		return IdleInterval, false
	}
	if stays {
		return d.proposeStep(raft, votes, step, canonical), false
	}

	// If the document still lists this region, it replaces it with a successor that has new keys. That stops this
	// region, so verify the quorum's signatures instead of trusting another region's ledger.
	_, listed := next.Region(votes.Region)
	if listed && next.Digest() == step.Digest && votes.Document.CheckDecision(step.Decision()) == nil {
		d.replacedByVersion.Store(next.Version)
	}

	if d.endedByVersion.Swap(next.Version) == 0 {
		d.Log.Warn("this region is no longer part of the federation: the other regions adopted a federation "+
			"document without its keys and no longer attest its proofs",
			"version", next.Version)
	}
	return 0, true
}

// proposeVote proposes s, this region's next step in the vote on a federation document, together with the document and
// the proof that it may need. It returns the delay until the next poll.
func (d *Driver) proposeVote(raft Raft, f *Federation, s *entry.DocumentStep) time.Duration {
	document, proof, err := f.StepPayload(s)
	if err != nil {
		d.Log.Debug("cannot check the next federation document", "error", err)
		return IdleInterval
	}
	return d.proposeStep(raft, f, s, document, proof...)
}

// proposeStep signs a step in the vote on the next federation document if it needs a signature, and commits it to the
// region's Raft log; see [fsm.EncodeDocumentStep]. It returns the delay until the next poll.
func (d *Driver) proposeStep(
	raft Raft, f *Federation, s *entry.DocumentStep, document []byte, proof ...merkle.Hash,
) time.Duration {
	// If the same step is due again, the state machine has refused it. Do not propose it again at once, because it may
	// carry a document of a megabyte.
	if d.isRepeatOfLastStep(s) {
		d.Log.Warn("this region cannot proceed with the federation document change; "+
			"check that all regions are running the same release", "step", stepName(s))
		return time.Minute
	}
	if err := f.Sign(s, d.CosignKey); err != nil {
		d.Log.Warn("cannot sign this region's vote on the next federation document; retrying", "error", err)
		return IdleInterval
	}
	if err := raft.StepDocument(s, document, proof...); err != nil {
		d.Log.Debug("failed to advance the federation document change", "step", s.Step, "error", err)
		return IdleInterval
	}

	d.lastStep = stepName(s)
	d.Log.Info("advanced the federation document change",
		"step", s.Step, "version", s.Version, "round", s.Round)
	return busyInterval / 10
}

// stepName returns a string that identifies a step. The state machine never accepts two steps with the same name in a
// row.
func stepName(s *entry.DocumentStep) string {
	return fmt.Sprintf("%s of version %d, round %d, %x", s.Step, s.Version, s.Round, s.Digest)
}

// isRepeatOfLastStep reports whether s is the step that this node committed last, which means that it had no effect. It
// then forgets that step, so that the next call allows another attempt.
func (d *Driver) isRepeatOfLastStep(s *entry.DocumentStep) bool {
	if d.lastStep != stepName(s) {
		return false
	}
	d.lastStep = ""
	return true
}
