package outbox

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"syscall"
	"time"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
)

// Most calls are recorded after they have run. So a call may run only while the region can be expected to accept
// its record. Two things end that expectation:
//
//   - The region says that the agent is revoked or unknown. A call asks again if the last response has expired.
//   - The region has refused a record for a reason that does not go away by itself; see results.go.
//
// If the region does not respond, nothing changes: an admitted agent works offline, and a refused one stays refused.

const (
	// admissionTTL is how long the region's response is cached. Together with admissionTimeout, it is less than the
	// minute within which a revoked agent must be denied.
	admissionTTL = 50 * time.Second
	// admissionTimeout is how long a call waits for that response.
	admissionTimeout = 2 * time.Second
)

// admission is the region's last response about an agent's registration, as it is cached on disk.
type admission struct {
	Agent   string    `json:"agent"`
	Asked   time.Time `json:"asked"`             // time of the last request, even if it failed
	Problem string    `json:"problem,omitempty"` // why the region rejects the agent's records, and what to do

	// Terms is a digest of what people can change to end a refusal: the federation document, the agent's
	// registration and its key.
	Terms string `json:"terms,omitempty"`

	Attended bool `json:"attended,omitempty"` // the region checks each prompt approval, so this needs no MAC

	Who    *effect.Who `json:"who,omitempty"`
	WhoMAC string      `json:"who_mac,omitempty"` // authenticates Who; see [Outbox.identityMAC]
}

// CheckAdmitted returns an error if the region rejects all records of an agent until a person intervenes. The error
// says what to do. Observe mode denies nothing, so the result is always nil in that mode.
func (o *Outbox) CheckAdmitted(ctx context.Context, agentID string) error {
	if o.settings.Config.Mode == settings.Observe {
		return nil
	}

	own, offline := o.readPauses(agentID)
	known := o.lastAdmission(agentID)

	// A refused agent asks on every call, so that it works again as soon as an operator has fixed the cause.
	if known.denialReason(own) != "" {
		known = o.recheckAdmission(ctx, agentID)
	} else if isExpired(known.Asked) && !offline {
		known = o.fetchAdmission(ctx, agentID)
	}

	if problem := known.denialReason(own); problem != "" {
		return errors.New(problem)
	}
	return nil
}

// isExpired reports whether a response is older than [admissionTTL], or the clock has been set back since its request.
func isExpired(requestedAt time.Time) bool {
	age := time.Since(requestedAt)
	return age < 0 || age > admissionTTL
}

// readPauses returns the pause of an agent's records. offline reports that the submitter has just failed to reach the
// region, so that a request would only delay the call.
func (o *Outbox) readPauses(agentID string) (own store.Pause, offline bool) {
	var pauses map[string]store.Pause
	_ = o.store.View(func(tx *store.Tx) { pauses = tx.Pauses() }) // the call fails later if the store cannot be read

	// The pause of all agents counts until the attempt after it has had time to fail. An unreachable region never
	// causes a pause longer than pauseUnreachableMax.
	untilRetry := time.Until(pauses[""].Until)
	return pauses[agentID], -attemptTimeout < untilRetry && untilRetry <= pauseUnreachableMax
}

// denialReason returns why the agent's calls are denied, or "" if they are not. own is the pause of the agent's
// records.
func (a *admission) denialReason(own store.Pause) string {
	// A refused record counts only while the terms under which it was refused are unchanged.
	if a.Problem == "" && own.Denies && own.Terms == a.Terms {
		return own.Problem
	}
	return a.Problem
}

func (o *Outbox) admissionPath(agentID string) string {
	return o.settings.Path(dirAdmissions, homefile.KeyOf(agentID)+".json")
}

// lastAdmission returns the cached admission of an agent. If there is no valid one, it returns an empty, expired one.
func (o *Outbox) lastAdmission(agentID string) admission {
	known, err := o.admissions.Get(o.admissionPath(agentID), func(path string) (stored admission, err error) {
		_, err = homefile.ReadJSON(path, &stored)
		return stored, err
	})
	if err != nil || known.Agent != agentID {
		return admission{Agent: agentID}
	}
	return known
}

// clearRefusal deletes an agent's cached refusal. Call it after the region has accepted one of the agent's records.
func (o *Outbox) clearRefusal(agentID string) {
	if o.lastAdmission(agentID).Problem != "" {
		_ = os.Remove(o.admissionPath(agentID)) // the agent's next call asks in any case
	}
}

// recheckAdmission is [Outbox.fetchAdmission] for a refused agent. It refreshes the rules first, because a new
// constitution may have ended the refusal.
func (o *Outbox) recheckAdmission(ctx context.Context, agentID string) admission {
	o.refreshRulesWithTimeout(ctx)
	return o.fetchAdmission(ctx, agentID)
}

// refreshRulesWithTimeout fetches the rules from the region, but delays the waiting call by at most AdmissionTimeout.
func (o *Outbox) refreshRulesWithTimeout(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, o.AdmissionTimeout)
	defer cancel()
	_, _ = o.settings.Refresh(ctx) // after an error, the stored rules stay active
}

// fetchAdmission asks the region about an agent, and caches and returns the result. If the region does not respond, the
// previous result remains in effect.
func (o *Outbox) fetchAdmission(ctx context.Context, agentID string) admission {
	known := o.lastAdmission(agentID)
	policy, _ := o.settings.PolicyOrDefault()
	// The policy names no region until one has responded for the first time.
	if policy.Region == "" {
		return known
	}

	key, err := o.settings.Key(agentID)
	if err != nil {
		known.Problem = explainKeyError(err).Error()
		return known
	}
	publicKey := federation.Key(key.Public()).String()

	registered, err := o.fetchRegistration(ctx, agentID)

	// A canceled request says nothing about the region, which did not get its full timeout.
	if ctx.Err() != nil {
		return known
	}

	if err == nil {
		known.Attended = registered.Attended
		known.Who = whoOf(agentID, publicKey, &registered)
		known.WhoMAC = o.identityMAC(agentID, known.Who)
	}

	// The agent's own first record made this registration, not a person, so it must not change the terms.
	if registered.SelfRegistered && registered.Revoked == 0 && registered.PublicKey == publicKey && !policy.Closed {
		registered = wire.Agent{}
	}

	isMachineRejected := pci.CodeOf(err) == pci.RejectRoleViolation
	terms := homefile.ShortDigest(homefile.Marshal([]any{policy.Document, publicKey, registered, isMachineRejected}))
	switch {
	case isMachineRejected:
		known.Problem = format.Truncate(explainRefusal(err).Error(), store.ErrorMax)
		known.Terms = terms
	case errors.Is(err, errNotRegistered):
		known.Problem = format.Truncate(err.Error(), store.ErrorMax)
		known.Terms = terms
	case isTokenError(err):
		// This machine may not read the registration, so only a refused record can deny the agent.
		known.Problem = ""
		known.Terms = terms
	case err == nil:
		known.Problem = o.registrationProblem(agentID, publicKey, registered, policy)
		known.Terms = terms
	}

	known.Asked = time.Now()
	o.identities.update(&known, err == nil)
	isRefusal := known.Problem != ""

	// Only a refusal is synced to disk. The error is dropped, because without the file the next call asks again.
	_ = homefile.WriteJSON(o.admissionPath(agentID), known, isRefusal)
	return known
}

// fetchRegistration returns an agent's registration in the region, and updates the stored circuit breaker. An invited
// workstation first registers a missing or inactive agent. The result is empty if the agent is not registered.
func (o *Outbox) fetchRegistration(ctx context.Context, agentID string) (wire.Agent, error) {
	ctx, cancel := context.WithTimeout(ctx, o.AdmissionTimeout)
	defer cancel()

	// Each node gets one attempt, and its share of the time.
	nodes := len(o.settings.Config.Nodes)
	config := client.Config{RetriesMax: -1}
	if nodes > 1 {
		config = client.Config{RetriesMax: nodes - 1, AttemptTimeout: o.AdmissionTimeout / time.Duration(nodes)}
	}
	region := o.settings.Connect(config)
	defer region.Close()

	record, err := region.Agent(ctx, agentID)

	// A voter that has no state yet refuses every machine. The service sends the next request to another one.
	if pci.CodeOf(err) == pci.RejectRoleViolation {
		record, err = region.Agent(ctx, agentID)
	}

	lacksAgent := errors.Is(err, wire.ErrNotFound) || (err == nil && record.Inactive)
	if lacksAgent && o.settings.TeamInvitation() != "" {
		if err := o.registerAgent(ctx, region, agentID); err != nil {
			return wire.Agent{}, err
		}
		record, err = region.Agent(ctx, agentID)
	}

	if errors.Is(err, wire.ErrNotFound) {
		return wire.Agent{}, nil
	}
	if err != nil {
		return wire.Agent{}, err
	}

	o.storeBreaker(agentID, &record.Conduct.AgentStatus)
	return record.Agent, nil
}

// registrationProblem explains why a registration does not admit the agent with publicKey, and what to do about it. It
// returns "" if the agent is admitted.
func (o *Outbox) registrationProblem(agentID, publicKey string, registered wire.Agent, policy *settings.Policy) string {
	advice := "ask an operator for an invitation code from `bizra invite workstation`, then run `bizra up --team CODE`"
	if o.settings.IsStandalone() {
		advice = "ask an operator for a new invitation code from `bizra invite agent`"
	} else if homefile.IsMissing(o.settings.Path(settings.FileTeam)) {
		// The user is the operator of this region, or has set the hooks up by hand.
		advice = "an operator must register a key that has never been revoked, " +
			"using `bizra access register --owner OWNER " +
			agentID + "=" + publicKey + "`; to generate a new key, delete " + o.settings.KeyPath(agentID)

		if registered.Revoked == 0 && registered.PublicKey != "" && registered.PublicKey != publicKey {
			advice = fmt.Sprintf("restore %s from a backup, or replace the key with `bizra access revoke %s%s` "+
				"and then `bizra access register --owner %s %[2]s=%[5]s%[3]s`",
				o.settings.KeyPath(agentID), agentID, o.operatorKeyFlag(), registered.Owner, publicKey)
		}
	}

	unknown := registered.AgentID == ""
	switch {
	case unknown && !policy.Closed:
		return ""
	case unknown:
		return fmt.Sprintf("agent %s is not registered in region %s: %s", agentID, policy.Region, advice)
	case registered.Revoked != 0:
		return fmt.Sprintf("agent %s is revoked in region %s: to restore its access, %s",
			agentID, policy.Region, advice)
	case registered.Inactive:
		return fmt.Sprintf("agent %s no longer has access to region %s: %s", agentID, policy.Region, advice)
	case registered.PublicKey != publicKey:
		return fmt.Sprintf("agent %s is registered with a different key in region %s: %s",
			agentID, policy.Region, advice)
	}
	return ""
}

// operatorKeyFlag returns the flag with which the user signs as the operator of this machine's region, or "".
func (o *Outbox) operatorKeyFlag() string {
	if path := o.settings.Path(settings.FileApprover); !homefile.IsMissing(path) {
		return " --operator-key " + path
	}
	return ""
}

// isTokenError reports whether a node has rejected a request because its token is missing or insufficient.
func isTokenError(err error) bool {
	problem, isProblem := errors.AsType[*wire.Problem](err)
	return isProblem && (problem.Status == http.StatusUnauthorized || problem.Status == http.StatusForbidden)
}

// explainKeyError adds advice to an error from loading or creating an agent's key.
func explainKeyError(err error) error {
	if errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) {
		return fmt.Errorf("%w: free up disk space", err)
	}
	return fmt.Errorf("%w: restore the file from a backup, or run `bizra up`", err)
}

// denialReasons returns, by agent ID, why the calls of each denied agent are denied. It does not contact the region.
func (o *Outbox) denialReasons(pauses map[string]store.Pause) map[string]string {
	admissions := map[string]admission{}
	for agentID := range pauses {
		admissions[agentID] = admission{}
	}
	for _, path := range o.settings.Glob(dirAdmissions, "*.json") {
		var known admission
		if found, _ := homefile.ReadJSON(path, &known); found {
			admissions[known.Agent] = known
		}
	}

	problems := map[string]string{}
	for agentID, known := range admissions {
		if problem := known.denialReason(pauses[agentID]); problem != "" {
			problems[agentID] = problem
		}
	}
	return problems
}
