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

// evaluation is the evaluation of one proof.
type evaluation struct {
	env            *pci.Envelope
	analysis       *outcome.Analysis // by the leader; may be nil
	act            *parsedAction     // reused for all proofs, to save allocations
	sender         sender
	now            module.Time
	isCertainlyNew bool                  // neither the proof nor its nonce is in the ledger
	newRequest     *approvals.NewRequest // set if the proof makes a request
	out            outcome.Proof

	// These describe the session that the proof names; see [Machine.checkTip].
	session     *sessionRecord // nil if there is none
	latestIndex int64          // index of the entry that changed it last
	parentIndex int64          // index of the entry that made the tip which the proof names
	parentState string         // state of that tip
	change      *sessionChange // what the proof changes; nil if nothing

	// These are set only if the sender is an agent.
	agentState     accounting.AgentState
	justRegistered bool                 // this proof has registered the agent, whatever its outcome
	forbidden      bool                 // a rule without a limit denies the call
	madeFalseClaim bool                 // the call contradicts its input, or claims a false click
	quotaStatus    *outcome.AgentStatus // set if the quota denied the proof
}

// applyProof evaluates one proof. analysis may be nil. A denial is a receipt. An error means that this replica must
// stop.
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

	if err := m.accounts.Trim(m.txn); err != nil {
		return receipt, err
	}

	eval := &m.current
	*eval = evaluation{env: env, analysis: analysis, act: eval.act, now: m.head.nextTime(m.leaderClock)}

	// A retry of a proof that is in the ledger gets the receipt of the first attempt.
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
	if rej, ok := errors.AsType[*pci.Reject](err); ok {
		receipt.Code = rej.Code
		receipt.Reason = rej.Detail
		receipt.Agent = eval.quotaStatus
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
			// The leader denies further proofs of this agent until that time.
			nextMinute := (eval.now.Log/module.MinuteMillis + 1) * module.MinuteMillis
			receipt.Agent = eval.agentState.Status(eval.now)
			receipt.Agent.Until = outcome.Time(eval.now.ClockAt(nextMinute))
		}
		return receipt, nil
	}

	entry := m.nextEntry(entry.KindProof, eval.now.Log, entry.Outcome{Proof: eval.out})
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

// admitProof runs all gates whose denials make no entry. Then it settles the market, if that is due.
func (m *Machine) admitProof(eval *evaluation) error {
	if err := m.validateProof(eval); err != nil {
		return err
	}
	if err := m.checkQuota(eval); err != nil {
		return err
	}
	if err := m.checkAnalysis(eval); err != nil {
		return err
	}
	return m.settleMarketIfDue()
}

// decideOutcome judges a proof and applies its changes, or its denial, to the state. limited is true if the sender has
// reached its limit of denials in this minute. Such a proof gets no entry.
func (m *Machine) decideOutcome(eval *evaluation, res *Result) (rateLimited bool, err error) {
	eval.out.Session = eval.act.step.Session
	eval.out.From = eval.parentState
	eval.out.Targets = eval.act.call.Rating()

	accessBefore := m.head.Access
	err = m.authorizeAndExecute(eval)
	if err != nil {
		m.head.Access = accessBefore // the head is not part of scratch
	}

	rej, denied := errors.AsType[*pci.Reject](err)
	_, getsNoEntry := errors.AsType[module.UnrecordedError](err)
	child := eval.sender.child

	switch {
	case getsNoEntry:
		m.scratch.Reset()
		return false, err
	case denied && child != nil && child.Unlisted:
		// Anybody can send a proof with an unlisted key, and a stranger must not use up the child's share.
		m.scratch.Reset()
		return false, module.UnrecordedError{Reject: rej}
	case denied && eval.sender.Grant != nil:
		m.scratch.Reset()
		return false, module.UnrecordedError{Reject: rej}
	case denied:
		m.scratch.Reset()
		setDenial(&eval.out, rej)
		eval.change = nil

		// A child is limited by its share instead. Only entries count against that, so each verified proof gets one.
		if child == nil {
			benign := rej.Code == pci.RejectStateMismatch || isRuleOrApprovalReason(rej.Detail)
			rateLimited, err = accounting.CountDenial(m.exec(), eval.env.Sender.PublicKey, benign)

			// A proof that changes the state must have an entry, or mirrors would diverge.
			rateLimited = rateLimited && !eval.justRegistered && !eval.needsPenalty()
			if rateLimited || err != nil {
				return rateLimited, err
			}
		}
	case err != nil:
		return false, err
	default:
		m.scratch.Merge()
		if err := m.activateDocument(eval.now.Log); err != nil {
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

// setDenial sets the denial in an outcome and removes what did not take effect.
func setDenial(out *outcome.Proof, rej *pci.Reject) {
	out.Code = rej.Code
	out.Reason = rej.Detail
	out.Head = ""
	out.State = ""
	out.Record = ""
	out.NTU = nil
	if rej.Detail != outcome.ReasonApprovalNeeded {
		out.Ends = 0 // of all denials, only a new request ends anything: the request that it replaces
	}
	if rej.Code != pci.RejectFateViolation {
		out.Ruling = nil // the approval that let the step pass the rules was not spent
	}
	if rej.Code != pci.RejectBudgetExceeded {
		out.Budget = nil
	}
}

// reportVoterChanges adds to the result what an accepted action changed about the region's voters.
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
	child *children.Sender // set if the agent is a region of a child
}

// validateProof runs the gates whose denials make no entry: the form of the data, the sender, the tip, TIMESTAMP and
// REPLAY.
func (m *Machine) validateProof(eval *evaluation) (err error) {
	env := eval.env
	if err := m.version.checkActionSupported(env.Payload.Action); err != nil {
		return err
	}
	if err := eval.act.read(env, m.cfg.Region, m.region.Market != nil); err != nil {
		return err
	}
	if err := checkMemoryProofSize(env); err != nil {
		return err
	}
	if err := eval.act.registry.CheckLedger(m.doc, m.cfg.Region); err != nil {
		return err
	}

	// This comes before the sender is known, because the recovery may have lost its registration too.
	if err := m.checkOperatorsOnly(eval); err != nil {
		return err
	}

	eval.sender, err = m.findSender(eval)
	if err != nil {
		// In these two cases, the advice to register an agent would mislead.
		if m.region.IsRecoveryKey(env.Sender.PublicKey) {
			return pci.Rejectf(pci.RejectRoleViolation,
				"the recovery key of region %q can only change its federation document and voters, "+
					"and add or remove child federations", m.cfg.Region)
		}
		if _, denied := errors.AsType[*pci.Reject](err); denied && eval.act.senders == action.Operators {
			return pci.Rejectf(pci.RejectRoleViolation,
				"this key does not belong to an operator of region %s: use a key listed by `bizra federation show`",
				m.cfg.Region)
		}
		return err
	}

	if err := eval.sender.CheckID(env); err != nil {
		return err
	}
	if eval.sender.Agent.Approver {
		if err := registry.CheckDecision(env); err != nil {
			return err
		}
	}
	if err := m.checkTip(eval); err != nil {
		return err
	}
	if err := env.CheckTime(eval.now.Clock, m.thresholds); err != nil {
		return err
	}
	if err := m.checkFloor(env); err != nil {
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

// findSender returns who signed a proof, or denies an unknown or revoked signer.
func (m *Machine) findSender(eval *evaluation) (sender, error) {
	env := eval.env
	act := eval.act
	key := eval.env.Sender.PublicKey
	if act.senders == action.Invitations || act.senders == action.Holders {
		holder, err := registry.FindGrant(m.exec(), env, act.senders)
		return sender{Sender: holder}, err
	}
	if act.senders == action.Children || entry.IsChildAgent(env.Sender.AgentID) {
		child, err := children.FindSender(m.exec(), m.registry, env, &act.child)
		if err != nil {
			return sender{}, err
		}
		return sender{Sender: registry.Sender{Agent: child.Agent}, child: child}, nil
	}

	byRecoveryKey := act.changesRegion() && m.region.IsRecoveryKey(key)
	if byRecoveryKey || m.region.IsOperator(key) {
		return sender{Sender: registry.Sender{Operator: true}}, nil
	}

	agent, err := m.registry.FindAgent(m.exec(), env)
	return sender{Sender: agent}, err
}

// authorizeAndExecute runs the gates whose denials make an entry. Then it applies the action to scratch. Its denials
// have a reason from reasons.go.
func (m *Machine) authorizeAndExecute(eval *evaluation) error {
	if err := m.checkClaims(eval); err != nil {
		return err
	}

	env := eval.env
	act := eval.act
	from := &eval.sender
	operatorsMaySend := act.senders == action.Operators || act.senders == action.AgentsAndOperators
	switch {
	case act.senders == action.Operators && !from.Operator:
		return &pci.Reject{Code: pci.RejectRoleViolation, Detail: reasonOperatorsOnly}
	case from.Operator && !operatorsMaySend:
		return &pci.Reject{Code: pci.RejectRoleViolation, Detail: reasonAgentsOnly}
	case from.IsAgent() && from.Agent.Type != env.Sender.AgentType:
		return &pci.Reject{Code: pci.RejectRoleViolation, Detail: reasonAgentType}
	}

	if act.needsOperators() {
		if err := registry.CheckOperators(m.exec(), env, act.cosigners); err != nil {
			return err
		}
	}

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

// selfRegister registers an unknown agent in an open region. Usually a denial undoes that.
func (m *Machine) selfRegister(eval *evaluation) error {
	if err := m.registry.SelfRegister(m.exec(), &eval.sender.Sender); err != nil || !eval.act.isCall() {
		return err
	}
	if err := m.chargePermanentRecords(eval); err != nil {
		return err
	}

	// A tool call registers its agent even if it is denied, as session.open would have. Otherwise the agent could not
	// ask for approval, and its violations would be free.
	m.scratch.Merge()
	eval.sender.SelfRegistering = false
	eval.justRegistered = true
	return nil
}

// checkClaims runs the gates IHSAN, SNR and POLICY.
func (m *Machine) checkClaims(eval *evaluation) error {
	defer m.leaveLayer(m.enterLayer(LayerClaims))

	// The recovery key needs no scores. Otherwise an operator could lock it out by raising their minimum.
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

// appendSystemEntry appends an entry that the region writes itself, without a proof.
func (m *Machine) appendSystemEntry(kind string, logTime int64, out entry.Outcome) error {
	entry := m.nextEntry(kind, logTime, out)
	_, err := m.appendEntry(&entry, nil)
	return err
}

// appendEntry appends an entry to the ledger, with its row and its change of a session. It also advances log time.
func (m *Machine) appendEntry(entry *entry.Entry, change *sessionChange) (Receipt, error) {
	defer m.leaveLayer(m.enterLayer(LayerLedger))

	entry.AheadMillis = entry.TimeMillis - m.leaderClock

	// No mirror could get past an entry that [entry.Parse] refuses. The ledger checks the size, with the same limit.
	var err error
	if m.lastEntryBytes, err = entry.AppendChecked(m.lastEntryBytes[:0]); err != nil {
		return Receipt{}, fmt.Errorf("append entry %d: %w", entry.Index, err)
	}
	if _, err := m.log.Append(m.txn.Txn, m.lastEntryBytes); err != nil {
		return Receipt{}, fmt.Errorf("append entry %d: %w", entry.Index, err)
	}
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
