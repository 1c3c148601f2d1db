package fsm_test

import (
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/attachment"
)

// AttachmentDigest returns the digest of a text, with a fixed salt.
func AttachmentDigest(t *testing.T, text string) attachment.Digest {
	t.Helper()
	d, err := (&attachment.Attachment{Salt: [32]byte{1}, Text: text}).Digest()
	if err != nil {
		t.Fatal(err)
	}
	return d
}

// TestRead_TreatsDigestLikeInlineString: a session gets the same scores and budget with digests as with the texts themselves.
func TestRead_TreatsDigestLikeInlineString(t *testing.T) {
	r := New(t, fsmtest.New(1, 3))
	a := r.RegisterAgent("alice")
	const about, reason = "tells what there is", "somebody asked"
	computing := func(id string, about, reason any) fsm.Receipt {
		head := r.SubmitExpect(pci.Success, a.Sign("session.open", OpenData(id), "")).Head
		head = r.SubmitExpect(pci.Success, a.Sign("session.transition", fsmtest.Transition(id, "active"), head)).Head
		return r.SubmitExpect(pci.Success, a.Sign("session.transition", fsmtest.Transition(id, "computing", "input", "ls", "reason", reason,
			"meta", map[string]any{"description": about}), head))
	}

	inline := computing("s1", about, reason)
	attached := computing("s2", AttachmentDigest(t, about).Fields(), AttachmentDigest(t, reason).Fields())
	if inline.Fate.Composite != attached.Fate.Composite || inline.Fate.Composite == 0 {
		t.Errorf("FATE gives %v with the texts and %v with their digests", inline.Fate, attached.Fate)
	}
	if *inline.Budget != *attached.Budget {
		t.Errorf("the budget is %+v with the texts and %+v with their digests", inline.Budget, attached.Budget)
	}

	nodes, err := r.View().History("s2", 0, 10)
	if err != nil || nodes[len(nodes)-1].Node.Reason != AttachmentDigest(t, reason).String() {
		t.Errorf("the history holds %+v: %v", nodes, err)
	}
	r.MustPassFsck()
}

func TestRead_RejectsMalformedDigest(t *testing.T) {
	r := New(t, fsmtest.New(1, 3))
	a := r.RegisterAgent("alice")
	head := r.SubmitExpect(pci.Success, a.Sign("session.open", OpenData("s"), "")).Head
	short := AttachmentDigest(t, "x").Fields()
	delete(short, "length")
	r.SubmitExpect(pci.RejectSchema, a.Sign("session.transition", fsmtest.Transition("s", "active", "reason", short), head))
	r.SubmitExpect(pci.RejectSchema, a.Sign("session.transition", fsmtest.Transition("s", "active", "meta", map[string]any{"description": short}), head))
}

func TestErase(t *testing.T) {
	r := New(t, fsmtest.New(1, 3))
	a, op := r.RegisterAgent("alice"), r.Operator()
	sum := strings.Repeat("ab", 32)
	r.SubmitExpect(pci.RejectRoleViolation, a.Sign("attachment.erase", map[string]any{"region": "a", "session": "s"}, ""))
	for _, data := range []map[string]any{
		{},
		{"attachments": []any{}},
		{"attachments": []any{"x"}},
		{"session": "s", "agent_id": "alice"},
		{"session": ""},
	} {
		data["region"] = "a"
		op.SignAndSubmit(pci.RejectSchema, "attachment.erase", data)
	}

	first := op.SignAndSubmit(pci.Success, "attachment.erase", map[string]any{
		"region":      "a",
		"attachments": []any{sum},
		"reason":      AttachmentDigest(t, "asked by mail").Fields(),
	})

	WantReason(t, op.SignAndSubmit(pci.RejectInvariantFailed, "attachment.erase", map[string]any{"region": "a", "agent_id": "alcie"}), "agent-unknown")

	// A denied first call has texts, but opens no session.
	op.SignAndSubmit(pci.Success, "attachment.erase", map[string]any{"region": "a", "session": "s"})
	op.SignAndSubmit(pci.Success, "attachment.erase", map[string]any{"region": "a", "agent_id": "alice"})
	list, err := r.Machine.Erasures(0)
	if err != nil || len(list) != 3 {
		t.Fatalf("Erasures = %+v, %v; want 3", list, err)
	}
	if e := list[0]; len(e.Attachments) != 1 || e.Attachments[0][0] != 0xab || e.Index != first.Index {
		t.Errorf("the first erasure is %+v", e)
	}
	if list[1].Session != "s" || list[2].Agent != "alice" {
		t.Errorf("erased: %+v", list)
	}
	if later, err := r.Machine.Erasures(first.Index + 1); err != nil || len(later) != 2 {
		t.Errorf("after the first: %+v, %v", later, err)
	}
	r.MustPassFsck()
}
