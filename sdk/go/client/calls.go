package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/sdk/wire"
)

// callQueryValues returns the query parameters for the HTTP API.
func callQueryValues(q wire.CallQuery) url.Values {
	order, partial := "", ""
	if q.Partial {
		partial = "true"
	}
	if q.ByTime {
		order = "time"
	}

	return query(
		"order", order, "partial", partial,
		"agent", q.Agent, "person", q.Person, "verdict", q.Verdict, "effect", q.Effect, "by", q.By,
		"tool", q.Tool, "rule", q.Rule, "session", q.Session, "result", q.Result, "text", q.Text,
		"since", timeParam(q.Since), "until", timeParam(q.Until), "ledger_session", q.LedgerSession,
		"before", intParam(q.Before), "after", intParam(q.After), "limit", intParam(q.Limit),
	)
}

// timeParam formats a time as a query parameter. The zero time gives "".
func timeParam(t time.Time) string {
	if t.IsZero() {
		return ""
	}
	return t.UTC().Format(time.RFC3339Nano)
}

// Calls queries the tool calls made by a region's agents. The index in package callindex provides the same methods for
// a single machine.
type Calls struct {
	client *Client
	token  string
}

// Calls returns a reader for the region's tool calls. A reader token is required unless the region's entries are
// public.
func (c *Client) Calls(token string) *Calls { return &Calls{c, token} }

// List returns the calls that match q.
func (c *Calls) List(ctx context.Context, q wire.CallQuery) (*wire.CallPage, error) {
	list := request{path: "/v1/calls", query: callQueryValues(q), token: c.token}
	page, err := read[wire.CallPage](ctx, c.client, "list calls", list)
	if isBadRequest(err) && (q.ByTime || (q.LedgerSession != "" && q.Session == "")) {
		q.Session, q.LedgerSession, q.ByTime = cmp.Or(q.Session, q.LedgerSession), "", false
		return c.List(ctx, q)
	}
	return page, err
}

// isBadRequest reports whether a node has refused a request, as one of an earlier release does with a new parameter.
func isBadRequest(err error) bool {
	problem, responded := errors.AsType[*wire.Problem](err)
	return responded && problem.Status == http.StatusBadRequest
}

// Get returns the call identified by id: the index of any of its entries, the name of its request, or a prefix of its
// call ID or digest. A call ID identifies the latest call that used its approval. The error matches
// [wire.ErrNotFound] if there is no such call.
func (c *Calls) Get(ctx context.Context, id string) (*wire.Call, error) {
	return read[wire.Call](ctx, c.client, "read call "+id, request{path: "/v1/calls/" + escape(id), token: c.token})
}

// Agents returns the agents whose calls match q.
func (c *Calls) Agents(ctx context.Context, q wire.CallQuery) (*wire.CallingAgents, error) {
	return read[wire.CallingAgents](ctx, c.client, "count calls by agent", request{
		path:  "/v1/calls/agents",
		query: callQueryValues(q),
		token: c.token,
	})
}

// Counts returns call counts between since and until. The step must be a multiple of 5 minutes.
func (c *Calls) Counts(ctx context.Context, since, until time.Time, step time.Duration) ([]wire.CallCount, error) {
	a, err := read[struct{ Counts []wire.CallCount }](ctx, c.client, "count calls",
		c.timeSeriesRequest("/v1/calls/counts", since, until, step))
	return a.Counts, err
}

// VerdictCounts is like [Calls.Counts], but only the times and the verdicts of its counts are certain to be set.
func (c *Calls) VerdictCounts(
	ctx context.Context, since, until time.Time, step time.Duration,
) ([]wire.CallCount, error) {
	count := c.timeSeriesRequest("/v1/calls/counts", since, until, step)
	count.query.Set("group", "verdict")
	a, err := read[struct{ Counts []wire.CallCount }](ctx, c.client, "count calls", count)
	if isBadRequest(err) {
		return c.Counts(ctx, since, until, step)
	}
	return a.Counts, err
}

// Scores returns average scores between since and until. The step must be a multiple of 5 minutes.
func (c *Calls) Scores(ctx context.Context, since, until time.Time, step time.Duration) ([]wire.AverageScores, error) {
	a, err := read[struct{ Scores []wire.AverageScores }](ctx, c.client, "get average scores",
		c.timeSeriesRequest("/v1/calls/scores", since, until, step))
	return a.Scores, err
}

// Models summarizes recent model responses and lists the latest audits.
func (c *Calls) Models(ctx context.Context) (*wire.Models, error) {
	return read[wire.Models](ctx, c.client, "get model usage", request{
		path:  "/v1/calls/models",
		token: c.token,
	})
}

// timeSeriesRequest returns a request for values between since and until, in buckets of length step.
func (c *Calls) timeSeriesRequest(path string, since, until time.Time, step time.Duration) request {
	return request{
		path:  path,
		query: query("since", timeParam(since), "until", timeParam(until), "step", step.String()),
		token: c.token,
	}
}

type indexLagKey struct{}

// indexLagHandler is the context value that [OnIndexLag] and [AwaitIndex] set.
type indexLagHandler struct {
	report     func(wire.IndexLag)
	shouldWait bool
}

// OnIndexLag returns a context in which requests call report if they are served from an index that lags behind the
// ledger. This also applies to counts, traces, and [wire.ErrNotFound]. The callback runs before the request returns.
// OnIndexLag overrides an enclosing [AwaitIndex].
func OnIndexLag(ctx context.Context, report func(wire.IndexLag)) context.Context {
	return context.WithValue(ctx, indexLagKey{}, indexLagHandler{report: report})
}

// AwaitIndex returns a context in which requests wait for the index to catch up with the ledger, retrying and calling
// progress with the current lag. They fail with [ErrIndexBehind] if the context is done or the lag does not shrink for
// a minute. AwaitIndex overrides an enclosing [OnIndexLag].
func AwaitIndex(ctx context.Context, progress func(wire.IndexLag)) context.Context {
	return context.WithValue(ctx, indexLagKey{}, indexLagHandler{report: progress, shouldWait: true})
}

// ErrIndexBehind means that the result is unknown, because the node's index has not caught up with its ledger.
var ErrIndexBehind = errors.New("the node's index is behind its ledger")

const (
	indexPollInterval = time.Second
	indexStallMax     = time.Minute
)

// doIndexed is [Client.do] for a request that the node may serve from an index. If the index lags behind the ledger, it
// reports the lag or polls until it is gone, as [OnIndexLag] or [AwaitIndex] has specified in ctx.
func (c *Client) doIndexed(ctx context.Context, r request) (*response, error) {
	handler, hasHandler := ctx.Value(indexLagKey{}).(indexLagHandler)
	smallestLag := int64(math.MaxInt64)
	var shrankAt time.Time
	for {
		resp, err := c.do(ctx, r)
		if err != nil {
			return nil, err
		}

		lag, isBehind := indexLagOf(resp.header)
		if !isBehind || !hasHandler {
			return resp, nil
		}
		handler.report(lag)
		if !handler.shouldWait {
			return resp, nil
		}

		// Keep waiting only while the index makes progress.
		if lag.Entries < smallestLag {
			smallestLag = lag.Entries
			shrankAt = time.Now()
		}
		if time.Since(shrankAt) >= indexStallMax {
			return nil, fmt.Errorf("%w by %d entries and is not catching up: check the node's log, or try another node",
				ErrIndexBehind, lag.Entries)
		}
		if err := periodic.Sleep(ctx, indexPollInterval); err != nil {
			return nil, fmt.Errorf("%w by %d entries: %w", ErrIndexBehind, lag.Entries, err)
		}
	}
}

// indexLagOf parses the lag headers of a response. isBehind is false if there are none.
func indexLagOf(header http.Header) (lag wire.IndexLag, isBehind bool) {
	entries, err := strconv.ParseInt(header.Get(wire.HeaderIndexBehind), 10, 64)
	age, _ := strconv.ParseInt(header.Get(wire.HeaderIndexAge), 10, 64) // a node sends both headers or neither
	return wire.IndexLag{Entries: entries, AgeMillis: age}, err == nil
}
