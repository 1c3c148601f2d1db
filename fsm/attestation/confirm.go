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

// ReadConfirmation reads payload.data of region.confirm. It reports errors with [pci.Object.Failf].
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

// Confirm applies region.confirm, by which the operators restart the lock on an origin without a proof, or vouch for
// one of its states (docs/design/safety.md, invariant 5). The proof references the active document and the old lock, so
// that signatures collected for one situation cannot be reused in a later one. Its denials create no entry.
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
		return kv.SaveVersioned(ex.Outer, confirmedKey(origin.Name), &confirm.state) // no later gate can deny it
	}
	if confirm.checkpoint.Size < origin.Keeps.Entries {
		return deny("region %s was readmitted with %d entries: confirm a checkpoint of at least that size",
			origin.Name, origin.Keeps.Entries)
	}

	// Locks are not in the ledger, so a replay cannot check the rest. The voters have: a denial would have left no
	// entry.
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

	return restartLock(ex, confirm.origin, confirm.checkpoint, lock.FrozenUnder) // no later gate can deny the proof
}

// ConfirmedState returns the state of an origin that this region's operators confirmed last, or the zero value.
func (v View) ConfirmedState(origin string) (id checkpoint.StateID, err error) {
	_, err = kv.LoadVersioned(v.state, confirmedKey(origin), &id)
	return id, err
}
