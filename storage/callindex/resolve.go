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
//   - the index of any of its entries
//   - the id of its approval or the digest of its proof, or their first [wire.IDPrefixDigitsMin] or more digits
//
// Equal calls share the id of their approval. It names the latest that ran, or else the latest that asked. The error
// matches [ErrNotFound] or [ErrAmbiguous] unless there is one such call.
func (x *Index) Get(ctx context.Context, name string) (*wire.Call, error) {
	row, err := x.named(ctx, name)
	if err == nil && row == nil {
		row, err = x.withPrefix(ctx, name)
	}
	if err == nil && row != nil && row.Decision == superseded {
		row, err = x.first(ctx, `thread = ? AND `+isListed, row.Thread)
	}
	if row == nil {
		return nil, cmp.Or(err, fmt.Errorf("call %.40q: %w", name, ErrNotFound))
	}

	if err := x.complete(ctx, row); err != nil {
		return nil, err
	}
	if row.Request != "" {
		row.Equal, err = x.equalCalls(ctx, row.Request, row.AgentID, row.Instances, row.Ran)
	}
	return &row.Call, err
}

// first returns the latest row that a condition selects, or nil.
func (x *Index) first(ctx context.Context, condition string, args ...any) (*Row, error) {
	rows, err := x.rows(ctx, `FROM calls c WHERE `+condition+` ORDER BY ran DESC LIMIT 1`, args...)
	if len(rows) == 0 {
		return nil, err
	}
	return &rows[0], nil
}

// named returns the row with an id in the machine's log, or with an entry. It returns nil if there is none.
func (x *Index) named(ctx context.Context, name string) (*Row, error) {
	row, err := x.first(ctx, `record = ?`, name)
	entry, notNumber := strconv.ParseInt(name, 10, 64)

	// A prefix can consist of decimal digits, but no index has leading zeros.
	if notNumber != nil || strconv.FormatInt(entry, 10) != name {
		return row, err
	}

	// An entry that reports a result can be the next call too, and then names that one.
	for _, column := range []string{"entry", "ended", "granted"} {
		if row == nil && err == nil {
			row, err = x.first(ctx, column+` = ?`, entry)
		}
	}
	return row, err
}

// withPrefix returns the row whose approval id or digest begins with some digits, or nil.
func (x *Index) withPrefix(ctx context.Context, digits string) (*Row, error) {
	isHex := strings.Trim(digits, "0123456789abcdef") == ""
	if !isHex || len(digits) < wire.IDPrefixDigitsMin {
		return nil, nil //nolint:nilnil // there is none
	}

	asking, err := x.withApprovalID(ctx, digits)
	if err != nil {
		return nil, err
	}

	// All hexadecimal digits sort before g.
	const byDigest = `FROM calls c WHERE digest >= ?1 AND digest < ?1 || 'g' LIMIT ?2`
	signed, err := x.rows(ctx, byDigest, wire.ShortID(digits), candidatesMax)
	if err != nil {
		return nil, err
	}
	signed = slices.DeleteFunc(signed, func(row Row) bool { return !strings.HasPrefix(row.Digest, digits) })

	found := slices.Concat(asking, signed)
	switch len(found) {
	case 0:
		return nil, nil //nolint:nilnil // there is none
	case 1:
		if len(asking) == 1 && wire.IsNotRun(found[0].Result) {
			return x.earlierRun(ctx, &found[0])
		}
		return &found[0], nil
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
	runs, err := x.runs(ctx, notRun.Request, notRun.AgentID, notRun.Instances)
	if len(runs) == 0 {
		return notRun, err
	}
	return latestThatRan(runs), nil
}

// withApprovalID returns the latest call for each approval id with a prefix, and for each agent that has used that id.
// If a call ran, it leaves out those that only asked, because any agent can ask under any id.
func (x *Index) withApprovalID(ctx context.Context, digits string) (found []Row, err error) {
	const query = `FROM calls c WHERE ran IN (
		SELECT ran FROM (
			SELECT ran, max(number) FROM calls WHERE request >= ?1 AND request < ?1 || 'g' AND ` + isListed + `
			GROUP BY request, coalesce(replicas, agent), decision = ?2)
		) ORDER BY decision = ?2 DESC, number DESC LIMIT ?3`
	rows, err := x.rows(ctx, query, wire.ShortID(digits), wire.CallApproved, candidatesMax)

	for i := range rows {
		row := &rows[i]
		onlyAsked := len(found) > 0 && found[0].Decision == wire.CallApproved && row.Decision != wire.CallApproved
		if strings.HasPrefix(row.Request, digits) && !onlyAsked {
			found = append(found, *row)
		}
	}
	return found, err
}

// EqualCalls describes the calls that an agent and its instances have run under the id of an approval. It returns nil
// if there are none.
func (x *Index) EqualCalls(ctx context.Context, id string, agent *registry.Agent) (*wire.EqualCalls, error) {
	return x.equalCalls(ctx, id, agent.ID, registrationIn(agent).replicas, 0)
}

// equalCalls leaves out the row whose [Row.Ran] is except.
func (x *Index) equalCalls(
	ctx context.Context, id, agentID, instances string, except int64,
) (*wire.EqualCalls, error) {
	runs, err := x.runs(ctx, id, agentID, instances)
	runs = slices.DeleteFunc(runs, func(row Row) bool { return row.Ran == except })
	if len(runs) == 0 {
		return nil, err
	}

	latest := latestThatRan(runs)
	equal := &wire.EqualCalls{At: cmp.Or(latest.RecordedAt, latest.At)}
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

// runs returns the calls that were cleared to run under an id, the latest first. They are ordered by arrival,
// because an agent chooses the time that it claims.
func (x *Index) runs(ctx context.Context, id, agentID, instances string) ([]Row, error) {
	const query = `FROM calls c ` + ranUnderID + ` ORDER BY number DESC LIMIT ?4`
	rows, err := x.rows(ctx, query, wire.ShortID(id), agentID, instances, candidatesMax)
	return slices.DeleteFunc(rows, func(row Row) bool { return row.Request != id }), err
}

// latestThatRan picks from the result of [Index.runs]. If none of them ran, it returns the latest.
func latestThatRan(runs []Row) *Row {
	at := slices.IndexFunc(runs, func(row Row) bool { return !wire.IsNotRun(row.Result) })
	return &runs[max(at, 0)]
}
