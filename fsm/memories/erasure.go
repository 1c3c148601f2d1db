package memories

import (
	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/fsm/registry"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/entry"
)

// Erase applies attachment.erase, which deletes attachments: texts that are stored outside the ledger, which has only
// their digests. It only records the erasure under the entry's index. The voters then carry it out.
func Erase(ex *module.Exec, erasure *entry.Erasure) error {
	// An unknown agent is denied, because it may be a typo. A session is not checked: it can have attachments although
	// the state does not know it, if all its calls were denied or it has expired.
	if erasure.Agent != "" {
		_, found, err := registry.LoadAgent(ex.Tx, erasure.Agent)
		if err != nil {
			return err
		}
		if !found {
			return module.Deny(pci.RejectInvariantFailed, registry.ReasonAgentUnknown)
		}
	}

	return kv.Save(ex.Tx, stateErasure.Indexed(ex.EntryIndex), erasure)
}
