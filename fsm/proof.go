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
	env      *pci.Envelope
	analysis *outcome.Analysis // by the leader; may be nil
	act      *parsedAction     // reused for all proofs, to save allocations
	sender   sender
	at       module.Time
	unseen   bool                  // neither the proof nor its nonce is in the ledger, see [Machine.unseen]
	asks     *approvals.NewRequest // set if the proof makes a request
	out      outcome.Proof

	// These describe the session that the proof names; see [Machine.checkTip].
	session *sessionRecord // nil if there is none
	newest  int64          // index of the entry that changed it last
	parent  int64          // index of the entry that made the tip which the proof names
	from    string         // state of that tip
	change  *change        // what the proof changes; nil if nothing

	// These are set only if the sender is an agent.
	standing   accounting.AgentState
	registered bool                 // this proof has registered the agent, whatever its outcome
	forbidden  bool                 // a rule without a limit denies the call
	lies       bool                 // the call contradicts its input, or claims a false click
	limited    *outcome.AgentStatus // set if the quota denied the proof
}

// proof evaluates one proof. analysis may be nil. A denial is a receipt. An error means that this replica must stop.
func (m *Machine) proof(env *pci.Envelope, analysis *outcome.Analysis, res *Result) (Receipt, error) {
	rec := Receipt{
		Digest:     env.Digest(),
		EnvelopeID: env.EnvelopeID,
		Region:     m.cfg.Region,
		Action:     action.Clip(env.Payload.Action),
		AgentID:    env.Sender.AgentID,
	}
	if m.doc == nil {
		rec.Code = pci.RejectInternalError
		rec.Reason = "the region has not been bootstrapped yet"
		return rec, nil
	}

	if err := m.accounts.Trim(m.txn); err != nil {
		return rec, err
	}

	eval := &m.current
	*eval = evaluation{env: env, analysis: analysis, act: eval.act, at: m.head.at(m.clock)}

	// A retry of a proof that is in the ledger gets the receipt of the first attempt.
	eval.unseen = m.unseen(env, eval.at)
	if !eval.unseen {
		e, err := m.entryOf(rec.Digest)
		if err == nil {
			first := receiptOf(e, m.policy)
			first.Repeated = true
			return first, nil
		}
		if !errors.Is(err, ErrNotFound) {
			return rec, err
		}
	}

	err := m.admitAndCatchUp(eval)
	if rej, ok := errors.AsType[*pci.Reject](err); ok {
		rec.Code = rej.Code
		rec.Reason = rej.Detail
		rec.Agent = eval.limited
		if rec.MissedTip() {
			rec.Session = eval.act.step.Session
		}
		return rec, nil
	}
	if err != nil {
		return rec, err
	}

	limited, err := m.decide(eval, res)
	if denial, ok := errors.AsType[module.UnrecordedError](err); ok {
		rec.Code = denial.Reject.Code
		rec.Reason = denial.Reject.Detail
		return rec, nil
	}
	if err != nil {
		return rec, err
	}
	if limited {
		rec.Code = pci.RejectRateLimited
		rec.Reason = "too many rejected proofs from this agent in the current minute"
		if eval.sender.IsAgent() {
			// The leader denies further proofs of this agent until that time.
			nextMinute := (eval.at.Log/module.MinuteMillis + 1) * module.MinuteMillis
			rec.Agent = eval.standing.Status(eval.at)
			rec.Agent.Until = outcome.Time(eval.at.ClockAt(nextMinute))
		}
		return rec, nil
	}

	entry := m.nextEntry(entry.KindProof, eval.at.Log, entry.Outcome{Proof: eval.out})
	entry.Envelope = env
	entry.Analysis = analysis
	rec, err = m.append(&entry, eval.change)
	if err != nil {
		return rec, err
	}
	if err := m.countUsage(eval); err != nil {
		return rec, err
	}
	return rec, m.age(&entry)
}

// admitAndCatchUp runs all gates whose denials make no entry. Then it settles the market, if that is due.
func (m *Machine) admitAndCatchUp(eval *evaluation) error {
	if err := m.admit(eval); err != nil {
		return err
	}
	if err := m.checkQuota(eval); err != nil {
		return err
	}
	if err := m.checkAnalysis(eval); err != nil {
		return err
	}
	return m.settleDue()
}

// decide judges a proof and applies its changes, or its denial, to the state. limited is true if the sender has
// reached its limit of denials in this minute. Such a proof gets no entry.
func (m *Machine) decide(eval *evaluation, res *Result) (limited bool, err error) {
	eval.out.Session = eval.act.step.Session
	eval.out.From = eval.from
	eval.out.Targets = eval.act.call.Rating()

	accessBefore := m.head.Access
	err = m.evaluate(eval)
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
		setRefusal(&eval.out, rej)
		eval.change = nil

		// A child is limited by its share instead. Only entries count against that, so each verified proof gets one.
		if child == nil {
			benign := rej.Code == pci.RejectStateMismatch || fromRules(rej.Detail)
			limited, err = accounting.CountDenial(m.exec(), eval.env.Sender.PublicKey, benign)

			// A proof that changes the state must have an entry, or mirrors would diverge.
			limited = limited && !eval.registered && !eval.needsPenalty()
			if limited || err != nil {
				return limited, err
			}
		}
	case err != nil:
		return false, err
	default:
		m.scratch.Merge()
		if err := m.activateDocument(eval.at.Log); err != nil {
			return false, err
		}
		m.reportVoters(eval.act, res)
	}

	m.setVerdict(eval)
	if err := errors.Join(m.recordRequest(eval), m.countSerial(eval)); err != nil {
		return false, err
	}
	return false, m.recordConduct(eval)
}

// setRefusal sets the denial in an outcome and removes what did not take effect.
func setRefusal(o *outcome.Proof, rej *pci.Reject) {
	o.Code = rej.Code
	o.Reason = rej.Detail
	o.Head = ""
	o.State = ""
	o.Record = ""
	o.NTU = nil
	if rej.Detail != outcome.ReasonApprovalNeeded {
		o.Ends = 0 // of all denials, only a new request ends anything: the request that it replaces
	}
	if rej.Code != pci.RejectFateViolation {
		o.Ruling = nil // the approval that let the step pass the rules was not spent
	}
	if rej.Code != pci.RejectBudgetExceeded {
		o.Budget = nil
	}
}

// reportVoters adds to the result what an accepted action changed about the region's voters.
func (m *Machine) reportVoters(act *parsedAction, res *Result) {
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

// admit runs the gates whose denials make no entry: the form of the data, the sender, the tip, TIMESTAMP and REPLAY.
func (m *Machine) admit(eval *evaluation) (err error) {
	env := eval.env
	if err := m.version.check(env.Payload.Action); err != nil {
		return err
	}
	if err := eval.act.read(env, m.cfg.Region, m.region.Market != nil); err != nil {
		return err
	}
	if err := checkKeptSize(env); err != nil {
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
		if _, refused := errors.AsType[*pci.Reject](err); refused && eval.act.senders == action.Operators {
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
	if err := env.CheckTime(eval.at.Clock, m.limits); err != nil {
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

	eval.standing, err = m.accounts.Load(m.exec(), &eval.sender.Agent)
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

	recovers := act.changesRegion() && m.region.IsRecoveryKey(key)
	if recovers || m.region.IsOperator(key) {
		return sender{Sender: registry.Sender{Operator: true}}, nil
	}

	agent, err := m.registry.FindAgent(m.exec(), env)
	return sender{Sender: agent}, err
}

// evaluate runs the gates whose denials make an entry. Then it applies the action to scratch. Its denials have a reason
// from reasons.go.
func (m *Machine) evaluate(eval *evaluation) error {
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
		if err := registry.CheckOperators(m.exec(), env, act.cosigned); err != nil {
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
	return m.countLasting(eval)
}

// selfRegister registers an unknown agent in an open region. Usually a denial undoes that.
func (m *Machine) selfRegister(eval *evaluation) error {
	if err := m.registry.SelfRegister(m.exec(), &eval.sender.Sender); err != nil || !eval.act.isCall() {
		return err
	}
	if err := m.countLasting(eval); err != nil {
		return err
	}

	// A tool call registers its agent even if it is denied, as session.open would have. Otherwise the agent could not
	// ask for approval, and its violations would be free.
	m.scratch.Merge()
	eval.sender.SelfRegistering = false
	eval.registered = true
	return nil
}

// checkClaims runs the gates IHSAN, SNR and POLICY.
func (m *Machine) checkClaims(eval *evaluation) error {
	defer m.leave(m.enter(LayerClaims))

	// The recovery key needs no scores. Otherwise an operator could lock it out by raising their minimum.
	if err := eval.env.CheckScores(m.limits); err != nil && !m.region.IsRecoveryKey(eval.env.Sender.PublicKey) {
		reason := reasonIhsan
		if pci.CodeOf(err) == pci.RejectSNRBelowMin {
			reason = reasonSNR
		}
		return &pci.Reject{Code: pci.CodeOf(err), Detail: reason}
	}

	if err := eval.env.CheckPolicy(m.limits); err != nil {
		return &pci.Reject{Code: pci.CodeOf(err), Detail: reasonPolicy}
	}
	return nil
}

// nextEntry returns an entry for the next index of the ledger.
func (m *Machine) nextEntry(kind string, logTime int64, out entry.Outcome) entry.Entry {
	return entry.Entry{Kind: kind, Region: m.cfg.Region, Index: m.log.Size(), TimeMillis: logTime, Outcome: out}
}

// appendOwn appends an entry that the region writes itself, without a proof.
func (m *Machine) appendOwn(kind string, logTime int64, out entry.Outcome) error {
	entry := m.nextEntry(kind, logTime, out)
	_, err := m.append(&entry, nil)
	return err
}

// append appends an entry to the ledger, with its row and its change of a session. It also advances log time.
func (m *Machine) append(entry *entry.Entry, c *change) (Receipt, error) {
	defer m.leave(m.enter(LayerLedger))

	entry.AheadMillis = entry.TimeMillis - m.clock

	// No mirror could get past an entry that [entry.Parse] refuses. The ledger checks the size, with the same limit.
	var err error
	if m.written, err = entry.AppendChecked(m.written[:0]); err != nil {
		return Receipt{}, fmt.Errorf("append entry %d: %w", entry.Index, err)
	}
	if _, err := m.log.Append(m.txn.Txn, m.written); err != nil {
		return Receipt{}, fmt.Errorf("append entry %d: %w", entry.Index, err)
	}
	if isLasting(entry) {
		m.txn.Set(keptKey(entry.Index), m.written)
	}

	r := rowOf(entry)
	m.writeChange(c, entry.Index, &r)
	m.row = r.appendTo(m.row[:0])
	m.txn.Set(kv.Numbered(keyRow, entry.Index), m.row)
	m.recent = append(m.recent, r)

	before := m.head.TimeMillis
	m.head.TimeMillis = entry.TimeMillis
	m.head.AheadMillis = entry.AheadMillis
	if entry.Envelope == nil {
		return Receipt{}, nil
	}

	m.nonces.add(r.nonce, entry.Index, entry.TimeMillis, before, m.constitution.Thresholds.NonceWindowMillis)
	return receiptOf(entry, m.policy), nil
}
