package approvals

import (
	"crypto/sha256"
	"fmt"

	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/fsm/registry"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/protocol/outcome"
)

// The region remembers the idempotency keys under which it has allowed a payment, or a call of an idempotent tool. An
// equal call is then one of two things:
//
//   - A retry, if the tool's server still stores the key. It counts toward no limit, and may reuse the approval.
//   - A repeat otherwise. It may pay again, so it counts again, and requires an approval of its own.
//
// The region sees only salted digests. Equal digests prove equal texts, so neither a sender nor a leader can pass off
// another call as a retry. A sender that changes a salt only makes a new call, which is charged.

// RetriesMax bounds the loss if a tool is declared idempotent by mistake. The next attempt is a repeat.
const RetriesMax = 32

// keyedCall is the state's record of a call that was allowed under a key.
type keyedCall struct {
	_           struct{} `cbor:",toarray"`
	Entry       int64    // index of the attempt that was charged
	Retries     int64    // allowed since then
	SinceMillis int64    // time of Entry, by the leader's clock
	UntilMillis int64    // end of the window for retries. Neither a retry nor a later policy extends it.
	AheadMillis int64    // see [approval.isExpired]
	Rules       []string // rules that required approval for Entry
}

// spentApproval is an approval that a call has used up, but that the call's retries may use again.
type spentApproval struct {
	_        struct{} `cbor:",toarray"`
	Charged  int64    // see [keyedCall.Entry]
	Request  request
	Approval approval // expires with the window for retries, at the latest
}

// keyedCallKey returns the state key of the [keyedCall] that equals an attempt, which must have an idempotency key.
func (attempt *Attempt) keyedCallKey() []byte {
	// Cover the input too, or a payment of 0.01 could make any other one look like its repeat. The digest of a private
	// input differs in each attempt.
	input := ""
	if attempt.Call.InputReceived(attempt.Analysis) {
		input = attempt.Proof.Payload.Data.At("input").Canonical()
	}

	text := fmt.Appendf(nil, "%q %q %x %s", attempt.Sender.Agent.Account(), attempt.Call.Tool, *attempt.Call.Key, input)
	return stateKeyedCall.Key(fmt.Sprintf("%x", sha256.Sum256(text)))
}

func spentApprovalKey(agent *registry.Agent, call [32]byte) []byte {
	return stateSpentApproval.Key(fmt.Sprintf("%x-%x", sha256.Sum256([]byte(agent.Account())), call))
}

// allowsRetry reports whether an equal call is still a retry. windowMillis is from the active policy, which may have
// shortened the window.
func (k *keyedCall) allowsRetry(windowMillis int64, now module.Time) bool {
	until := min(k.UntilMillis, k.SinceMillis+windowMillis)

	// Checking log time too keeps an operator from reopening the window by setting the clock back.
	isOpen := now.ClockMillis < until && now.LogMillis < until+k.AheadMillis
	return isOpen && k.Retries < RetriesMax
}

// FindEarlier marks a tool call as a retry or as a repeat, if the region has allowed an equal one under its idempotency
// key. Call it before the rules are applied.
func FindEarlier(ex *module.Exec, attempt *Attempt) error {
	call := attempt.Call
	if call.Key == nil {
		return nil
	}

	var earlier keyedCall
	found, err := kv.Load(ex.Tx, attempt.keyedCallKey(), &earlier)
	if err != nil || !found {
		return err
	}

	// Without the input, nothing shows that the two calls are equal.
	isEqual := call.InputReceived(attempt.Analysis)
	if !isEqual || !earlier.allowsRetry(ex.Policy.Tools.IdempotentMillis(call.Tool), ex.Now) {
		attempt.Outcome.Repeats = earlier.Entry
		return nil
	}

	attempt.Outcome.Retries = earlier.Entry
	attempt.retried = &earlier
	call.EarlierRules = earlier.Rules
	return nil
}

// Remember stores the idempotency key of a payment or an idempotent call that has passed the FATE gate, and the
// approval that it has used up. A later denial rolls that back.
func Remember(ex *module.Exec, attempt *Attempt) error {
	call := attempt.Call
	if call.Key == nil {
		return nil
	}
	windowMillis := ex.Policy.Tools.IdempotentMillis(call.Tool)
	if windowMillis == 0 && !effect.MovesMoney(call.Effects) {
		return nil
	}

	record := attempt.retried
	if record != nil {
		record.Retries++
	} else {
		record = &keyedCall{
			Entry:       ex.EntryIndex,
			SinceMillis: ex.Now.ClockMillis,
			UntilMillis: ex.Now.ClockMillis + windowMillis,
			AheadMillis: ex.Now.LogMillis - ex.Now.ClockMillis,
			Rules:       call.ApprovalRuleNames(),
		}
	}

	if spent := attempt.spent; spent != nil && windowMillis > 0 {
		spent.Charged = record.Entry
		spent.Approval.UntilMillis = min(spent.Approval.UntilMillis, record.UntilMillis)
		if err := kv.Save(ex.Tx, spentApprovalKey(&attempt.Sender.Agent, spent.Request.Call), spent); err != nil {
			return err
		}
	}
	return kv.Save(ex.Tx, attempt.keyedCallKey(), record)
}

// loadSpentApproval returns the approval that a call has used up, if a retry that the named rules hold may still use
// it. Otherwise it returns nil.
func (r reader) loadSpentApproval(
	agent *registry.Agent, call [32]byte, rules []string, now module.Time,
) (*spentApproval, error) {
	var spent spentApproval
	found, err := kv.Load(r.state, spentApprovalKey(agent, call), &spent)
	if err != nil || !found || spent.Approval.isExpired(now) {
		return nil, err
	}

	authorized, err := r.isSignerAuthorized(&spent.Approval, agent, append(rules, spent.Approval.Rules...))
	if !authorized {
		return nil, err
	}
	return &spent, nil
}

// reuseApproval lets a retry use the approval of an earlier attempt, and reports whether it did.
func reuseApproval(ex *module.Exec, attempt *Attempt) (bool, error) {
	if attempt.retried == nil {
		return false, nil
	}
	call := attempt.Call
	agent := &attempt.Sender.Agent

	// A later request for the call takes precedence, so that its rejection is final.
	later, err := readerOf(ex).loadCallState(agent, call.Approval.Call, ex.Now)
	if err != nil || later.state != requestGone {
		return false, err
	}

	spent, err := readerOf(ex).loadSpentApproval(agent, call.Approval.Call, call.ApprovalRuleNames(), ex.Now)
	if spent == nil || spent.Charged != attempt.retried.Entry {
		return false, err
	}
	if spent.Approval.Effects != digestOfEffects(call.Effects) || spent.Approval.Binding != attempt.binding() {
		return false, nil
	}

	attempt.Outcome.Ruling = rulingWithApproval(call, attempt.Outcome.Ruling, outcome.ApprovalSigned, &spent.Approval)
	return true, readerOf(ex).addOtherSigners(attempt, &spent.Approval)
}

// sweepKeyedCall forgets a key [MillisMax] after its window for retries. Until then, an equal call is a repeat.
func sweepKeyedCall(ex *module.Exec, id string) error {
	return kv.DeleteIf(ex.ParentTx, stateKeyedCall.Key(id), func(k *keyedCall) bool {
		return k.UntilMillis+k.AheadMillis+MillisMax < ex.Now.LogMillis
	})
}

func sweepSpentApproval(ex *module.Exec, id string) error {
	return kv.DeleteIf(ex.ParentTx, stateSpentApproval.Key(id), func(spent *spentApproval) bool {
		return spent.Approval.isExpired(ex.Now)
	})
}
