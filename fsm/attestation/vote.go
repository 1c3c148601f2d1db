package attestation

import (
	"fmt"

	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/federation"
)

// VoteCommand records a vote for another region's checkpoint, and moves the lock to it. Voters cosign only recorded
// votes.
type VoteCommand struct {
	_        struct{}       `cbor:",toarray"`
	Origin   string         // name of the region voted for
	Document int64          // version of the federation document under which the region votes
	Note     []byte         // the origin's signed checkpoint
	Proof    tlog.TreeProof // that the checkpoint extends the lock
}

// apply records this region's vote for a checkpoint of another region, the origin. It verifies the origin's signature,
// and the consistency proof from the lock. It then moves the lock to the checkpoint, so the region never votes for a
// fork (docs/spec/safety.md, invariants 3 and 4).
func (cmd *VoteCommand) apply(ex *module.Exec, own Own, res *Result) (Refusal, error) {
	res.Kind = KindVote
	res.Origin = cmd.Origin
	origin, refusal, err := checkMayVote(ex, own, cmd)
	if err != nil || refusal != "" {
		return refusal, err
	}

	next, err := checkpoint.Open(cmd.Note, ex.Doc.OriginLine(cmd.Origin), origin.LogKey)
	if err != nil {
		return RefusedNote, nil //nolint:nilerr // a note that does not open is a refusal, not a fault of this replica
	}

	res.Size = next.Size
	if next.Document != ex.Doc.Version || next.DocumentDigest != ex.Doc.Digest() {
		return RefusedDocument, nil
	}

	lock, err := ViewOf(ex).Lock(cmd.Origin)
	if err != nil {
		return "", err
	}

	// This region has voted to let the origin continue from a prefix of its ledger, after a recovery. Another vote
	// could certify entries that contradict that prefix; see [FreezeForReadmission].
	if lock.FrozenUnder == ex.Doc.Version {
		return RefusedFrozen, nil
	}

	last, err := lock.LastVote()
	if err != nil {
		return "", fmt.Errorf("votes for region %q: %w", cmd.Origin, err)
	}
	if *next == *last {
		res.Repeated = true
		return "", nil
	}

	// Equal roots are not enough, because a checkpoint also contains a state and a time.
	if next.Size == last.Size {
		return RefusedOther, nil
	}
	if refusal := lock.extend(checkpoint.HeadOf(next), cmd.Proof); refusal != "" {
		return refusal, nil
	}
	if next.TimeMillis < last.TimeMillis {
		return RefusedTime, nil
	}

	lock.Votes = append(lock.Votes, cmd.Note)
	lock.Votes = lock.Votes[max(0, len(lock.Votes)-LockVotesMax):]
	return "", saveLock(ex, cmd.Origin, lock)
}

// checkMayVote returns the region whose checkpoint a vote is for, the origin. It returns a refusal if this region may
// not vote for it now, for example because there is evidence that the origin signed contradicting checkpoints.
func checkMayVote(ex *module.Exec, own Own, c *VoteCommand) (*federation.Region, Refusal, error) {
	origin, refusal := findOrigin(ex, c.Document, c.Origin)
	if refusal != "" {
		return nil, refusal, nil
	}

	// After a change of the federation document, this region must first take over the locks that the others are bound
	// to. Otherwise its vote could contradict an earlier certificate (docs/spec/safety.md, invariant 6).
	if taken, err := ViewOf(ex).HandoverDoneFor(c.Origin); err != nil || !taken {
		return nil, RefusedLocks, err
	}

	// This region was recovered or has equivocated, and does not have new keys yet.
	if needsKeys, err := own.NeedsKeys(); err != nil || needsKeys {
		return nil, RefusedKeys, err
	}

	hasEvidence, err := ViewOf(ex).HasEvidence(c.Origin)
	if hasEvidence {
		return nil, RefusedEvidence, err
	}
	return origin, "", err
}

// findOrigin returns the other region called name, whose ledger a command is about. It returns a refusal if there is
// none, or if document is not the active version of the federation document.
func findOrigin(ex *module.Exec, document int64, name string) (*federation.Region, Refusal) {
	if ex.Doc == nil {
		return nil, RefusedNotBootstrapped
	}
	if document != ex.Doc.Version {
		return nil, RefusedDocument
	}

	origin, ok := ex.Doc.Region(name)
	if !ok || name == ex.Region.Name {
		return nil, RefusedOrigin
	}
	return origin, ""
}
