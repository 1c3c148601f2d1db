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

// Apply applies a step from the region's own Raft log. It first checks the step against the region's locks, which a
// replay cannot do because locks are not in the ledger, and then calls [Chain.TakeStep].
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
		// A region first finishes the last handover of locks, so that its next report is complete.
		allowed, err = attestation.ViewOf(ex).LocksTaken()
	}
	if err != nil || !allowed {
		return false, nil, err
	}

	return c.TakeStep(ex, &cmd.Step, text)
}

// mayPrepare reports whether the region may cast a prepare vote: the document must be a valid successor, and a
// readmission must be compatible with the region's lock. If it permits a readmission, it also freezes that lock.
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
	if err != nil || ex.Doc.CheckSuccessor(next) != nil {
		return false, nil //nolint:nilerr // every replica rejects it
	}

	origin := next.Readmitted()
	if origin == nil || origin.Name == ex.Region.Name {
		return true, nil
	}

	choice, err1 := loadChoice(ex.Outer)
	lock, err2 := attestation.ViewOf(ex).Lock(origin.Name)
	if err := errors.Join(err1, err2); err != nil {
		return false, err
	}

	// Only this region's own operators count. The others may have approved long ago, when less was at stake.
	if !choice.AcceptsLoss(ex.Region, next, lock.Head.Size) {
		return false, nil
	}
	return attestation.FreezeForReadmission(ex, origin, cmd.Proof)
}

// TakeStep records a step in [module.Exec.Outer], and returns false if it is not valid after the region's earlier
// steps. If taken is true, the caller must activate next, unless that is nil, and append the step's entry. text is the
// document or lock report that the step needs.
func (c *Chain) TakeStep(
	ex *module.Exec, step *entry.DocumentStep, text []byte,
) (taken bool, next *federation.Document, err error) {
	if ex.Doc == nil || len(ex.Doc.Regions) == 1 {
		return false, nil, nil
	}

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

// adoptDecided verifies that a quorum committed to the step's document, stores it, and returns it for activation. taken
// is false if the decision or the document is invalid, or if the document ends this region's ledger.
func (c *Chain) adoptDecided(
	ex *module.Exec, step *entry.DocumentStep, text []byte,
) (taken bool, next *federation.Document, err error) {
	if ex.Doc.CheckDecision(step.Decision()) != nil {
		return false, nil, nil //nolint:nilerr // every replica rejects it
	}

	next, err = c.checkNextDocument(ex, &entry.DocumentAction{Version: step.Version, Digest: step.Digest}, text, true)
	if _, refused := errors.AsType[module.UnrecordedError](err); refused {
		return false, nil, nil // every replica rejects it
	}
	if err != nil {
		return false, nil, err
	}

	if !continuesUnder(ex, next) {
		return false, nil, nil
	}
	if err := c.CheckLineage(ex.Outer, ex.Region.Name, next); err != nil {
		return false, nil, err
	}
	if err := clearNeedsReadmission(ex, next); err != nil {
		return false, nil, err
	}

	ex.Outer.Set(textKey(step.Digest), next.Canonical())
	return true, next, nil
}

// continuesUnder reports whether the next document lets the region continue its ledger.
//
// It does not compare the root of the kept entries, because not every replica has their hashes. An honest leader
// compares it, with fsm.View.Continues. A dishonest one gains nothing, because the kept entries become the other
// regions' lock.
func continuesUnder(ex *module.Exec, next *federation.Document) bool {
	if ex.Doc.SameLedger(next, ex.Region.Name) {
		return true
	}

	readmitted := next.Readmitted()
	return readmitted != nil && readmitted.Name == ex.Region.Name && readmitted.Keeps.Entries <= ex.Index
}

// voteForDocument records the region's prepare or commit vote, or its signature of that vote, and reports whether the
// step was valid. A region that needs new keys does not vote.
func voteForDocument(ex *module.Exec, step *entry.DocumentStep) (taken bool, err error) {
	if needsKeys, err := NeedsKeys(ex.Outer, ex.Region.Name); err != nil || needsKeys {
		return false, err
	}
	choice, err := loadChoice(ex.Outer)
	if err != nil {
		return false, err
	}

	if valid := applyVoteStep(ex, choice, step); !valid {
		return false, nil
	}
	return true, kv.Save(ex.Outer, stateChoice.Key(""), choice)
}

// applyVoteStep applies a prepare vote, a commit vote or a signature to choice. It returns false if the step breaks a
// rule of "Choosing the next document" in docs/reference/protocol.md. The caller must then discard choice.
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
		return len(choice.Prepared) > 0 && addSignature(ex, &choice.Prepared[len(choice.Prepared)-1], step)
	case entry.StepSignCommit:
		return addSignature(ex, &choice.Committed, step)
	default:
		return false
	}
}

// mayUnlock reports whether a region that has committed to one document may prepare another. It may if the step shows
// that a quorum prepared the other one in a round between that commit and this step.
func mayUnlock(ex *module.Exec, choice *Choice, step *entry.DocumentStep) bool {
	return step.Seen > choice.Committed.Round && step.Seen < step.Round && hasPrepareQuorum(ex, step, step.Seen)
}

// hasPrepareQuorum reports whether a step's endorsements show that a quorum prepared its document in a round.
func hasPrepareQuorum(ex *module.Exec, step *entry.DocumentStep, round int64) bool {
	return ex.Doc.CheckQuorum(step.Vote(round, false), step.Endorsements) == nil
}

// addSignature verifies the region's own signature in step, and adds it to ballot. It returns false if the signature is
// invalid or for another vote, or if ballot is already signed.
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
