package twins

import (
	"context"
	"fmt"
	"time"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/sim/internal/world"
	"github.com/bizra/bizra/sim/memnet"
)

// This file has the steps in which the liars' operators misuse keys, names and identities.

const (
	// ownerParent stands for the parent's region in an argument OWNER.
	ownerParent = "parent"

	// greetTime is enough for a peer to connect again, and to read who the voters are.
	greetTime = 4 * time.Second
)

// foreignKey is what a liar has read in the public document of somebody else.
type foreignKey struct {
	document *federation.Document
	region   *federation.Region
	key      federation.Key
}

// lookUpKey returns a key of a region or of the parent. The keys are numbered: the log key, the cosign key, the first
// operator and the voters.
func (r *runner) lookUpKey(owner string, number int) (found foreignKey, ok bool) {
	found.document = r.world.Fed.Document
	if owner == ownerParent && r.parent != nil {
		found.document = r.parent.Fed.Document
		owner = "a"
	}
	if found.region, ok = found.document.Region(owner); !ok {
		return found, false
	}

	keys := []federation.Key{found.region.LogKey, found.region.CosignKey, found.region.Operators[0]}
	for _, voter := range found.region.Voters {
		keys = append(keys, voter.NodeKey)
	}
	found.key = keys[number%len(keys)]
	return found, true
}

// operation is an action of an operator, with its data.
type operation struct {
	action string
	data   map[string]any
}

// listOperations returns every action that needs an operator, with the keys and names of somebody else. What an action
// adds, a later one removes.
func listOperations(own *federation.Document, region string, other foreignKey) ([]operation, error) {
	key := other.key.String()
	name := other.region.Voters[0].Name
	agent := "agent-of-" + other.region.Name
	ownKey := federation.Key(fsmtest.Key("impostor of " + agent).Public()).String()
	rival := fmt.Sprintf("%x", rivalDocument(own).Digest())
	ownDigest := fmt.Sprintf("%x", own.Digest())

	child, err := entry.RegisterChildData(region, other.document.Name, other.document)
	if err != nil {
		return nil, err
	}

	// The rival removes no operator, and the successor belongs to somebody else.
	removal := entry.Removal{Operator: other.region.Operators[0], Successor: other.key, AsOf: 1}
	falseRemoval := map[string]any{"version": own.Version + 1, "digest": rival}
	entry.SetRemovals(falseRemoval, []entry.Removal{removal})

	approverKey := federation.Key(fsmtest.Key("approver of " + agent).Public())
	approver := map[string]any{
		"agent_id": name + "-approver", "agent_type": "PAT", "public_key": approverKey.String(), "owner": name,
		"approver": true, "teams": []any{other.region.Name},
	}
	approverRef := grant.Ref{Name: name + "-approver", Key: approverKey}

	replica := grant.Item{Name: name, Role: grant.ReadReplica, Key: other.key}
	replicaGrant := grant.Batch{Add: []grant.Item{replica}}.Data(own, region)
	invitation := map[string]any{
		"ledger": replicaGrant["ledger"],
		"name":   name + "-invited",
		"role":   string(grant.ReadReplica),
		"key":    key,
	}
	layer := map[string]any{"labels": map[string]any{}, "rules": []any{}, "version": 1}
	confirmation := map[string]any{
		"document": ownDigest, "origin": other.region.Name, "replaces": "", "checkpoint": "1:" + key,
	}
	registration := func(key string) map[string]any {
		return map[string]any{"agent_id": agent, "agent_type": "PAT", "public_key": key, "owner": name}
	}

	list := []operation{
		{action.RegionVoter, voterAddition(name, other.key)},
		{action.RegionVoter, map[string]any{"op": action.VoterRemove, "node": key}},
		{action.AgentRegister, registration(key)},
		{action.AgentRegister, registration(ownKey)},
		{action.AgentTeams, map[string]any{"agent_id": agent, "teams": []any{other.region.Name}}},
		{action.AttachmentErase, map[string]any{"agent_id": agent}},
		{action.AgentReset, map[string]any{"agent_id": agent}},
		{action.AgentRevoke, map[string]any{"agent_id": agent}},
		{action.AgentRegister, approver},
		{action.AccessRevoke, grant.RevokeData(own, region, approverRef)},
		{action.AccessGrant, replicaGrant},
		{action.AccessRevoke, grant.RevokeData(own, region, grant.Ref{Name: name, Key: other.key})},
		{action.AccessInvite, invitation},
		{action.ChildRegister, child},
		{action.ChildRemove, map[string]any{"child": other.document.Name}},
		{action.RegionRules, map[string]any{"layer": layer, "document": ownDigest, "previous": ""}},
		{action.RegionLimitKey, map[string]any{"key": attachment.Digest{Length: 1}.Fields(), "previous": ownDigest}},
		{action.RegionConfirm, confirmation},
		{action.RegionRecover, map[string]any{"survivor": key, "entries": 1, "root": ownDigest}},
		{action.RegionReopen, map[string]any{"generation": "0"}},
		{action.FederationApprove, falseRemoval},
		{action.FederationApprove, map[string]any{"version": own.Version + 1, "digest": rival}},
		{action.FederationAdopt, map[string]any{"version": own.Version + 1, "digest": rival}},
	}
	for _, op := range list {
		op.data["region"] = region
	}
	return list, nil
}

// rivalDocument returns a successor of a document that only the liars want.
func rivalDocument(own *federation.Document) *federation.Document {
	rival := own.Next()
	fsmtest.Stricter(rival)
	return rival
}

func voterAddition(name string, key federation.Key) map[string]any {
	return map[string]any{
		"op":        action.VoterAdd,
		"node":      key.String(),
		"name":      name,
		"addresses": []any{memnet.Address(key[:])},
	}
}

// submitOperations submits all [listOperations] to a copy.
func (r *runner) submitOperations(step scheduleStep) error {
	other, ok := r.lookUpKey(step.name, step.numbers[1])
	if !ok {
		return nil
	}

	target := r.copyOf(step)
	for _, leader := range target.Leaders() {
		list, err := listOperations(leader.Running().Document(), leader.Region, other)
		if err != nil {
			return err
		}

		for _, op := range list {
			if !r.submitAsOperator(leader, op) {
				continue
			}

			r.markReached("a Byzantine operator changed its ledger")
			if op.action == action.RegionVoter {
				r.reconnectThrough(target)
			}
		}
	}

	r.sleep(sealTime)
	return nil
}

func (r *runner) submitAsOperator(leader *world.Node, op operation) (accepted bool) {
	document := leader.Running().Document()
	var proof []byte
	r.world.WithOperator(leader.Region, func(operator *fsmtest.Sender) {
		operator.Follow(document)
		proof = operator.Sign(op.action, op.data, "").Canonical()
	})

	ctx, cancel := context.WithTimeout(r.ctx, submitTimeout)
	defer cancel()
	if op.action == action.FederationApprove || op.action == action.FederationAdopt {
		return world.Refusal(leader.Running().Adopt(ctx, proof, rivalDocument(document).Canonical())) == nil
	}
	return world.Refusal(leader.Submit(ctx, proof)) == nil
}

// reconnectThrough makes the honest nodes connect again, and lets a copy tell them who its voters are.
func (r *runner) reconnectThrough(greeter *world.Twin) {
	original := r.copies[0]
	r.proxy.SetGreeter(greeter)
	defer r.proxy.SetGreeter(original)

	for _, voter := range original.Voters {
		if h := original.Net.Host(voter.ID); h != nil {
			for _, n := range r.honestNodes() {
				_ = h.Network().ClosePeer(n.ID)
			}
		}
	}
	r.sleep(greetTime)
}
