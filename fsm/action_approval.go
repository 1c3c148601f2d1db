package fsm

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/fsm/registry"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/fsm/toolcall"
	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/merkle"
	"github.com/bizra/bizra/protocol/outcome"
)

// Limits of approvals.
const (
	// ApprovalMillisMax is the longest duration of an approval, by the leader's clock: 30 days.
	ApprovalMillisMax = 30 * 24 * 3_600_000
	// ApprovalsMax is the number of approvals that the state has for one agent. Another one replaces the oldest that is
	// spent or has expired, or else the oldest. Standing approvals in force and those of open requests have limits of
	// their own, and are never replaced.
	ApprovalsMax = 32
	// StandingApprovalsMax is the number of standing approvals that can be in force for one agent.
	StandingApprovalsMax = 64
)

// approvalGrant is payload.data of approval.grant. That of approval.end has only the agent, the call and the request.
type approvalGrant struct {
	agent    string
	rule     string // name of the rule, for a standing approval
	approval approval
}

// approval is the state's record of a person's approval of one call. The effects are in the entry that granted it.
//
// A standing approval is for all calls that only one rule asks about. Its Effects are the digest of that rule, and its
// UntilMillis is 0.
type approval struct {
	_           struct{} `cbor:",toarray"`
	Call        [32]byte
	Effects     [32]byte // digest of the effects of the call
	Binding     [32]byte // see [evaluation.binding]
	UntilMillis int64    // when it expires, by the leader's clock
	AheadMillis int64    // how far log time was ahead of that clock when the approval was granted
	Once        bool     // valid for one transition
	Approver    string   // agent_id of the signer
	ApprovedBy  string   // the signer's owner; "" for an operator
	ApproverKey [32]byte // of the signer, because an id can be registered again with another key
	Granted     int64    // index of the entry that granted it
	Spent       int64    // index of the entry that used it up or ended it; 0 if none did
	Request     int64    // index of the entry that asked for it; 0 if none did
	Rules       []string // names of the rules that asked, or of the rule of a standing approval
}

// approvals has the approvals of one agent and its replicas, oldest first.
type approvals struct {
	_    struct{} `cbor:",toarray"`
	List []approval
}

// find returns the approval of a call, or nil.
func (as *approvals) find(call [32]byte) *approval {
	if i := slices.IndexFunc(as.List, func(o approval) bool { return o.Call == call }); i >= 0 {
		return &as.List[i]
	}
	return nil
}

func (a *parsedAction) readApprovedCall(o *pci.Object) {
	a.grant.agent = entry.ReadAgentID(o)
	a.grant.approval.Call = toolcall.ReadID(o, "call", o.Text("call", 64))
	a.grant.approval.Request = o.OptionalInt("request", 0)
}

func (a *parsedAction) readEnd(o *pci.Object) {
	a.readApprovedCall(o)
	entry.ReadReason(o)
}

func (a *parsedAction) readGrant(o *pci.Object) {
	a.readApprovedCall(o)
	if o.Has("rule") {
		a.grant.rule = o.Text("rule", constitution.NameBytesMax)
		return
	}

	p := &a.grant.approval
	if !o.Has("effects") {
		o.Failf("data.effects is missing: an approval names the effects of the call")
	}

	p.Effects = digestOfEffects(effect.ReadUnion(o))
	p.UntilMillis = o.Int("until")
	p.Once = o.Bool("once")

	if o.Has("binding") && !pci.DecodeHex(p.Binding[:], o.Text("binding", 64)) {
		o.Failf("data.binding must be 64 lower-case hexadecimal digits")
	}
}

// digestOfEffects returns one digest for one set of effects, because [effect.ReadList] accepts them only in sorted
// order.
func digestOfEffects(effects []effect.Effect) [32]byte {
	var b []byte
	for i := range effects {
		b = pci.AppendObject(b, func(m *pci.Fields) { outcome.EffectFields(&effects[i], m) })
	}
	return sha256.Sum256(b)
}

func (p *approval) standing() bool { return p.UntilMillis == 0 }

func (p *approval) stands() bool { return p.standing() && p.Spent == 0 }

// covers reports whether an approval is for an action. asked is the request of the call that the action names.
func (p *approval) covers(eval *evaluation, asked *callState) bool {
	act := eval.act
	w := &act.call
	isMemory := act.name == action.MemoryStore
	switch {
	case p.standing():
		// Exactly the approved rule must ask. Otherwise any step could claim the consent of the person who approved
		// it. It covers no memory, because nobody has read its text.
		return !isMemory && len(w.Asking) == 1 && constitution.RuleDigest(w.Asking[0]) == p.Effects
	case p.Effects != digestOfEffects(w.Effects), p.Binding != eval.binding():
		return false
	case p.Request != 0:
		// A step may ask for a memory. A machine needs that if only its own rules ask, or to keep the text back.
		sameTerms := asked.Terms == act.terms(act.name) || asked.Terms == act.terms(action.SessionTransition)
		return p.Request == asked.Entry && sameTerms
	}

	// Without a request, there is no deadline, and a private call is bound only by its effects.
	// The id of a memory binds all of it.
	needsRequest := slices.ContainsFunc(w.Asking, func(r *effect.Rule) bool {
		return r.By != "" || r.WithinMillis != 0
	})
	return isMemory || !needsRequest
}

// demands are the values of [effect.Rule.By] that the approver of a call must satisfy, sorted.
type demands []string

func (d demands) needTeam() bool {
	return slices.ContainsFunc(d, func(by string) bool { return by != effect.ByOwner })
}

// checkApproverOf denies a sender that may not approve a call of an agent. Without demands, operators may, and
// approvers of the same owner.
func checkApproverOf(s *registry.Sender, agent *registry.Agent, by demands) error {
	switch {
	case agent.RevokedMillis != 0 && !agent.IsInstance():
		return module.Deny(pci.RejectInvariantFailed, registry.ReasonAgentRevoked)
	case s.Operator && len(by) > 0:
		return module.Deny(pci.RejectRoleViolation, reasonApproverDiffers)
	case s.Operator:
		return nil
	case !s.Agent.Approver:
		return module.Deny(pci.RejectRoleViolation, reasonNoApprover)
	case s.Agent.SharesCallsWith(agent):
		return module.Deny(pci.RejectRoleViolation, reasonApprovesItself)
	case len(by) == 0 && s.Agent.Owner != agent.Owner:
		return module.Deny(pci.RejectRoleViolation, reasonApprovesOther)
	}

	sameOwner := s.Agent.Owner == agent.Owner
	for _, demand := range by {
		satisfied := sameOwner
		if team, isTeam := strings.CutPrefix(demand, effect.TeamPrefix); isTeam {
			// A team is asked so that a second person looks at the call.
			satisfied = !sameOwner && slices.Contains(s.Agent.Teams, team)
		}
		if !satisfied {
			return module.Deny(pci.RejectRoleViolation, reasonApproverDiffers)
		}
	}
	return nil
}

// approvalReader reads approvals for the state machine and for its views, so that both count the same ones.
type approvalReader struct {
	state  store.Getter
	region *federation.Region
	rules  []effect.Rule
}

func (m *Machine) approvalReader() approvalReader {
	return approvalReader{state: m.scratch, region: m.region, rules: m.policy.applied.Rules}
}

// approvalReader must not be called before genesis.
func (v *View) approvalReader() approvalReader {
	doc := v.doc.doc
	region, _ := doc.Region(v.region) // the machine adopts no document without its region
	return approvalReader{state: v.snap, region: region, rules: v.doc.applied.Rules}
}

// authorized reports whether the key that signed an approval could grant it now, if the rules with these names ask.
// An approval is void if that fails for its own rules.
func (r approvalReader) authorized(p *approval, agent *registry.Agent, rules []string) (bool, error) {
	signer := registry.Sender{Operator: p.Approver == outcome.OperatorID(p.ApproverKey)}
	active := signer.Operator && r.region.IsOperator(p.ApproverKey)
	if !signer.Operator {
		var err error
		if signer.Agent, _, err = registry.LoadAgent(r.state, p.Approver); err != nil {
			return false, err
		}

		// An approval ends with a revoked or orphaned approver. It has an end of its own, so no clock matters here.
		active = signer.Agent.PublicKey == p.ApproverKey && signer.Agent.ActiveAt(registry.EndedMillis)
	}

	by := r.demandsOf(rules)
	lastsTooLong := by.needTeam() && !p.Once
	return active && !lastsTooLong && checkApproverOf(&signer, agent, by) == nil, nil
}

// demandsOf returns what the rules in force with these names demand of an approver.
func (r approvalReader) demandsOf(names []string) (by demands) {
	for i := range r.rules {
		rule := &r.rules[i]
		if rule.By != "" && !rule.Trial && slices.Contains(names, rule.Name) {
			by = append(by, rule.By)
		}
	}
	slices.Sort(by)
	return slices.Compact(by)
}

// all returns the approvals that the state has for an agent.
func (r approvalReader) all(agent *registry.Agent) (*approvals, error) {
	stored := &approvals{}
	_, err := kv.Load(r.state, approvalsKey(agent), stored)
	return stored, err
}

func approvalsKey(agent *registry.Agent) []byte { return stateApproval.Key(agent.Account()) }

// withoutVoid returns the approvals of an agent whose signers could still grant them.
func (r approvalReader) withoutVoid(agent *registry.Agent) (*approvals, error) {
	stored, err := r.all(agent)
	if err != nil {
		return nil, err
	}

	kept := &approvals{}
	for _, p := range stored.List {
		authorized, err := r.authorized(&p, agent, p.Rules)
		if err != nil {
			return nil, err
		}
		if authorized {
			kept.List = append(kept.List, p)
		}
	}
	return kept, nil
}

// decidedCall returns the agent and the call that approval.grant or approval.end names.
func (m *Machine) decidedCall(eval *evaluation) (*registry.Agent, *callState, error) {
	agent, found, err := registry.LoadAgent(m.scratch, eval.act.grant.agent)
	if err != nil {
		return nil, nil, err
	}
	if !found {
		return nil, nil, module.Deny(pci.RejectInvariantFailed, registry.ReasonAgentUnknown)
	}

	asked, err := m.approvalReader().callState(&agent, eval.act.grant.approval.Call, eval.at)
	return &agent, &asked, err
}

// grantApproval records a person's approval.
func (m *Machine) grantApproval(eval *evaluation) error {
	agent, asked, err := m.decidedCall(eval)
	if err != nil {
		return err
	}
	if err := asked.checkNotDenied(pci.RejectInvariantFailed); err != nil {
		return err
	}
	granted, err := m.newApproval(eval, asked)
	if err != nil {
		return err
	}

	// Void approvals go, so that those of a stolen key do not keep the list full.
	stored, err := m.approvalReader().withoutVoid(agent)
	if err != nil || granted.repeats(stored.find(granted.Call)) {
		return err
	}
	if err := m.checkGrant(&eval.sender, granted, agent, asked); err != nil {
		return err
	}

	if asked.state != requestGone {
		granted.Request = asked.Entry
		asked.ApprovedMillis = granted.UntilMillis
		if err := kv.Save(m.scratch, requestKey(agent, asked.Call), &asked.request); err != nil {
			return err
		}
	}

	stored.add(*granted, eval.at)
	if stored.standing() > StandingApprovalsMax {
		return module.Deny(pci.RejectInvariantFailed, reasonApprovalsFull)
	}
	return kv.Save(m.scratch, approvalsKey(agent), stored)
}

// newApproval returns the record that approval.grant would add.
func (m *Machine) newApproval(eval *evaluation, asked *callState) (*approval, error) {
	granted := eval.act.grant.approval
	granted.Rules = asked.Rules
	if name := eval.act.grant.rule; name != "" {
		// A standing approval names a rule, and does not expire.
		rules := m.policy.applied.Rules
		i := slices.IndexFunc(rules, func(r effect.Rule) bool { return r.Name == name && r.Decision == effect.Ask })
		if i < 0 || rules[i].NeedsApprovalEachTime() {
			return nil, module.Deny(pci.RejectInvariantFailed, reasonApprovalRule)
		}
		granted.Effects = constitution.RuleDigest(&rules[i])
		granted.Rules = []string{name}
	} else if granted.UntilMillis <= eval.at.Clock || granted.UntilMillis > eval.at.Clock+ApprovalMillisMax {
		return nil, module.Deny(pci.RejectInvariantFailed, reasonApprovalUntil)
	}

	granted.AheadMillis = eval.at.Log - eval.at.Clock
	granted.Approver = eval.env.Sender.AgentID
	granted.ApprovedBy = eval.sender.Agent.Owner
	granted.Granted = m.log.Size()
	granted.ApproverKey = eval.env.Sender.PublicKey
	return &granted, nil
}

// repeats reports whether a client has signed an approval again, because it got no answer. The old one then stays, so
// that one that is spent cannot be used again. old may be nil.
func (p *approval) repeats(old *approval) bool {
	if old == nil || old.ApproverKey != p.ApproverKey {
		return false
	}

	sameCall := old.Effects == p.Effects && old.Binding == p.Binding
	sameTerms := sameCall && old.UntilMillis == p.UntilMillis && old.Once == p.Once
	sameRequest := p.Request == 0 || p.Request == old.Request

	// A standing approval has no time that tells two grants apart, so a new grant renews one that was ended.
	renews := old.standing() && old.Spent != 0
	return sameTerms && sameRequest && !renews
}

// checkGrant denies an approval that its signer may not give, or that does not answer the call's request.
func (m *Machine) checkGrant(signer *sender, granted *approval, agent *registry.Agent, asked *callState) error {
	if granted.Request != 0 && granted.Request != asked.Entry {
		return module.Deny(pci.RejectInvariantFailed, reasonRequestUnknown)
	}

	by := m.approvalReader().demandsOf(granted.Rules)
	if err := checkApproverOf(&signer.Sender, agent, by); err != nil {
		return err
	}

	// The agent can replace its request while a person reads it. Only the entry says which amounts that person saw.
	lacksEntry := granted.Request == 0 && len(by) > 0 && !asked.Memory
	switch {
	case by.needTeam() && !granted.Once:
		return module.Deny(pci.RejectInvariantFailed, reasonApprovalNotOnce)
	case asked.state == requestGone:
		return nil
	case lacksEntry || granted.Effects != asked.Effects || granted.Binding != asked.Binding:
		return module.Deny(pci.RejectInvariantFailed, reasonRequestDiffers)
	}
	return nil
}

// endApproval applies approval.end. It ends the approval of a call, if it has one. If the call's request is open, a
// person rejects it. The agent itself only withdraws it, and gains nothing by that.
func (m *Machine) endApproval(eval *evaluation) error {
	agent, asked, err := m.decidedCall(eval)
	if err != nil {
		return err
	}

	// A person must learn that a rejection came too late.
	named := &eval.act.grant.approval
	if named.Request != 0 && named.Request != asked.Entry {
		return module.Deny(pci.RejectInvariantFailed, reasonRequestUnknown)
	}

	// Operators and the owner's approvers can stop every call, also one that only a team can approve.
	from := &eval.sender
	withdraws := from.IsAgent() && from.Agent.ID == agent.ID
	if !withdraws && checkApproverOf(&from.Sender, agent, nil) != nil {
		if err := checkApproverOf(&from.Sender, agent, m.approvalReader().demandsOf(asked.Rules)); err != nil {
			return err
		}
	}

	if err := m.closeApproval(agent, named.Call); err != nil || !isOpenRequest(asked.state) {
		return err
	}
	if withdraws {
		m.scratch.Delete(requestKey(agent, asked.Call))
		return nil
	}

	asked.Rejected = m.log.Size()
	asked.DeadlineMillis = eval.at.Log
	asked.ApprovedMillis = 0
	return kv.Save(m.scratch, requestKey(agent, asked.Call), &asked.request)
}

// closeApproval marks the approval of a call as spent, if it has one. It stays in the list, so that a repetition of its
// grant does not renew it.
func (m *Machine) closeApproval(agent *registry.Agent, call [32]byte) error {
	stored, err := m.approvalReader().all(agent)
	if err != nil {
		return err
	}

	granted := stored.find(call)
	if granted == nil || granted.Spent != 0 {
		return nil
	}
	granted.Spent = m.log.Size()
	return kv.Save(m.scratch, approvalsKey(agent), stored)
}

// standing returns the number of standing approvals in force.
func (as *approvals) standing() (n int) {
	for i := range as.List {
		if as.List[i].stands() {
			n++
		}
	}
	return n
}

// add adds an approval in place of an earlier one of its call, and keeps the list within [ApprovalsMax].
func (as *approvals) add(p approval, at module.Time) {
	as.List = slices.DeleteFunc(as.List, func(o approval) bool { return o.Call == p.Call })

	useless := func(o approval) bool { return o.Spent != 0 || o.ended(at) }
	replaceable := func(o approval) bool { return useless(o) || (!o.standing() && o.Request == 0) }
	count := 0
	for _, o := range as.List {
		if replaceable(o) {
			count++
		}
	}

	for ; count >= ApprovalsMax; count-- {
		i := slices.IndexFunc(as.List, useless)
		if i < 0 {
			i = slices.IndexFunc(as.List, replaceable)
		}
		as.List = slices.Delete(as.List, i, i+1)
	}
	as.List = append(as.List, p)
}

// spendApproval uses the approval that a transition or a memory names, and notes it in the ruling. It denies the proof
// if the approval cannot be used.
func (m *Machine) spendApproval(eval *evaluation) error {
	agent := &eval.sender.Agent
	used, err := m.approvalReader().usableFor(agent, eval)
	if err != nil {
		return err
	}

	kind := outcome.ApprovalSigned
	if used.standing() {
		kind = outcome.ApprovalStanding
	}
	eval.out.Ruling = approved(&eval.act.call, eval.out.Ruling, kind, used)

	if !used.Once && eval.act.name != action.MemoryStore {
		return nil
	}
	m.scratch.Delete(requestKey(agent, used.Call))
	return m.closeApproval(agent, used.Call)
}

// usableFor returns the approval that an action names. The error is a [*pci.Reject] if the action cannot use it.
func (r approvalReader) usableFor(agent *registry.Agent, eval *evaluation) (*approval, error) {
	act := eval.act
	asked, err := r.callState(agent, act.call.Approval.Call, eval.at)
	if err != nil {
		return nil, err
	}
	if err := asked.checkNotDenied(pci.RejectFateViolation); err != nil {
		return nil, err
	}

	stored, err := r.all(agent)
	if err != nil {
		return nil, err
	}
	p := stored.find(act.call.Approval.Call)
	if p == nil {
		return nil, module.Deny(pci.RejectFateViolation, reasonApprovalUnknown)
	}

	// More rules may ask now than when the person signed, for example because a limit has been reached since.
	authorized, err := r.authorized(p, agent, append(act.call.AskingNames(), p.Rules...))
	switch {
	case err != nil:
		return nil, err
	case p.Spent != 0:
		return nil, module.Deny(pci.RejectFateViolation, reasonApprovalSpent)
	case p.ended(eval.at) || !authorized:
		return nil, module.Deny(pci.RejectFateViolation, reasonApprovalExpired)
	case !p.covers(eval, &asked):
		return nil, module.Deny(pci.RejectFateViolation, reasonApprovalDiffers)
	}
	return p, nil
}

// ended reports whether an approval has expired, by the leader's clock or by log time. Log time never goes back, so an
// operator cannot prolong an approval by setting the clock back.
func (p *approval) ended(at module.Time) bool {
	return !p.standing() && (p.UntilMillis <= at.Clock || p.UntilMillis+p.AheadMillis <= at.Log)
}

// Approval is a person's approval of one call of an agent.
type Approval struct {
	Call        [32]byte
	AgentID     string
	Approver    string          // agent_id of the signer
	Rule        string          // of a standing approval, which has no effects and does not expire
	Effects     []effect.Effect // nil if the entry that granted it is pruned
	UntilMillis int64           // when it expires, by the leader's clock
	Once        bool            // valid for one transition
	Granted     int64           // index of the entry that granted it
	Spent       int64           // index of the entry that used it up or ended it; 0 if none did
}

// Approvals lists the approvals of an agent's calls, oldest first, with those that are spent or have expired.
// It leaves out those whose signer could no longer grant them.
func (v *View) Approvals(agentID string) ([]Approval, error) {
	agent, found, err := registry.LoadAgent(v.snap, agentID)
	if err != nil || !found {
		return nil, err
	}

	stored, err := v.approvalReader().withoutVoid(&agent)
	if err != nil {
		return nil, err
	}
	list := make([]Approval, 0, len(stored.List))
	for i := range stored.List {
		p := &stored.List[i]
		shown := Approval{
			Call: p.Call, AgentID: agentID, Approver: p.Approver, UntilMillis: p.UntilMillis,
			Once: p.Once, Granted: p.Granted, Spent: p.Spent,
		}
		if p.standing() {
			shown.Rule = p.Rules[0]
		}

		e, err := v.proofEntry(p.Granted)
		if err == nil {
			shown.Effects = effect.ReadUnion(pci.ReadObject(e.Envelope.Payload.Data))
		} else if !errors.Is(err, merkle.ErrPruned) {
			return nil, fmt.Errorf("approval %x of agent %q: %w", p.Call, agentID, err)
		}
		list = append(list, shown)
	}
	return list, nil
}
