package submit

import (
	"errors"
	"fmt"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/registry"
	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/pci"
)

// Accounts that many senders share.
const (
	selfRegisteredAccount = "self-registered"
	// replaysAccount is charged for analyzing a proof again. Its signer must not be, because anybody can replay it.
	replaysAccount = "repeats"
)

// Screening is what the state says about some tool calls before they are analyzed.
type Screening struct {
	Policy *constitution.Policy // the active one
	// Accounts has the account that is charged for the analysis of each call. It is "" if the state machine will not
	// evaluate the call: its sender is unknown, its timestamp is not current, or it is already in the ledger.
	Accounts []string
}

// Screen implements [Config.Screen] with a view of the state. It tells the leader which tool calls are worth analyzing
// for their effects. It returns the active policy, and for each call the account whose CPU share its analysis uses.
// That is "" if the state machine will not evaluate the call: it is already in the ledger, its timestamp is not
// current, or its sender is unknown.
func Screen(view *fsm.View, now time.Time, calls []*pci.Envelope) (Screening, error) {
	doc, err := view.Document()
	if err != nil {
		return Screening{}, err
	}
	recorded, err := view.HasProofs(calls)
	if err != nil {
		return Screening{}, fmt.Errorf("check for duplicate proofs: %w", err)
	}

	screening := Screening{Policy: view.Policy(), Accounts: make([]string, len(calls))}
	thresholds := doc.Thresholds()
	agents := make(map[string]*registry.Agent)
	for i, call := range calls {
		if recorded[i] || call.CheckTime(now.UnixMilli(), thresholds) != nil {
			continue
		}

		agent, known := agents[call.Sender.AgentID]
		if !known {
			agent, err = view.Registry().Agent(call.Sender.AgentID)
			if errors.Is(err, fsm.ErrNotFound) {
				agent = nil
			} else if err != nil {
				return Screening{}, err
			}
			agents[call.Sender.AgentID] = agent
		}

		switch {
		case agent == nil && doc.Constitution.Limits.OpenRegistration:
			screening.Accounts[i] = selfRegisteredAccount // the agent registers itself with this proof
		case agent != nil && agent.ActsWith(call.Sender.PublicKey, now.UnixMilli()):
			screening.Accounts[i] = accountOf(agent)
		}
	}
	return screening, nil
}

// accountOf returns the account whose CPU share the analysis of an agent's tool calls uses. All agents that registered
// themselves share one, as do all that joined with the same invitation. Otherwise, a sender could get more CPU time by
// creating more agents.
func accountOf(agent *registry.Agent) string {
	switch {
	case agent.SelfRegistered:
		return selfRegisteredAccount
	case agent.Admitted != nil:
		return "invitation " + string(agent.Admitted.Invitation[:])
	default:
		return "agent " + agent.ID
	}
}

// recentProofsMin is the minimum number of proofs that [recentProofs] remembers.
const recentProofsMin = 64 << 10

// recentProofs detects replays of the proofs that were most recently queued for analysis. The ledger cannot, because it
// lacks those that are still in flight or were denied without an entry. It keeps two generations of truncated digests.
type recentProofs struct{ newer, older map[[8]byte]bool }

// add records a proof's digest, and reports whether it was not seen recently. To bound memory, the digests are kept in
// two sets: when the newer one is full, it replaces the older one.
func (r *recentProofs) add(digest [32]byte) bool {
	if r.newer == nil || len(r.newer) == recentProofsMin {
		r.older = r.newer
		r.newer = make(map[[8]byte]bool)
	}

	key := [8]byte(digest[:8])
	known := r.newer[key] || r.older[key]
	r.newer[key] = true
	return !known
}
