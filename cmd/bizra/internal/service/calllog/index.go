package calllog

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/storage/callindex"
)

// The values of [Query.Kind]. Each names a method of [Log].
const (
	kindList     = "list"
	kindGet      = "get"
	kindAgents   = "agents"
	kindCounts   = "counts"
	kindVerdicts = "verdicts"
	kindScores   = "scores"
	kindUnsent   = "unsent"
	kindErase    = "erase"
)

// Query is a question to the index.
type Query struct {
	Kind  string         `json:"kind"`
	Calls wire.CallQuery `json:"calls,omitzero"`
	ID    string         `json:"id,omitempty"`
	Step  time.Duration  `json:"step,omitempty"`
}

// Response is the response to a [Query]. Only the field for its kind is set.
type Response struct {
	Page wire.CallPage `json:"page,omitzero"`
	Call wire.Call     `json:"call,omitzero"`
	wire.CallingAgents
	Counts []wire.CallCount     `json:"counts,omitempty"`
	Scores []wire.AverageScores `json:"scores,omitempty"`
	Unsent int64                `json:"unsent,omitempty"`
}

// Search adds the new lines of the log to the index, and then runs a query. If the index is damaged, it rebuilds it.
func Search(
	ctx context.Context, index *callindex.Index, home *homedir.Home, query *Query,
) (response Response, err error) {
	if query.Kind == kindErase {
		return response, EraseInIndex(ctx, index, home)
	}

	updateAndSearch := func() (err error) {
		// Only the ledger has a call's context and result.
		if err = index.AwaitFollowed(ctx); err == nil {
			err = UpdateIndex(ctx, index, home)
		}
		if err == nil {
			response, err = search(ctx, index, query)
		}
		return err
	}

	err = index.RetryRebuilt(updateAndSearch)

	// A call that only the ledger has may have been made after the log was read.
	if err == nil && slices.ContainsFunc(response.Page.Calls, isOnlyInLedger) {
		err = index.RetryRebuilt(updateAndSearch)
	}

	if callindex.IsDiskError(err) {
		return searchInMemory(ctx, home, query)
	}
	return response, err
}

// searchInMemory runs a query while the disk is full. It reads the whole log each time, and does not know what only
// the ledger says about a call.
func searchInMemory(ctx context.Context, home *homedir.Home, q *Query) (Response, error) {
	if q.Kind == kindUnsent || q.Kind == kindErase {
		return Response{}, errors.New("cannot write to the call index: free up disk space")
	}

	index, err := callindex.OpenInMemory(ctx)
	if err != nil {
		return Response{}, err
	}
	defer index.Close()

	if err := UpdateIndex(ctx, index, home); err != nil {
		return Response{}, err
	}
	return search(ctx, index, q)
}

func search(ctx context.Context, index *callindex.Index, query *Query) (response Response, err error) {
	switch query.Kind {
	case kindList:
		if query.Calls.Limit < 0 || query.Calls.Limit > wire.PageItemsMax {
			return response, fmt.Errorf("cannot list %d calls: the maximum page size is %d",
				query.Calls.Limit, wire.PageItemsMax)
		}
		response.Page, err = valueOf(index.List(ctx, query.Calls))
	case kindGet:
		response.Call, err = valueOf(index.Get(ctx, query.ID))
	case kindAgents:
		response.CallingAgents, err = valueOf(index.Agents(ctx, query.Calls))
	case kindCounts:
		response.Counts, err = index.Counts(ctx, query.Calls.Since, query.Calls.Until, query.Step)
	case kindVerdicts:
		response.Counts, err = index.VerdictCounts(ctx, query.Calls.Since, query.Calls.Until, query.Step)
	case kindScores:
		response.Scores, err = index.Scores(ctx, query.Calls.Since, query.Calls.Until, query.Step)
	case kindUnsent:
		err = index.TrackUnsent(ctx)
		if err == nil { // the service may not have begun to export
			response.Unsent, err = index.CountUnsent(ctx)
		}
	default:
		err = fmt.Errorf("unknown call index query %.40q: run `bizra up` to update the service to this version",
			query.Kind)
	}
	return response, err
}

func valueOf[T any](p *T, err error) (value T, _ error) {
	if err == nil {
		value = *p
	}
	return value, err
}

func isOnlyInLedger(c wire.Call) bool {
	return c.Entry != nil && c.ID == strconv.FormatInt(*c.Entry, 10)
}
