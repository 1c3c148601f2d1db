package client

import (
	"context"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"github.com/bizra/bizra/sdk/wire"
)

// activityValues returns the query parameters for the HTTP API.
func activityValues(q wire.ActivityQuery) url.Values {
	return query(
		"agent", q.Agent, "person", q.Person, "decision", q.Decision, "effect", q.Effect, "by", q.By,
		"tool", q.Tool, "rule", q.Rule, "session", q.Session, "result", q.Result, "text", q.Text,
		"since", moment(q.Since), "until", moment(q.Until), "recorded_since", moment(q.RecordedSince),
		"before", number(q.Before), "after", number(q.After), "limit", number(q.Limit),
	)
}

// moment formats a time as a query parameter. The zero time gives "".
func moment(t time.Time) string {
	if t.IsZero() {
		return ""
	}
	return t.UTC().Format(time.RFC3339Nano)
}

// Calls reads the calls of a region's agents. The index in package callindex has the same methods for the calls of one
// machine.
type Calls struct {
	client *Client
	token  string
}

// Calls returns a reader for the calls of the region's agents. It needs a reader token unless the
// region has opened its entries.
func (c *Client) Calls(token string) *Calls { return &Calls{c, token} }

// List returns the calls that a query selects.
func (c *Calls) List(ctx context.Context, q wire.ActivityQuery) (*wire.Activity, error) {
	return read[wire.Activity](ctx, c.client, "list the calls", request{
		path:  "/v1/activity",
		query: activityValues(q),
		token: c.token,
	})
}

// Get returns a call by its id. The error matches [wire.ErrNotFound] if there is none.
func (c *Calls) Get(ctx context.Context, id string) (*wire.Call, error) {
	return read[wire.Call](ctx, c.client, "read call "+id, request{path: "/v1/activity/" + escape(id), token: c.token})
}

// Agents returns the agents whose calls a query selects, those with the most calls first. It counts only the latest
// 100,000 calls.
func (c *Calls) Agents(ctx context.Context, q wire.ActivityQuery) ([]wire.AgentCalls, error) {
	a, err := read[struct{ Agents []wire.AgentCalls }](ctx, c.client, "count the calls of agents", request{
		path:  "/v1/activity/agents",
		query: activityValues(q),
		token: c.token,
	})
	return a.Agents, err
}

// Counts counts the calls between two times. The step is 5 minutes or a multiple of that.
func (c *Calls) Counts(ctx context.Context, since, until time.Time, step time.Duration) ([]wire.CallCount, error) {
	a, err := read[struct{ Counts []wire.CallCount }](ctx, c.client, "count the calls",
		c.inSteps("/v1/activity/counts", since, until, step))
	return a.Counts, err
}

// Scores returns average scores between two times, with the same steps as [Calls.Counts].
func (c *Calls) Scores(ctx context.Context, since, until time.Time, step time.Duration) ([]wire.AverageScores, error) {
	a, err := read[struct{ Scores []wire.AverageScores }](ctx, c.client, "average the scores",
		c.inSteps("/v1/activity/scores", since, until, step))
	return a.Scores, err
}

// Models sums up the latest model responses, and lists the latest audits.
func (c *Calls) Models(ctx context.Context) (*wire.Models, error) {
	return read[wire.Models](ctx, c.client, "sum up the answers of models", request{
		path:  "/v1/activity/models",
		token: c.token,
	})
}

func (c *Calls) inSteps(path string, since, until time.Time, step time.Duration) request {
	return request{
		path:  path,
		query: query("since", moment(since), "until", moment(until), "step", step.String()),
		token: c.token,
	}
}

type indexLagKey struct{}

// OnIndexLag returns a context whose requests call report if their response comes from an index that is behind its
// ledger. That includes counts, traces and [wire.ErrNotFound]. A request calls report before it returns.
func OnIndexLag(ctx context.Context, report func(wire.IndexLag)) context.Context {
	return context.WithValue(ctx, indexLagKey{}, report)
}

func reportIndexLag(ctx context.Context, header http.Header) {
	report, wanted := ctx.Value(indexLagKey{}).(func(wire.IndexLag))
	entries, err := strconv.ParseInt(header.Get(wire.HeaderIndexBehind), 10, 64)
	if !wanted || err != nil {
		return
	}

	age, _ := strconv.ParseInt(header.Get(wire.HeaderIndexAge), 10, 64) // a node sends both headers or neither
	report(wire.IndexLag{Entries: entries, AgeMillis: age})
}
