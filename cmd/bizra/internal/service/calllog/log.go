package calllog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/sdk/go/calls"
	"github.com/bizra/bizra/sdk/wire"
)

// Log reads the calls of this machine's agents, with their directories and commands.
type Log struct {
	Home        *homedir.Home
	UserAgent   string // for requests to the region
	ReaderToken string // for a region that shows its ledger only to readers
}

// List lists the calls that a query selects.
func (l *Log) List(ctx context.Context, q wire.CallQuery) (*wire.CallPage, error) {
	a, err := l.runQuery(ctx, &Query{Kind: kindList, Calls: q})
	if err != nil {
		return nil, err
	}

	// A service that was started before an upgrade ignores this filter.
	a.Page.Calls = slices.DeleteFunc(a.Page.Calls, func(c wire.Call) bool { return !calls.IsInDir(&c, q.Dir) })
	for i := range a.Page.Calls {
		renameEntryID(&a.Page.Calls[i])
	}
	return &a.Page, nil
}

// Get returns a call by an id from [Log.List]. The error matches [wire.ErrNotFound] if there is none.
func (l *Log) Get(ctx context.Context, id string) (*wire.Call, error) {
	a, err := l.runQuery(ctx, &Query{Kind: kindGet, ID: strings.TrimPrefix(id, EntryPrefix)})
	if err != nil {
		return nil, err
	}
	renameEntryID(&a.Call)
	return &a.Call, nil
}

// EntryPrefix begins the id of a call that only the ledger has. The index of its entry follows.
const EntryPrefix = "entry-"

// renameEntryID renames a call whose id is the index of its entry, because `bizra log show 5` means the fifth latest
// call.
func renameEntryID(c *wire.Call) {
	if isOnlyInLedger(*c) {
		c.ID = EntryPrefix + c.ID
	}
}

// Resolve finds a call by a name that a person typed. The name is an id, or a number: 1 is the latest call.
func (l *Log) Resolve(ctx context.Context, name string) (*wire.Call, error) {
	if n, _ := strconv.Atoi(name); n > 0 {
		a, err := l.List(ctx, wire.CallQuery{Limit: min(n, wire.PageItemsMax)})
		if err != nil {
			return nil, err
		}
		if len(a.Calls) == n {
			return &a.Calls[n-1], nil
		}
	}

	c, err := l.Get(ctx, name)
	if errors.Is(err, wire.ErrNotFound) {
		// A log that cannot be read may have the call, so that error comes first.
		_, unreadable := findByID(l.Home, name)
		return nil, cmp.Or(unreadable, fmt.Errorf("call %q not found: run `bizra log` to list recent calls", name))
	}
	return c, err
}

// Agents lists the agents whose calls a query selects.
func (l *Log) Agents(ctx context.Context, q wire.CallQuery) (*wire.CallingAgents, error) {
	a, err := l.runQuery(ctx, &Query{Kind: kindAgents, Calls: q})
	return &a.CallingAgents, err
}

// Counts counts the calls between two times; see [callindex.Index.Counts].
func (l *Log) Counts(ctx context.Context, since, until time.Time, step time.Duration) ([]wire.CallCount, error) {
	a, err := l.runQuery(ctx, &Query{Kind: kindCounts, Calls: wire.CallQuery{Since: since, Until: until}, Step: step})
	return a.Counts, err
}

// VerdictCounts is [Log.Counts] by time and verdict only.
func (l *Log) VerdictCounts(ctx context.Context, since, until time.Time, step time.Duration) ([]wire.CallCount, error) {
	a, err := l.runQuery(ctx, &Query{Kind: kindVerdicts, Calls: wire.CallQuery{Since: since, Until: until}, Step: step})
	return a.Counts, err
}

// Scores returns average scores between two times; see [callindex.Index.Scores].
func (l *Log) Scores(ctx context.Context, since, until time.Time, step time.Duration) ([]wire.AverageScores, error) {
	a, err := l.runQuery(ctx, &Query{Kind: kindScores, Calls: wire.CallQuery{Since: since, Until: until}, Step: step})
	return a.Scores, err
}

// CountUnsent returns the number of pending approvals for the [ReadReceiver].
func (l *Log) CountUnsent(ctx context.Context) (int64, error) {
	a, err := l.runQuery(ctx, &Query{Kind: kindUnsent})
	return a.Unsent, err
}
