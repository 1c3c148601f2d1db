package attestation

import (
	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/entry"
)

// Confirmation is payload.data of region.confirm. It has either a checkpoint or a state.
type Confirmation struct {
	document   [32]byte // digest of the active federation document
	origin     string
	checkpoint checkpoint.TreeHead
	replaces   checkpoint.TreeHead // the lock that the operators have seen
	state      checkpoint.StateID
}

// ReadConfirmation parses payload.data of region.confirm, by which operators accept something about another region, the
// origin, that this region cannot verify. That is either its state, or a checkpoint that replaces this region's lock.
// It reports errors with [pci.Object.Failf].
func ReadConfirmation(data *pci.Object) Confirmation {
	var confirm Confirmation
	if !pci.DecodeHex(confirm.document[:], data.Text("document", 64)) {
		data.Failf("data.document must be the digest of the active federation document")
	}

	confirm.origin = data.Text("origin", entry.RegionNameBytesMax)
	if data.Has("state") {
		var err error
		if confirm.state, err = checkpoint.ParseStateID(data.Text("state", checkpoint.StateIDBytesMax)); err != nil {
			data.Failf("data.state: %v", err)
		}
		return confirm
	}

	readHead := func(field string) checkpoint.TreeHead {
		head, err := checkpoint.ParseTreeHead(data.Text(field, checkpoint.TreeHeadBytesMax))
		if err != nil {
			data.Failf("data.%s: %v", field, err)
		}
		return head
	}

	confirm.replaces = readHead("replaces")
	confirm.checkpoint = readHead("checkpoint")
	if confirm.checkpoint.Size == 0 {
		data.Failf("data.checkpoint must not be empty")
	}
	return confirm
}

// Confirm applies region.confirm, by which the operators accept a state or a checkpoint of another region, the origin,
// that this region cannot verify (docs/spec/safety.md, invariant 5). A checkpoint replaces this region's lock.
// replaying is true on a replica that only replays the ledger.
//
// The action references the active federation document and the old lock, so that signatures collected for one situation
// cannot be reused in a later one. Its denials create no entry. It writes to [module.Exec.ParentTx], which is never
// rolled back, so nothing may deny the proof afterward.
func Confirm(ex *module.Exec, confirm *Confirmation, replaying bool) error {
	deny := func(format string, args ...any) error {
		return module.DenyUnrecorded(pci.RejectStateMismatch, format, args...)
	}

	if confirm.document != ex.Doc.Digest() {
		return deny("the federation document has changed: check the lock and confirm again")
	}

	origin, refusal := findOrigin(ex, ex.Doc.Version, confirm.origin)
	if refusal != "" {
		return deny("%q is not another region of this federation", action.Clip(confirm.origin))
	}
	if confirm.state != (checkpoint.StateID{}) {
		return kv.SaveVersioned(ex.ParentTx, confirmedKey(origin.Name), &confirm.state)
	}

	// Keeps is the prefix of its ledger with which the origin continued after a recovery.
	if confirm.checkpoint.Size < origin.Keeps.Entries {
		return deny("region %s was readmitted with %d entries: confirm a checkpoint of at least that size",
			origin.Name, origin.Keeps.Entries)
	}

	// Locks are not in the ledger, so a replay cannot check the rest. The voters have checked it, or there would be no
	// entry to replay.
	if replaying {
		return nil
	}

	lock, err := ViewOf(ex).Lock(confirm.origin)
	if err != nil {
		return err
	}
	if lock.Head != confirm.replaces {
		return deny("the lock on region %s has moved to %d entries: check whether it still needs to be confirmed",
			confirm.origin, lock.Head.Size)
	}

	return restartLock(ex, confirm.origin, confirm.checkpoint, lock.FrozenUnder)
}

// ConfirmedState returns the state of another region's ledger that this region's operators last confirmed with
// region.confirm, or the zero value.
func (v View) ConfirmedState(origin string) (id checkpoint.StateID, err error) {
	_, err = kv.LoadVersioned(v.state, confirmedKey(origin), &id)
	return id, err
}
