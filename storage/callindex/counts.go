package callindex

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
)

const countedMax = 100_000 // calls, for a list of agents

// Agents returns the agents whose calls a query selects. It counts only the latest [countedMax] calls, or those of one
// [Index.scan] if it has to read its candidates.
func (x *Index) Agents(ctx context.Context, q wire.CallQuery) (*wire.CallingAgents, error) {
	if withoutInexactFilters(q) != q {
		return x.scanAgents(ctx, q)
	}

	type agentRow struct {
		wire.AgentCalls
		latest Row
		rows   int64 // with the events
	}
	clause, args := buildClauses("calls", &q)
	found, err := queryAll(ctx, x, `SELECT a.agent, n, denied, held, rows, call FROM (
			SELECT agent, sum(verdict != '') AS n, sum(verdict = 'denied') AS denied, sum(verdict = 'held') AS held,
				count(*) AS rows, coalesce(max(ran) FILTER (WHERE verdict != ''), max(ran)) AS newest
			FROM (SELECT c.agent, c.verdict, c.ran `+clause+` LIMIT ?) GROUP BY agent
		) a JOIN calls ON ran = newest ORDER BY n DESC, 1`, append(args, countedMax), func(a *agentRow) []any {
		return []any{&a.AgentID, &a.Calls, &a.Denied, &a.Held, &a.rows, x.packer.scannerFor(&a.latest)}
	})

	agents := []wire.AgentCalls{}
	var rows int64
	for i := range found {
		agent := found[i].AgentCalls
		agent.Person = found[i].latest.Person
		agent.Last = found[i].latest.At
		if rows += found[i].rows; agent.Calls > 0 {
			agents = append(agents, agent)
		}
	}
	return &wire.CallingAgents{Agents: agents, Complete: rows < countedMax}, err
}

// scanAgents is [Index.Agents] for a search that has to read its candidates.
func (x *Index) scanAgents(ctx context.Context, q wire.CallQuery) (*wire.CallingAgents, error) {
	agents := []wire.AgentCalls{}
	places := map[string]int{}
	scanned, err := x.scan(ctx, q, scanBatch, func(row *Row) bool {
		if row.IsEvent() || (row.PartialMatch != "" && !q.Partial) {
			return true
		}

		place, known := places[row.AgentID]
		if !known {
			place = len(agents)
			places[row.AgentID] = place
			agents = append(agents, wire.AgentCalls{AgentID: row.AgentID, Person: row.Person, Last: row.At})
		}

		agents[place].Calls++
		if row.Verdict == outcome.Denied {
			agents[place].Denied++
		}
		if row.Verdict == outcome.Held {
			agents[place].Held++
		}
		return true
	})

	slices.SortFunc(agents, func(a, b wire.AgentCalls) int {
		return cmp.Or(cmp.Compare(b.Calls, a.Calls), cmp.Compare(a.AgentID, b.AgentID))
	})
	isComplete := scanned.next == 0 && scanned.unsearched+scanned.expired == 0
	return &wire.CallingAgents{Agents: agents, Complete: isComplete}, err
}

// CountsMax is the largest number of counts in one result.
const CountsMax = 20_000

// ErrTooMany indicates that the result would be too long.
var ErrTooMany = errors.New("too many data points: use a longer step or a shorter time range")

// Counts counts the calls between two times for each time step, agent, verdict, rule, labels and audit rules. The step
// must be a multiple of [StepMin].
func (x *Index) Counts(ctx context.Context, since, until time.Time, step time.Duration) ([]wire.CallCount, error) {
	return queryTimeBuckets(ctx, x, since, until, step, `SELECT `+stepTime+`, agent, verdict, rule, labels,
		audit_rules, sum(n) AS calls FROM counts
		WHERE slot >= ?1 AND slot < ?2 GROUP BY (slot - ?1) / ?3, 2, 3, 4, 5, 6 HAVING calls > 0
		ORDER BY 1, 2 LIMIT ?4`,
		func(c *wire.CallCount) []any {
			return []any{&c.At, &c.AgentID, &c.Verdict, &c.Rule, &c.Labels, &c.AuditRules, &c.Calls}
		})
}

// VerdictCounts is [Index.Counts] for each time step and verdict only.
func (x *Index) VerdictCounts(
	ctx context.Context, since, until time.Time, step time.Duration,
) ([]wire.CallCount, error) {
	return queryTimeBuckets(ctx, x, since, until, step, `SELECT `+stepTime+`, verdict, sum(n) AS calls FROM counts
		WHERE slot >= ?1 AND slot < ?2 GROUP BY (slot - ?1) / ?3, 2 HAVING calls > 0 ORDER BY 1, 2 LIMIT ?4`,
		func(c *wire.CallCount) []any { return []any{&c.At, &c.Verdict, &c.Calls} })
}

// stepTime is SQL for the time at which the step of a slot begins. A slot has 300 seconds.
const stepTime = `strftime('%Y-%m-%dT%H:%M:%fZ', 300 * (slot - (slot - ?1) % ?3), 'unixepoch')`

// queryTimeBuckets runs a query whose arguments are the first slot, the slot after the last, the number of slots in a
// step, and a limit.
func queryTimeBuckets[T any](
	ctx context.Context, x *Index, since, until time.Time, step time.Duration, query string, columns func(*T) []any,
) ([]T, error) {
	if step < StepMin || step%StepMin != 0 {
		return nil, fmt.Errorf("invalid step %v: must be a multiple of %v", step, StepMin)
	}

	args := []any{slotOf(since), slotOf(until) + 1, int64(step / StepMin), CountsMax + 1}
	list, err := queryAll(ctx, x, query, args, columns)
	if len(list) > CountsMax {
		return nil, ErrTooMany
	}
	return list, err
}
