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
	// replaysAccount pays for analyzing a proof again. Its signer must not, because anybody can replay it.
	replaysAccount = "repeats"
)

// Screening is what the state says about some tool calls before they are analyzed.
type Screening struct {
	Policy *constitution.Policy // the active one
	// Accounts has the account that pays for the analysis of each call. It is "" if the state machine will not evaluate
	// the call: its sender is unknown, its timestamp is not current, or it is in the ledger already.
	Accounts []string
}

// Screen implements [Config.Screen] with a view of the state.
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
	thresholds := doc.Constitution.PCI()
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
			screening.Accounts[i] = selfRegisteredAccount
		case agent != nil && agent.ActsWith(call.Sender.PublicKey, now.UnixMilli()):
			screening.Accounts[i] = accountOf(agent)
		}
	}
	return screening, nil
}

// accountOf puts all agents that can get new keys in the same way into one account.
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

// recentProofsMin is the number of proofs that [recentProofs] remembers at least.
const recentProofsMin = 64 << 10

// recentProofs remembers the proofs that were queued for analysis last. The ledger does not have those that are still
// on their way, or were refused without an entry.
type recentProofs struct{ newer, older map[[8]byte]bool }

// add reports whether a proof is new.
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
