package fsm

import (
	"crypto/sha256"
	"fmt"
	"slices"

	"github.com/bizra/bizra/fsm/action"
	"github.com/bizra/bizra/fsm/constitution"
	"github.com/bizra/bizra/fsm/effect"
	"github.com/bizra/bizra/fsm/federation"
	"github.com/bizra/bizra/fsm/outcome"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/pci"
)

// Limits of approvals.
const (
	// ApprovalMillisMax is the longest duration of an approval, by the leader's clock: 30 days.
	ApprovalMillisMax = 30 * 24 * 3_600_000
	// ApprovalsMax is the number of approvals that the state has for one agent. Another one replaces the oldest that is
	// spent or has expired, or else the oldest. Standing approvals in force do not count, and are never replaced.
	ApprovalsMax = 32
	// StandingApprovalsMax is the number of standing approvals that can be in force for one agent.
	StandingApprovalsMax = 64
)

// approvalGrant is payload.data of approval.grant. That of approval.end has only the agent and the call.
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
	UntilMillis int64    // when it expires, by the leader's clock
	AheadMillis int64    // how far log time was ahead of that clock when the approval was granted
	Once        bool     // valid for one transition
	Approver    string   // agent_id of the signer
	ApproverKey [32]byte // of the signer, because an id can be registered again with another key
	Granted     int64    // index of the entry that granted it
	Spent       int64    // index of the entry that used it up or ended it; 0 if none did
}

// approvals has the approvals of one agent, oldest first. They are deleted when the agent is revoked.
type approvals struct {
	_    struct{} `cbor:",toarray"`
	List []approval
}

func (a *parsedAction) readApprovedCall(o *pci.Object) {
	a.grant.agent = agentID(o)
	a.grant.approval.Call = readCallID(o, "call", o.Text("call", 64))
}

func (a *parsedAction) readGrant(o *pci.Object) {
	a.readApprovedCall(o)
	if o.Has("rule") {
		a.grant.rule = o.Text("rule", constitution.NameBytesMax)
		return
	}

	p := &a.grant.approval
	if !o.Has("effects") {
		o.Fault("data.effects is missing: an approval names the effects of the call")
	}

	p.Effects = digestOfEffects(effect.ReadList(o))
	p.UntilMillis = o.Int("until")
	p.Once = o.Bool("once")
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

// covers reports whether an approval is for some work, about which these rules ask.
func (p *approval) covers(w *work, asking []*effect.Rule) bool {
	if !p.standing() {
		return p.Effects == digestOfEffects(w.effects)
	}

	// Exactly the approved rule must ask. Otherwise any step could claim the consent of the person who approved it.
	return len(asking) == 1 && constitution.RuleDigest(asking[0]) == p.Effects
}

// checkApprover checks that the sender may decide about the agent's calls.
func (m *Machine) checkApprover(eval *evaluation) error {
	var agent Agent
	found, err := load(m.enc, m.scratch, stateKeyOf(stateAgent, eval.act.grant.agent), &agent)
	if err != nil {
		return err
	}
	if !found {
		return refuse(pci.RejectInvariantFailed, reasonAgentUnknown)
	}
	return eval.sender.checkApproverOf(&agent)
}

// checkApproverOf denies a sender that may not decide about an agent's calls. Operators may decide about every call,
// and approvers about those of the same owner.
func (s *sender) checkApproverOf(agent *Agent) error {
	switch {
	case agent.RevokedMillis != 0:
		return refuse(pci.RejectInvariantFailed, reasonAgentRevoked)
	case s.operator:
	case !s.agent.Approver:
		return refuse(pci.RejectRoleViolation, reasonNoApprover)
	case s.agent.ID == agent.ID:
		return refuse(pci.RejectRoleViolation, reasonApprovesItself)
	case s.agent.Owner != agent.Owner:
		return refuse(pci.RejectRoleViolation, reasonApprovesOther)
	}
	return nil
}

// approvalReader reads approvals for the state machine and for its views, so that both count the same ones.
type approvalReader struct {
	enc    encoding
	state  store.Getter
	region *federation.Region
	rules  []effect.Rule
}

func (m *Machine) approvalReader() approvalReader {
	return approvalReader{enc: m.enc, state: m.scratch, region: m.region, rules: m.policy.rules}
}

// approvalReader must not be called before genesis.
func (v *View) approvalReader() approvalReader {
	doc := v.doc.doc
	region, _ := doc.Region(v.region) // the machine adopts no document without its region
	return approvalReader{enc: v.enc, state: v.snap, region: region, rules: v.doc.rules}
}

// authorized reports whether the key that signed an approval could grant it now. If not, the approval is void.
func (r approvalReader) authorized(p *approval, agentID string) (bool, error) {
	if p.Approver == outcome.OperatorID(p.ApproverKey) {
		return r.region.IsOperator(p.ApproverKey), nil
	}

	var signer sender
	if _, err := load(r.enc, r.state, stateKeyOf(stateAgent, p.Approver), &signer.agent); err != nil {
		return false, err
	}

	// An approval ends with a revoked or orphaned approver. It has an end of its own, so no clock matters here.
	if signer.agent.PublicKey != p.ApproverKey || !signer.agent.ActiveAt(endedMillis) {
		return false, nil
	}

	var agent Agent
	if _, err := load(r.enc, r.state, stateKeyOf(stateAgent, agentID), &agent); err != nil {
		return false, err
	}
	return signer.checkApproverOf(&agent) == nil, nil
}

// all returns the approvals that the state has for an agent.
func (r approvalReader) all(agentID string) (*approvals, error) {
	stored := &approvals{}
	_, err := load(r.enc, r.state, stateKeyOf(stateApproval, agentID), stored)
	return stored, err
}

// withoutVoid returns the approvals of an agent whose signers could still grant them.
func (r approvalReader) withoutVoid(agentID string) (*approvals, error) {
	stored, err := r.all(agentID)
	if err != nil {
		return nil, err
	}

	kept := &approvals{}
	for _, p := range stored.List {
		authorized, err := r.authorized(&p, agentID)
		if err != nil {
			return nil, err
		}
		if authorized {
			kept.List = append(kept.List, p)
		}
	}
	return kept, nil
}

// grantApproval records a person's approval.
func (m *Machine) grantApproval(eval *evaluation) error {
	if err := m.checkApprover(eval); err != nil {
		return err
	}
	request := &eval.act.grant
	granted := request.approval
	if request.rule != "" {
		// A standing approval names a rule, and does not expire.
		rules := m.policy.rules
		i := slices.IndexFunc(
			rules, func(r effect.Rule) bool { return r.Name == request.rule && r.Decision == effect.Ask })
		if i < 0 {
			return refuse(pci.RejectInvariantFailed, reasonApprovalRule)
		}
		granted.Effects = constitution.RuleDigest(&rules[i])
	} else if granted.UntilMillis <= eval.at.clock || granted.UntilMillis > eval.at.clock+ApprovalMillisMax {
		return refuse(pci.RejectInvariantFailed, reasonApprovalUntil)
	}

	granted.AheadMillis = eval.at.log - eval.at.clock
	granted.Approver = eval.env.Sender.AgentID
	granted.Granted = m.log.Size()
	granted.ApproverKey = eval.env.Sender.PublicKey

	// Void approvals go, so that those of a stolen key do not keep the list full.
	stored, err := m.approvalReader().withoutVoid(request.agent)
	if err != nil {
		return err
	}
	if changed := stored.add(granted, eval.at); !changed {
		return nil
	}
	if stored.standing() > StandingApprovalsMax {
		return refuse(pci.RejectInvariantFailed, reasonApprovalsFull)
	}
	return save(m.enc, m.scratch, stateKeyOf(stateApproval, request.agent), stored)
}

// endApproval ends the approval of a call, if it has one. The agent itself may do that, because it gains nothing by it.
// The approval stays in the list, so that a repetition of its grant does not renew it.
func (m *Machine) endApproval(eval *evaluation) error {
	request := &eval.act.grant
	if !eval.sender.isAgent() || eval.sender.agent.ID != request.agent {
		if err := m.checkApprover(eval); err != nil {
			return err
		}
	}

	key := stateKeyOf(stateApproval, request.agent)
	var stored approvals
	if _, err := load(m.enc, m.scratch, key, &stored); err != nil {
		return err
	}

	i := slices.IndexFunc(stored.List, func(o approval) bool { return o.Call == request.approval.Call && o.Spent == 0 })
	if i < 0 {
		return nil
	}

	stored.List[i].Spent = m.log.Size()
	return save(m.enc, m.scratch, key, &stored)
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

// add adds an approval, and reports whether it changed the list. If the list has the same approval already, a client
// has signed it again because it got no answer. The old one stays, so that one that is spent cannot be used again.
// A standing approval has no time that tells two grants apart, so a new grant renews one that was ended.
func (as *approvals) add(p approval, at moment) bool {
	i := slices.IndexFunc(as.List, func(o approval) bool { return o.Call == p.Call })
	if i >= 0 {
		old := &as.List[i]
		sameTerms := old.Effects == p.Effects && old.UntilMillis == p.UntilMillis && old.Once == p.Once
		renews := old.standing() && old.Spent != 0
		if sameTerms && old.ApproverKey == p.ApproverKey && !renews {
			return false
		}
	} else if len(as.List)-as.standing() >= ApprovalsMax {
		// The list is full. Drop the oldest approval that is of no use, or else the oldest that is not standing.
		i = slices.IndexFunc(as.List, func(o approval) bool { return o.Spent != 0 || o.ended(at) })
		if i < 0 {
			i = slices.IndexFunc(as.List, func(o approval) bool { return !o.standing() })
		}
	}

	if i >= 0 {
		as.List = slices.Delete(as.List, i, i+1)
	}

	as.List = append(as.List, p)
	return true
}

// spendApproval uses the approval that a transition or a memory names, and notes it in the ruling. It denies the proof
// if the approval cannot be used.
func (m *Machine) spendApproval(eval *evaluation) error {
	agentID := eval.sender.agent.ID
	reader := m.approvalReader()
	stored, err := reader.all(agentID)
	if err != nil {
		return err
	}
	used, err := reader.usable(stored, agentID, &eval.act.work, eval.at)
	if err != nil {
		return err
	}

	// A standing approval does not cover a memory, because nobody has read its text.
	isMemory := eval.act.name == action.MemoryStore
	if isMemory && used.standing() {
		return refuse(pci.RejectFateViolation, reasonApprovalDiffers)
	}

	kind := outcome.ApprovalSigned
	if used.standing() {
		kind = outcome.ApprovalStanding
	}
	eval.out.Ruling = eval.act.work.approved(eval.out.Ruling, kind, used.Approver)

	if !used.Once && !isMemory {
		return nil
	}
	used.Spent = m.log.Size()
	return save(m.enc, m.scratch, stateKeyOf(stateApproval, agentID), stored)
}

// ended reports whether an approval has expired, by the leader's clock or by log time. Log time never goes back, so an
// operator cannot prolong an approval by setting the clock back.
func (p *approval) ended(at moment) bool {
	return !p.standing() && (p.UntilMillis <= at.clock || p.UntilMillis+p.AheadMillis <= at.log)
}

// usable finds the approval that some work names among those of its agent. The error is a [*pci.Reject] if the work
// cannot use it.
func (r approvalReader) usable(stored *approvals, agentID string, w *work, at moment) (*approval, error) {
	i := slices.IndexFunc(stored.List, func(o approval) bool { return o.Call == w.approval.call })
	if i < 0 {
		return nil, refuse(pci.RejectFateViolation, reasonApprovalUnknown)
	}

	p := &stored.List[i]
	authorized, err := r.authorized(p, agentID)
	switch {
	case err != nil:
		return nil, err
	case p.Spent != 0:
		return nil, refuse(pci.RejectFateViolation, reasonApprovalSpent)
	case p.ended(at) || !authorized:
		return nil, refuse(pci.RejectFateViolation, reasonApprovalExpired)
	case !p.covers(w, w.asking):
		return nil, refuse(pci.RejectFateViolation, reasonApprovalDiffers)
	}
	return p, nil
}

// Approval is a person's approval of one call of an agent.
type Approval struct {
	Call        [32]byte
	AgentID     string
	Approver    string // agent_id of the signer
	Rule        string // of a standing approval, which has no effects and does not expire
	Effects     []effect.Effect
	UntilMillis int64 // when it expires, by the leader's clock
	Once        bool  // valid for one transition
	Granted     int64 // index of the entry that granted it
	Spent       int64 // index of the entry that used it up or ended it; 0 if none did
}

// Approvals lists the approvals of an agent's calls, oldest first, with those that are spent or have expired.
// It leaves out those whose signer could no longer grant them.
func (v *View) Approvals(agentID string) ([]Approval, error) {
	if v.doc == nil {
		return nil, nil
	}

	stored, err := v.approvalReader().withoutVoid(agentID)
	if err != nil {
		return nil, err
	}
	list := make([]Approval, 0, len(stored.List))
	for i := range stored.List {
		p := &stored.List[i]
		e, err := v.Entry(p.Granted)
		if err == nil && e.Envelope == nil {
			err = fmt.Errorf("%w: entry %d holds no proof", ErrDiverged, p.Granted)
		}
		if err != nil {
			return nil, fmt.Errorf("approval %x of agent %q: %w", p.Call, agentID, err)
		}

		o := pci.ReadObject(e.Envelope.Payload.Data)
		list = append(list, Approval{
			Call: p.Call, AgentID: agentID, Approver: p.Approver,
			Effects: effect.ReadList(o), UntilMillis: p.UntilMillis,
			Rule: o.OptionalText("rule", constitution.NameBytesMax), Once: p.Once, Granted: p.Granted, Spent: p.Spent,
		})
	}
	return list, nil
}
