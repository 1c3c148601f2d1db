package fsm

import (
	"slices"

	"github.com/bizra/bizra/fsm/approvals"
	"github.com/bizra/bizra/fsm/attestation"
	"github.com/bizra/bizra/fsm/registry"
	"github.com/bizra/bizra/fsm/toolcall"
	"github.com/bizra/bizra/governance/budget"
	"github.com/bizra/bizra/governance/market"
	"github.com/bizra/bizra/governance/session"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/memory"
	"github.com/bizra/bizra/protocol/pattern"
)

// enumBytesMax limits the length of a payload.data field whose value is one of a few keywords.
const enumBytesMax = 1024

// parsedAction is the parsed payload.data of a proof. Only the fields for the action in name are set.
type parsedAction struct {
	reader pci.ObjectReader // reused for each proof, to save allocations

	name           string
	allowedSenders action.Senders
	step           session.Step
	call           toolcall.Call // of session.transition; memory.store has only effects and an approval
	registry       registry.Action
	tier           *budget.Tier // nil if the step specifies none
	hasRegion      bool         // the transition includes data.region
	resetAgentID   string       // of agent.reset
	rules          *entry.RegionRules
	confirmation   attestation.Confirmation
	approval       approvals.Action
	document       entry.DocumentAction
	cosigners      *federation.Cosigners // signatures of additional operators; may be nil
	erasure        entry.Erasure
	limitKey       entry.LimitKey
	memory         memory.Store
	forgetID       string // the memory ID of memory.forget
	child          entry.ChildAction
	elevated       pattern.Pattern
	trade          market.Action // nil for other actions

	generation string // of region.reopen
}

// changesRegion reports whether the action changes the federation document, or the region's voters, rules or children.
// The region's recovery key may sign only such actions.
func (a *parsedAction) changesRegion() bool {
	return action.ChangesRegion(a.name, a.registry.VoterOp())
}

// needsOperatorQuorum reports whether one operator's signature is not enough for the action: as many must sign it as
// the region's operators_needed setting says.
func (a *parsedAction) needsOperatorQuorum() bool {
	return action.NeedsOperatorQuorum(a.name, a.registry.VoterOp())
}

// handler holds the functions that parse and execute one kind of action.
type handler struct {
	// read parses payload.data without looking at the state. It reports errors with [pci.Object.Failf].
	read func(*parsedAction, *pci.Object)
	// apply writes the action's changes to actionTxn, after [Machine.authorizeAndExecute] has checked its sender.
	apply func(*Machine, *evaluation) error
}

// handlerOf returns the handler of an action, or the zero handler if the action is unknown.
func handlerOf(name string) handler {
	switch name {
	case action.SessionOpen:
		return handler{(*parsedAction).readOpen, (*Machine).applySessionStep}
	case action.SessionTransition, action.SessionBranch, action.SessionMerge, action.SessionRollback:
		return handler{(*parsedAction).readStep, (*Machine).applySessionStep}
	case action.PatternElevate:
		return handler{(*parsedAction).readPattern, (*Machine).elevatePattern}
	case action.PatternReport:
		return handler{(*parsedAction).readInjectionReport, (*Machine).reportInjection}
	case action.MemoryStore:
		return handler{(*parsedAction).readMemory, (*Machine).storeMemory}
	case action.MemoryForget:
		return handler{(*parsedAction).readForget, (*Machine).forgetMemory}
	case action.ApprovalGrant:
		return handler{(*parsedAction).readApproval, (*Machine).grantApproval}
	case action.ApprovalEnd:
		return handler{(*parsedAction).readApproval, (*Machine).endApproval}
	case action.MarketIssue, action.MarketReassess, action.MarketBuy, action.MarketRelease, action.MarketPay:
		return handler{(*parsedAction).readTrade, (*Machine).applyTrade}
	case action.AgentRegister, action.AgentRevoke, action.AgentTeams, action.RegionVoter,
		action.AccessInvite, action.AccessJoin, action.AccessGrant, action.AccessRevoke,
		action.AccessRenew, action.AccessRelease, action.AccessRegister:
		return handler{(*parsedAction).readRegistry, (*Machine).applyRegistry}
	case action.AgentReset:
		return handler{(*parsedAction).readReset, (*Machine).resetBreaker}
	case action.RegionRules:
		return handler{(*parsedAction).readRegionRules, (*Machine).replaceRegionRules}
	case action.AttachmentErase:
		return handler{(*parsedAction).readErase, (*Machine).eraseAttachments}
	case action.RegionLimitKey:
		return handler{(*parsedAction).readLimitKey, (*Machine).replaceLimitKey}
	case action.RegionConfirm:
		return handler{(*parsedAction).readConfirm, (*Machine).confirmCheckpoint}
	case action.RegionRecover:
		return handler{(*parsedAction).readDocumentAction, (*Machine).recoverRegion}
	case action.RegionReopen:
		return handler{(*parsedAction).readReopen, (*Machine).reopenRegion}
	case action.FederationAdopt:
		return handler{(*parsedAction).readDocumentAction, (*Machine).adoptDocument}
	case action.FederationApprove:
		return handler{(*parsedAction).readDocumentAction, (*Machine).approveDocument}
	case action.ChildRegister:
		return handler{(*parsedAction).readChild, (*Machine).registerChild}
	case action.ChildRemove:
		return handler{(*parsedAction).readChild, (*Machine).removeChild}
	case action.ChildAnchor:
		return handler{(*parsedAction).readChild, (*Machine).anchorChild}
	case action.ChildAdopt:
		return handler{(*parsedAction).readChild, (*Machine).adoptChildDocument}
	case action.ChildReport:
		return handler{(*parsedAction).readChild, (*Machine).recordChildPatterns}
	default:
		return handler{}
	}
}

// read parses and validates the envelope's payload.data into a, without reading the state. The envelope's own fields
// were validated when it was decoded. region is this region's name, and hasMarket says whether it has a compute market.
func (a *parsedAction) read(env *pci.Envelope, region string, hasMarket bool) error {
	info := action.Of(env.Payload.Action)
	*a = parsedAction{reader: a.reader, name: env.Payload.Action, allowedSenders: info.Senders}

	// An action that package action does not list counts as unknown even if it has a handler, because nothing defines
	// who may send it.
	readData := handlerOf(info.Name).read
	if readData == nil {
		return pci.Rejectf(pci.RejectSchema, "unknown payload.action %q; for a tool call, use %s",
			action.Clip(a.name), action.SessionTransition)
	}
	if !hasMarket && action.MarketFamily.Has(a.name) {
		return pci.Rejectf(pci.RejectSchema, "payload.action %s: %s", a.name, noMarketMessage(region))
	}

	data := a.reader.Read(env.Payload.Data)
	readData(a, data)
	if a.needsOperatorQuorum() {
		a.cosigners = federation.ReadCosigners(data)
	}
	a.step.Agent = env.Sender.AgentID

	// An action that does not build on a session step must name this region, and leave state_hash empty.
	if !info.BuildsOnHead {
		entry.CheckStandalone(data, env, region)
		return data.Done()
	}

	// data.region is optional here. [Machine.checkTip] requires it if the transition opens its session.
	a.hasRegion = a.name == action.SessionTransition && data.Has("region")
	if a.hasRegion {
		entry.CheckRegion(data, region)
	}
	if err := data.Done(); err != nil {
		return err
	}
	if a.call.Needs.Quantity > 0 && !hasMarket {
		return pci.Rejectf(pci.RejectSchema, "data.resource requests %v: %s",
			a.call.Needs.Kind, noMarketMessage(region))
	}

	// state_hash is the digest of the step that this one extends. An empty one leaves the zero hash, which matches no
	// step.
	if head, err := session.ParseHash(env.Payload.StateHash); err == nil {
		a.step.StateHash = head
	}
	return nil
}

func (a *parsedAction) readReset(data *pci.Object) { a.resetAgentID = registry.ReadSubject(data) }

func (a *parsedAction) readRegistry(data *pci.Object) { a.registry.Read(a.name, data) }

func (m *Machine) applyRegistry(eval *evaluation) error {
	return m.registry.Apply(m.exec(), eval.env, &eval.sender.Sender, &eval.act.registry)
}

func (a *parsedAction) readApproval(data *pci.Object) { a.approval.Read(a.name, data) }

func (m *Machine) grantApproval(eval *evaluation) error {
	return approvals.Grant(m.exec(), eval.env, &eval.sender.Sender, &eval.act.approval, &eval.out.Details)
}

func (m *Machine) endApproval(eval *evaluation) error {
	return approvals.End(m.exec(), eval.env, &eval.sender.Sender, &eval.act.approval, &eval.out.Details)
}

// applySessionStep is the handler of all session.* actions. It completes the step with the entry's log time and the
// proof's digest, by which later steps reference it, and applies it.
func (m *Machine) applySessionStep(eval *evaluation) error {
	eval.act.step.TimeMillis = eval.now.LogMillis
	eval.act.step.Digest = eval.env.Digest()
	return m.openOrExtendSession(eval)
}

// readOpen parses payload.data of session.open, which creates a session's first step. The optional data.agents lists
// other agents that may add steps. Errors are recorded in data.
func (a *parsedAction) readOpen(data *pci.Object) {
	a.step.Type = session.Genesis
	a.step.Session = entry.ReadSessionID(data)
	a.step.Reason = entry.ReadReason(data)
	a.tier = readTier(data)
	if !data.Has("agents") {
		return
	}

	agents := data.Texts("agents", session.AgentsMax, entry.AgentIDBytesMax)
	size := 0
	for _, id := range agents {
		size += len(id)
		if err := entry.CheckAgentID(id); err != nil {
			data.Failf("data.agents: %v", err)
		}
	}

	slices.Sort(agents)
	if len(slices.Compact(slices.Clone(agents))) != len(agents) {
		data.Failf("data.agents contains a duplicate agent")
	}
	if size > session.AgentsBytesMax {
		data.Failf("the IDs in data.agents total %d bytes, which exceeds the limit of %d", size, session.AgentsBytesMax)
	}
	a.step.Agents = agents
}

// readStep parses payload.data of a step that extends a session: a transition, branch, merge or rollback. A session's
// steps form a DAG, whose tips are the steps that it can continue from. Errors are recorded in data.
func (a *parsedAction) readStep(data *pci.Object) {
	a.step.Session = entry.ReadSessionID(data)
	switch a.name {
	case action.SessionTransition:
		a.readTransition(data)
	case action.SessionBranch:
		a.step.Type = session.Branch
		if data.Text("name", session.NameBytesMax) == "" {
			data.Failf("data.name is required for a branch")
		}
		a.step.Reason = entry.ReadReason(data)
	case action.SessionMerge:
		a.step.Type = session.Merge
		a.step.Heads = readHashes(data, "heads", session.TipsMax)
		if len(a.step.Heads) < 2 {
			data.Failf("data.heads must list at least two distinct tips")
		}
		a.step.Reason = entry.ReadReason(data)
	case action.SessionRollback:
		a.step.Type = session.Rollback
		ancestor, err := session.ParseHash(data.Text("ancestor", 64))
		if err != nil {
			data.Failf("data.ancestor: %v", err)
		}
		a.step.Ancestor = ancestor
		a.step.Reason = entry.ReadReason(data)
		if a.step.Reason == "" {
			data.Failf("data.reason is required for a rollback")
		}
	}
}

// readHashes parses the field name as a list of at most countMax distinct hashes of session steps. Errors are recorded
// in data.
func readHashes(data *pci.Object, name string, countMax int) []session.Hash {
	var hashes []session.Hash
	for _, text := range data.Texts(name, countMax, 64) {
		h, err := session.ParseHash(text)
		if err != nil {
			data.Failf("data.%s: %v", name, err)
		}
		if slices.Contains(hashes, h) {
			data.Failf("data.%s lists %s twice", name, text)
		}
		hashes = append(hashes, h)
	}

	return hashes
}

// readTargetState parses data.to, the session state that a transition moves to. The default is computing, which makes
// the transition a tool call. Errors are recorded in data.
func readTargetState(data *pci.Object) session.State {
	if !data.Has("to") {
		return session.Computing
	}

	to, ok := session.ParseState(data.Text("to", enumBytesMax))
	if !ok || to == session.Init {
		data.Failf("data.to must be active, computing, validated, committed, suspended, resumed, failed, " +
			"recovered or terminated")
	}
	return to
}

// readPreviousResult parses data.previous, in which a transition reports the result of the session's running tool call.
// With that result, the session must be able to move from computing to the target state to. Errors are recorded in
// data.
func readPreviousResult(data *pci.Object, to session.State) session.Result {
	if !data.Has("previous") {
		return session.NotReported
	}

	previous := session.Result(data.Text("previous", enumBytesMax))
	if previous != session.ResultDone && previous != session.ResultFailed {
		data.Failf("data.previous must be done or failed; omit it if the result is unknown")
	} else if _, ok := session.Computing.PathTo(to, previous); !ok {
		data.Failf("data.previous is %s, which contradicts data.to %v: correct one of them", previous, to)
	}
	return previous
}

// readTransition parses the fields that are specific to session.transition, including the tool call. Errors are
// recorded in data.
func (a *parsedAction) readTransition(data *pci.Object) {
	a.step.To = readTargetState(data)
	a.step.Previous = readPreviousResult(data, a.step.To)
	a.step.Type = session.Standard
	switch typ := data.OptionalText("type", 16); typ {
	case "", "standard":
	case "recovery":
		a.step.Type = session.Recovery
	default:
		data.Failf("invalid data.type %q: must be standard or recovery", typ)
	}

	a.step.Reason = entry.ReadReason(data)
	a.tier = readTier(data)
	a.call.Read(data)

	if a.isCall() && a.call.Tool == "" {
		data.Failf(`data.tool is required: a tool call has the form {"session": …, "tool": …, "input": …}, ` +
			"and any other step requires data.to")
	}
}
