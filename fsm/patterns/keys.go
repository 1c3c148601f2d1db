package patterns

import "github.com/bizra/bizra/fsm/internal/kv"

// The only record of this package.
const stateOffer kv.Prefix = "offer/" // ‖ agent_id of a child's region, or nothing for this region's agents
