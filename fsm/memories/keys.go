package memories

import "github.com/bizra/bizra/fsm/internal/kv"

// The records of this package.
const (
	stateMemory             kv.Prefix = "memory/"       // ‖ ID, in hexadecimal
	stateMemoryByAttachment kv.Prefix = "memory-text/"  // ‖ attachment digest ‖ agent_id: memory ID, until forgotten
	stateMemoryCount        kv.Prefix = "memory-count/" // ‖ owner: how many memories it has stored
	stateErasure            kv.Prefix = "erasure/"      // ‖ index: the attachments that this entry erased
)
