package outbox

import (
	"context"
	"sync"
	"time"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/sdk/wire"
)

// Rules select agents by their names, owners and teams, which the region's registry has. An agent may find a way to
// write files. So each process asks the region itself, and uses the stored response only until it has one of its own.

// identity is what this process has learned about an agent.
type identity struct {
	requestedAt time.Time   // by the wall clock, which also runs while a workstation sleeps
	respondedAt time.Time   // zero if the region has never responded
	who         *effect.Who // nil if the region has another key for the agent
}

// identityCache holds an identity for each agent ID. Each agent also has a key file, which limits their number.
type identityCache struct {
	mu      sync.Mutex
	byAgent map[string]identity
}

func (c *identityCache) get(agentID string) identity {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.byAgent[agentID]
}

// update records a request about an agent and, if the region responded, the identity that it reported.
func (c *identityCache) update(known *admission, responded bool) {
	c.mu.Lock()
	defer c.mu.Unlock()

	learned := c.byAgent[known.Agent]
	learned.requestedAt = known.Asked.Round(0) // strips the monotonic clock reading
	if responded {
		learned.respondedAt = learned.requestedAt
		learned.who = known.Who
	}
	c.byAgent[known.Agent] = learned
}

func (c *identityCache) clear() {
	c.mu.Lock()
	defer c.mu.Unlock()
	clear(c.byAgent)
}

// Who returns the identity that the region last reported for an agent, or nil if it is unknown. It does not contact the
// region.
func (o *Outbox) Who(agentID string) *effect.Who {
	if learned := o.identities.get(agentID); !learned.respondedAt.IsZero() {
		return learned.who
	}

	// An agent may have edited the file, so it counts only with a valid MAC.
	if stored := o.lastAdmission(agentID); stored.WhoMAC == o.identityMAC(agentID, stored.Who) {
		return stored.Who
	}
	return nil
}

// identityMAC returns a MAC that binds an identity to an agent ID. It is keyed with the home's secret.
func (o *Outbox) identityMAC(agentID string, who *effect.Who) string {
	return o.settings.KeyedDigest("who", string(homefile.Marshal([]any{agentID, who})))
}

// whoOf returns the identity that rules see for the holder of publicKey, or nil if the agent is registered with another
// key. registered is empty if the region does not know the agent.
func whoOf(agentID, publicKey string, registered *wire.Agent) *effect.Who {
	if registered.AgentID == "" {
		return &effect.Who{Agent: agentID}
	}
	if registered.PublicKey != publicKey {
		return nil
	}
	return registered.Who()
}

// RefreshIdentity ensures that [Outbox.Who] and the rules are at most a minute old, if the region responds. Call it
// before you evaluate a call. It reports whether it tried to fetch the rules again.
func (o *Outbox) RefreshIdentity(ctx context.Context, agentID string) (refreshed bool) {
	before := o.identities.get(agentID)
	if !isExpired(before.requestedAt) || !o.needsIdentityFetch(agentID) {
		return false
	}
	o.fetchAdmission(ctx, agentID)

	// Without a service, nothing refreshes the rules for another admissionTTL, so they must be that much younger now. A
	// service refreshes them each minute, so there they are too old only after the machine has slept.
	ageMax := refreshInterval - admissionTTL
	if o.Served.Load() {
		ageMax = refreshInterval
	}
	noResponse := o.identities.get(agentID).respondedAt.Equal(before.respondedAt)
	if noResponse || time.Since(o.settings.LastRefresh()).Abs() < ageMax {
		return false
	}

	o.refreshRulesWithTimeout(ctx)
	return true
}

// needsIdentityFetch reports whether a process that has no recent response of its own must ask the region about an
// agent.
func (o *Outbox) needsIdentityFetch(agentID string) bool {
	if policy, _ := o.settings.PolicyOrDefault(); policy.SelectsAgents() {
		return true
	}
	if o.settings.Config.Mode == settings.Observe {
		return false
	}

	// Only the region can confirm an exemption, because an agent could restore a stored admission from before it left
	// the exempt team.
	if who := o.Who(agentID); who != nil && who.Is(settings.WebForms) {
		return true
	}

	_, offline := o.readPauses(agentID)
	return !offline && isExpired(o.lastAdmission(agentID).Asked)
}
