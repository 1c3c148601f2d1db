package govern

import (
	"fmt"
	"slices"

	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/governance/budget"
	"github.com/bizra/bizra/governance/effect"
)

// The region learns of most calls after they have run, so the guard counts the budget of a turn itself. A session
// without turns has no prompt that could renew its budget. It takes the highest tier, and the outbox replaces it when
// it is full.

// ruleBudget takes the place of a rule's name if a call is denied because its turn has used the budget.
const ruleBudget = "budget"

// TurnBudget returns how many calls an agent CLI may make between two prompts.
func (j *Judge) TurnBudget() int64 { return j.tierFor(true).Calls() }

func (j *Judge) tierFor(perTurn bool) budget.Tier {
	if perTurn {
		return min(budget.DefaultTier, j.policy.Budget.TierMax)
	}
	return j.policy.Budget.TierMax
}

// checkBudget denies an attempt for which its turn has no budget left. It comes before any approval is used.
func (g *Governor) checkBudget(att *attempt) error {
	if !att.call.PerTurn || att.ruled.Verdict == effect.Deny || g.Config.Mode == settings.Observe {
		return nil
	}

	tier := att.ruled.tier
	exhausted := att.overBudget
	err := g.Store.View(func(tx *store.Tx) {
		exhausted = exhausted || (tx.Turn(att.call.Session).Allowed >= tier.Calls() && !att.isCounted(tx))
	})
	if exhausted {
		g.overrule(att, effect.Deny, ruleBudget, fmt.Sprintf("This turn has used its budget of %d calls (tier %v). "+
			"Stop and tell the user: their next prompt starts a new budget.", tier.Calls(), tier))
	}
	return err
}

// isCounted reports whether the attempt repeats the question about a call that is allowed already.
func (att *attempt) isCounted(tx *store.Tx) bool {
	return att.call.ID != "" && slices.ContainsFunc(pendingLike(tx, att.call), func(earlier *pendingCall) bool {
		return earlier.Input == att.pending.Input
	})
}

// countCall counts a call that may run. The error is [errOvertaken] if a parallel call has used the rest of the budget.
func (g *Governor) countCall(tx *store.Tx, att *attempt) error {
	if !att.call.PerTurn {
		return nil
	}

	// A call that was submitted ahead has used its approval, so it runs.
	turn := tx.Turn(att.call.Session)
	if turn.Allowed >= att.ruled.tier.Calls() && !att.pending.inLedger() && g.Config.Mode != settings.Observe {
		att.overBudget = true
		return errOvertaken
	}

	turn.Allowed++
	tx.PutTurn(turn)
	return nil
}
