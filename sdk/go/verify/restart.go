package verify

import (
	"fmt"

	"github.com/bizra/bizra/protocol/federation"
)

// Restart is the federation's last restart, which removed regions without a quorum. Two different entries can then have
// valid bundles for the same index, one from before the restart and one from after it.
type Restart struct {
	Version int64 `json:"version"` // of the federation document with which the regions restarted
	// Earlier is true for a bundle that was attested before the restart, so its entry may no longer be in the ledger.
	Earlier bool `json:"earlier,omitempty"`
}

// String says what the restart means for a bundle or a ledger.
func (r *Restart) String() string {
	effect := "entries that were attested before then may have been lost or replaced"
	if r.Earlier {
		effect = "this bundle is from before then, and the ledger may now have another entry at its index"
	}
	return fmt.Sprintf("the federation was restarted without a quorum in version %d: %s", r.Version, effect)
}

// LastRestart returns the last restart that any of the documents records, or nil. It skips nil documents.
func LastRestart(documents ...*federation.Document) *Restart {
	var version int64
	for _, doc := range documents {
		if doc != nil {
			version = max(version, doc.LastRestart)
		}
	}

	if version == 0 {
		return nil
	}
	return &Restart{Version: version}
}

// FindRestart is [LastRestart] for a bundle, which it does not verify. The trusted document is enough, because no
// bundle leads a verifier through a later restart.
func FindRestart(data []byte, trusted *federation.Document) *Restart {
	restart := LastRestart(trusted)
	if restart == nil {
		return nil
	}

	version, known := DocumentVersion(data, trusted)
	restart.Earlier = known && version < restart.Version
	return restart
}
