package outbox

import (
	"context"
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
)

// A call is recorded after it has run, so the guard must know two inputs of the accountability score in advance:
// whether the agent's circuit breaker is open, and whether a prompt can approve its calls.

func (o *Outbox) breakerPath(agentID string) string {
	return o.settings.Path(dirAdmissions, homefile.KeyOf(agentID)+".breaker")
}

// storeBreaker stores the time at which an agent's open circuit breaker closes, or deletes it if the breaker is not
// open. It ignores errors, because the next receipt repeats the status.
func (o *Outbox) storeBreaker(agentID string, status *outcome.AgentStatus) {
	if status.Breaker == outcome.BreakerOpen {
		_ = homefile.WriteJSON(o.breakerPath(agentID), status.Closes.Time(), false)
	} else {
		_ = os.Remove(o.breakerPath(agentID))
	}
}

// IsBreakerOpen reports whether an agent's circuit breaker is open, according to the region's last response.
func (o *Outbox) IsBreakerOpen(agentID string) bool {
	var closes time.Time
	found, _ := homefile.ReadJSON(o.breakerPath(agentID), &closes) // the next receipt replaces a damaged file
	return found && time.Now().Before(closes)
}

// OpenBreakers returns the ids of this machine's agents whose circuit breaker is open.
func (o *Outbox) OpenBreakers(ctx context.Context) (agentIDs []string) {
	for _, key := range o.settings.Glob(settings.DirKeys, "*.key") {
		agentID := strings.TrimSuffix(filepath.Base(key), ".key")
		o.RefreshBreaker(ctx, agentID)
		if o.IsBreakerOpen(agentID) {
			agentIDs = append(agentIDs, agentID)
		}
	}
	return agentIDs
}

// RefreshBreaker asks the region about an open breaker, because an operator may have reset it.
func (o *Outbox) RefreshBreaker(ctx context.Context, agentID string) {
	if !o.IsBreakerOpen(agentID) {
		return
	}
	if _, offline := o.readPauses(agentID); !offline {
		o.fetchAdmission(ctx, agentID)
	}
}

// IsAttended reports whether the region accepts a prompt approval of an agent's call. It asks the region unless
// the agent is known to be attended or is about to be registered as such. Without a response, it returns false.
func (o *Outbox) IsAttended(ctx context.Context, agentID string) bool {
	known := o.lastAdmission(agentID)

	// An invited workstation registers each agent as attended, before its first record.
	willRegister := known.Who == nil && o.settings.TeamInvitation() != ""
	if known.Attended || willRegister {
		return true
	}
	if _, offline := o.readPauses(agentID); offline || o.settings.IsLocal() {
		return false
	}

	if o.settings.LastRefresh().IsZero() {
		o.refreshRulesWithTimeout(ctx)
	}
	return o.fetchAdmission(ctx, agentID).Attended
}

// isUnattended reports whether the region has confirmed that it accepts no prompt approval from an agent. It is not
// the negation of [Outbox.IsAttended]: it also returns false if the region has never responded.
func (o *Outbox) isUnattended(ctx context.Context, agentID string) bool {
	if o.lastAdmission(agentID).Attended {
		return false
	}

	known := o.fetchAdmission(ctx, agentID)
	return known.Who != nil && !known.Attended
}

// lateAfter is about how long a breaker stays open after a burst of violations.
const lateAfter = 20 * time.Minute

// isLate reports whether an item has been queued for longer than [lateAfter].
func isLate(item *store.Item) bool {
	at, err := time.Parse(store.TimeLayout, item.At)
	return err == nil && time.Since(at) > lateAfter
}

// downgradeLateDenial returns the step to sign for an item. It turns a late denial into a step that costs no
// reputation. The region counts a violation when it arrives, so the denials of several days offline would look like one
// burst.
func downgradeLateDenial(item *store.Item) store.Step {
	if item.Kind != store.ItemDenied || !isLate(item) {
		return item.Step
	}

	var data StepData
	if json.Unmarshal(item.Step.Data, &data) != nil || data.Meta.Verdict != wire.VerdictDenied {
		return item.Step
	}

	data.To = StateSuspended
	data.Reason = "the agent's machine denied a call and reported it late"
	data.Meta.Verdict = wire.VerdictWithheld
	data.Attachments = item.Step.Attachments
	return data.Step()
}
