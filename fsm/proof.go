package fsm

import (
	"errors"
	"fmt"

	"github.com/bizra/bizra/fsm/accounting"
	"github.com/bizra/bizra/fsm/approvals"
	"github.com/bizra/bizra/fsm/children"
	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/fsm/registry"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/outcome"
)

// evaluation holds the state of one proof while it passes through [Machine.applyProof].
type evaluation struct {
	env            *pci.Envelope
	analysis       *outcome.Analysis // the leader's analysis of the call's input; may be nil
	act            *parsedAction     // reused for all proofs, to save allocations
	sender         sender
	now            module.Time
	isCertainlyNew bool                  // neither the proof nor its nonce is in the ledger
	newRequest     *approvals.NewRequest // set if the proof requests an approval
	out            outcome.Proof         // the outcome for the proof's entry

	// These describe the session that the proof references; see [Machine.checkTip].
	session     *sessionRecord // nil if there is none
	latestIndex int64          // index of the session's latest entry
	parentIndex int64          // index of the entry that created the tip that the proof extends
	parentState string         // state of that tip
	change      *sessionChange // nil unless the proof changes the session

	// These are set only if the sender is an agent.
	agentState     accounting.AgentState
	justRegistered bool                 // this proof has registered the agent, whatever its outcome
	forbidden      bool                 // a rule without a limit denies the call
	madeFalseClaim bool                 // the call contradicts its input, or falsely claims a prompt approval
	quotaStatus    *outcome.AgentStatus // set if the quota denied the proof
}

// applyProof runs one proof through the state machine, and returns its receipt. analysis may be nil. A denial is
// reported in the receipt. An error means that this replica must stop. The steps are:
//
//  1. Return the original receipt if the proof is a duplicate.
//  2. [Machine.admitProof] runs the gates (checks) whose denials create no ledger entry.
//  3. [Machine.decideOutcome] runs the other gates, and executes the action or records its denial.
//  4. Append the entry, charge it to the sender's quota, and expire old history.
func (m *Machine) applyProof(env *pci.Envelope, analysis *outcome.Analysis, res *Result) (Receipt, error) {
	receipt := Receipt{
		Digest:     env.Digest(),
		EnvelopeID: env.EnvelopeID,
		Region:     m.cfg.Region,
		Action:     action.Clip(env.Payload.Action),
		AgentID:    env.Sender.AgentID,
	}
	if m.doc == nil {
		receipt.Code = pci.RejectInternalError
		receipt.Reason = "the region has not been bootstrapped yet"
		return receipt, nil
	}

	// Trimming the cache invalidates every loaded agent state, so it can only happen between proofs.
	if err := m.accounts.Trim(m.txn); err != nil {
		return receipt, err
	}

	eval := &m.current
	*eval = evaluation{env: env, analysis: analysis, act: eval.act, now: m.head.nextTime(m.leaderClock)}

	// A retry of a proof that is in the ledger gets the receipt of the first attempt. The nonces in memory usually rule
	// that out without a lookup.
	eval.isCertainlyNew = m.isCertainlyNew(env, eval.now)
	if !eval.isCertainlyNew {
		e, err := m.findEntryByDigest(receipt.Digest)
		if err == nil {
			first := receiptOf(e, m.policy)
			first.Repeated = true
			return first, nil
		}
		if !errors.Is(err, ErrNotFound) {
			return receipt, err
		}
	}

	err := m.admitProof(eval)
	if err == nil {
		// If an accounting period of the compute market has ended, it gets its own entry, which must precede the
		// proof's.
		err = m.settleMarketIfDue()
	}
	if rej, ok := errors.AsType[*pci.Reject](err); ok {
		receipt.Code = rej.Code
		receipt.Reason = rej.Detail
		receipt.Agent = eval.quotaStatus

		// The step does not extend one of its session's latest steps, so name the session.
		if receipt.MissedTip() {
			receipt.Session = eval.act.step.Session
		}
		return receipt, nil
	}
	if err != nil {
		return receipt, err
	}

	rateLimited, err := m.decideOutcome(eval, res)
	if denial, ok := errors.AsType[module.UnrecordedError](err); ok {
		receipt.Code = denial.Reject.Code
		receipt.Reason = denial.Reject.Detail
		return receipt, nil
	}
	if err != nil {
		return receipt, err
	}
	if rateLimited {
		receipt.Code = pci.RejectRateLimited
		receipt.Reason = "too many rejected proofs from this agent in the current minute"
		if eval.sender.IsAgent() {
			// Tell the sender when the minute ends. The leader rejects further proofs from this agent until then.
			nextMinute := (eval.now.LogMillis/module.MinuteMillis + 1) * module.MinuteMillis
			receipt.Agent = eval.agentState.Status(eval.now)
			receipt.Agent.Until = outcome.Time(eval.now.ClockAt(nextMinute))
		}
		return receipt, nil
	}

	entry := m.nextEntry(entry.KindProof, eval.now.LogMillis, entry.Outcome{Proof: eval.out})
	entry.Envelope = env
	entry.Analysis = analysis
	receipt, err = m.appendEntry(&entry, eval.change)
	if err != nil {
		return receipt, err
	}
	if err := m.chargeQuota(eval); err != nil {
		return receipt, err
	}
	return receipt, m.advanceHorizon(&entry)
}

// admitProof runs all checks whose denials create no ledger entry: those of [Machine.validateProof], the sender's
// quota, and the check of the effects that the leader found in a tool call's input. A denial is a [*pci.Reject].
func (m *Machine) admitProof(eval *evaluation) error {
	if err := m.validateProof(eval); err != nil {
		return err
	}
	if err := m.checkQuota(eval); err != nil {
		return err
	}
	return m.checkAnalysis(eval)
}

// decideOutcome executes a proof that has passed [Machine.admitProof], and fills in eval.out, the outcome for its
// ledger entry. It keeps the action's changes if the proof is accepted. If it is denied, it discards them and counts
// the denial against the sender.
//
// The proof gets no entry if the error is a [module.UnrecordedError], or if rateLimited is true, which means that the
// sender has reached its limit of denials for this minute.
func (m *Machine) decideOutcome(eval *evaluation, res *Result) (rateLimited bool, err error) {
	eval.out.Session = eval.act.step.Session
	eval.out.From = eval.parentState
	eval.out.Targets = eval.act.call.Rating()

	accessBefore := m.head.Access
	err = m.authorizeAndExecute(eval)
	if err != nil {
		m.head.Access = accessBefore // m.head is in memory, so resetting the transaction does not undo this
	}

	rej, denied := errors.AsType[*pci.Reject](err)
	_, getsNoEntry := errors.AsType[module.UnrecordedError](err)
	child := eval.sender.child

	switch {
	case getsNoEntry:
		m.actionTxn.Reset()
		return false, err
	case denied && child != nil && child.Unlisted:
		// The sender claims to be a region of a child federation, but with a key that anyone could have made. An entry
		// would let them use up the child's limited share of this ledger.
		m.actionTxn.Reset()
		return false, module.UnrecordedError{Reject: rej}
	case denied && eval.sender.Grant != nil:
		// The sender is an invitation, or a key that one has admitted. These have no quota, so recorded denials would
		// let them fill the ledger.
		m.actionTxn.Reset()
		return false, module.UnrecordedError{Reject: rej}
	case denied:
		m.actionTxn.Reset()
		setDenial(&eval.out, rej)
		eval.change = nil

		// Limit the sender's recorded denials per minute. A child federation is limited by its share instead. Only
		// entries count toward that share, so every proof that was verified must get one.
		if child == nil {
			// Honest agents get these denials too, so they have a separate limit.
			benign := rej.Code == pci.RejectStateMismatch || isRuleOrApprovalReason(rej.Detail)
			rateLimited, err = accounting.CountDenial(m.exec(), eval.env.Sender.PublicKey, benign)

			// A proof that changes the state must get an entry even above the limit, or replicas that replay the ledger
			// would diverge.
			rateLimited = rateLimited && !eval.justRegistered && !eval.needsPenalty()
			if rateLimited || err != nil {
				return rateLimited, err
			}
		}
	case err != nil:
		return false, err
	default:
		// The proof is accepted, so keep its changes.
		m.actionTxn.Merge()
		if err := m.activateDocument(eval.now.LogMillis); err != nil {
			return false, err
		}
		m.reportVoterChanges(eval.act, res)
	}

	m.setVerdict(eval)
	if err := errors.Join(m.recordRequest(eval), m.recordSerial(eval)); err != nil {
		return false, err
	}
	return false, m.recordConduct(eval)
}

// setDenial records a denial in out, the outcome for a proof's ledger entry. It clears the fields that describe changes
// that were rolled back, such as the session's new state.
func setDenial(out *outcome.Proof, rej *pci.Reject) {
	out.Code = rej.Code
	out.Reason = rej.Detail
	out.Head = ""
	out.State = ""
	out.Record = ""
	out.NTU = nil

	// Ends is the entry of an earlier call that this proof concludes. A denied proof does so only if its approval
	// request replaces that call's.
	if rej.Detail != outcome.ReasonApprovalNeeded {
		out.Ends = 0
	}

	// Ruling is the rule that matched. If another check denied the step, the approval that satisfied that rule was not
	// used up.
	if rej.Code != pci.RejectFateViolation {
		out.Ruling = nil
	}
	if rej.Code != pci.RejectBudgetExceeded {
		out.Budget = nil
	}
}

// reportVoterChanges records in res whether an accepted action changed the region's voters, or requested a leadership
// transfer.
func (m *Machine) reportVoterChanges(act *parsedAction, res *Result) {
	if act.name == action.RegionRecover {
		res.VotersChanged = true
	}
	if act.name != action.RegionVoter {
		return
	}
	if act.registry.VoterOp() == action.VoterTransfer {
		key := act.registry.VoterKey()
		res.Transfer = &key
		return
	}

	res.VotersChanged = true
}

// sender is the signer of a proof.
type sender struct {
	registry.Sender
	child *children.Sender // set if the agent is a region of a child federation
}

// validateProof checks the proof's schema, sender, parent step, timestamp and nonce, in that order. Its denials create
// no ledger entry. It fills eval with the parsed action, the sender, the session and the agent's state.
func (m *Machine) validateProof(eval *evaluation) (err error) {
	env := eval.env
	if err := m.version.checkActionSupported(env.Payload.Action); err != nil {
		return err
	}
	if err := eval.act.read(env, m.cfg.Region, m.region.Market != nil); err != nil {
		return err
	}

	// An earlier release fails to read such a layer, so the denial must come as early, and create no entry either.
	if rules := eval.act.rules; rules != nil && rules.Layer.Version2 && !m.version.AcceptsVersion2 {
		return pci.Rejectf(pci.RejectSchema, "data.layer: %s", module.Version2Inactive)
	}
	if err := checkMemoryProofSize(env); err != nil {
		return err
	}

	// Anyone can replay an access.* proof that was signed for another ledger, so it must be denied without an entry.
	if err := eval.act.registry.CheckLedger(m.doc, m.cfg.Region); err != nil {
		return err
	}

	// After a disaster recovery, only operators may submit. This precedes the sender lookup, because the recovery may
	// have lost the sender's registration too.
	if err := m.checkOperatorsOnly(eval); err != nil {
		return err
	}

	eval.sender, err = m.findSender(eval)
	if err != nil {
		// The default denial advises registering an agent, which would be misleading in these two cases.
		if m.region.IsRecoveryKey(env.Sender.PublicKey) {
			return pci.Rejectf(pci.RejectRoleViolation,
				"the recovery key of region %q can only change its federation document and voters, "+
					"and add or remove child federations", m.cfg.Region)
		}
		if _, denied := errors.AsType[*pci.Reject](err); denied && eval.act.allowedSenders == action.Operators {
			return pci.Rejectf(pci.RejectRoleViolation,
				"this key does not belong to an operator of region %s: use a key listed by `bizra federation show`",
				m.cfg.Region)
		}
		return err
	}

	if err := eval.sender.CheckID(env); err != nil {
		return err
	}

	// An approver's key signs only decisions about calls. If other actions were denied with an entry, that key alone
	// could write to the ledger.
	if eval.sender.Agent.Approver {
		if err := registry.CheckApproverAction(env); err != nil {
			return err
		}
	}
	if err := m.checkTip(eval); err != nil {
		return err
	}

	// The timestamp is compared with the leader's clock, not with the ledger's monotonic log time, which stays ahead
	// after wrong clocks are corrected (docs/design/reasons.md#log-time-and-the-clock).
	if err := env.CheckTime(eval.now.ClockMillis, m.thresholds); err != nil {
		return err
	}
	if err := m.checkTimestampFloor(env); err != nil {
		return err
	}
	if err := m.checkReplay(eval); err != nil {
		return err
	}
	if !eval.sender.IsAgent() {
		return nil
	}

	eval.agentState, err = m.accounts.Load(m.exec(), &eval.sender.Agent)
	return err
}

// findSender resolves the proof's signer to an invitation or a key that one has admitted (a holder), a region of a
// child federation, an operator or an agent. It denies an unknown or revoked signer. It does not verify the signature.
func (m *Machine) findSender(eval *evaluation) (sender, error) {
	env := eval.env
	act := eval.act
	key := eval.env.Sender.PublicKey
	if act.allowedSenders == action.Invitations || act.allowedSenders == action.Holders {
		holder, err := registry.FindGrant(m.exec(), env, act.allowedSenders)
		return sender{Sender: holder}, err
	}

	// A child federation submits under reserved agent IDs. Such an ID takes this path for any action, so that it cannot
	// act as an ordinary agent.
	if act.allowedSenders == action.Children || entry.IsChildAgent(env.Sender.AgentID) {
		child, err := children.FindSender(m.exec(), m.registry, env, &act.child)
		if err != nil {
			return sender{}, err
		}
		return sender{Sender: registry.Sender{Agent: child.Agent}, child: child}, nil
	}

	// The region's recovery key, which is for emergencies, acts as an operator, but only for actions that change the
	// region itself, such as its voters.
	byRecoveryKey := act.changesRegion() && m.region.IsRecoveryKey(key)
	if byRecoveryKey || m.isLeadersLimitKey(env) || m.region.IsOperator(key) {
		return sender{Sender: registry.Sender{Operator: true}}, nil
	}

	agent, err := m.registry.FindAgent(m.exec(), env)
	return sender{Sender: agent}, err
}

// authorizeAndExecute checks the proof's self-reported scores, policy hash and role, and then runs the action's
// handler, which writes to m.actionTxn. The caller merges or discards those writes.
//
// A [*pci.Reject] from it gets a ledger entry, so its reason must be a fixed token, like those in reasons.go.
func (m *Machine) authorizeAndExecute(eval *evaluation) error {
	if err := m.checkClaims(eval); err != nil {
		return err
	}

	env := eval.env
	act := eval.act
	from := &eval.sender
	operatorsMaySend := act.allowedSenders == action.Operators || act.allowedSenders == action.AgentsAndOperators
	switch {
	case act.allowedSenders == action.Operators && !from.Operator:
		return &pci.Reject{Code: pci.RejectRoleViolation, Detail: reasonOperatorsOnly}
	case from.Operator && !operatorsMaySend:
		return &pci.Reject{Code: pci.RejectRoleViolation, Detail: reasonAgentsOnly}
	case from.IsAgent() && from.Agent.Type != env.Sender.AgentType:
		return &pci.Reject{Code: pci.RejectRoleViolation, Detail: reasonAgentType}
	}

	if act.needsOperatorQuorum() {
		if err := registry.CheckOperators(m.exec(), env, act.cosigners); err != nil {
			return err
		}
	}

	// The sender is unknown, and the region lets agents register themselves with their first proof.
	if from.SelfRegistering {
		if err := m.selfRegister(eval); err != nil {
			return err
		}
	}

	if err := handlerOf(act.name).apply(m, eval); err != nil {
		return err
	}
	return m.chargePermanentRecords(eval)
}

// selfRegister registers the proof's unknown sender in a region with open registration. If the proof is then denied,
// the registration is rolled back, unless the proof is a tool call.
func (m *Machine) selfRegister(eval *evaluation) error {
	if err := m.registry.SelfRegister(m.exec(), &eval.sender.Sender); err != nil || !eval.act.isCall() {
		return err
	}
	if err := m.chargePermanentRecords(eval); err != nil {
		return err
	}

	// Merge now, so that a tool call registers its agent even if it is denied. Otherwise the agent could not request
	// approval, and its violations would cost no reputation.
	m.actionTxn.Merge()
	eval.sender.SelfRegistering = false
	eval.justRegistered = true
	return nil
}

// checkClaims checks what an envelope claims about itself. Its self-reported quality scores, Ihsan and SNR, must reach
// the policy's minimums, and its policy hash must be that of the active policy.
func (m *Machine) checkClaims(eval *evaluation) error {
	defer m.leaveLayer(m.enterLayer(LayerClaims))

	// The region's recovery key, which is for emergencies, is exempt from the scores. Otherwise an operator could lock
	// it out by raising their minimum.
	if err := eval.env.CheckScores(m.thresholds); err != nil && !m.region.IsRecoveryKey(eval.env.Sender.PublicKey) {
		reason := reasonIhsan
		if pci.CodeOf(err) == pci.RejectSNRBelowMin {
			reason = reasonSNR
		}
		return &pci.Reject{Code: pci.CodeOf(err), Detail: reason}
	}

	if err := eval.env.CheckPolicy(m.thresholds); err != nil {
		return &pci.Reject{Code: pci.CodeOf(err), Detail: reasonPolicy}
	}
	return nil
}

// nextEntry returns an entry for the next index of the ledger.
func (m *Machine) nextEntry(kind string, logTime int64, out entry.Outcome) entry.Entry {
	return entry.Entry{Kind: kind, Region: m.cfg.Region, Index: m.log.Size(), TimeMillis: logTime, Outcome: out}
}

// appendSystemEntry appends an entry without a proof, such as the genesis entry or a market settlement.
func (m *Machine) appendSystemEntry(kind string, logTime int64, out entry.Outcome) error {
	entry := m.nextEntry(kind, logTime, out)
	_, err := m.appendEntry(&entry, nil)
	return err
}

// appendEntry appends an entry to the ledger. It also writes the entry's [row], a fixed-size summary for lookups, and
// its session change, which may be nil. It advances log time, the ledger's monotonic clock, and remembers the proof's
// nonce against replays. The receipt is empty if the entry has no proof.
func (m *Machine) appendEntry(entry *entry.Entry, change *sessionChange) (Receipt, error) {
	defer m.leaveLayer(m.enterLayer(LayerLedger))

	// Log time is ahead of the leader's clock after that clock was set back. A replay needs both.
	entry.AheadMillis = entry.TimeMillis - m.leaderClock

	// No replica could replay past an entry that [entry.Parse] rejects, so check it before it is appended. The ledger
	// checks the size, with the same limit.
	var err error
	if m.lastEntryBytes, err = entry.AppendChecked(m.lastEntryBytes[:0]); err != nil {
		return Receipt{}, fmt.Errorf("append entry %d: %w", entry.Index, err)
	}
	if _, err := m.log.Append(m.txn.Txn, m.lastEntryBytes); err != nil {
		return Receipt{}, fmt.Errorf("append entry %d: %w", entry.Index, err)
	}

	// The ledger can be pruned, so the state keeps its own copy.
	if isPermanent(entry) {
		m.txn.Set(permanentEntryKey(entry.Index), m.lastEntryBytes)
	}

	r := rowOf(entry)
	m.writeSessionChange(change, entry.Index, &r)
	m.rowBuf = r.appendTo(m.rowBuf[:0])
	m.txn.Set(kv.Numbered(keyRow, entry.Index), m.rowBuf)
	m.recentRows = append(m.recentRows, r)

	previousMillis := m.head.TimeMillis
	m.head.TimeMillis = entry.TimeMillis
	m.head.AheadMillis = entry.AheadMillis
	if entry.Envelope == nil {
		return Receipt{}, nil
	}

	m.nonces.add(r.nonce, entry.Index, entry.TimeMillis, previousMillis, m.constitution.Thresholds.NonceWindowMillis)
	return receiptOf(entry, m.policy), nil
}
