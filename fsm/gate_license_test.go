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

// gpuHolder returns a trader with a license for some gpus, at 20 credits.
func (r *rig) gpuHolder(id string, units int64) *trader {
	r.t.Helper()
	holder := r.trader(id)
	r.want(pci.Success, holder.grant(10_000*credit))
	r.want(pci.Success, holder.issue("gpu", units, 20*credit))
	return holder
}

// does submits a proof that must be accepted, and returns the new tip.
func (w *trader) does(action string, data map[string]any, tip string) string {
	w.r.t.Helper()
	w.agent.NowMillis = w.r.now
	return w.r.want(pci.Success, w.agent.Sign(action, data, tip)).Head
}

// begins returns the active tip of a new session, which bob may move too.
func (w *trader) begins(session string) string {
	w.r.t.Helper()
	tip := w.does("session.open", inMarket("session", session, "agents", []any{"bob"}), "")
	return w.does("session.transition", fsmtest.Transition(session, "active"), tip)
}

func withGPUs(session, state string, units int64) map[string]any {
	return fsmtest.Transition(session, state, "resource", map[string]any{"type": "gpu", "quantity": units})
}

// reserves makes a call with gpus in a new session, and returns its tip.
func (w *trader) reserves(session string, units int64) string {
	w.r.t.Helper()
	return w.does("session.transition", withGPUs(session, "computing", units), w.begins(session))
}

// wantReserved reads the owner's reserved gpus from the denial of a call that asks for too many.
func (w *trader) wantReserved(units int64) {
	w.r.t.Helper()
	session := fmt.Sprint("probe", w.r.size())
	tip := w.begins(session)
	got := w.r.want(pci.RejectADLInvalidTx, w.agent.Sign("session.transition", withGPUs(session, "computing", 65), tip))
	if got.Unlicensed.Reserved != units {
		w.r.t.Errorf("%d gpus are reserved, want %d", got.Unlicensed.Reserved, units)
	}
}

// TestOnlyTheLicenseGateStopsDoubleUse: the same call is denied while another one has the gpu, and accepted afterward.
func TestOnlyTheLicenseGateStopsDoubleUse(t *testing.T) {
	r := newRig(t, fsmtest.New(1, 3, fsmtest.Market))
	alice := r.gpuHolder("alice", 1)
	first := alice.reserves("first", 1)
	r.open() // a restart keeps the reservation

	tip := alice.begins("second")
	call := withGPUs("second", "computing", 1)
	denied := r.want(pci.RejectADLInvalidTx, alice.agent.Sign("session.transition", call, tip))
	if denied.Reason != "unlicensed" || !strings.Contains(denied.Message(), "other calls have reserved 1") {
		t.Errorf("the second use got %q: %s; want it to name the reservation", denied.Reason, denied.Message())
	}

	alice.does("session.transition", fsmtest.Transition("first", "validated"), first)
	alice.does("session.transition", call, tip)
	r.sealed()
	r.checked()
}

func declaresTraining(d *federation.Document) {
	d.Constitution.Tools = effect.Declarations{"train": {Resource: effect.Resource{Kind: market.GPU, Quantity: 2}}}
}

func TestDeclaredResourceRequiresALicense(t *testing.T) {
	r := newRig(t, fsmtest.New(1, 3, fsmtest.Market, declaresTraining))
	alice := r.gpuHolder("alice", 3)
	r.want(pci.Success, alice.issue("cpu", 1, 20*credit))
	train := func(session string, more ...any) *pci.Envelope {
		tip := alice.begins(session)
		data := fsmtest.Transition(session, "computing", append(more, "tool", "Train")...)
		return alice.agent.Sign("session.transition", data, tip)
	}
	one := func(kind string) map[string]any { return map[string]any{"type": kind, "quantity": 1} }

	running := r.want(pci.Success, train("first", "resource", one("cpu"))).Head
	alice.wantReserved(2)

	// One gpu is free, but the sender cannot lower the declared quantity.
	r.want(pci.RejectADLInvalidTx, train("omitted"))
	r.want(pci.RejectADLInvalidTx, train("lowered", "resource", one("gpu")))

	alice.does("session.transition", fsmtest.Transition("first", "validated"), running)
	r.wantNoReservations()

	r.want(pci.Success, train("raised", "resource", map[string]any{"type": "gpu", "quantity": 3}))
	alice.wantReserved(3)
	r.checked()
}

func TestDeclaredResourceWithoutAMarket(t *testing.T) {
	h := newGatehouse(t, declaresTraining)
	h.replicas("one")

	h.refuses(h.calls("one", "train"), "unlicensed")
	h.accepted(h.calls("one", "other"))
}

// TestHoardOfGPUs: an owner once held 62 of 64 gpus at a Gini of 0, could not be forced to sell, and used them in three
// sessions at once.
func TestHoardOfGPUs(t *testing.T) {
	r := newRig(t, fsmtest.New(1, 3, fsmtest.Market))
	small := r.gpuHolder("alice", 1)
	r.gpuHolder("bob", 1)
	hoarder := r.trader("hoarder")
	r.want(pci.Success, hoarder.grant(1000*credit))

	r.want(pci.RejectADLGiniExceeded, hoarder.issue("gpu", 62, 20*credit))
	r.want(pci.RejectADLGiniExceeded, hoarder.issue("gpu", 30, 20*credit))
	r.want(pci.Success, hoarder.issue("gpu", 29, 20*credit))
	if got := r.market().Highest; got.Gate.Millionths() != 339_843 || got.Holdings.Millionths() != 602_150 {
		t.Errorf("the coefficients are %v and %v, want 0.34 and 0.60", got.Gate.Float64(), got.Holdings.Float64())
	}

	hoarder.reserves("first", 29)
	tip := hoarder.begins("second")
	r.want(pci.RejectADLInvalidTx, hoarder.agent.Sign("session.transition", withGPUs("second", "computing", 29), tip))

	// Buying the whole license would only move the hoard.
	r.want(pci.RejectADLGiniExceeded, small.buy(2, 20*credit, 25*credit))
	r.want(pci.Success, small.buyPart(2, 10))
	small.reserves("third", 11)
}

func TestReservationFollowsItsTip(t *testing.T) {
	r := newRig(t, fsmtest.New(1, 3, fsmtest.Market))
	alice := r.gpuHolder("alice", 4)
	bob := r.trader("bob")

	// The next step can reuse the units, and a denied one does not free them.
	start := alice.does("session.open", inMarket("session", "s"), "")
	tip := alice.does("session.transition", withGPUs("s", "active", 4), start)
	r.want(pci.RejectADLInvalidTx, alice.agent.Sign("session.transition", withGPUs("s", "computing", 5), tip))
	alice.wantReserved(4)
	tip = alice.does("session.transition", withGPUs("s", "computing", 3), tip)
	alice.wantReserved(3)

	// A branch leaves the tip in place. A merge replaces all its heads.
	branch := alice.does("session.branch", map[string]any{"session": "s", "name": "b"}, tip)
	alice.wantReserved(3)
	alice.does("session.merge", map[string]any{"session": "s", "heads": []any{tip, branch}}, branch)
	alice.wantReserved(0)

	start = alice.begins("undone")
	tip = alice.does("session.transition", withGPUs("undone", "computing", 4), start)
	alice.does("session.rollback", map[string]any{"session": "undone", "ancestor": start, "reason": "undo"}, tip)
	alice.wantReserved(0)

	// An agent of another owner takes the next step.
	bob.does("session.transition", fsmtest.Transition("shared", "validated"), alice.reserves("shared", 4))
	alice.wantReserved(0)

	alice.does("session.transition", withGPUs("ended", "terminated", 4), alice.begins("ended"))
	r.wantNoReservations()
}

func (r *rig) wantNoReservations() {
	r.t.Helper()
	if n := r.count([]byte("Smarket/tip/")) + r.count([]byte("Smarket/reservations/")); n != 0 {
		r.t.Errorf("the state has %d records of reservations, want none", n)
	}
}

func TestReservationExpires(t *testing.T) {
	r := newRig(t, fsmtest.New(1, 3, fsmtest.Market))
	alice := r.gpuHolder("alice", 4)
	r.now += hour / 2
	alice.reserves("abandoned", 4)

	r.now += market.ReservationMillis - 1
	alice.wantReserved(4)
	r.now++
	alice.wantReserved(0)

	// The next epoch deletes the records.
	r.now += hour
	alice.begins("later")
	r.wantNoReservations()
	r.sealed()
	r.checked()
}

func TestLosingUnitsEndsNoReservation(t *testing.T) {
	r := newRig(t, fsmtest.New(1, 3, fsmtest.Market))
	alice := r.gpuHolder("alice", 44)
	bob := r.gpuHolder("bob", 1)
	r.now += hour / 2
	running := alice.reserves("running", 44)

	// The buyer need not wait, or a holder could block forced sales by reserving everything.
	r.want(pci.Success, bob.buyPart(0, 2))
	bob.reserves("bought", 3)
	alice.wantReserved(44)

	// The epoch leaves her 33 units.
	r.now += hour / 2
	alice.wantReserved(44)

	r.want(pci.Success, alice.sign("market.release", "license", 0))
	r.want(pci.Success, alice.issue("gpu", 10, 20*credit))
	tip := alice.begins("again")
	r.refuses(alice.agent.Sign("session.transition", withGPUs("again", "computing", 10), tip), "unlicensed")

	alice.does("session.transition", fsmtest.Transition("running", "validated"), running)
	alice.does("session.transition", withGPUs("again", "computing", 10), tip)
	r.sealed()
	r.checked()
}

func TestReservationsMax(t *testing.T) {
	check.E2E(t)

	r := newRig(t, fsmtest.New(1, 3, fsmtest.Market, func(d *federation.Document) {
		d.Regions[0].Market.Capacity[market.GPU] = 4 * market.ReservationsMax
	}))
	alice := r.gpuHolder("alice", market.ReservationsMax+1)
	for i := range market.ReservationsMax {
		r.now += 1000
		alice.reserves(fmt.Sprint("s", i), 1)
	}

	tip := alice.begins("last")
	got := r.want(pci.RejectADLInvalidTx, alice.agent.Sign("session.transition", withGPUs("last", "computing", 1), tip))
	if got.Reason != string(market.ReasonReservationsMax) {
		t.Errorf("one call too many got %q, want %q", got.Reason, market.ReasonReservationsMax)
	}
}

func TestReservationsWithOneProofPerCall(t *testing.T) {
	r := newRig(t, fsmtest.New(1, 3, fsmtest.Market))
	alice := r.gpuHolder("alice", 4)
	call := func(session string, units int64, name, value string) map[string]any {
		data := withGPUs(session, "computing", units)
		data[name] = value
		return data
	}

	// All first calls name the same state_hash, but one must not end the reservation of another.
	start := alice.agent.Document
	tip := alice.does("session.transition", call("s", 3, "region", "a"), start)
	r.refuses(alice.agent.Sign("session.transition", call("other", 2, "region", "a"), start), "unlicensed")
	alice.does("session.transition", call("other", 1, "region", "a"), start)
	alice.wantReserved(4)

	tip = alice.does("session.transition", call("s", 3, "previous", "done"), tip)
	r.refuses(alice.agent.Sign("session.transition", call("s", 4, "previous", "done"), tip), "unlicensed")
	alice.wantReserved(4)
	tip = alice.does("session.transition", fsmtest.Transition("s", "computing", "previous", "failed"), tip)
	alice.wantReserved(1)

	// A step that is not a call has no FATE scores, but needs a license too.
	r.refuses(alice.agent.Sign("session.transition", withGPUs("s", "suspended", 4), tip), "unlicensed")
	r.sealed()
	r.checked()
}
