package memories

import "github.com/bizra/bizra/fsm/internal/kv"

// The records of this package.
const (
	stateMemory      kv.Prefix = "memory/"       // ‖ id, in hexadecimal
	stateMemoryText  kv.Prefix = "memory-text/"  // ‖ digest of a text ‖ agent_id: id of the memory, until forgotten
	stateMemoryCount kv.Prefix = "memory-count/" // ‖ owner: how many memories it has stored
	stateErasure     kv.Prefix = "erasure/"      // ‖ index: the texts that this entry erased
)
