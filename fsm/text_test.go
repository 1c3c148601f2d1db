package fsm_test

import (
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/attachment"
)

// digestOf returns the digest of a text, with a fixed salt.
func digestOf(t *testing.T, text string) attachment.Digest {
	t.Helper()
	d, err := (&attachment.Attachment{Salt: [32]byte{1}, Text: text}).Digest()
	if err != nil {
		t.Fatal(err)
	}
	return d
}

// TestDigestsCountAsTheirTexts: a session gets the same scores and budget with digests as with the texts themselves.
func TestDigestsCountAsTheirTexts(t *testing.T) {
	r := newRig(t, fsmtest.New(1, 3))
	a := r.registered("alice")
	const about, reason = "tells what there is", "somebody asked"
	computing := func(id string, about, reason any) fsm.Receipt {
		head := r.want(pci.Success, a.Sign("session.open", open(id), "")).Head
		head = r.want(pci.Success, a.Sign("session.transition", to(id, "active"), head)).Head
		return r.want(pci.Success, a.Sign("session.transition", to(id, "computing", "input", "ls", "reason", reason,
			"meta", map[string]any{"description": about}), head))
	}

	plain := computing("s1", about, reason)
	apart := computing("s2", digestOf(t, about).Fields(), digestOf(t, reason).Fields())
	if plain.Fate.Composite != apart.Fate.Composite || plain.Fate.Composite == 0 {
		t.Errorf("FATE gives %v with the texts and %v with their digests", plain.Fate, apart.Fate)
	}
	if *plain.Budget != *apart.Budget {
		t.Errorf("the budget is %+v with the texts and %+v with their digests", plain.Budget, apart.Budget)
	}

	nodes, err := r.view().History("s2", 0, 10)
	if err != nil || nodes[len(nodes)-1].Node.Reason != digestOf(t, reason).String() {
		t.Errorf("the history holds %+v: %v", nodes, err)
	}
	r.checked()
}

func TestDigestsOfAnotherForm(t *testing.T) {
	r := newRig(t, fsmtest.New(1, 3))
	a := r.registered("alice")
	head := r.want(pci.Success, a.Sign("session.open", open("s"), "")).Head
	short := digestOf(t, "x").Fields()
	delete(short, "length")
	r.want(pci.RejectSchema, a.Sign("session.transition", to("s", "active", "reason", short), head))
	r.want(pci.RejectSchema, a.Sign("session.transition", to("s", "active", "meta", map[string]any{"description": short}), head))
}

func TestErasures(t *testing.T) {
	r := newRig(t, fsmtest.New(1, 3))
	a, op := r.registered("alice"), r.operator()
	sum := strings.Repeat("ab", 32)
	r.want(pci.RejectRoleViolation, a.Sign("attachment.erase", map[string]any{"region": "a", "session": "s"}, ""))
	for _, data := range []map[string]any{
		{},
		{"attachments": []any{}},
		{"attachments": []any{"x"}},
		{"session": "s", "agent_id": "alice"},
		{"session": ""},
	} {
		data["region"] = "a"
		op.do(pci.RejectSchema, "attachment.erase", data)
	}

	first := op.do(pci.Success, "attachment.erase", map[string]any{
		"region":      "a",
		"attachments": []any{sum},
		"reason":      digestOf(t, "asked by mail").Fields(),
	})

	wantReason(t, op.do(pci.RejectInvariantFailed, "attachment.erase", map[string]any{"region": "a", "agent_id": "alcie"}), "agent-unknown")

	// A denied first call has texts, but opens no session.
	op.do(pci.Success, "attachment.erase", map[string]any{"region": "a", "session": "s"})
	op.do(pci.Success, "attachment.erase", map[string]any{"region": "a", "agent_id": "alice"})
	list, err := r.m.Erasures(0)
	if err != nil || len(list) != 3 {
		t.Fatalf("Erasures = %+v, %v; want 3", list, err)
	}
	if e := list[0]; len(e.Attachments) != 1 || e.Attachments[0][0] != 0xab || e.Index != first.Index {
		t.Errorf("the first erasure is %+v", e)
	}
	if list[1].Session != "s" || list[2].Agent != "alice" {
		t.Errorf("erased: %+v", list)
	}
	if later, err := r.m.Erasures(first.Index + 1); err != nil || len(later) != 2 {
		t.Errorf("after the first: %+v, %v", later, err)
	}
	r.checked()
}
