package fsm_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/governance/market"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/test/kit/check"
)

// registerGPUHolder returns a trader with a license for some gpus, at 20 credits.
func (r *Rig) registerGPUHolder(id string, units int64) *Trader {
	r.T.Helper()
	holder := r.RegisterTrader(id)
	r.SubmitExpect(pci.Success, holder.FundProof(10_000*Credit))
	r.SubmitExpect(pci.Success, holder.IssueProof("gpu", units, 20*Credit))
	return holder
}

// mustSubmit submits a proof that must be accepted, and returns the new tip.
func (trader *Trader) mustSubmit(action string, data map[string]any, tip string) string {
	trader.Rig.T.Helper()
	trader.Agent.NowMillis = trader.Rig.Now
	return trader.Rig.SubmitExpect(pci.Success, trader.Agent.Sign(action, data, tip)).Head
}

// openSession returns the active tip of a new session, which bob may move too.
func (trader *Trader) openSession(session string) string {
	trader.Rig.T.Helper()
	tip := trader.mustSubmit("session.open", RegionData("session", session, "agents", []any{"bob"}), "")
	return trader.mustSubmit("session.transition", fsmtest.Transition(session, "active"), tip)
}

func gpuStepData(session, state string, units int64) map[string]any {
	return fsmtest.Transition(session, state, "resource", map[string]any{"type": "gpu", "quantity": units})
}

// reserveGPUs makes a call with gpus in a new session, and returns its tip.
func (trader *Trader) reserveGPUs(session string, units int64) string {
	trader.Rig.T.Helper()
	return trader.mustSubmit("session.transition", gpuStepData(session, "computing", units), trader.openSession(session))
}

// wantReserved reads the owner's reserved gpus from the denial of a call that asks for too many.
func (trader *Trader) wantReserved(units int64) {
	trader.Rig.T.Helper()
	session := fmt.Sprint("probe", trader.Rig.Size())
	tip := trader.openSession(session)
	got := trader.Rig.SubmitExpect(pci.RejectADLInvalidTx, trader.Agent.Sign("session.transition", gpuStepData(session, "computing", 65), tip))
	if got.Unlicensed.Reserved != units {
		trader.Rig.T.Errorf("%d gpus are reserved, want %d", got.Unlicensed.Reserved, units)
	}
}

// TestReservation_PreventsDoubleUse: the same call is denied while another one has the gpu, and accepted afterward.
func TestReservation_PreventsDoubleUse(t *testing.T) {
	r := New(t, fsmtest.New(1, 3, fsmtest.Market))
	alice := r.registerGPUHolder("alice", 1)
	first := alice.reserveGPUs("first", 1)
	r.OpenMachine() // a restart keeps the reservation

	tip := alice.openSession("second")
	call := gpuStepData("second", "computing", 1)
	denied := r.SubmitExpect(pci.RejectADLInvalidTx, alice.Agent.Sign("session.transition", call, tip))
	if denied.Reason != "unlicensed" || !strings.Contains(denied.Message(), "other calls have reserved 1") {
		t.Errorf("the second use got %q: %s; want it to name the reservation", denied.Reason, denied.Message())
	}

	alice.mustSubmit("session.transition", fsmtest.Transition("first", "validated"), first)
	alice.mustSubmit("session.transition", call, tip)
	r.SealAndCertify()
	r.MustPassFsck()
}

func declareTrainingTool(d *federation.Document) {
	d.Constitution.Tools = effect.Declarations{"train": {Resource: effect.Resource{Kind: market.GPU, Quantity: 2}}}
}

func TestDeclaredResource_RequiresLicense(t *testing.T) {
	r := New(t, fsmtest.New(1, 3, fsmtest.Market, declareTrainingTool))
	alice := r.registerGPUHolder("alice", 3)
	r.SubmitExpect(pci.Success, alice.IssueProof("cpu", 1, 20*Credit))
	train := func(session string, more ...any) *pci.Envelope {
		tip := alice.openSession(session)
		data := fsmtest.Transition(session, "computing", append(more, "tool", "Train")...)
		return alice.Agent.Sign("session.transition", data, tip)
	}
	one := func(kind string) map[string]any { return map[string]any{"type": kind, "quantity": 1} }

	running := r.SubmitExpect(pci.Success, train("first", "resource", one("cpu"))).Head
	alice.wantReserved(2)

	// One gpu is free, but the sender cannot lower the declared quantity.
	r.SubmitExpect(pci.RejectADLInvalidTx, train("omitted"))
	r.SubmitExpect(pci.RejectADLInvalidTx, train("lowered", "resource", one("gpu")))

	alice.mustSubmit("session.transition", fsmtest.Transition("first", "validated"), running)
	r.wantNoReservations()

	r.SubmitExpect(pci.Success, train("raised", "resource", map[string]any{"type": "gpu", "quantity": 3}))
	alice.wantReserved(3)
	r.MustPassFsck()
}

func TestDeclaredResource_IsDeniedWithoutMarket(t *testing.T) {
	r := NewAccessRig(t, declareTrainingTool)
	r.JoinInstances("one")

	r.MustDeny(r.CallProof("one", "train"), "unlicensed")
	r.MustAccept(r.CallProof("one", "other"))
}

// TestMarket_PreventsHoarding: an owner once held 62 of 64 gpus at a Gini of 0, could not be forced to sell, and used them in three
// sessions at once.
func TestMarket_PreventsHoarding(t *testing.T) {
	r := New(t, fsmtest.New(1, 3, fsmtest.Market))
	small := r.registerGPUHolder("alice", 1)
	r.registerGPUHolder("bob", 1)
	hoarder := r.RegisterTrader("hoarder")
	r.SubmitExpect(pci.Success, hoarder.FundProof(1000*Credit))

	r.SubmitExpect(pci.RejectADLGiniExceeded, hoarder.IssueProof("gpu", 62, 20*Credit))
	r.SubmitExpect(pci.RejectADLGiniExceeded, hoarder.IssueProof("gpu", 30, 20*Credit))
	r.SubmitExpect(pci.Success, hoarder.IssueProof("gpu", 29, 20*Credit))
	if got := r.marketStatus().Highest; got.Gate.Millionths() != 339_843 || got.Holdings.Millionths() != 602_150 {
		t.Errorf("the coefficients are %v and %v, want 0.34 and 0.60", got.Gate.Float64(), got.Holdings.Float64())
	}

	hoarder.reserveGPUs("first", 29)
	tip := hoarder.openSession("second")
	r.SubmitExpect(pci.RejectADLInvalidTx, hoarder.Agent.Sign("session.transition", gpuStepData("second", "computing", 29), tip))

	// Buying the whole license would only move the hoard.
	r.SubmitExpect(pci.RejectADLGiniExceeded, small.BuyProof(2, 20*Credit, 25*Credit))
	r.SubmitExpect(pci.Success, small.BuyPartProof(2, 10))
	small.reserveGPUs("third", 11)
}

func TestReservation_FollowsItsTip(t *testing.T) {
	r := New(t, fsmtest.New(1, 3, fsmtest.Market))
	alice := r.registerGPUHolder("alice", 4)
	bob := r.RegisterTrader("bob")

	// The next step can reuse the units, and a denied one does not free them.
	start := alice.mustSubmit("session.open", RegionData("session", "s"), "")
	tip := alice.mustSubmit("session.transition", gpuStepData("s", "active", 4), start)
	r.SubmitExpect(pci.RejectADLInvalidTx, alice.Agent.Sign("session.transition", gpuStepData("s", "computing", 5), tip))
	alice.wantReserved(4)
	tip = alice.mustSubmit("session.transition", gpuStepData("s", "computing", 3), tip)
	alice.wantReserved(3)

	// A branch leaves the tip in place. A merge replaces all its heads.
	branch := alice.mustSubmit("session.branch", map[string]any{"session": "s", "name": "b"}, tip)
	alice.wantReserved(3)
	alice.mustSubmit("session.merge", map[string]any{"session": "s", "heads": []any{tip, branch}}, branch)
	alice.wantReserved(0)

	start = alice.openSession("undone")
	tip = alice.mustSubmit("session.transition", gpuStepData("undone", "computing", 4), start)
	alice.mustSubmit("session.rollback", map[string]any{"session": "undone", "ancestor": start, "reason": "undo"}, tip)
	alice.wantReserved(0)

	// An agent of another owner takes the next step.
	bob.mustSubmit("session.transition", fsmtest.Transition("shared", "validated"), alice.reserveGPUs("shared", 4))
	alice.wantReserved(0)

	alice.mustSubmit("session.transition", gpuStepData("ended", "terminated", 4), alice.openSession("ended"))
	r.wantNoReservations()
}

func (r *Rig) wantNoReservations() {
	r.T.Helper()
	if n := r.CountRecords([]byte("Smarket/tip/")) + r.CountRecords([]byte("Smarket/reservations/")); n != 0 {
		r.T.Errorf("the state has %d records of reservations, want none", n)
	}
}

func TestReservation_Expires(t *testing.T) {
	r := New(t, fsmtest.New(1, 3, fsmtest.Market))
	alice := r.registerGPUHolder("alice", 4)
	r.Now += Hour / 2
	alice.reserveGPUs("abandoned", 4)

	r.Now += market.ReservationMillis - 1
	alice.wantReserved(4)
	r.Now++
	alice.wantReserved(0)

	// The next epoch deletes the records.
	r.Now += Hour
	alice.openSession("later")
	r.wantNoReservations()
	r.SealAndCertify()
	r.MustPassFsck()
}

func TestReservation_SurvivesLossOfUnits(t *testing.T) {
	r := New(t, fsmtest.New(1, 3, fsmtest.Market))
	alice := r.registerGPUHolder("alice", 44)
	bob := r.registerGPUHolder("bob", 1)
	r.Now += Hour / 2
	running := alice.reserveGPUs("running", 44)

	// The buyer need not wait, or a holder could block forced sales by reserving everything.
	r.SubmitExpect(pci.Success, bob.BuyPartProof(0, 2))
	bob.reserveGPUs("bought", 3)
	alice.wantReserved(44)

	// The epoch leaves her 33 units.
	r.Now += Hour / 2
	alice.wantReserved(44)

	r.SubmitExpect(pci.Success, alice.Proof("market.release", "license", 0))
	r.SubmitExpect(pci.Success, alice.IssueProof("gpu", 10, 20*Credit))
	tip := alice.openSession("again")
	r.MustDeny(alice.Agent.Sign("session.transition", gpuStepData("again", "computing", 10), tip), "unlicensed")

	alice.mustSubmit("session.transition", fsmtest.Transition("running", "validated"), running)
	alice.mustSubmit("session.transition", gpuStepData("again", "computing", 10), tip)
	r.SealAndCertify()
	r.MustPassFsck()
}

func TestReservation_CountIsLimited(t *testing.T) {
	check.E2E(t)

	r := New(t, fsmtest.New(1, 3, fsmtest.Market, func(d *federation.Document) {
		d.Regions[0].Market.Capacity[market.GPU] = 4 * market.ReservationsMax
	}))
	alice := r.registerGPUHolder("alice", market.ReservationsMax+1)
	for i := range market.ReservationsMax {
		r.Now += 1000
		alice.reserveGPUs(fmt.Sprint("s", i), 1)
	}

	tip := alice.openSession("last")
	got := r.SubmitExpect(pci.RejectADLInvalidTx, alice.Agent.Sign("session.transition", gpuStepData("last", "computing", 1), tip))
	if got.Reason != string(market.ReasonReservationsMax) {
		t.Errorf("one call too many got %q, want %q", got.Reason, market.ReasonReservationsMax)
	}
}

func TestReservation_WithOneProofPerCall(t *testing.T) {
	r := New(t, fsmtest.New(1, 3, fsmtest.Market))
	alice := r.registerGPUHolder("alice", 4)
	call := func(session string, units int64, name, value string) map[string]any {
		data := gpuStepData(session, "computing", units)
		data[name] = value
		return data
	}

	// All first calls name the same state_hash, but one must not end the reservation of another.
	start := alice.Agent.Document
	tip := alice.mustSubmit("session.transition", call("s", 3, "region", "a"), start)
	r.MustDeny(alice.Agent.Sign("session.transition", call("other", 2, "region", "a"), start), "unlicensed")
	alice.mustSubmit("session.transition", call("other", 1, "region", "a"), start)
	alice.wantReserved(4)

	tip = alice.mustSubmit("session.transition", call("s", 3, "previous", "done"), tip)
	r.MustDeny(alice.Agent.Sign("session.transition", call("s", 4, "previous", "done"), tip), "unlicensed")
	alice.wantReserved(4)
	tip = alice.mustSubmit("session.transition", fsmtest.Transition("s", "computing", "previous", "failed"), tip)
	alice.wantReserved(1)

	// A step that is not a call has no FATE scores, but needs a license too.
	r.MustDeny(alice.Agent.Sign("session.transition", gpuStepData("s", "suspended", 4), tip), "unlicensed")
	r.SealAndCertify()
	r.MustPassFsck()
}
