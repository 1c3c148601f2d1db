package submit

import (
	"maps"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/outcome"
)

// Limits for proofs of agents that have used up their quota, or their denials of this minute. The state machine would
// deny those proofs too, but only after they have taken up space in a Raft entry.
const (
	throttledPerSecond = 1
	throttledBurst     = 10
	throttledAgentsMax = 10_000 // further agents are not throttled
)

// throttle rate-limits the agents that the state machine is limiting. It identifies an agent by its public key, after
// the signature is verified, so nobody can use up another agent's limit.
type throttle struct {
	mu     sync.Mutex
	agents map[federation.Key]*throttledAgent
}

type throttledAgent struct {
	limiter *rate.Limiter
	// These fields come from the agent's last rate-limited receipt. until is zero once the limit has been lifted.
	until  time.Time
	reason string
	status *outcome.AgentStatus
}

// observeReceipt starts to throttle an agent whose receipt says that it is rate-limited, until the time in that
// receipt. That keeps proofs which the state machine would deny anyway out of the Raft log. A receipt for a new ledger
// entry lifts the throttle early.
func (t *throttle) observeReceipt(envelope *pci.Envelope, receipt *fsm.Receipt) {
	t.mu.Lock()
	defer t.mu.Unlock()

	agent := t.agents[envelope.Sender.PublicKey]
	limited := receipt.Code == pci.RejectRateLimited && receipt.Agent != nil && receipt.Agent.Until != 0
	if !limited {
		if agent != nil && receipt.HasEntry && !receipt.Repeated {
			// Its proofs are accepted again, for example because an operator raised the quota.
			agent.until = time.Time{}
		}
		return
	}

	if agent == nil {
		if len(t.agents) >= throttledAgentsMax {
			maps.DeleteFunc(t.agents, func(_ federation.Key, a *throttledAgent) bool { return a.isExpired(time.Now()) })
		}
		if len(t.agents) >= throttledAgentsMax {
			return
		}

		agent = &throttledAgent{limiter: rate.NewLimiter(throttledPerSecond, throttledBurst)}
		if t.agents == nil {
			t.agents = make(map[federation.Key]*throttledAgent)
		}
		t.agents[envelope.Sender.PublicKey] = agent
	}

	agent.until = receipt.Agent.Until.Time()
	agent.reason = receipt.Reason
	agent.status = receipt.Agent
}

// liftAll stops throttling the agents that have exceeded their quotas, and refills their bursts. It is called after the
// region has adopted a federation document, whose policy may have raised the quotas.
func (t *throttle) liftAll() {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, a := range t.agents {
		a.until = time.Time{}
		a.limiter = rate.NewLimiter(throttledPerSecond, throttledBurst)
	}
}

func (a *throttledAgent) isExpired(now time.Time) bool {
	return !now.Before(a.until)
}

// allow reports whether a proof may be proposed. An agent that has exceeded its quota is throttled to a few proofs,
// which lets it notice if the quota is raised. If the proof may not be proposed, limit has the reason.
func (t *throttle) allow(e *pci.Envelope) (limit throttledAgent, ok bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	a := t.agents[e.Sender.PublicKey]
	now := time.Now()
	if a == nil || a.isExpired(now) || a.limiter.AllowN(now, 1) {
		return limit, true
	}
	return *a, false
}

// applyThrottle reports whether a verified proof must not be proposed, because its agent has exceeded its quota and is
// throttled. If so, it sets receipt to the denial that the state machine would have returned.
func (q *Queue) applyThrottle(e *pci.Envelope, receipt *fsm.Receipt) bool {
	limit, ok := q.throttle.allow(e)
	if ok {
		return false
	}

	// Retrying a proof that is already in the ledger must return its original receipt, even if the agent is throttled.
	if first, err := q.cfg.Recorded(e.Digest()); err == nil {
		first.Repeated = true
		*receipt = first
		return true
	}

	*receipt = fsm.Receipt{
		Digest:     e.Digest(),
		EnvelopeID: e.EnvelopeID,
		Code:       pci.RejectRateLimited,
		Region:     q.cfg.Access.Region(),
		Action:     e.Payload.Action,
		AgentID:    e.Sender.AgentID,
		Reason:     limit.reason,
		Details:    outcome.Details{Agent: limit.status},
	}
	return true
}
