package api

import (
	"context"
	"errors"
	"net/http"
	"strconv"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/storage/callindex"
)

// listCalls handles GET /v1/calls. It returns a page of the calls in the call index that match the filters.
func (s *Server) listCalls(r *http.Request, a args) (*reply, error) {
	return s.queryIndexWithView(r, func(ctx context.Context, v view, attested int64) (any, error) {
		page, err := s.cfg.CallIndex.List(ctx, a.callQuery())
		if err != nil {
			return nil, err
		}

		// A client that tails the list would mistake an empty page from a partitioned node for an idle region.
		if len(page.Calls) == 0 && page.Next == 0 && a[afterParam] != "" {
			if err := s.checkReceivesEntries(ctx); err != nil {
				return nil, err
			}
		}

		for i := range page.Calls {
			v.markAttested(&page.Calls[i], attested)
			if err := v.updateRequest(&page.Calls[i]); err != nil {
				return nil, err
			}
		}
		if len(page.Calls) > 0 {
			logAttachmentAccess(r, "first", page.Calls[0].ID, "last", page.Calls[len(page.Calls)-1].ID)
		}
		return page, nil
	})
}

// listCallingAgents handles GET /v1/calls/agents. It lists the agents that made matching calls, with counts.
func (s *Server) listCallingAgents(r *http.Request, a args) (*reply, error) {
	return s.queryIndex(r, func(ctx context.Context) (any, error) {
		return s.cfg.CallIndex.Agents(ctx, a.callQuery())
	})
}

// callQuery returns the request's filters as a query for the call index.
func (a args) callQuery() wire.CallQuery {
	return wire.CallQuery{
		Agent:   a["agent"],
		Person:  a["person"],
		Verdict: a["verdict"],
		Effect:  a["effect"],
		By:      a["by"],
		Tool:    a["tool"],
		Rule:    a["rule"],
		Session: a["session"],
		Result:  a["result"],
		Text:    a["text"],
		Since:   a.time(sinceParam),
		Until:   a.time(untilParam),
		Before:  a.number(beforeParam, 0),
		After:   a.number(afterParam, 0),
		Limit:   a.limit(),

		Partial:       a["partial"] == "true",
		LedgerSession: a["ledger_session"],
		ByTime:        a["order"] == "time",
	}
}

// queryIndex is [Server.queryIndexWithView] for a query that needs no view.
func (s *Server) queryIndex(r *http.Request, read func(ctx context.Context) (any, error)) (*reply, error) {
	return s.queryIndexWithView(r, func(ctx context.Context, _ view, _ int64) (any, error) {
		return read(ctx)
	})
}

// queryIndexWithView waits briefly for the call index to catch up with the node's state, and then calls read with a
// view and the number of attested entries. It translates the index's errors for the client. If the index is still
// behind, the reply says by how much.
func (s *Server) queryIndexWithView(
	r *http.Request, read func(ctx context.Context, v view, attested int64) (any, error),
) (*reply, error) {
	if s.cfg.CallIndex == nil {
		return nil, failf(http.StatusNotFound,
			"This node has no call index. Either it was started with --call-index=false, or its log shows the cause. "+
				"Try another node in the region.")
	}
	return s.withViewInSlot(r.Context(), Stale, func(ctx context.Context, state view) (*reply, error) {
		attested, err := state.AttestedSize()
		if err != nil {
			return nil, err
		}

		var lag *wire.IndexLag
		var result any
		err = s.cfg.CallIndex.RetryRebuilt(func() (err error) {
			if lag, err = s.awaitIndex(ctx, state); err != nil {
				return err
			}

			// After a recovery, the index may still have calls from entries that the ledger has lost.
			if s.cfg.CallIndex.Generation() != state.generations.ID() {
				return &UnavailableError{
					Reason: "The region was restored, and the call index is being checked against the ledger",
				}
			}

			result, err = read(ctx, state, attested)
			return err
		})
		switch {
		case errors.Is(err, callindex.ErrNotFound) && lag != nil:
			missing := failf(http.StatusNotFound,
				"Not found in the call index, which may be behind. %v Try again later.", lag)
			missing.header = lagHeaders(lag)
			err = missing
		case errors.Is(err, callindex.ErrNotFound):
			err = state.explainNotFound(errors.Join(fsm.ErrNotFound, err))
		case errors.Is(err, callindex.ErrAmbiguous):
			err = failf(http.StatusBadRequest, "%s.", format.Capitalize(err.Error()))
		case errors.Is(err, callindex.ErrSlow):
			err = failf(http.StatusBadRequest,
				"The search timed out. Choose a shorter period.")
		case errors.Is(err, callindex.ErrDamaged):
			err = &UnavailableError{Reason: callindex.ErrDamaged.Error(), RetryAfter: indexRebuildRetryAfter, Err: err}
		}
		if err != nil {
			return nil, err
		}
		return indexReply(result, lag, state.first)
	})
}

// awaitIndex waits briefly for the call index to reach the size of a view. It returns how far the index is still
// behind, or nil if it is not.
func (s *Server) awaitIndex(ctx context.Context, v view) (*wire.IndexLag, error) {
	indexed, err := s.cfg.CallIndex.Await(ctx, v.size)
	if err != nil || indexed >= v.size {
		return nil, err
	}

	indexed = max(indexed, v.first) // an index that is being rebuilt skips the pruned entries
	oldestMissing, err := v.Entry(indexed)
	if err != nil {
		return nil, err
	}
	age := time.Now().UnixMilli() - oldestMissing.ClockMillis()
	return &wire.IndexLag{Entries: v.size - indexed, AgeMillis: max(age, 0)}, nil
}

// indexReply returns the JSON reply for a result from an index. It adds the index's lag, which may be nil, and the
// first entry that the node retains.
func indexReply(result any, lag *wire.IndexLag, first int64) (*reply, error) {
	switch list := result.(type) {
	case *wire.CallPage:
		list.Behind = lag
		list.FirstEntry = first
	case *wire.CallingAgents:
		list.Complete = list.Complete && lag == nil
	case *wire.ActiveSessions:
		list.FirstEntry = first
	case *wire.Entries:
		list.Behind = lag
		list.FirstEntry = first
	}

	rep, err := jsonReply(result, nil)
	if err == nil && lag != nil {
		rep.header = lagHeaders(lag)
	}
	return rep, err
}

func lagHeaders(lag *wire.IndexLag) map[string]string {
	return map[string]string{
		wire.HeaderIndexBehind: strconv.FormatInt(lag.Entries, 10),
		wire.HeaderIndexAge:    strconv.FormatInt(lag.AgeMillis, 10),
	}
}

const indexRebuildRetryAfter = 5 * time.Second // for clients, while the index is being rebuilt

// markAttested sets c.Attested if the call's proof is among the first attested entries of the view's ledger.
func (v view) markAttested(c *wire.Call, attested int64) {
	c.Attested = c.Entry != nil && v.attestedEntry(*c.Entry, c.Digest, attested) != nil
}

// updateRequest corrects the state of a call's request if no entry about the call has changed it, so the index cannot
// know: a revocation ends the requests of an agent, and the unused approvals of an approver.
func (v view) updateRequest(c *wire.Call) error {
	var call [32]byte
	if !c.HasOpenRequest() || !pci.DecodeHex(call[:], c.Request) {
		return nil
	}

	current, err := v.Approvals().Request(c.AgentID, call, time.Now().UnixMilli())
	switch {
	case errors.Is(err, fsm.ErrNotFound):
		c.UpdateRequest(&wire.Request{})
	case err != nil:
		return err
	case current.State == outcome.RequestPending:
		c.UpdateRequest(&wire.Request{State: current.State, Entry: current.Entry})
	}
	return nil
}

// getCall handles GET /v1/calls/{id}. It returns one call from the call index.
func (s *Server) getCall(r *http.Request, a args) (*reply, error) {
	return s.queryIndexWithView(r, func(ctx context.Context, v view, attested int64) (any, error) {
		c, err := s.cfg.CallIndex.Get(ctx, v.resolveCallID(a[idParam]))
		if err != nil {
			return nil, err
		}
		v.markAttested(c, attested)
		logAttachmentAccess(r)
		return c, v.updateRequest(c)
	})
}

// resolveCallID translates an entry's index or digest into the ID of its call in the call index. For an entry that
// reports a call's result or decides it, that is the call's entry. It returns any other name unchanged.
func (v view) resolveCallID(name string) string {
	entry, err := v.entryByIndexOrDigest(name)
	switch {
	case err != nil:
		return name
	case entry.IsCall() || entry.Outcome.Ends == 0:
		return strconv.FormatInt(entry.Index, 10)
	default:
		return strconv.FormatInt(entry.Outcome.Ends, 10)
	}
}

const statsPeriodDefault = 24 * time.Hour

type callCounts struct {
	Counts []wire.CallCount `json:"counts"`
}

// countCalls handles GET /v1/calls/counts. It counts the calls in each time bucket.
func (s *Server) countCalls(r *http.Request, a args) (*reply, error) {
	return s.queryTimeBuckets(r, a, func(ctx context.Context, since, until time.Time, step time.Duration) (any, error) {
		count := s.cfg.CallIndex.Counts
		if a["group"] == "verdict" {
			count = s.cfg.CallIndex.VerdictCounts
		}

		counts, err := count(ctx, since, until, step)
		return callCounts{append([]wire.CallCount{}, counts...)}, err
	})
}

type scoreSeries struct {
	Scores []wire.AverageScores `json:"scores"`
}

// getAverageScores handles GET /v1/calls/scores. It averages the scores in each time bucket.
func (s *Server) getAverageScores(r *http.Request, a args) (*reply, error) {
	return s.queryTimeBuckets(r, a, func(ctx context.Context, since, until time.Time, step time.Duration) (any, error) {
		scores, err := s.cfg.CallIndex.Scores(ctx, since, until, step)
		return scoreSeries{append([]wire.AverageScores{}, scores...)}, err
	})
}

// getModelUse handles GET /v1/calls/models. It summarizes recent model responses and audits.
func (s *Server) getModelUse(r *http.Request, _ args) (*reply, error) {
	return s.queryIndex(r, func(ctx context.Context) (any, error) { return s.cfg.CallIndex.Models(ctx) })
}

// queryTimeBuckets parses the parameters since, until and step, and passes them to read, which aggregates the call
// index in buckets of that length. The period defaults to the last 24 hours.
func (s *Server) queryTimeBuckets(
	r *http.Request, a args, read func(ctx context.Context, since, until time.Time, step time.Duration) (any, error),
) (*reply, error) {
	since := a.time(sinceParam)
	until := a.time(untilParam)
	if until.IsZero() {
		until = time.Now()
	}
	if since.IsZero() {
		since = until.Add(-statsPeriodDefault)
	}

	step, err := time.ParseDuration(a[stepParam])
	if err != nil || step <= 0 || step%callindex.StepMin != 0 {
		return nil, failf(http.StatusBadRequest,
			"Invalid value %q for step: must be a multiple of 5m, such as 1h.",
			format.Truncate(a[stepParam], 40))
	}

	return s.queryIndex(r, func(ctx context.Context) (any, error) {
		sums, err := read(ctx, since, until, step)
		if errors.Is(err, callindex.ErrTooMany) {
			err = failf(http.StatusBadRequest,
				"The response would contain more than %d counts. Choose a longer step or a shorter period.",
				callindex.CountsMax)
		}
		return sums, err
	})
}
