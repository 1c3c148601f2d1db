package documents

import (
	"slices"

	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
)

// In a federation of several regions, a quorum of them chooses the next federation document. Operators approve a
// document with a proof. The regions then agree on one in numbered rounds, with a prepare and a commit phase as in
// Tendermint. Each step is an entry of the region's ledger, which the other regions follow. docs/spec/attestation.md
// has the rules and explains why they are safe. Package consensus/amend decides when to take which step.

// preparedMax is the number of votes that are kept, so that other regions see whether a quorum prepared a document.
const preparedMax = 16

// ApprovalsPerDayMax is the number of approvals that one operator may send for one version in a day of log time. Each
// can add a document of 1 MiB to the store of every node permanently. Each key has its own count, so a thief cannot use
// up the approvals of the other operators or of the recovery key.
const ApprovalsPerDayMax = 16

// Choice is a region's part in choosing the next federation document. It is empty after each adoption.
type Choice struct {
	_         struct{}                 `cbor:",toarray"`
	Approvals []Approval               // latest approval of each operator of the region
	Prepared  []Ballot                 // by ascending rounds, at most [preparedMax]
	Committed Ballot                   // the region is locked on it; its round is 0 if there is none
	Proof     []federation.Endorsement // of a quorum that prepared the Committed document
}

// Ballot is a vote for a document in a round.
type Ballot struct {
	_         struct{} `cbor:",toarray"`
	Round     int64
	Digest    [32]byte
	Signature []byte // empty until the region has signed the vote
}

// Approval is an operator's approval of a document.
type Approval struct {
	_        struct{} `cbor:",toarray"`
	Operator [32]byte
	Digest   [32]byte
	AtMillis int64 // when the operator signed
	// Sent counts the approvals that the operator sent on Day, see [ApprovalsPerDayMax]. Cosignatures do not count.
	Day, Sent int64
	DropsUpTo int64 // see [entry.DocumentAction.DropsUpTo]
}

// Approved returns the digests of the proposed federation documents that enough operators of region r approve, in the
// order of their approvals.
func (c *Choice) Approved(r *federation.Region) (digests [][32]byte) {
	for i := range c.Approvals {
		digest := c.Approvals[i].Digest
		operators := int64(0)
		for _, other := range c.Approvals {
			if other.Digest != digest {
				continue
			}
			if r.IsRecoveryKey(other.Operator) {
				operators += r.OperatorsNeeded // the recovery key is enough alone
			} else {
				operators++
			}
		}

		if operators >= r.OperatorsNeeded && !slices.Contains(digests, digest) {
			digests = append(digests, digest)
		}
	}
	return digests
}

// AcceptsLoss reports whether enough operators of region r have accepted the loss of entries that the federation
// document next causes. next must readmit a recovered region, which continues from a prefix of its ledger (Keeps).
// locked is the size of that ledger that r is bound to, its lock, so nothing is lost unless that exceeds the prefix
// (docs/spec/safety.md, invariant 5).
func (c *Choice) AcceptsLoss(r *federation.Region, next *federation.Document, locked int64) bool {
	if locked <= next.Readmitted().Keeps.Entries {
		return true
	}

	// The lock may have grown since an operator approved, so each approval counts only up to the size that it specifies
	// (docs/design/reasons.md#a-loss-needs-an-informed-operator).
	isTooLow := func(a Approval) bool { return a.DropsUpTo < locked }
	covering := Choice{Approvals: slices.DeleteFunc(slices.Clone(c.Approvals), isTooLow)}
	return slices.Contains(covering.Approved(r), next.Digest())
}

// recordApproval replaces an operator's approval of a proposed federation document with a, unless the stored one was
// signed later. It reports whether the operator's latest approval is now for a's document.
func (c *Choice) recordApproval(a Approval) (isCurrent bool) {
	i := slices.IndexFunc(c.Approvals, func(other Approval) bool { return other.Operator == a.Operator })
	if i >= 0 && c.Approvals[i].AtMillis > a.AtMillis {
		return c.Approvals[i].Digest == a.Digest
	}
	if i >= 0 {
		// Carry over the operator's count toward [ApprovalsPerDayMax].
		a.Day = c.Approvals[i].Day
		a.Sent = c.Approvals[i].Sent
		c.Approvals = slices.Delete(c.Approvals, i, i+1)
	}

	c.Approvals = append(c.Approvals, a)
	return true
}

// countSubmission counts an operator's approval of a federation document, and reports whether it is within
// [ApprovalsPerDayMax]. Each approval can add a large document to every node's store. Call [Choice.recordApproval]
// first, which adds the operator's record.
func (c *Choice) countSubmission(operator [32]byte, logMillis int64) (allowed bool) {
	a := &c.Approvals[slices.IndexFunc(c.Approvals, func(a Approval) bool { return a.Operator == operator })]
	if day := logMillis / module.DayMillis; day != a.Day {
		a.Day = day
		a.Sent = 0
	}
	a.Sent++
	return a.Sent <= ApprovalsPerDayMax
}

// Round returns the latest round in which the region cast a prepare or commit vote on the next federation document, or
// 0.
func (c *Choice) Round() int64 {
	round := c.Committed.Round
	if n := len(c.Prepared); n > 0 {
		round = max(round, c.Prepared[n-1].Round)
	}
	return round
}

// Approve applies federation.approve, by which an operator and any cosigning operators approve the next federation
// document. It adds their approvals to the region's [Choice]. The regions later vote on the approved documents. An
// invalid document is rejected without an entry, because replaying the entry would require the document.
func (c *Chain) Approve(ex *module.Exec, proposal *Proposal) error {
	if len(ex.Doc.Regions) == 1 {
		return module.Deny(pci.RejectInvariantFailed, reasonOneRegion)
	}

	next, err := c.checkProposal(ex, proposal)
	if err != nil {
		return err
	}

	choice, err := loadChoice(ex.ParentTx)
	if err != nil {
		return err
	}

	approvalBy := func(operator federation.Key, atMillis int64) Approval {
		return Approval{Operator: operator, Digest: proposal.Digest, AtMillis: atMillis, DropsUpTo: proposal.DropsUpTo}
	}

	// Only each operator's latest signature counts. allCurrent is false if a signer has since approved another
	// document.
	allCurrent := choice.recordApproval(
		approvalBy(proposal.Envelope.Sender.PublicKey, proposal.Envelope.TimestampMicros()/1000))
	if cosigned := proposal.Cosigners; cosigned != nil {
		payload := &proposal.Envelope.Payload
		for _, operator := range ex.Doc.ValidCosigners(ex.Region.Name, payload.Action, payload.Data, cosigned) {
			if operator != proposal.Envelope.Sender.PublicKey {
				isCurrent := choice.recordApproval(approvalBy(operator, cosigned.AtMillis))
				allCurrent = allCurrent && isCurrent
			}
		}
	}

	// An outdated signature does no harm if enough other operators approve the document.
	if !allCurrent && !slices.Contains(choice.Approved(ex.Region), proposal.Digest) {
		return module.DenyUnrecorded(pci.RejectRoleViolation,
			"one of the signing operators has since approved a different federation document: sign again, "+
				"or approve that document")
	}

	if allowed := choice.countSubmission(proposal.Envelope.Sender.PublicKey, ex.Now.LogMillis); !allowed {
		return module.DenyUnrecorded(pci.RejectRoleViolation,
			"this operator has sent %d approvals for version %d today: try again after midnight UTC, "+
				"or have another operator send it", ApprovalsPerDayMax, proposal.Version)
	}

	const activates = false
	ex.Tx.Set(textKey(proposal.Digest), next.Canonical())
	saveReference(ex.Tx, ex.EntryIndex, proposal.Digest, activates)
	return kv.Save(ex.Tx, stateChoice.Key(""), choice)
}

// loadChoice reads the region's approvals and votes for the next federation document. They are empty if it has none.
func loadChoice(state store.Getter) (*Choice, error) {
	choice := &Choice{}
	_, err := kv.Load(state, stateChoice.Key(""), choice)
	return choice, err
}

// Choice returns the region's part in choosing the next federation document.
func (v View) Choice() (*Choice, error) { return loadChoice(v.state) }
