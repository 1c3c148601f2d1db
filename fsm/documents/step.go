package documents

import (
	"errors"

	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/fsm/attestation"
	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
)

// StepCommand is the payload of the Raft command by which a region takes a step toward the next federation document.
type StepCommand struct {
	_    struct{} `cbor:",toarray"`
	Step entry.DocumentStep
	// Document is the canonical form of the document, for [entry.StepAdopt] and for a [entry.StepPrepare] without Seen.
	Document []byte
	// Proof is needed if such a prepare readmits another region. It is the consistency proof between the kept entries
	// and the lock on that region.
	Proof tlog.TreeProof
}

// Apply applies a step in the regions' Tendermint-style vote on the next federation document, from this region's own
// Raft log. It first checks the step against the region's locks. A replay cannot do that, because locks are not in the
// ledger. The results are those of [Chain.TakeStep].
func (c *Chain) Apply(ex *module.Exec, cmd *StepCommand) (taken bool, next *federation.Document, err error) {
	if ex.Doc == nil {
		return false, nil, nil
	}

	allowed := true
	var text []byte
	switch cmd.Step.Step {
	case entry.StepAdopt:
		text = cmd.Document
	case entry.StepPrepare:
		allowed, err = mayPrepare(ex, cmd)
	case entry.StepCommit:
		// The region must first have taken over the other regions' locks under the active document, so that the locks
		// that it hands over under the next one are complete.
		allowed, err = attestation.ViewOf(ex).HandoverDone()
	}
	if err != nil || !allowed {
		return false, nil, err
	}

	return c.TakeStep(ex, &cmd.Step, text)
}

// mayPrepare reports whether the region may cast a prepare vote for a federation document. Unless the step cites the
// quorum of an earlier round, the document must be a valid successor. It may readmit another region after a recovery,
// with only a prefix of its ledger. That prefix must be consistent with this region's lock, and mayPrepare then freezes
// the lock.
func mayPrepare(ex *module.Exec, cmd *StepCommand) (bool, error) {
	// A quorum has prepared the document in the earlier round Seen, and has checked it. A region whose lock is on a
	// fork must be able to join a later round, or the regions that committed to the document would block all further
	// changes.
	step := &cmd.Step
	if step.Seen > 0 {
		return step.Seen < step.Round && hasPrepareQuorum(ex, step, step.Seen), nil
	}

	if federation.DigestOf(cmd.Document) != step.Digest {
		return false, nil
	}
	next, err := federation.Parse(cmd.Document)
	if err != nil || !ex.CanRead(next) || ex.Doc.CheckSuccessor(next) != nil {
		return false, nil //nolint:nilerr // every replica rejects it
	}

	origin := next.Readmitted()
	if origin == nil || origin.Name == ex.Region.Name {
		return true, nil
	}

	choice, err1 := loadChoice(ex.ParentTx)
	lock, err2 := attestation.ViewOf(ex).Lock(origin.Name)
	if err := errors.Join(err1, err2); err != nil {
		return false, err
	}

	// Entries between the prefix and the lock are lost, which this region's own operators must have accepted. Those of
	// other regions may have approved long ago, when less was at stake.
	if !choice.AcceptsLoss(ex.Region, next, lock.Head.Size) {
		return false, nil
	}
	return attestation.FreezeForReadmission(ex, origin, cmd.Proof)
}

// TakeStep records a step in the regions' vote on the next federation document, and returns false if it is not valid
// after this region's earlier steps. If taken is true, the caller must activate next, unless that is nil, and append
// the step's entry. text is the document or report that the step needs. A step is not a proof, so it writes to
// [module.Exec.ParentTx], the parent transaction.
func (c *Chain) TakeStep(
	ex *module.Exec, step *entry.DocumentStep, text []byte,
) (taken bool, next *federation.Document, err error) {
	if ex.Doc == nil || len(ex.Doc.Regions) == 1 {
		return false, nil, nil
	}

	// Votes are about the next version. The report of the region's locks on other ledgers follows an adoption, so it is
	// about the active one.
	wantVersion := ex.Doc.Version + 1
	if step.Step == entry.StepReport {
		wantVersion = ex.Doc.Version
	}
	if step.Version != wantVersion {
		return false, nil, nil
	}

	switch step.Step {
	case entry.StepAdopt:
		return c.adoptDecided(ex, step, text)
	case entry.StepReport:
		taken, err = recordLockReport(ex, step, text)
	default:
		taken, err = voteForDocument(ex, step)
	}
	return taken, nil, err
}

// adoptDecided verifies that a quorum of regions committed to the step's federation document, stores it, and returns it
// for activation. taken is false if the decision or the document is invalid, or if the document removes or replaces
// this region.
func (c *Chain) adoptDecided(
	ex *module.Exec, step *entry.DocumentStep, text []byte,
) (taken bool, next *federation.Document, err error) {
	if ex.Doc.CheckDecision(step.Decision()) != nil {
		return false, nil, nil //nolint:nilerr // every replica rejects it
	}

	const byQuorum = true
	next, err = c.checkNextDocument(
		ex, &entry.DocumentAction{Version: step.Version, Digest: step.Digest}, text, byQuorum)
	if _, refused := errors.AsType[module.UnrecordedError](err); refused {
		return false, nil, nil // every replica rejects it
	}
	if err != nil {
		return false, nil, err
	}

	if !continuesUnder(ex, next) {
		return false, nil, nil
	}

	// The document must be linked to the one that this node was configured with.
	if err := c.CheckLineage(ex.ParentTx, ex.Region.Name, next); err != nil {
		return false, nil, err
	}

	// If this region was recovered, the document may bring the new keys that it is waiting for.
	if err := clearNeedsReadmission(ex, next); err != nil {
		return false, nil, err
	}

	ex.ParentTx.Set(textKey(step.Digest), next.Canonical())
	return true, next, nil
}

// continuesUnder reports whether the next federation document lets this region continue its ledger: either unchanged,
// or readmitted after a recovery with a prefix (Keeps) that is no longer than the ledger, whose size is
// [module.Exec.EntryIndex].
//
// It does not compare the root of that prefix, because not every replica has its hashes. An honest leader compares it,
// with fsm.View.ContinuesLedger. A dishonest one gains nothing, because the other regions then cosign only checkpoints
// that extend the prefix.
func continuesUnder(ex *module.Exec, next *federation.Document) bool {
	if ex.Doc.SameLedger(next, ex.Region.Name) {
		return true
	}

	readmitted := next.Readmitted()
	return readmitted != nil && readmitted.Name == ex.Region.Name && readmitted.Keeps.Entries <= ex.EntryIndex
}

// voteForDocument records the region's prepare or commit vote on the next federation document, or its signature of that
// vote, and reports whether the step was valid. A region that needs new keys, after a recovery or an equivocation, does
// not vote. A step is not a proof, so it writes to [module.Exec.ParentTx], the parent transaction.
func voteForDocument(ex *module.Exec, step *entry.DocumentStep) (taken bool, err error) {
	if needsKeys, err := NeedsKeys(ex.ParentTx, ex.Region.Name); err != nil || needsKeys {
		return false, err
	}
	choice, err := loadChoice(ex.ParentTx)
	if err != nil {
		return false, err
	}

	if valid := applyVoteStep(ex, choice, step); !valid {
		return false, nil
	}
	return true, kv.Save(ex.ParentTx, stateChoice.Key(""), choice)
}

// applyVoteStep applies a prepare vote, a commit vote or a signature to choice, the region's state in the
// Tendermint-style vote on the next federation document. It returns false if the step breaks a rule of "Choosing the
// next document" in docs/spec/attestation.md. The caller must then discard choice.
func applyVoteStep(ex *module.Exec, choice *Choice, step *entry.DocumentStep) bool {
	switch step.Step {
	case entry.StepPrepare:
		// Rule 1: a region prepares at most one document per round, and its rounds only increase.
		if step.Round <= choice.Round() {
			return false
		}

		// Rule 3: the document that it committed to may already be decided, so it stays locked on that one.
		lockedOnAnother := choice.Committed.Round > 0 && choice.Committed.Digest != step.Digest
		if lockedOnAnother && !mayUnlock(ex, choice, step) {
			return false
		}
		choice.Prepared = append(choice.Prepared, Ballot{Round: step.Round, Digest: step.Digest})
		choice.Prepared = choice.Prepared[max(0, len(choice.Prepared)-preparedMax):]
		return true
	case entry.StepCommit:
		// Rule 2: a commit requires a quorum of prepares in its round, and no vote in a later round.
		outdated := step.Round < max(1, choice.Round()) || step.Round <= choice.Committed.Round
		if outdated || !hasPrepareQuorum(ex, step, step.Round) {
			return false
		}
		choice.Committed = Ballot{Round: step.Round, Digest: step.Digest}
		choice.Proof = step.Endorsements
		return true
	case entry.StepSignPrepare:
		// A region signs a vote only after its Raft has committed it, so the signature is a separate step.
		return len(choice.Prepared) > 0 && addSignature(ex, &choice.Prepared[len(choice.Prepared)-1], step)
	case entry.StepSignCommit:
		return addSignature(ex, &choice.Committed, step)
	default:
		return false
	}
}

// mayUnlock reports whether a region that has committed to one federation document may prepare another, as in
// Tendermint. It may if the step shows that a quorum prepared the other one in the round step.Seen, between that commit
// and this step.
func mayUnlock(ex *module.Exec, choice *Choice, step *entry.DocumentStep) bool {
	return step.Seen > choice.Committed.Round && step.Seen < step.Round && hasPrepareQuorum(ex, step, step.Seen)
}

// hasPrepareQuorum reports whether a step's signatures show that a quorum of regions prepared its federation document
// in a round.
func hasPrepareQuorum(ex *module.Exec, step *entry.DocumentStep, round int64) bool {
	const isCommit = false
	return ex.Doc.CheckQuorum(step.Vote(round, isCommit), step.Endorsements) == nil
}

// addSignature verifies the region's own signature in step, and adds it to ballot, the region's recorded prepare or
// commit vote on the next federation document. It returns false if the signature is invalid or for another vote, or if
// ballot is already signed.
func addSignature(ex *module.Exec, ballot *Ballot, step *entry.DocumentStep) bool {
	awaitsSignature := ballot.Round == step.Round && ballot.Digest == step.Digest && len(ballot.Signature) == 0
	byThisRegion := len(step.Endorsements) == 1 && step.Endorsements[0].Region == ex.Region.Name
	if !awaitsSignature || !byThisRegion {
		return false
	}

	vote := step.Vote(step.Round, step.Step == entry.StepSignCommit)
	if ex.Doc.CheckEndorsement(vote, &step.Endorsements[0]) != nil {
		return false
	}
	ballot.Signature = step.Endorsements[0].Signature[:]
	return true
}
