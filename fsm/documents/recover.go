package documents

import (
	"errors"

	"github.com/bizra/bizra/fsm/attestation"
	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
)

// If a region has lost most of its disks, it continues from the disk of one surviving voter. An entry makes the
// survivor the only voter and says how many entries the region continues with. Later entries that the region
// acknowledged or signed are lost.
//
// The region then needs new keys, which begin its next generation. If it is the only region, the same entry adopts the
// document with these keys. Otherwise the regions choose that document together, and this region signs nothing until
// then.

// RecoveryState records the region's recoveries, and what remains to be done after the latest one.
type RecoveryState struct {
	_     struct{}    `cbor:",toarray"`
	Began Generations // a voter that knows of fewer was left behind
	// NeedsReadmission is true until the other regions have adopted the region's new keys; see [NeedsKeys].
	NeedsReadmission bool
	// OperatorsOnly is true until an operator has sent region.reopen. The lost entries may have revoked access or
	// erased attachments, so the region serves nobody else.
	OperatorsOnly bool
}

// Recover applies region.recover, which continues a region that has lost most of its disks from that of one surviving
// voter. The region then needs a federation document with new keys. Recover returns that document for the caller to
// activate, or nil if there are several regions, which choose it together.
func (c *Chain) Recover(ex *module.Exec, p *Proposal) (next *federation.Document, err error) {
	if len(ex.Doc.Regions) == 1 {
		return c.Adopt(ex, p)
	}

	if p.Version != 0 {
		return nil, module.DenyUnrecorded(pci.RejectQuorumFailed,
			"the regions of this federation must agree on the next federation document: "+
				"recover the region without a new document")
	}

	if err := c.checkRecoveryPoint(ex, p.Recovery); err != nil {
		return nil, err
	}
	return nil, c.beginGeneration(ex, p)
}

// checkRecoveryPoint denies a recovery from a surviving voter's disk unless the ledger has exactly the size and root
// that the operator signed. The denial creates no entry, because an entry would change that ledger.
func (c *Chain) checkRecoveryPoint(ex *module.Exec, a *entry.RecoverAction) error {
	root, err := c.LedgerRoot()
	if err != nil {
		return err
	}
	if a.Entries != ex.EntryIndex || a.Root != root {
		return module.DenyUnrecorded(pci.RejectSchema,
			"the ledger has %d entries with root %x, but the proof specifies %d with root %x",
			ex.EntryIndex, root[:], a.Entries, a.Root[:])
	}

	return nil
}

// beginGeneration records a recovery, which starts the region's next generation, and makes the surviving voter the only
// one.
func (c *Chain) beginGeneration(ex *module.Exec, p *Proposal) error {
	if err := c.Registry.KeepOnlyVoter(ex, p.Recovery.Survivor); err != nil {
		return err
	}

	r, err := LoadRecovery(ex.Tx)
	if err != nil {
		return err
	}

	signedMillis := p.Envelope.TimestampMicros() / 1000
	r.Began = append(r.Began, Recovery{Kept: p.Recovery.Kept, SignedMillis: signedMillis})

	// Other regions, if any, must first accept the region's new keys. The lost entries may have revoked access, so the
	// region serves only operators until one reopens it.
	r.NeedsReadmission = len(ex.Doc.Regions) > 1
	r.OperatorsOnly = true
	return kv.Save(ex.Tx, stateRecovery.Key(""), &r)
}

// generationBytesMax limits the ID of a generation, which has two numbers.
const generationBytesMax = 41

// ReadGeneration reads payload.data of region.reopen.
func ReadGeneration(data *pci.Object) string { return data.Text("generation", generationBytesMax) }

// Reopen applies region.reopen, which lets a recovered region serve agents again. An operator thereby confirms that the
// revocations and erasures in the lost entries were repeated. generation identifies the latest recovery, so that a
// confirmation for one does not count for another.
func Reopen(ex *module.Exec, generation string) error {
	r, err := LoadRecovery(ex.Tx)
	if err != nil {
		return err
	}
	if generation != r.Began.ID() {
		return module.Deny(pci.RejectInvariantFailed, reasonOtherGeneration)
	}
	if !r.OperatorsOnly {
		return nil
	}

	// The other regions have not accepted the region's new keys yet. Without keys, it can neither add voters nor be
	// backed up, so agents' proofs would be on one disk.
	if r.NeedsReadmission {
		return module.DenyUnrecorded(pci.RejectQuorumFailed,
			"the region cannot reopen until it has new keys: `bizra status` says what it is waiting for")
	}

	r.OperatorsOnly = false
	return kv.Save(ex.Tx, stateRecovery.Key(""), &r)
}

// LoadRecovery reads the region's [RecoveryState]. It returns the zero value if the region was never recovered.
func LoadRecovery(state store.Getter) (r RecoveryState, err error) {
	_, err = kv.Load(state, stateRecovery.Key(""), &r)
	return r, err
}

// Recovery is [LoadRecovery] for the view's state.
func (v View) Recovery() (RecoveryState, error) { return LoadRecovery(v.state) }

// NeedsKeys reports whether a region needs new keys. Either there is evidence that it signed contradicting checkpoints,
// or it was recovered in a federation of several regions and may have lost statements that it signed. Until a
// federation document gives it new keys, it neither creates checkpoints nor votes.
func NeedsKeys(state store.Getter, region string) (bool, error) {
	r, err1 := LoadRecovery(state)
	hasEvidence, err2 := attestation.HasEvidence(state, region)
	return r.NeedsReadmission || hasEvidence, errors.Join(err1, err2)
}

// NeedsKeys is [NeedsKeys] for the view's region.
func (v View) NeedsKeys() (bool, error) { return NeedsKeys(v.state, v.region) }

// AwaitsReadmission reports whether the view's region was recovered, and does not have its new keys yet.
func (v View) AwaitsReadmission() (bool, error) {
	r, err := LoadRecovery(v.state)
	return r.NeedsReadmission, err
}

// clearNeedsReadmission ends a recovered region's wait for new keys, if the next federation document provides them. It
// does if it changes the region's origin line, the name of its ledger in signed messages.
func clearNeedsReadmission(ex *module.Exec, next *federation.Document) error {
	r, err := LoadRecovery(ex.ParentTx)
	if err != nil || !r.NeedsReadmission || next.OriginLine(ex.Region.Name) == ex.Doc.OriginLine(ex.Region.Name) {
		return err
	}
	r.NeedsReadmission = false
	return kv.Save(ex.ParentTx, stateRecovery.Key(""), &r)
}
