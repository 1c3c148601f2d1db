package toolcall_test

import (
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/internal/fsmrig"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/pci"
)

func TestRead_RequiresTool(t *testing.T) {
	r := fsmrig.NewAccessRig(t, fsmrig.WithRules(fsmrig.DenyMailRule))
	r.JoinInstances("one")

	r.SubmitExpect(pci.RejectSchema, r.CallProof("one", ""))
}

func TestRead_RejectsMalformedTargets(t *testing.T) {
	r, alice := fsmrig.NewWithDefaultRules(t)
	for _, count := range []any{-1, effect.TargetsMax + 1, 0.5, "1", nil} {
		r.SubmitExpect(pci.RejectSchema, callWithTargetsProof(r, alice, fsmrig.SendsOutside, count, 1))
		r.SubmitExpect(pci.RejectSchema, callWithTargetsProof(r, alice, fsmrig.SendsOutside, 1, count))
	}

	// No rule would see this noise.
	r.SubmitExpect(pci.RejectSchema, callWithTargetsProof(r, alice, fsmrig.SendsData, 1, 1))

	misspelled := fsmrig.SendsData
	misspelled.TargetOrigin = "Outside"
	r.SubmitExpect(pci.RejectSchema, callWithTargetsProof(r, alice, misspelled, 1, 0))
}

func TestRead_RejectsMalformedDigest(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(1, 3))
	a := r.RegisterAgent("alice")
	head := r.SubmitExpect(pci.Success, a.Sign("session.open", fsmrig.OpenData("s"), "")).Head
	short := fsmrig.AttachmentDigest(t, "x").Fields()
	delete(short, "length")
	r.SubmitExpect(pci.RejectSchema, a.Sign("session.transition", fsmtest.Transition("s", "active", "reason", short), head))
	r.SubmitExpect(pci.RejectSchema, a.Sign("session.transition", fsmtest.Transition("s", "active", "meta", map[string]any{"description": short}), head))
}

// TestRead_TreatsDigestLikeInlineString: a session gets the same scores and budget with digests as with inline strings.
func TestRead_TreatsDigestLikeInlineString(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(1, 3))
	a := r.RegisterAgent("alice")
	const about, reason = "tells what there is", "somebody asked"
	computing := func(id string, about, reason any) fsm.Receipt {
		head := r.SubmitExpect(pci.Success, a.Sign("session.open", fsmrig.OpenData(id), "")).Head
		head = r.SubmitExpect(pci.Success, a.Sign("session.transition", fsmtest.Transition(id, "active"), head)).Head
		return r.SubmitExpect(pci.Success, a.Sign("session.transition", fsmtest.Transition(id, "computing", "input", "ls", "reason", reason,
			"meta", map[string]any{"description": about}), head))
	}

	inline := computing("s1", about, reason)
	attached := computing("s2", fsmrig.AttachmentDigest(t, about).Fields(), fsmrig.AttachmentDigest(t, reason).Fields())
	if inline.Fate.Composite != attached.Fate.Composite || inline.Fate.Composite == 0 {
		t.Errorf("FATE gives %v with inline strings and %v with attachments", inline.Fate, attached.Fate)
	}
	if *inline.Budget != *attached.Budget {
		t.Errorf("the budget is %+v with inline strings and %+v with attachments", inline.Budget, attached.Budget)
	}

	nodes, err := r.View().History("s2", 0, 10)
	if err != nil || nodes[len(nodes)-1].Node.Reason != fsmrig.AttachmentDigest(t, reason).String() {
		t.Errorf("the history holds %+v: %v", nodes, err)
	}
	r.MustPassFsck()
}
