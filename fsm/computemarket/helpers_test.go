package computemarket_test

import (
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/internal/fsmrig"
	"github.com/bizra/bizra/pci"
)

// registerGPUHolder returns a trader with a license for some gpus, at 20 credits.
func registerGPUHolder(r *fsmrig.Rig, id string, units int64) *fsmrig.Trader {
	r.T.Helper()
	holder := r.RegisterTrader(id)
	r.SubmitExpect(pci.Success, holder.FundProof(10_000*fsmrig.Credit))
	r.SubmitExpect(pci.Success, holder.IssueProof("gpu", units, 20*fsmrig.Credit))
	return holder
}

// mustSubmit submits a proof that must be accepted, and returns the new tip.
func mustSubmit(trader *fsmrig.Trader, action string, data map[string]any, tip string) string {
	trader.Rig.T.Helper()
	trader.Agent.NowMillis = trader.Rig.Now
	return trader.Rig.SubmitExpect(pci.Success, trader.Agent.Sign(action, data, tip)).Head
}

// openSession returns the active tip of a new session, which bob may move too.
func openSession(trader *fsmrig.Trader, session string) string {
	trader.Rig.T.Helper()
	tip := mustSubmit(trader, "session.open", fsmrig.RegionData("session", session, "agents", []any{"bob"}), "")
	return mustSubmit(trader, "session.transition", fsmtest.Transition(session, "active"), tip)
}

// gpuStepData returns payload.data of a transition that uses some GPUs.
func gpuStepData(session, state string, units int64) map[string]any {
	return fsmtest.Transition(session, state, "resource", map[string]any{"type": "gpu", "quantity": units})
}

// reserveGPUs makes a call with gpus in a new session, and returns its tip.
func reserveGPUs(trader *fsmrig.Trader, session string, units int64) string {
	trader.Rig.T.Helper()
	return mustSubmit(trader, "session.transition", gpuStepData(session, "computing", units), openSession(trader, session))
}
