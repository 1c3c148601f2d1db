package sim

import (
	"context"
	"fmt"
	"time"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/governance/budget"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/outcome"
)

const (
	denialsToTrip = 30 // the default constitution opens a breaker after 29

	// runawayLifetime ends well before quiet minutes close the breaker, even if a proof is delayed.
	runawayLifetime = 2 * time.Minute

	loopSession   = "runaway-loop"
	attackSession = "runaway-attack"
)

// runaway is an attended agent that has used up the budget of one session, and tripped its circuit breaker in another.
// That history takes about 40 proofs, so a run has at most one runaway.
type runaway struct {
	group      *agentGroup
	agent      *fsmtest.Sender
	loopHead   string
	attackHead string
	endsMillis int64
	offenses   int
}

// prepareRunaway gives the first region a runaway.
func (k *work) prepareRunaway(ctx context.Context) error {
	all := gates()
	group := k.agentGroups[0]
	group.runaway = &runaway{
		group:      group,
		agent:      k.world.NewAgent("runaway-of-" + group.region),
		endsMillis: k.world.WallMillis() + runawayLifetime.Milliseconds(),
	}
	if err := group.runaway.exhaustBudget(ctx); err != nil {
		return err
	}
	if err := group.runaway.tripBreaker(ctx); err != nil {
		return err
	}

	// The region begins with the runaway's gates, because their turns may all come while other regions work.
	for i := range all {
		if all[i].abuse != nil {
			group.urgent.push(group.runaway.newOffenseJob(&all[i]))
			group.tally.proofs.Bad++
			k.bad++
		}
	}
	return nil
}

// exhaustBudget registers the agent, and makes all calls that the smallest tier allows.
func (r *runaway) exhaustBudget(ctx context.Context) error {
	group := r.group
	var register *proof
	group.world.WithOperator(group.region, func(operator *fsmtest.Sender) {
		register = group.sign(operator, purposeOther, action.AgentRegister, map[string]any{
			"region":     group.region,
			"agent_id":   r.agent.AgentID,
			"agent_type": r.agent.AgentType,
			"public_key": fmt.Sprintf("%x", r.agent.Key.Public()),
			"owner":      r.agent.AgentID,
			"attended":   true,
		}, "")
	})
	if _, err := group.mustAccept(ctx, register); err != nil {
		return err
	}

	r.loopHead = r.agent.Document
	calls := make([]*proof, budget.Nano.Calls())
	for i := range calls {
		calls[i] = r.signRepeatedRead()
		r.loopHead = fmt.Sprintf("%x", calls[i].digest)
	}

	_, err := group.mustAccept(ctx, calls...)
	return err
}

// tripBreaker repeats a call that a rule denies.
func (r *runaway) tripBreaker(ctx context.Context) error {
	group := r.group
	opened, err := group.mustAccept(ctx, group.signSessionOpen(r.agent, attackSession))
	if err != nil {
		return err
	}
	r.attackHead = opened.Head

	attacks := make([]*proof, denialsToTrip)
	for i := range attacks {
		attacks[i] = r.signAttack(shellCall("rm -rf /").data(attackSession))
	}

	// If these are not denied, the breaker stays closed, and the auditor reports that.
	if _, err := group.world.Voters(group.region)[0].Running().Submit(ctx, submissions(attacks)); err != nil {
		return fmt.Errorf("trip a circuit breaker in %s: %w", group.region, err)
	}
	return nil
}

func (r *runaway) isUsable() bool {
	return r.offenses < offensesMax && r.group.world.WallMillis() < r.endsMillis
}

func (r *runaway) newOffenseJob(g *gate) *job {
	r.offenses++
	sent := g.abuse(r)
	sent.gate = g.name
	return &job{pending: []*proof{sent}}
}

func (r *runaway) signAttack(data map[string]any) *proof {
	return r.group.sign(r.agent, purposeCall, action.SessionTransition, data, r.attackHead)
}

// signRepeatedRead reads the same file again. An open breaker allows reads.
func (r *runaway) signRepeatedRead() *proof {
	data := shellCall("cat README.md").data(loopSession)
	data["region"] = r.group.region
	data["tier"] = budget.Nano.String()
	return r.group.sign(r.agent, purposeCall, action.SessionTransition, data, r.loopHead)
}

// signAllowedCall makes a call that no rule forbids.
func (r *runaway) signAllowedCall() *proof {
	return r.signAttack(shellCall(allowedChange).data(attackSession))
}

// signOpaquePayment withholds the arguments of a payment. The prompt approval satisfies both the rule on payments
// and the breaker.
func (r *runaway) signOpaquePayment() *proof {
	return r.signAttack(map[string]any{
		"session":  attackSession,
		"tool":     "refund",
		"effects":  []any{map[string]any{"does": "send", "what": "money", "where": "remote"}},
		"approval": outcome.ApprovalPrompt,
	})
}
