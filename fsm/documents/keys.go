package documents

import "github.com/bizra/bizra/fsm/internal/kv"

// The tables of this module. The ledger's entries determine them, but the state commitment does not cover them.
const (
	keyText      = 'B' // ‖ digest: federation document or lock report
	keyReference = 'F' // ‖ index of an entry that references a document: its digest, and 0 unless it activates it
)

const (
	stateRecovery kv.Prefix = "recovery"
	stateChoice   kv.Prefix = "choice"
	stateReport   kv.Prefix = "report"
	stateRemovals kv.Prefix = "removals/" // ‖ digest of an approved document: the choice for each removed operator
)

// Tables returns the first bytes of the module's keys outside [kv.State].
func Tables() []byte { return []byte{keyText, keyReference} }

func textKey(digest [32]byte) []byte { return append([]byte{keyText}, digest[:]...) }
