package callindex

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/bizra/bizra/fsm/registry"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
)

// ErrAmbiguous indicates an id or a prefix that names several calls.
var ErrAmbiguous = errors.New("multiple calls match")

const (
	candidatesMax = 100 // rows that are read for a prefix or an id
	choicesMax    = 5   // calls that an error names
)

// Get returns a call with its whole arguments. The name is one of these, in this order:
//
//   - its [wire.Call.ID]
//   - the index of its entry, or the name of its request, which names the call that used the approval if any did
//   - the id of its approval or the digest of its proof, or their first [wire.IDPrefixDigitsMin] or more digits
//
// Equal calls share the id of their approval. It names the latest that ran, or else the latest that asked. The error
// matches [ErrNotFound] or [ErrAmbiguous] unless there is one such call.
func (x *Index) Get(ctx context.Context, name string) (*wire.Call, error) {
	row, err := x.findByName(ctx, name)
	if err == nil && row == nil {
		row, err = x.findByPrefix(ctx, name)
	}
	if row == nil {
		return nil, cmp.Or(err, fmt.Errorf("call %.40q: %w", name, ErrNotFound))
	}

	if err := x.readAttachments(ctx, row); err != nil {
		return nil, err
	}
	if row.Request != "" {
		row.Equal, err = x.equalCalls(ctx, row.Request, row.AgentID, row.Instances, row.Ran)
	}
	return &row.Call, err
}

// findLatest returns the latest row that a condition selects, or nil.
func (x *Index) findLatest(ctx context.Context, condition string, args ...any) (*Row, error) {
	rows, err := x.queryRows(ctx, `FROM calls c WHERE `+condition+` ORDER BY ran DESC LIMIT 1`, args...)
	if len(rows) == 0 {
		return nil, err
	}
	return rows[0], nil
}

// findByName returns the row with an id in the machine's log, or with an entry. It returns nil if there is none.
func (x *Index) findByName(ctx context.Context, name string) (*Row, error) {
	row, err := x.findLatest(ctx, `record = ?`, name)
	if row != nil || err != nil {
		return row, err
	}

	// A prefix can consist of decimal digits, but no index has leading zeros.
	digits := name[strings.LastIndex(name, "-")+1:]
	entry, notNumber := strconv.ParseInt(digits, 10, 64)
	if notNumber != nil || strconv.FormatInt(entry, 10) != digits {
		return nil, nil //nolint:nilnil,nilerr // there is none
	}

	row, err = x.findLatest(ctx, `entry = ?`, entry)
	switch {
	case row == nil || name == digits:
		return row, err
	case name == wire.RequestName(row.Request, entry):
		return x.runOf(ctx, row)
	default:
		return nil, err
	}
}

// runOf returns the latest call that has used the approval of a request, or else the request itself.
func (x *Index) runOf(ctx context.Context, request *Row) (*Row, error) {
	runs, err := x.findRuns(ctx, request.Request, request.AgentID, request.Instances)
	runs = slices.DeleteFunc(runs, func(run *Row) bool { return run.RequestEntry != request.RequestEntry })
	if len(runs) == 0 {
		return request, err
	}
	return latestThatRan(runs), nil
}

// byDigestPrefix is the query of [Index.queryRows] for a prefix of [digestFacet].
const byDigestPrefix = `FROM words CROSS JOIN calls c ON c.ran = words.rowid WHERE words MATCH ? LIMIT ?`

// findByPrefix returns the row whose approval id or digest begins with some digits, or nil.
func (x *Index) findByPrefix(ctx context.Context, digits string) (*Row, error) {
	isHex := strings.Trim(digits, "0123456789abcdef") == ""
	if !isHex || len(digits) < wire.IDPrefixDigitsMin {
		return nil, nil //nolint:nilnil // there is none
	}

	asking, err := x.findByApprovalID(ctx, digits)
	if err != nil {
		return nil, err
	}

	signed, err := x.queryRows(ctx, byDigestPrefix, digestFacet(digits)+" *", candidatesMax)
	if err != nil {
		return nil, err
	}
	signed = slices.DeleteFunc(signed, func(row *Row) bool { return !strings.HasPrefix(row.Digest, digits) })

	found := slices.Concat(asking, signed)
	switch len(found) {
	case 0:
		return nil, nil //nolint:nilnil // there is none
	case 1:
		if len(asking) == 1 && wire.IsNotRun(found[0].Result) {
			return x.earlierRun(ctx, found[0])
		}
		return found[0], nil
	}

	var choices []string
	for i := range found[:min(len(found), choicesMax)] {
		choices = append(choices, fmt.Sprintf("%s by %s", found[i].ID, found[i].AgentID))
	}
	return nil, fmt.Errorf("%w %s: enter more digits, or specify one of these calls: %s",
		ErrAmbiguous, digits, strings.Join(choices, ", "))
}

// earlierRun returns the latest equal call that ran in place of one that did not. Without one, it returns that call.
func (x *Index) earlierRun(ctx context.Context, notRun *Row) (*Row, error) {
	runs, err := x.findRuns(ctx, notRun.Request, notRun.AgentID, notRun.Instances)
	if len(runs) == 0 {
		return notRun, err
	}
	return latestThatRan(runs), nil
}

// findByApprovalID returns the latest call for each approval id with a prefix, and for each agent that has used that
// id. If a call ran, it leaves out those that only asked, because any agent can ask under any id.
func (x *Index) findByApprovalID(ctx context.Context, digits string) (found []*Row, err error) {
	// All hexadecimal digits sort before g.
	const query = `FROM calls c WHERE ran IN (
		SELECT ran FROM (
			SELECT ran, max(number) FROM calls WHERE request >= ?1 AND request < ?1 || 'g'
			GROUP BY request, coalesce(replicas, agent), verdict = ?2)
		) ORDER BY verdict = ?2 DESC, number DESC LIMIT ?3`
	rows, err := x.queryRows(ctx, query, wire.ShortID(digits), string(outcome.Allowed), candidatesMax)

	for _, row := range rows {
		onlyAsked := len(found) > 0 && found[0].Verdict == outcome.Allowed && row.Verdict != outcome.Allowed
		if strings.HasPrefix(row.Request, digits) && !onlyAsked {
			found = append(found, row)
		}
	}
	return found, err
}

// EqualCalls describes the calls that an agent and its instances have run under the id of an approval. It returns nil
// if there are none.
func (x *Index) EqualCalls(ctx context.Context, id string, agent *registry.Agent) (*wire.EqualCalls, error) {
	return x.equalCalls(ctx, id, agent.ID, instancesOf(agent.Owner, agent.Name), 0)
}

// equalCalls leaves out the row whose [Row.Ran] is except.
func (x *Index) equalCalls(
	ctx context.Context, id, agentID, instances string, except int64,
) (*wire.EqualCalls, error) {
	runs, err := x.findRuns(ctx, id, agentID, instances)
	runs = slices.DeleteFunc(runs, func(row *Row) bool { return row.Ran == except })
	if len(runs) == 0 {
		return nil, err
	}

	latest := latestThatRan(runs)
	equal := &wire.EqualCalls{At: latest.At}
	if latest.Entry != nil {
		equal.Entry = *latest.Entry
	}

	for i := range runs {
		if wire.IsNotRun(runs[i].Result) {
			equal.NotRun++
		} else {
			equal.Count++
		}
	}
	return equal, nil
}

// findRuns returns the calls that were cleared to run under an id, the latest first. Another agent could use the same
// id, so it also takes an agent and its [Row.Instances].
func (x *Index) findRuns(ctx context.Context, id, agentID, instances string) ([]*Row, error) {
	const query = `FROM calls c WHERE request = ?1 AND verdict = 'allowed' AND (agent = ?2 OR replicas = ?3)
		ORDER BY number DESC LIMIT ?4`
	rows, err := x.queryRows(ctx, query, wire.ShortID(id), agentID, instances, candidatesMax)
	return slices.DeleteFunc(rows, func(row *Row) bool { return row.Request != id }), err
}

// latestThatRan picks from the result of [Index.findRuns]. If none of them ran, it returns the latest.
func latestThatRan(runs []*Row) *Row {
	at := slices.IndexFunc(runs, func(row *Row) bool { return !wire.IsNotRun(row.Result) })
	return runs[max(at, 0)]
}
