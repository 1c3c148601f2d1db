package approvals

import (
	"slices"

	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/fsm/registry"
	"github.com/bizra/bizra/fsm/toolcall"
	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/outcome"
)

// Action is the parsed payload.data of approval.grant. That of approval.end has only the agent, the call and the
// request.
type Action struct {
	agent    string
	rule     string // name of the rule, for a standing approval
	approval approval
}

// Read parses payload.data of approval.grant or approval.end. It reports errors through data.
func (a *Action) Read(name string, data *pci.Object) {
	a.agent = entry.ReadAgentID(data)
	a.approval.Call = toolcall.ReadID(data, "call", data.Text("call", 64))
	a.approval.Request = data.OptionalInt("request", 0)
	entry.ReadReason(data)
	if name == action.ApprovalEnd {
		return
	}

	// A standing approval covers every call under one rule, so it has no effects and no expiry.
	if data.Has("rule") {
		a.rule = data.Text("rule", constitution.NameBytesMax)
		return
	}

	p := &a.approval
	if !data.Has("effects") {
		data.Failf("data.effects is required: an approval must list the call's effects")
	}

	effects := effect.ReadUnion(data)
	p.Effects = digestOfEffects(effects)
	p.UntilMillis = data.Int("until")

	// A reusable approval of a payment would pay under any number of new idempotency keys.
	p.Once = data.Bool("once") || effect.MovesMoney(effects)

	// The binding is a digest of the call's input. It ties the approval to that input.
	if data.Has("binding") && !pci.DecodeHex(p.Binding[:], data.Text("binding", 64)) {
		data.Failf("data.binding must be 64 lowercase hexadecimal digits")
	}
}

// loadDecidedCall returns the agent that an approval.grant or approval.end references, and the state of the call's
// request. It denies an unknown agent.
func loadDecidedCall(ex *module.Exec, act *Action) (*registry.Agent, *callState, error) {
	agent, found, err := registry.LoadAgent(ex.Tx, act.agent)
	if err != nil {
		return nil, nil, err
	}
	if !found {
		return nil, nil, module.Deny(pci.RejectInvariantFailed, registry.ReasonAgentUnknown)
	}

	state, err := readerOf(ex).loadCallState(&agent, act.approval.Call, ex.Now)
	return &agent, &state, err
}

// Grant applies approval.grant, which records a person's approval of an agent's call. It denies a sender that may not
// approve the call. If the agent has requested the approval, it marks that request as approved, and sets out.Ends to
// the index of the request's entry.
func Grant(ex *module.Exec, env *pci.Envelope, from *registry.Sender, act *Action, out *outcome.Details) error {
	agent, call, err := loadDecidedCall(ex, act)
	if err != nil {
		return err
	}

	// A request that was rejected or has expired stays denied for a day, and no approver can override that.
	if err := call.checkNotDenied(pci.RejectInvariantFailed); err != nil {
		return err
	}
	granted, err := newApproval(ex, act, call)
	if err != nil {
		return err
	}

	granted.Approver = env.Sender.AgentID
	granted.ApproverKey = env.Sender.PublicKey
	if granted.ApprovedBy, err = recordSigner(ex, env, from, effect.Allow, out); err != nil {
		return err
	}

	if seats := readerOf(ex).seatsOf(granted.Rules); len(seats) > 1 {
		return addSignature(ex, from, granted, agent, call, seats, out)
	}

	// Drop the approvals whose signers are no longer authorized, so that those signed with a stolen key do not keep the
	// list full.
	stored, err := readerOf(ex).loadAuthorized(agent)
	if err != nil || granted.isRetryOf(stored.find(granted.Call)) {
		return err
	}
	if err := checkGrant(ex, from, granted, agent, call); err != nil {
		return err
	}

	if call.state != requestGone {
		granted.Request = call.Entry
		out.Ends = call.Entry
		call.ApprovedMillis = granted.UntilMillis
		if err := dropSignatures(ex, call.Entry); err != nil {
			return err
		}
		if err := kv.Save(ex.Tx, requestKey(agent, call.Call), &call.request); err != nil {
			return err
		}
	}

	// Standing approvals, which cover a whole rule, are never evicted, so deny one too many.
	stored.add(*granted, ex.Now)
	if stored.countActiveStanding() > StandingMax {
		return module.Deny(pci.RejectInvariantFailed, reasonApprovalsFull)
	}
	return kv.Save(ex.Tx, approvalsKey(agent), stored)
}

// recordSigner returns the name of the person who signed a decision. The entry has an approver's owner anyway, but an
// operator's name is added to out, as a ruling. The name stays out of [registry.Sender], which the checks read.
func recordSigner(
	ex *module.Exec, env *pci.Envelope, from *registry.Sender, verdict effect.Verdict, out *outcome.Details,
) (name string, err error) {
	if !from.Operator {
		return from.Agent.Owner, nil
	}

	name, err = registry.LoadOperatorName(ex.Tx, env.Sender.PublicKey)
	if name != "" {
		out.Ruling = &outcome.RuleDecision{Verdict: verdict, Approver: env.Sender.AgentID, ApprovedBy: name}
	}
	return name, err
}

// newApproval returns the record that approval.grant would add, without its signer. It denies an expiry that is out of
// range, and a standing approval, which covers every call under one rule, if that rule allows none.
func newApproval(ex *module.Exec, act *Action, call *callState) (*approval, error) {
	granted := act.approval
	granted.Rules = call.Rules
	if name := act.rule; name != "" {
		// A standing approval does not expire. It stores the rule's digest, so it stops applying if the rule changes.
		rules := ex.Policy.Rules
		i := slices.IndexFunc(rules, func(r effect.Rule) bool { return r.Name == name && r.Decision == effect.Ask })
		if i < 0 || rules[i].NeedsApprovalEachTime() {
			return nil, module.Deny(pci.RejectInvariantFailed, reasonApprovalRule)
		}
		granted.Effects = constitution.RuleDigest(&rules[i])
		granted.Rules = []string{name}
	} else if granted.UntilMillis <= ex.Now.ClockMillis || granted.UntilMillis > ex.Now.ClockMillis+MillisMax {
		return nil, module.Deny(pci.RejectInvariantFailed, reasonApprovalUntil)
	}

	// Store how far log time, the ledger's monotonic clock, is ahead, so that the approval expires on time even if the
	// leader's clock is set back.
	granted.AheadMillis = ex.Now.LogMillis - ex.Now.ClockMillis
	granted.Granted = ex.EntryIndex
	return &granted, nil
}

// checkGrant denies an approval that its signer may not give, or that does not match the call's approval request: its
// entry index, and the digests of the call's effects and input (Binding). A call without a request (requestGone) can be
// approved in advance.
func checkGrant(
	ex *module.Exec, signer *registry.Sender, granted *approval, agent *registry.Agent, call *callState,
) error {
	if granted.Request != 0 && granted.Request != call.Entry {
		return module.Deny(pci.RejectInvariantFailed, reasonRequestUnknown)
	}

	required := readerOf(ex).requirementsOf(granted.Rules)
	if err := checkMayTakeSeat(signer, agent, readerOf(ex).seatsOf(granted.Rules)); err != nil {
		return err
	}

	// The agent can replace its request while a person reviews it. Only the request's entry index identifies the
	// amounts that the person saw, so it is mandatory if a rule specifies the approver. A request to store a memory is
	// exempt, because its call ID covers all of it.
	lacksRequestIndex := granted.Request == 0 && len(required) > 0 && !call.Memory
	switch {
	case required.needsTeam() && !granted.Once:
		return module.Deny(pci.RejectInvariantFailed, reasonApprovalNotOnce)
	case call.state == requestGone:
		return nil
	case lacksRequestIndex || granted.Effects != call.Effects || granted.Binding != call.Binding:
		return module.Deny(pci.RejectInvariantFailed, reasonRequestDiffers)
	}
	return nil
}

// End applies approval.end, which ends the approval of a call, if it has one. If the call has a pending or approved
// request, End rejects it, or only withdraws it if the sender is the agent itself. It then sets out.Ends to the index
// of that request's entry.
func End(ex *module.Exec, env *pci.Envelope, from *registry.Sender, act *Action, out *outcome.Details) error {
	agent, call, err := loadDecidedCall(ex, act)
	if err != nil {
		return err
	}

	// The request has since been used or replaced. Deny, so that the person learns that the rejection came too late.
	decision := &act.approval
	if decision.Request != 0 && decision.Request != call.Entry {
		return module.Deny(pci.RejectInvariantFailed, reasonRequestUnknown)
	}

	// Operators and the owner's approvers, who pass the check without requirements (nil), can reject any call, even one
	// that only a team can approve.
	withdraws := from.IsAgent() && from.Agent.ID == agent.ID
	if !withdraws && checkMayApprove(from, agent, nil) != nil {
		if err := checkMayTakeSeat(from, agent, readerOf(ex).seatsOf(call.Rules)); err != nil {
			return err
		}
	}

	if err := markSpent(ex, agent, decision.Call); err != nil || !isOpenRequest(call.state) {
		return err
	}

	out.Ends = call.Entry

	// A withdrawal leaves no record, so the agent can request again. A rejection blocks the call ID for a day.
	if withdraws {
		ex.Tx.Delete(requestKey(agent, call.Call))
		return nil
	}

	if _, err := recordSigner(ex, env, from, effect.Deny, out); err != nil {
		return err
	}

	call.Rejected = ex.EntryIndex
	call.DeadlineMillis = ex.Now.LogMillis // the day starts now
	call.ApprovedMillis = 0
	return kv.Save(ex.Tx, requestKey(agent, call.Call), &call.request)
}

// markSpent marks the approval of a call as spent by the current entry, if it has one. It stays in the list, so that a
// retry of approval.grant does not renew it.
func markSpent(ex *module.Exec, agent *registry.Agent, call [32]byte) error {
	stored, err := readerOf(ex).loadAll(agent)
	if err != nil {
		return err
	}

	granted := stored.find(call)
	if granted == nil || granted.Spent != 0 {
		return nil
	}
	granted.Spent = ex.EntryIndex
	return kv.Save(ex.Tx, approvalsKey(agent), stored)
}
