package fsm_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/internal/fsmrig"
	"github.com/bizra/bizra/governance/session"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
)

func TestSession_FromOpenToTerminated(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(1, 3))
	a := r.RegisterAgent("alice")
	rec := r.SubmitExpect(pci.Success, a.Sign("session.open", fsmrig.OpenData("s1"), ""))
	for _, state := range []string{"active", "computing", "validated", "committed", "terminated"} {
		next := r.SubmitExpect(pci.Success, a.Sign("session.transition", fsmtest.Transition("s1", state), rec.Head))
		if next.State != state || next.Head == rec.Head || next.Index != rec.Index+1 {
			t.Fatalf("step to %s gave %+v after %+v", state, next, rec)
		}
		rec = next
	}

	r.SubmitExpect(pci.RejectStateMismatch, a.Sign("session.transition", fsmtest.Transition("s1", "active"), rec.Head))
	v := r.View()
	s, err := v.Session("s1")
	if err != nil || len(s.Tips) != 0 || s.Nodes != 6 {
		t.Fatalf("session after its end: %+v, %v", s, err)
	}

	steps, err := v.History("s1", 0, 100)
	if err != nil || len(steps) != 6 || steps[5].Hash.String() != rec.Head || steps[5].Node.Parents[0] != steps[4].Hash {
		t.Fatalf("history: %v, %v", steps, err)
	}
}

func TestSession_NeedsOneProofPerCall(t *testing.T) {
	c := fsmrig.NewCaller(t)
	c.CallExpect(fsmrig.ReasonRuleDenies, fsmrig.AnalysisOf(fsmrig.DeletesHome))
	if _, err := c.View().Session("s"); !errors.Is(err, fsm.ErrNotFound) {
		t.Fatalf("after a denied first call, reading the session gives %v, want ErrNotFound", err)
	}

	c.MustAllow(nil)
	c.CallExpect(fsmrig.ReasonRuleDenies, fsmrig.AnalysisOf(fsmrig.DeletesHome), "previous", "failed") // its result has no effect
	c.MustAllow(nil, "previous", "done")
	c.MustAllow(nil)
	c.MustAllow(nil, "to", "terminated", "previous", "failed", "tool", nil)

	steps, err := c.View().History("s", 0, 10)
	var got []string
	for _, step := range steps {
		node := step.Node
		got = append(got, fmt.Sprintf("parents %d, %q, observed %t, %v %v",
			len(node.Parents), node.Previous, node.NTU != nil, node.Via, node.State))
	}

	want := []string{
		`parents 0, "", observed false, [active] computing`,
		`parents 1, "done", observed true, [validated committed active] computing`,
		`parents 1, "", observed false, [failed recovered active] computing`,
		`parents 1, "failed", observed true, [failed] terminated`,
	}
	if err != nil || !slices.Equal(got, want) {
		t.Errorf("the history is %q (%v), want %q", got, err, want)
	}
	if state, err := c.View().Session("s"); err != nil || state.Failed != 1 || state.Budget.Calls != 3 {
		t.Errorf("the session is %+v (%v), want 3 calls and 1 reported failure", state, err)
	}
}

func TestSession_PathNeverPassesThroughComputing(t *testing.T) {
	c := fsmrig.NewCaller(t)
	for _, state := range []string{"validated", "committed", "recovered", "resumed"} {
		const want = "state init, where data.to can be: active, computing, suspended, failed, terminated."
		got := c.CallExpect(session.ReasonStepNotAllowed, nil, "to", state, "tool", nil)
		if !strings.Contains(got.Message(), want) {
			t.Errorf("a first step to %s got %q, want %q in it", state, got.Message(), want)
		}
	}
}

func TestSession_FirstCallIsBoundToRegionAndFederation(t *testing.T) {
	c := fsmrig.NewCaller(t)
	c.SubmitExpect(pci.RejectSchema, c.CallProof("region", "b"))
	if got := c.SubmitExpect(pci.RejectSchema, c.CallProof("region", nil)); !strings.Contains(got.Message(), `add "region": "a"`) {
		t.Errorf("a first call without a region got %q, want advice", got.Message())
	}

	proof := c.CallProof("region", "a")
	fsmrig.New(t, fsmtest.NewSeeded("other", 1, 1, fsmtest.OpenRegistration)).MustDeny(proof, session.ReasonSessionUnknown)
	c.Head = c.SubmitExpect(pci.Success, proof).Head
	c.MustAllow(nil, "region", nil)
}

func TestSession_FirstCallReportsTakenID(t *testing.T) {
	c := fsmrig.NewCaller(t)
	c.SubmitExpect(pci.Success, c.RegisterAgent("eve").Sign(action.SessionOpen, fsmrig.OpenData("s"), ""))
	c.CallExpect(session.ReasonSessionExists, fsmrig.AnalysisOf(fsmrig.RunsCode))
}
