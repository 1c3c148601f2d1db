package calllog

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/service/govern"
	"github.com/bizra/bizra/storage/activity"
)

// The values of [Query.Kind]. Each names a method of [Log].
const (
	kindList   = "list"
	kindGet    = "get"
	kindAgents = "agents"
	kindCounts = "counts"
	kindScores = "scores"
	kindUnsent = "unsent"
)

// Query is a question to the index.
type Query struct {
	Kind  string               `json:"kind"`
	Calls client.ActivityQuery `json:"calls,omitzero"`
	ID    string               `json:"id,omitempty"`
	Step  time.Duration        `json:"step,omitempty"`
}

// Answer is the answer to a [Query]. Only the field for its kind is set.
type Answer struct {
	Page   client.Activity        `json:"page,omitzero"`
	Call   client.Call            `json:"call,omitzero"`
	Agents []client.AgentCalls    `json:"agents,omitempty"`
	Counts []client.CallCount     `json:"counts,omitempty"`
	Scores []client.AverageScores `json:"scores,omitempty"`
	Unsent int64                  `json:"unsent,omitempty"`
}

// Search adds the new lines of the log to the index, and then answers a query. If the index is damaged, it tries once
// more with a new one.
func Search(ctx context.Context, x *activity.Index, g *govern.Governor, q *Query) (a Answer, err error) {
	for range 2 {
		err = Read(ctx, x, g)
		if err == nil {
			a, err = search(ctx, x, q)
		}
		// A call that only the ledger has may have been made after the log was read.
		if !errors.Is(err, activity.ErrDamaged) && !slices.ContainsFunc(a.Page.Calls, onlyInLedger) {
			break
		}
	}

	if activity.CannotWrite(err) {
		return searchInMemory(ctx, g, q)
	}
	return a, err
}

// searchInMemory answers a query while the disk is full. It reads the whole log each time, and does not know what only
// the ledger says about a call.
func searchInMemory(ctx context.Context, g *govern.Governor, q *Query) (Answer, error) {
	if q.Kind == kindUnsent {
		return Answer{}, errors.New("the index of calls cannot be written: free some space on its disk")
	}

	index, err := activity.OpenInMemory(ctx)
	if err != nil {
		return Answer{}, err
	}
	defer index.Close()

	if err := Read(ctx, index, g); err != nil {
		return Answer{}, err
	}
	return search(ctx, index, q)
}

func search(ctx context.Context, x *activity.Index, q *Query) (a Answer, err error) {
	switch q.Kind {
	case kindList:
		if q.Calls.Limit < 0 || q.Calls.Limit > client.PageItemsMax {
			return a, fmt.Errorf("list %d calls: a page has at most %d", q.Calls.Limit, client.PageItemsMax)
		}
		a.Page, err = valueOf(x.List(ctx, q.Calls))
	case kindGet:
		a.Call, err = valueOf(x.Get(ctx, q.ID))
	case kindAgents:
		a.Agents, err = x.Agents(ctx, q.Calls)
	case kindCounts:
		a.Counts, err = x.Counts(ctx, q.Calls.Since, q.Calls.Until, q.Step)
	case kindScores:
		a.Scores, err = x.Scores(ctx, q.Calls.Since, q.Calls.Until, q.Step)
	case kindUnsent:
		err = x.TrackUnsent(ctx)
		if err == nil { // the service may not have begun to export
			a.Unsent, err = x.CountUnsent(ctx)
		}
	default:
		err = fmt.Errorf("the index has no query %.40q: run `bizra up`, which starts a service of this version", q.Kind)
	}
	return a, err
}

func valueOf[T any](p *T, err error) (value T, _ error) {
	if err == nil {
		value = *p
	}
	return value, err
}

func onlyInLedger(c client.Call) bool {
	return c.Entry != nil && c.ID == strconv.FormatInt(*c.Entry, 10)
}
