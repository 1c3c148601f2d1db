package accounting

import (
	"fmt"
	"slices"

	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/fsm/registry"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/governance/reputation"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/outcome"
)

// View reads the accounts in one state. Any goroutine may use it.
type View struct {
	state               store.Reader
	latest              module.Time
	doc                 *federation.Document // nil before genesis
	selfRegisteredUsage Usage
}

// NewView returns a view of the accounts in a state. selfRegistered is as in [New].
func NewView(at module.Snapshot, selfRegistered Usage) View {
	return View{state: at.State, latest: at.Latest, doc: at.Doc, selfRegisteredUsage: selfRegistered}
}

// Conduct returns an agent's proof counts, reputation and quotas, or [store.ErrNotFound]. Reputation recovers over time
// without any entries, so the caller passes its clock in Unix milliseconds. 0 means the time of the latest entry.
func (v View) Conduct(id string, nowMillis int64) (*outcome.Conduct, error) {
	agent, err := registry.NewView(v.state).Agent(id)
	if err != nil {
		return nil, err
	}

	if v.doc == nil {
		return nil, fmt.Errorf("constitution: %w", store.ErrNotFound)
	}

	var own conduct
	if err := loadConduct(v.state, id, &own); err != nil {
		return nil, err
	}

	q, err := loadQuota(v.state, agent, &own, &v.selfRegisteredUsage)
	if err != nil {
		return nil, err
	}

	violations, err := loadReputation(v.state, agent.Account())
	if err != nil {
		return nil, err
	}

	now := v.timeAt(nowMillis)
	status := newAgentStatus(agent, violations.At(now.Minute(), v.doc.Constitution.Breaker), now)
	result := &outcome.Conduct{AgentStatus: *status, Accepted: own.Accepted, Refused: own.Refused}

	limits := &v.doc.Constitution.Limits
	result.Until = outcome.Time(q.used.exhaustedUntil(v.latest.LogMillis, limits))
	result.Quotas = q.used.toQuotas(v.latest.LogMillis, limits)
	result.Quotas.Shared = q.reason != reasonQuota // only the agent's own quota has this reason
	return result, nil
}

// timeAt returns the time that an entry would get if the leader's clock showed nowMillis, but never a time before the
// latest entry.
func (v View) timeAt(nowMillis int64) module.Time {
	return v.latest.Next(max(nowMillis, v.latest.ClockMillis))
}

// OpenBreakers returns a name for each open circuit breaker: an agent_id, or the name of the instances that share it.
// nowMillis is as in [View.Conduct].
func (v View) OpenBreakers(nowMillis int64) (names []string, err error) {
	if v.doc == nil {
		return nil, nil
	}
	return v.listOpenBreakers(stateReputation, v.doc.Constitution.Breaker, nowMillis)
}

// FrequentlyDenied returns the names of the agents with instances whose calls the rules deny so often that the default
// breaker of any other agent would be open. nowMillis is as in [View.Conduct].
func (v View) FrequentlyDenied(nowMillis int64) (names []string, err error) {
	return v.listOpenBreakers(stateRuleDenials, frequentDenialThresholds(), nowMillis)
}

// listOpenBreakers returns the names of the agents whose circuit breaker is open at nowMillis, given the thresholds in
// breaker and the violation histories under the key prefix histories. The instances of an agent share one history and
// one name.
func (v View) listOpenBreakers(
	histories kv.Prefix, breaker reputation.Breaker, nowMillis int64,
) (names []string, err error) {
	minute := v.timeAt(nowMillis).Minute()
	lower, upper := histories.Range()
	err = v.state.Scan(lower, upper, func(key, value []byte) error {
		var violations reputation.History
		if err := kv.Unmarshal(value, &violations); err != nil {
			return fmt.Errorf("decode state %q: %w", key, err)
		}

		if violations.At(minute, breaker).Open {
			names = append(names, registry.AccountName(string(key)))
		}
		return nil
	})
	return names, err
}

// Spending lists the daily model spending of the owners whose names come after the given one, sorted by name. It
// returns at most min(countMax, [kv.PageMax]) items.
func (v View) Spending(after string, countMax int) ([]OwnerSpending, error) {
	return kv.List[OwnerSpending](v.state, stateOwnerSpending, stateOwnerSpending.After(after), countMax)
}

// OwnerSpending returns the daily model spending of all agents of an owner. It is empty if they have spent nothing.
func (v View) OwnerSpending(owner string) (OwnerSpending, error) {
	s := OwnerSpending{Owner: owner}
	_, err := kv.Load(v.state, stateOwnerSpending.Key(owner), &s)
	return s, err
}

// AgentSpending returns an agent's model spending, by day and by session. It is empty if the agent has spent nothing.
func (v View) AgentSpending(id string) (s AgentSpending, err error) {
	_, err = kv.Load(v.state, stateAgentSpending.Key(id), &s)
	return s, err
}

// Numberings returns the sequence numbers of up to countMax machines that have sent records for an agent, sorted by
// machine ID.
func (v View) Numberings(agentID string, countMax int) ([]outcome.Numbering, error) {
	prefix := stateNumbering.Sub(numberingID(agentID, ""))
	return kv.List[outcome.Numbering](v.state, prefix, prefix.Key(""), countMax)
}

// ReportedGaps returns at most countMax machines with gaps in their calls' sequence numbers, which reveal missing
// records. It includes only gaps older than [GapGraceMillis], because late records close most, and not older than
// [GapReportedMillis]. It reads at most [kv.PageMax] machines, those with the oldest such gaps first.
func (v View) ReportedGaps(now outcome.Time, countMax int) ([]outcome.Numbering, error) {
	// The index is sorted by the time of each machine's latest gap.
	var ids []string
	_, upper := stateGap.Range()
	err := v.state.Scan(gapKey(now-GapReportedMillis, ""), upper, func(_, id []byte) error {
		if len(ids) == kv.PageMax {
			return store.ErrStopScan
		}
		ids = append(ids, string(id))
		return nil
	})
	if err != nil {
		return nil, err
	}

	var reported []outcome.Numbering
	for _, id := range ids {
		if len(reported) == countMax {
			break
		}
		numbering, err := kv.Get[outcome.Numbering](v.state, stateNumbering.Key(id), "numbering")
		if err != nil {
			return nil, err
		}

		numbering.Gaps = slices.DeleteFunc(numbering.Gaps, func(gap outcome.RecordGap) bool {
			age := now - gap.Since
			return age < GapGraceMillis || age > GapReportedMillis
		})
		if len(numbering.Gaps) > 0 {
			reported = append(reported, *numbering)
		}
	}
	return reported, nil
}
