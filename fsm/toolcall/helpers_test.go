package toolcall_test

import (
	"fmt"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/internal/fsmrig"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/pci"
)

// callWithTargetsProof signs a call with targets, in a new session.
func callWithTargetsProof(r *fsmrig.Rig, agent *fsmtest.Sender, does effect.Effect, signal, noise any, more ...any) *pci.Envelope {
	r.T.Helper()
	id := fmt.Sprint("s", r.Index)
	data := fsmrig.CallData(id, []effect.Effect{does}, more...)
	data["targets"] = map[string]any{"signal": signal, "noise": noise}
	return agent.Sign("session.transition", data, r.OpenAndAdvanceSession(agent, id, "active").Head)
}
