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

// Most calls are recorded after they have run. So one may run only while there is reason to expect that the region
// takes its record. Two things end that expectation:
//
//   - The region says that the agent is revoked or unknown. A call asks, if the last answer is too old.
//   - The region has refused a record for a reason that does not go away by itself; see results.go.
//
// A region that does not answer changes nothing: an admitted agent works offline, and a refused one stays refused.

const (
	// admissionTTL is how long an answer of the region is used. With admissionTimeout, it is less than the minute
	// within which a revoked agent must be denied.
	admissionTTL = 50 * time.Second
	// admissionTimeout is how long a call waits for that answer.
	admissionTimeout = 2 * time.Second
)

// admission is what the region said last about an agent.
type admission struct {
	Agent   string    `json:"agent"`
	Asked   time.Time `json:"asked"`             // even if the region did not answer
	Problem string    `json:"problem,omitempty"` // why the region takes no record of the agent, and what to do

	// Terms is a digest of what people can change to end a refusal: the federation document, the agent's
	// registration and its key.
	Terms string `json:"terms,omitempty"`

	Attended bool `json:"attended,omitempty"` // the region checks each click, so this needs no seal

	Who    *effect.Who `json:"who,omitempty"`
	WhoMAC string      `json:"seal,omitempty"` // of Who; see [Outbox.identityMAC]
}

// CheckAdmitted returns an error if the region takes no record of an agent until a person does something.
// The error says what. The mode observe denies nothing, so there it is always nil.
func (o *Outbox) CheckAdmitted(ctx context.Context, agentID string) error {
	if o.settings.Config.Mode == settings.Observe {
		return nil
	}

	own, offline := o.readPauses(agentID)
	known := o.lastAdmission(agentID)

	// A refused agent asks each time, so that it works as soon as an operator has helped.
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

// isExpired reports whether an answer is too old, or the clock was set back since.
func isExpired(requestedAt time.Time) bool {
	age := time.Since(requestedAt)
	return age < 0 || age > admissionTTL
}

// readPauses returns the pause of an agent's records. offline means that the submitter cannot reach the region, so that
// a question would only delay a call.
func (o *Outbox) readPauses(agentID string) (own store.Pause, offline bool) {
	var pauses map[string]store.Pause
	_ = o.store.View(func(tx *store.Tx) { pauses = tx.Pauses() }) // the call fails later if the store cannot be read

	untilRetry := time.Until(pauses[""].Until)
	return pauses[agentID], -attemptTimeout < untilRetry && untilRetry <= pauseUnreachableMax
}

// denialReason returns why the calls of an agent are denied, or "". own is the pause of the agent's records.
func (a *admission) denialReason(own store.Pause) string {
	if a.Problem == "" && own.Denies && own.Terms == a.Terms {
		return own.Problem
	}
	return a.Problem
}

func (o *Outbox) admissionPath(agentID string) string {
	return o.settings.Path(dirAdmissions, homefile.KeyOf(agentID)+".json")
}

// lastAdmission returns the stored answer about an agent. Without one, it returns an answer that has expired.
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

// clearRefusal deletes an answer that the region has contradicted, by taking a record of the agent.
func (o *Outbox) clearRefusal(agentID string) {
	if o.lastAdmission(agentID).Problem != "" {
		_ = os.Remove(o.admissionPath(agentID)) // the agent's next call asks in any case
	}
}

// recheckAdmission is [Outbox.fetchAdmission] for a refused agent. A new constitution may have ended the refusal.
func (o *Outbox) recheckAdmission(ctx context.Context, agentID string) admission {
	o.refreshRulesWithTimeout(ctx)
	return o.fetchAdmission(ctx, agentID)
}

// refreshRulesWithTimeout reads the rules while a call waits.
func (o *Outbox) refreshRulesWithTimeout(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, o.AdmissionTimeout)
	defer cancel()
	_, _ = o.settings.Refresh(ctx) // the stored ones stay active
}

// fetchAdmission asks the region about an agent, and stores the answer. Without an answer, the last one stays.
func (o *Outbox) fetchAdmission(ctx context.Context, agentID string) admission {
	known := o.lastAdmission(agentID)
	policy, _ := o.settings.PolicyOrDefault()
	// Without a region in the policy, none has ever answered.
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
	// If the context has ended, the region has not had its time to answer.
	if ctx.Err() != nil {
		return known
	}

	if err == nil {
		known.Attended = registered.Attended
		known.Who = whoOf(agentID, publicKey, &registered)
		known.WhoMAC = o.identityMAC(agentID, known.Who)
	}

	// No person has made such a registration, so it must not count as a change of the terms.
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
		known.Problem = ""
		known.Terms = terms
	case err == nil:
		known.Problem = o.registrationProblem(agentID, publicKey, registered, policy)
		known.Terms = terms
	}

	known.Asked = time.Now()
	o.identities.update(&known, err == nil)
	isRefusal := known.Problem != ""

	// The error is dropped, because without the file the next call asks again.
	_ = homefile.WriteJSON(o.admissionPath(agentID), known, isRefusal)
	return known
}

// fetchRegistration returns the region's registration of an agent. It is empty if there is none, and this
// machine may not make one.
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

// registrationProblem says why a registration does not admit an agent with a public key, and what to do.
// It returns "" if the agent is admitted.
func (o *Outbox) registrationProblem(agentID, publicKey string, registered wire.Agent, policy *settings.Policy) string {
	advice := "ask an operator for an invitation code from `bizra invite workstation`, then run `bizra up --team CODE`"
	if o.settings.IsStandalone() {
		advice = "ask an operator for a new invitation code from `bizra invite agent`"
	} else if homefile.Missing(o.settings.Path(settings.FileTeam)) {
		// The user is the operator of this region, or has set the hooks up by hand.
		advice = "an operator must register a key that has never been revoked, " +
			"using `bizra access register --owner OWNER " +
			agentID + "=" + publicKey + "`; to generate a new key, delete " + o.settings.KeyPath(agentID)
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

// isTokenError reports whether a node has refused a request because of its token.
func isTokenError(err error) bool {
	problem, isProblem := errors.AsType[*wire.Problem](err)
	return isProblem && (problem.Status == http.StatusUnauthorized || problem.Status == http.StatusForbidden)
}

func explainKeyError(err error) error {
	if errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) {
		return fmt.Errorf("%w: free up disk space", err)
	}
	return fmt.Errorf("%w: restore the file from a backup, or run `bizra up`", err)
}

// denialReasons returns why the calls of agents are denied, by agent_id. It does not ask the region.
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
