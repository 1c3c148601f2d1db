package memories_test

import (
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/internal/fsmrig"
	"github.com/bizra/bizra/pci"
)

func TestErase(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(1, 3))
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
		"reason":      fsmrig.AttachmentDigest(t, "asked by mail").Fields(),
	})

	fsmrig.WantReason(t, op.SignAndSubmit(pci.RejectInvariantFailed, "attachment.erase", map[string]any{"region": "a", "agent_id": "alcie"}), "agent-unknown")

	// A denied first call has attachments, but opens no session.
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
