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
// refuse them too, but only after they have taken room in a Raft entry.
const (
	throttledPerSecond = 1
	throttledBurst     = 10
	throttledAgentsMax = 10_000 // most agents that are limited because the state machine refused a proof
)

// throttle limits the proofs of some agents. It identifies an agent by its public key, after verifying the signature,
// so nobody can use up another agent's limit.
type throttle struct {
	mu     sync.Mutex
	agents map[federation.Key]*throttledAgent
}

type throttledAgent struct {
	limiter *rate.Limiter
	// The last refusal of the agent's proofs. until is zero once the limit has been lifted.
	until  time.Time
	reason string
	status *outcome.AgentStatus
}

// observeReceipt limits an agent for as long as a receipt says that the state machine does. A new entry ends that
// early.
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

// liftAll forgets the refusals and renews the bursts, after the region has adopted a document. Its constitution may
// have lifted the limits.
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

// allow reports whether a proof may be proposed. If not, by has the reason.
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

// applyThrottle reports whether a proof must not be proposed, and then sets its receipt. A proof that is already in the
// ledger gets its first receipt again, even if its agent is limited.
func (q *Queue) applyThrottle(e *pci.Envelope, receipt *fsm.Receipt) bool {
	limit, ok := q.throttle.allow(e)
	if ok {
		return false
	}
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
