package patterns

import "github.com/bizra/bizra/fsm/internal/kv"

// stateOffer is followed by the agent_id of a child's region, or by nothing for this region's agents.
const stateOffer kv.Prefix = "offer/"
