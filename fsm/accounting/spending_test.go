package accounting_test

import (
	"bytes"
	"errors"
	"fmt"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/accounting"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/internal/fsmrig"
	"github.com/bizra/bizra/fsm/registry"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/governance/budget"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
)

// submitSpending opens a session and reports an amount in it.
func submitSpending(r *fsmrig.Rig, code pci.Code, a *fsmtest.Sender, session string, tokens, cost int64, more ...any) {
	r.T.Helper()
	a.NowMillis = r.Now
	head := r.SubmitExpect(pci.Success, a.Sign("session.open", fsmrig.OpenData(session), "")).Head
	r.SubmitExpect(code, a.Sign("session.transition", fsmtest.Transition(session, "active", append(more, "spent", map[string]any{"tokens": tokens, "cost": cost})...), head))
}

func wantSpentToday(r *fsmrig.Rig, owner string, tokens, cost int64) {
	r.T.Helper()
	o, err := r.View().Accounting().OwnerSpending(owner)
	if want := (budget.Amount{Tokens: tokens, Cost: cost}); err != nil || len(o.Days) == 0 || o.Days[0].Amount != want || o.Days[0].StartMillis != r.Now-r.Now%fsmrig.Day {
		r.T.Fatalf("%s has spent %+v, %v; want %+v today", owner, o, err, want)
	}
}

func TestSpending_SumsByOwnerAgentAndSession(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(1, 3, func(d *federation.Document) { d.Constitution.Budget.Day.Tokens = 5333 }))
	alice, bob := r.RegisterAgent("alice"), r.RegisterAgent("bob")
	for turn := range 10 { // far beyond the limit, which only gateways enforce
		submitSpending(r, pci.Success, alice, fmt.Sprint("talk.", turn), 5000, 7)
	}

	submitSpending(r, pci.Success, bob, "other", 1, 2)
	submitSpending(r, pci.RejectBudgetExceeded, bob, "refused", 100, 100, "tier", "nano")
	wantSpentToday(r, "acme", 50_001, 72)
	a, err := r.View().Accounting().AgentSpending("alice")
	if want := (budget.Amount{Tokens: 50_000, Cost: 70}); err != nil || a.Day.Amount != want || len(a.Sessions) != 1 || a.Sessions[0].ID != "talk" || a.Sessions[0].Amount != want {
		t.Errorf("alice has spent %+v, %v; want %+v in one session", a, err, want)
	}

	r.Now += fsmrig.Day - r.Now%fsmrig.Day - 1
	submitSpending(r, pci.Success, bob, "late", 1, 0)
	wantSpentToday(r, "acme", 50_002, 72)
	r.Now++
	submitSpending(r, pci.Success, alice, "talk.10", 3, 4)
	wantSpentToday(r, "acme", 3, 4)
	if a, err = r.View().Accounting().AgentSpending("alice"); err != nil || a.Day.Tokens != 3 || a.Sessions[0].Tokens != 50_003 {
		t.Errorf("on the next day, alice has spent %+v, %v", a, err)
	}
}

func TestSpending_HasBoundedSize(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(1, 3))
	a := r.RegisterAgent("alice")
	for i, bad := range [][2]int64{{-1, 0}, {0, -1}, {budget.AmountMax + 1, 0}, {0, budget.AmountMax + 1}} {
		submitSpending(r, pci.RejectSchema, a, fmt.Sprint("bad", i), bad[0], bad[1])
	}

	submitSpending(r, pci.Success, a, "nothing", 0, 0)
	if n := r.CountRecords([]byte("Sspending/")); n != 0 {
		t.Errorf("%d records before anything was spent", n)
	}

	for day := range accounting.SpendingDaysKept + 1 {
		r.Now += fsmrig.Day
		submitSpending(r, pci.Success, a, fmt.Sprint("s", day), budget.AmountMax, 1)
		submitSpending(r, pci.Success, a, fmt.Sprint("long.", day), 1, budget.AmountMax)
		wantSpentToday(r, "acme", budget.AmountMax, budget.AmountMax)
	}

	o, err1 := r.View().Accounting().OwnerSpending("acme")
	s, err2 := r.View().Accounting().AgentSpending("alice")
	if err := errors.Join(err1, err2); err != nil || len(o.Days) != accounting.SpendingDaysKept || len(s.Sessions) != accounting.SpendingSessionsKept || r.CountRecords([]byte("Sspending/")) != 2 {
		t.Fatalf("%d days and %d sessions are kept: %v", len(o.Days), len(s.Sessions), err)
	}
	if got := s.Sessions[0]; got.ID != "long" || got.Tokens != accounting.SpendingDaysKept+1 {
		t.Errorf("the session that was used throughout has %+v", got)
	}
}

func TestSpending_IsSharedBySelfRegisteredAgents(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(1, 3, fsmtest.OpenRegistration))
	submitSpending(r, pci.Success, r.RegisterAgent("alice"), "own", 1, 1)
	for _, id := range []string{"acme", "second"} { // the first has the name of alice's owner
		submitSpending(r, pci.Success, r.Fed.Agent(id, r.Now), id, 10, 20)
	}
	wantSpentToday(r, registry.SharedOwner, 20, 40)
	wantSpentToday(r, "acme", 1, 1)
}

// TestSpending_WrongSumIsDetectedByReplay changes a sum in the store of a region, which then goes on and seals.
func TestSpending_WrongSumIsDetectedByReplay(t *testing.T) {
	for _, lies := range []bool{false, true} {
		r := fsmrig.New(t, fsmtest.New(1, 3))
		a := r.RegisterAgent("alice")
		submitSpending(r, pci.Success, a, "first", 0x1234, 0)
		if lies {
			w := r.Records("Sspending/owner/")[0]
			w.Value = bytes.Replace(w.Value, []byte{0x19, 0x12, 0x34}, []byte{0x19, 0x01, 0x00}, 1)
			if err := errors.Join(r.Machine.Close(), r.Store.Commit([]store.Write{w})); err != nil {
				t.Fatal(err)
			}
			r.OpenMachine()
		}

		submitSpending(r, pci.Success, a, "second", 1, 0)
		unsigned := r.Apply(fsm.EncodeSeal()).Checkpoint
		entries, err := r.View().Ledger().Entries(0, unsigned.Size, 1<<20)
		if err != nil {
			t.Fatal(err)
		}

		other, err := fsm.Open(store.NewMemory(), fsm.Config{
			Region:   "a",
			Document: func([32]byte) ([]byte, bool) { return r.Fed.Document.Canonical(), true },
		})
		if err == nil {
			err = other.ApplyEntries(entries)
		}
		if err != nil {
			t.Fatal(err)
		}

		_, rederived := fsm.Rederive(t.Context(), r.Store, store.NewMemory(), fsm.Config{Region: "a"}, fsmrig.NoProgress)
		for who, err := range map[string]error{"another region": other.ApplyCheckpoint(unsigned), "fsck": rederived} {
			if lies && !errors.Is(err, fsm.ErrDiverged) || !lies && err != nil {
				t.Errorf("the sum is wrong: %t; %s says: %v", lies, who, err)
			}
		}
	}
}
