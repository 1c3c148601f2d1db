package fsm

import (
	"errors"
	"fmt"
	"strings"

	"github.com/bizra/bizra/fsm/action"
	"github.com/bizra/bizra/fsm/ntu"
	"github.com/bizra/bizra/fsm/outcome"
	"github.com/bizra/bizra/fsm/session"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/pci"
)

const minuteMillis = 60_000

// evaluation is the evaluation of one proof.
type evaluation struct {
	env     *pci.Envelope
	act     *parsedAction // reused for all proofs, to save allocations
	sender  sender
	at      moment
	unseen  bool                 // neither the proof nor its nonce is in the ledger, see [Machine.unseen]
	session *sessionRecord       // that the proof names; nil if there is none, see [Machine.checkTip]
	newest  int64                // index of the entry that changed that session last
	parent  int64                // index of the entry that made the tip which the proof names
	ntu     *ntu.State           // of the session after a transition
	change  *change              // what the proof changes in a session; nil if nothing
	conduct *conduct             // of the agent; nil for other senders
	limited *outcome.AgentStatus // of the agent, if its breaker or its quota refused the proof
	out     outcome.Proof
}

// proof evaluates one proof. A refusal is a receipt. An error means that this replica must stop.
func (m *Machine) proof(env *pci.Envelope, res *Result) (Receipt, error) {
	rec := Receipt{
		Digest:     env.Digest(),
		EnvelopeID: env.EnvelopeID,
		Region:     m.cfg.Region,
		Action:     clip(env.Payload.Action),
		AgentID:    env.Sender.AgentID,
	}
	if m.doc == nil {
		rec.Code = pci.RejectInternalError
		rec.Reason = "the region is not founded yet"
		return rec, nil
	}

	if err := m.boundAgentCache(); err != nil {
		return rec, err
	}

	j := &m.current
	*j = evaluation{env: env, act: j.act, at: m.head.at(m.clock)}
	j.unseen = m.unseen(env, j.at)
	if !j.unseen {
		e, err := m.entryOf(rec.Digest)
		if err == nil {
			first := e.receipt(m.constitution)
			first.Repeated = true
			return first, nil
		}
		if !errors.Is(err, ErrNotFound) {
			return rec, err
		}
	}

	err := m.admit(j)
	if err == nil {
		err = m.runBreaker(j, res)
	}
	if err == nil {
		err = m.settleDue(j.at.log)
	}
	if rej, ok := errors.AsType[*pci.Reject](err); ok {
		rec.Code = rej.Code
		rec.Reason = rej.Detail
		rec.Agent = j.limited
		if rec.MissedTip() {
			rec.Session = j.act.step.Session
		}
		return rec, nil
	}

	if err != nil {
		return rec, err
	}

	limited, err := m.decide(j, res)
	if bare, ok := errors.AsType[unrecorded](err); ok {
		rec.Code = bare.reject.Code
		rec.Reason = bare.reject.Detail
		return rec, nil
	}

	if err != nil {
		return rec, err
	}
	if limited {
		rec.Code = pci.RejectRateLimited
		rec.Reason = "too many refused proofs of this agent in this minute"
		if j.conduct != nil { // the leader refuses further proofs until then
			rec.Agent = j.conduct.status(j.at.log, m.constitution)
			rec.Agent.Until = outcome.Time(j.at.clockAt((j.at.log/minuteMillis + 1) * minuteMillis))
		}
		return rec, nil
	}

	rec, err = m.append(&Entry{Kind: EntryProof, Region: m.cfg.Region, Index: m.log.Size(), TimeMillis: j.at.log, Envelope: env, Outcome: Outcome{Proof: j.out}}, j.change)
	if err != nil {
		return rec, err
	}
	return rec, m.countUsage(j)
}

// decide judges a proof and applies its changes, or its refusal, to the state. limited is true if the sender has
// reached its limit of refusals in this minute. Such a proof gets no entry.
func (m *Machine) decide(j *evaluation, res *Result) (limited bool, err error) {
	j.out = outcome.Proof{Details: outcome.Details{Session: j.act.step.Session}}
	err = m.judge(j)
	rej, refused := errors.AsType[*pci.Reject](err)
	switch _, bare := errors.AsType[unrecorded](err); {
	case bare:
		m.scratch.Reset()
		return false, err
	case refused && j.sender.child != nil && j.sender.child.unlisted: // a stranger must not use up the child's share
		m.scratch.Reset()
		return false, unrecorded{rej}
	case refused:
		m.scratch.Reset()
		setRefusal(&j.out, rej)
		j.change = nil
		if j.sender.child != nil {
			break // only a proof with an entry counts against its share, so each one that was verified gets one
		}
		if limited, err := m.countRefusal(j.env.Sender.PublicKey, rej, j.at.log); limited || err != nil {
			return limited, err
		}
	case err != nil:
		return false, err
	default:
		m.scratch.Merge()
		if err := m.putInForce(j.at.log); err != nil {
			return false, err
		}
		m.reportVoters(j.act, res)
	}

	if err := m.countSerial(j); err != nil {
		return false, err
	}
	return false, m.recordConduct(j)
}

// setRefusal sets the refusal in an outcome and removes what did not take effect.
func setRefusal(o *outcome.Proof, rej *pci.Reject) {
	o.Code = rej.Code
	o.Reason = rej.Detail
	o.Head = ""
	o.State = ""
	o.Record = ""
	o.NTU = nil
	if !fromRules(rej.Detail) {
		o.Ruling = nil // the approval that let the step pass the rules was not spent
	}
	if o.Budget != nil && o.Budget.Over == nil {
		o.Budget = nil
	}
}

// onRecord reports whether the state has a record of the sender's conduct. It has none of operators and tokens, nor of
// an unknown agent whose first proof was refused.
func (j *evaluation) onRecord() bool {
	return j.sender.isAgent() && (!j.sender.newcomer || j.out.Code == pci.Success)
}

// recordConduct adds the outcome to the agent's conduct, and the agent's new standing to the outcome.
func (m *Machine) recordConduct(j *evaluation) error {
	if !j.onRecord() {
		return nil
	}
	defer m.leave(m.enter(LayerConduct))

	c := j.conduct
	measured, value := j.measured()
	if j.out.Code == pci.Success && j.act.step.To == session.Failed {
		c.Failed++
	}
	if err := c.count(j.at.log, j.out.Code, measured, value); err != nil {
		return err
	}

	j.out.Agent = c.status(j.at.log, m.constitution)
	if j.out.Reason == reasonSNRMeasured {
		j.out.Agent.EnoughFrom = outcome.Time(c.claimAllowedMillis(j.at.log, j.env.Metadata.SNRScore, m.constitution.Thresholds.MeasuredSNRMargin))
	}

	m.conductMoved(j.sender.agent.ID)
	return nil
}

// measured reports whether a proof counts toward the agent's measured SNR, and with which value. An accepted
// transition counts as 1, unless it leads to failed. A refusal because a score is below its minimum counts as 0. Other
// refusals can happen to an honest agent, so they do not count. Other accepted actions do not count either, because an
// agent could improve its record with them for free.
func (j *evaluation) measured() (measured bool, value float64) {
	switch j.out.Code {
	case pci.Success:
		return j.act.name == action.SessionTransition && j.act.step.To != session.Failed, 1
	case pci.RejectIhsanBelowMin, pci.RejectSNRBelowMin, pci.RejectFateViolation:
		return j.out.Reason == reasonIhsan || j.out.Reason == reasonSNR || j.out.Reason == reasonFate, 0
	default:
		return false, 0
	}
}

// clip shortens the name of an action for a receipt. It removes a character that was cut in half, because nodes reject
// a message with invalid UTF-8.
func clip(action string) string {
	return strings.ToValidUTF8(action[:min(len(action), actionShownMax)], "")
}

const actionShownMax = 64

// reportVoters adds to the result what an accepted action changed about the region's voters.
func (m *Machine) reportVoters(act *parsedAction, res *Result) {
	if act.name == action.RegionRecover {
		res.VotersChanged = true
	}
	if act.name != action.RegionVoter {
		return
	}
	if act.voter.op == VoterTransfer {
		key := act.voter.voter.NodeKey
		res.Transfer = &key
		return
	}

	res.VotersChanged = true
}

// sender is the signer of a proof.
type sender struct {
	operator bool
	agent    Agent
	newcomer bool         // not registered yet, and registration is open
	token    *Token       // set if a join token has signed
	child    *childSender // set if the agent is a region of a child
}

func (s *sender) isAgent() bool { return !s.operator && s.token == nil }

// checkID refuses an operator who signs under another id than that of the key, and anybody else who signs under an
// operator's id.
func (s *sender) checkID(env *pci.Envelope) error {
	id := env.Sender.AgentID
	if s.operator && id != outcome.OperatorID(env.Sender.PublicKey) {
		return pci.Rejectf(pci.RejectRoleViolation, "this key is an operator's, so sender.agent_id must be %s (--agent-id)", outcome.OperatorID(env.Sender.PublicKey))
	}
	if !s.operator && strings.HasPrefix(id, outcome.OperatorPrefix) {
		return pci.Rejectf(pci.RejectRoleViolation, "only operators have an id that begins with %s: choose another sender.agent_id", outcome.OperatorPrefix)
	}
	return nil
}

// admit runs the gates whose refusals make no entry: the form of the data, the sender, the tip, TIMESTAMP and REPLAY.
func (m *Machine) admit(j *evaluation) (err error) {
	env := j.env
	if err := m.version.check(env.Payload.Action); err != nil {
		return err
	}
	if err := j.act.read(env, m.cfg.Region, m.region.Market != nil); err != nil {
		return err
	}
	if j.sender, err = m.findSender(j); err != nil {
		if m.region.IsRecoveryKey(env.Sender.PublicKey) {
			return pci.Rejectf(pci.RejectRoleViolation, "the recovery key of region %q signs only changes of its document and its voters, and adds or removes children", m.cfg.Region)
		}
		if _, refused := errors.AsType[*pci.Reject](err); refused && j.act.senders == action.Operators {
			return pci.Rejectf(pci.RejectRoleViolation, "this key does not belong to an operator of region %s: use one that `bizra federation show` lists", m.cfg.Region)
		}
		return err
	}

	if err := j.sender.checkID(env); err != nil {
		return err
	}
	if err := m.checkTip(j); err != nil {
		return err
	}
	if err := env.CheckTime(j.at.clock, m.limits); err != nil {
		return err
	}
	if err := m.checkReplay(j); err != nil {
		return err
	}
	if !j.sender.isAgent() {
		return nil
	}

	j.conduct, err = m.conductOf(j.sender.agent.ID)
	return err
}

// findSender returns who signed a proof, or refuses an unknown or revoked signer.
func (m *Machine) findSender(j *evaluation) (sender, error) {
	env, act, key := j.env, j.act, j.env.Sender.PublicKey
	if act.byChild() || isChildAgent(env.Sender.AgentID) {
		return m.findChild(j)
	}
	if act.senders == action.JoinTokens {
		return m.findToken(j)
	}
	if m.region.IsOperator(key) || act.changesRegion() && m.region.IsRecoveryKey(key) {
		return sender{operator: true}, nil
	}

	a, found, err := m.agent(env.Sender.AgentID)
	if err != nil {
		return sender{}, err
	}
	if !found {
		if id, err := m.txn.Get(stateKeyOf(stateKey, string(key[:]))); err == nil {
			return sender{}, pci.Rejectf(pci.RejectRoleViolation, "agent %.80q is not registered in region %q, but its public key is, as agent %.80q: sign with that ID (--agent-id)",
				env.Sender.AgentID, m.cfg.Region, id)
		} else if !errors.Is(err, store.ErrNotFound) {
			return sender{}, err
		}
	}

	if !found && m.constitution.Limits.OpenRegistration {
		var taken *pci.Reject
		if err := m.checkKeyUnused(m.txn, key); err != nil && !errors.As(err, &taken) {
			return sender{}, err
		} else if err != nil {
			return sender{}, pci.Rejectf(pci.RejectRoleViolation, "the public key is an operator's, a node's or a region's: create a key for the agent with `bizra keygen`")
		}

		a = Agent{
			ID:             env.Sender.AgentID,
			PublicKey:      key,
			Type:           env.Sender.AgentType,
			Owner:          env.Sender.AgentID,
			SelfRegistered: true,
		}

		return sender{agent: a, newcomer: true}, nil
	}

	switch {
	case !found:
		return sender{}, pci.Rejectf(pci.RejectRoleViolation, "agent %.80q is not registered in region %q; an operator registers it with `bizra agent register`", env.Sender.AgentID, m.cfg.Region)
	case a.PublicKey != key:
		return sender{}, pci.Rejectf(pci.RejectRoleViolation, "agent %.80q is registered in region %q with another public key", env.Sender.AgentID, m.cfg.Region)
	case a.RevokedMillis != 0:
		return sender{}, pci.Rejectf(pci.RejectRoleViolation, "agent %.80q is revoked in region %q",
			env.Sender.AgentID, m.cfg.Region)
	}

	return sender{agent: a}, nil
}

// judge runs the gates whose refusals make an entry. Then it applies the action to scratch. Its refusals have a reason
// from reasons.go.
func (m *Machine) judge(j *evaluation) error {
	if err := m.checkClaims(j); err != nil {
		return err
	}

	env := j.env
	act := j.act
	from := &j.sender
	switch {
	case act.senders == action.Operators && !from.operator:
		return &pci.Reject{Code: pci.RejectRoleViolation, Detail: reasonOperatorsOnly}
	case act.senders != action.Operators && act.senders != action.AgentsAndOperators && from.operator:
		return &pci.Reject{Code: pci.RejectRoleViolation, Detail: reasonAgentsOnly}
	case from.isAgent() && from.agent.Type != env.Sender.AgentType:
		return &pci.Reject{Code: pci.RejectRoleViolation, Detail: reasonAgentType}
	}

	if act.changesRegion() {
		if err := m.checkOperators(j); err != nil {
			return err
		}
	}

	if from.newcomer {
		if err := m.putAgent(from.agent, j.at.log); err != nil {
			return err
		}
	}

	return handlerOf(act.name).apply(m, j)
}

// checkOperators refuses a change of the region if too few of its operators have signed it.
func (m *Machine) checkOperators(j *evaluation) error {
	if c := j.act.cosigned; c != nil && c.Expired(j.at.clock) {
		return refuse(pci.RejectRoleViolation, reasonCosignersLate)
	}
	if m.doc.CheckOperators(m.cfg.Region, j.env, nil) != nil {
		return refuse(pci.RejectRoleViolation, reasonOperatorsFew)
	}
	return nil
}

// checkClaims runs the gates IHSAN, SNR and POLICY.
func (m *Machine) checkClaims(j *evaluation) error {
	defer m.leave(m.enter(LayerClaims))

	// The recovery key needs no scores. Otherwise an operator could lock it out by raising their minimum.
	if err := j.env.CheckScores(m.limits); err != nil && !m.region.IsRecoveryKey(j.env.Sender.PublicKey) {
		reason := reasonIhsan
		if pci.CodeOf(err) == pci.RejectSNRBelowMin {
			reason = reasonSNR
		}
		return &pci.Reject{Code: pci.CodeOf(err), Detail: reason}
	}

	th := &m.constitution.Thresholds
	if j.conduct != nil && j.env.Metadata.SNRScore > j.conduct.claimMax(j.at.log, th.MeasuredSNRMargin, th.MeasuredAfter)+claimTolerance {
		return &pci.Reject{Code: pci.RejectSNRBelowMin, Detail: reasonSNRMeasured}
	}
	if err := j.env.CheckPolicy(m.limits); err != nil {
		return &pci.Reject{Code: pci.CodeOf(err), Detail: reasonPolicy}
	}
	return nil
}

// countRefusal counts a refusal against the sender's limit for this minute. limited is true if the limit was reached
// before.
func (m *Machine) countRefusal(key [32]byte, rej *pci.Reject, t int64) (limited bool, err error) {
	var l limit
	at := stateKeyOf(stateLimit, string(key[:]))
	if _, err := load(m.enc, m.txn, at, &l); err != nil {
		return false, err
	}
	if minute := t / minuteMillis; l.Minute != minute {
		l = limit{Minute: minute}
	}

	count := &l.Refusals
	most := m.constitution.Limits.RefusalsPerMinute
	if rej.Code == pci.RejectStateMismatch || fromRules(rej.Detail) {
		count = &l.Mismatches
		most = m.constitution.Limits.StateMismatchesPerMinute
	}
	if *count >= most {
		return true, nil
	}

	*count++
	return false, save(m.enc, m.txn, at, &l)
}

// append appends an entry to the ledger, with its row and its change of a session. It also advances log time.
func (m *Machine) append(e *Entry, c *change) (Receipt, error) {
	defer m.leave(m.enter(LayerLedger))

	e.AheadMillis = e.TimeMillis - m.clock
	m.written = e.AppendCanonical(m.written[:0])
	if _, err := m.log.Append(m.txn, m.written); err != nil {
		return Receipt{}, fmt.Errorf("append entry %d: %w", e.Index, err)
	}

	r := rowOf(e)
	m.writeChange(c, e.Index, &r)
	m.row = r.appendTo(m.row[:0])
	m.txn.Set(numbered(keyRow, e.Index), m.row)
	m.recent = append(m.recent, r)
	before := m.head.TimeMillis
	m.head.TimeMillis = e.TimeMillis
	m.head.AheadMillis = e.AheadMillis
	if e.Envelope == nil {
		return Receipt{}, nil
	}

	m.nonces.add(r.nonce, e.Index, e.TimeMillis, before, m.constitution.Thresholds.NonceWindowMillis)
	return e.receipt(m.constitution), nil
}
