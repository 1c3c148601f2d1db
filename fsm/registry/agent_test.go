package registry_test

import (
	"errors"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/internal/fsmrig"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/grant"
)

func TestAgent_RegisterAndRevoke(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(2, 3))
	op := r.Operator()
	op.SignAndSubmit(pci.Success, "agent.register", fsmrig.RegisterData("x", fsmrig.HexKey("agent-x"), "acme"))
	fsmrig.WantReason(t, op.SignAndSubmit(pci.RejectInvariantFailed, "agent.register", fsmrig.RegisterData("x", fsmrig.HexKey("other"), "acme")), "agent-exists")
	for name, key := range map[string]string{
		"an agent":              fsmrig.HexKey("agent-x"),
		"an operator":           fsmrig.HexKey("a-operator"),
		"an operator elsewhere": fsmrig.HexKey("b-operator"),
		"a region":              fsmrig.HexKey("b-log"),
		"a node":                fsmrig.HexKey("a-2"),
	} {
		if rec := op.SignAndSubmit(pci.RejectInvariantFailed, "agent.register", fsmrig.RegisterData("y", key, "acme")); rec.Reason != "key-taken" {
			t.Errorf("the key of %s can be registered: %+v", name, rec)
		}
	}

	x := r.Fed.Agent("x", r.Now)
	head := r.SubmitExpect(pci.Success, x.Sign("session.open", fsmrig.OpenData("s"), "")).Head
	fsmrig.WantReason(t, r.SubmitExpect(pci.RejectRoleViolation, x.Sign("agent.revoke", map[string]any{"region": "a", "agent_id": "x"}, "")), "operators-only")
	fsmrig.WantReason(t, r.SubmitExpect(pci.RejectRoleViolation, x.Sign("session.open", fsmrig.OpenData("t"), "", func(d *pci.Draft) { d.AgentType = "SAT" })), "agent-type-differs")
	op.SignAndSubmit(pci.Success, "agent.revoke", map[string]any{"region": "a", "agent_id": "x", "reason": "key lost"})
	if rec := r.SubmitExpect(pci.RejectRoleViolation, x.Sign("session.transition", fsmtest.Transition("s", "active"), head)); rec.HasEntry {
		t.Error("a revoked agent's proof made an entry")
	}

	fsmrig.WantReason(t, op.SignAndSubmit(pci.RejectInvariantFailed, "agent.revoke", map[string]any{"region": "a", "agent_id": "x"}), "agent-revoked")
	fsmrig.WantReason(t, op.SignAndSubmit(pci.RejectInvariantFailed, "agent.revoke", map[string]any{"region": "a", "agent_id": "nobody"}), "agent-unknown")
	fsmrig.WantReason(t, op.SignAndSubmit(pci.RejectInvariantFailed, "agent.register", fsmrig.RegisterData("x", fsmrig.HexKey("new"), "evil corp")), "owner-differs")
	fsmrig.WantReason(t, op.SignAndSubmit(pci.RejectInvariantFailed, "agent.register", fsmrig.RegisterData("x", fsmrig.HexKey("agent-x"), "acme")), "key-taken")
	op.SignAndSubmit(pci.Success, "agent.register", fsmrig.RegisterData("x", fsmrig.HexKey("agent-x2"), "acme"))
	x.Key = fsmtest.Key("agent-x2")
	r.SubmitExpect(pci.Success, x.Sign("session.transition", fsmtest.Transition("s", "active"), head)) // the id goes on under its new key
	v := r.View()
	if a, err := v.Registry().AgentByKey(x.Key.Public()); err != nil || a.ID != "x" || a.RevokedMillis != 0 {
		t.Errorf("agent by key: %+v, %v", a, err)
	}
	if _, err := v.Registry().AgentByKey([32]byte{1}); !errors.Is(err, fsm.ErrNotFound) {
		t.Errorf("agent by an unknown key: %v", err)
	}
}

func TestSelfRegistration(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(1, 3, fsmtest.OpenRegistration))
	x := r.Fed.Agent("x", r.Now)
	r.SubmitExpect(pci.RejectIhsanBelowMin, x.Sign("session.open", fsmrig.OpenData("s"), "", func(d *pci.Draft) { d.IhsanScore = 0.1 }))
	if agents, err := r.View().Registry().Agents("", 10); err != nil || len(agents) != 0 {
		t.Fatalf("a refused proof registered %v (%v)", agents, err)
	}

	r.SubmitExpect(pci.Success, x.Sign("session.open", fsmrig.OpenData("s"), ""))
	if agents, err := r.View().Registry().Agents("", 10); err != nil || len(agents) != 1 || agents[0].ID != "x" {
		t.Fatalf("registered: %v (%v)", agents, err)
	}

	thief := r.Fed.Agent("x", r.Now)
	thief.Key = fsmtest.Key("thief")
	if rec := r.SubmitExpect(pci.RejectRoleViolation, thief.Sign("session.open", fsmrig.OpenData("t"), "")); rec.HasEntry {
		t.Error("another key took over an agent's id")
	}

	twice := r.Fed.Agent("y", r.Now)
	twice.Key = x.Key
	if rec := r.SubmitExpect(pci.RejectRoleViolation, twice.Sign("session.open", fsmrig.OpenData("t"), "", func(d *pci.Draft) {
		d.Nonce = [32]byte{
			5,
		}
	})); rec.HasEntry {
		t.Error("one key registered two agents")
	}
}

func TestSelfRegistration_DeniesKeyWithOtherRole(t *testing.T) {
	r := fsmrig.NewAccessRig(t, fsmtest.OpenRegistration)
	r.InviteAndJoin(grant.Reader, "reader")
	for _, label := range []string{"a-1", "a-log", "reader"} {
		sender := r.Fed.Agent("new", r.Now)
		sender.Key = fsmtest.Key(label)
		proof := sender.Sign(action.SessionOpen, fsmrig.OpenData("s"), "")
		r.SubmitExpect(pci.RejectRoleViolation, proof)
		r.MustDenyWithoutEntry(proof, "bizra keygen")
	}
}
