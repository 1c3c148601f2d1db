package fsmrig

import (
	"fmt"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/federation"
)

// PublicKey returns the public key that [fsmtest.Key] derives from a label.
func PublicKey(label string) federation.Key { return fsmtest.Key(label).Public() }

// HexKey is [PublicKey] in hexadecimal, as payload.data has it.
func HexKey(label string) string { return fmt.Sprintf("%x", fsmtest.Key(label).Public()) }

// RegisterData returns payload.data of agent.register. key is in hexadecimal.
func RegisterData(id, key, owner string) map[string]any {
	return map[string]any{"region": "a", "agent_id": id, "agent_type": "PAT", "public_key": key, "owner": owner}
}

// RegisterAgent submits the registration of an agent of the owner "acme", and returns its signer.
func (r *Rig) RegisterAgent(id string) *fsmtest.Sender {
	r.T.Helper()
	a := r.Fed.Agent(id, r.Now)
	r.SubmitExpect(pci.Success, r.Fed.Operator("a", r.Now).Sign("agent.register", map[string]any{
		"region": "a", "agent_id": id,
		"agent_type": "PAT", "public_key": fmt.Sprintf("%x", a.Key.Public()), "owner": "acme",
	}, "", func(d *pci.Draft) {
		d.Nonce = fsmtest.Key("nonce-" + id).Seed()
	}))
	return a
}

// RegisterOwnedAgent submits the registration of an agent or an approver of an owner, and returns its signer.
func (r *Rig) RegisterOwnedAgent(id, owner string, approver bool) *fsmtest.Sender {
	r.T.Helper()
	a := r.Fed.Agent(id, r.Now)
	r.SubmitExpect(pci.Success, r.Fed.Operator("a", r.Now).Sign("agent.register", map[string]any{
		"region": "a", "agent_id": id, "agent_type": "PAT",
		"public_key": fmt.Sprintf("%x", a.Key.Public()), "owner": owner, "approver": approver,
	}, "", func(d *pci.Draft) { d.Nonce = fsmtest.Key("owned-" + id).Seed() }))
	return a
}

// RegisterAttendedAgent is like [Rig.RegisterAgent], but the region accepts a confirmation at this agent's own prompt
// as an approval.
func (r *Rig) RegisterAttendedAgent(id string) *fsmtest.Sender {
	r.T.Helper()
	data := RegisterData(id, HexKey("agent-"+id), "acme")
	data["attended"] = true
	r.SubmitExpect(pci.Success, r.OperatorProof(action.AgentRegister, data))
	return r.Fed.Agent(id, r.Now)
}

// RevokeAgent submits the operator's agent.revoke, which must be accepted.
func (r *Rig) RevokeAgent(id string) {
	r.T.Helper()
	r.SubmitExpect(pci.Success, r.OperatorProof("agent.revoke", map[string]any{"region": "a", "agent_id": id}))
}
