package client

import (
	"context"
	"time"

	"github.com/bizra/bizra/sdk/wire"
)

// Entries lists ledger entries, newest first unless q specifies otherwise. [wire.Entry.Sent] is set only if token (or
// the client's token, if empty) permits it. If the node's index lags behind the ledger, the result's Behind field is
// set.
func (c *Client) Entries(ctx context.Context, q wire.EntryQuery, token string) (*wire.Entries, error) {
	values := query(
		"since", timeParam(q.Since), "until", timeParam(q.Until), "from", intParam(q.From),
		"outcome", q.Outcome, "gate", string(q.Gate), "agent", q.Agent, "action", q.Action, "session", q.Session,
		"search", q.Search, "before", intParam(q.Before), "limit", intParam(q.Limit),
	)
	if q.OldestFirst {
		values.Set("order", "oldest")
	}
	return read[wire.Entries](ctx, c, "list entries", request{path: "/v1/entries", query: values, token: token})
}

// Entry returns the entry with the given index or proof digest. The error matches [wire.ErrNotFound] if there is none.
// The token is the same as for [Client.Entries].
func (c *Client) Entry(ctx context.Context, id, token string) (*wire.Entry, error) {
	r := request{path: "/v1/entries/" + escape(id), token: token}
	if c.cfg.Stale {
		r.query = query("consistency", "stale")
	}
	return read[wire.Entry](ctx, c, "read entry "+id, r)
}

// GateCounts counts the proofs between since and until, grouped by the gate that denied them. The step must be a
// multiple of 5 minutes.
func (c *Client) GateCounts(ctx context.Context, since, until time.Time, step time.Duration) (*wire.GateCounts, error) {
	req := c.Calls("").timeSeriesRequest("/v1/entries/counts", since, until, step)
	return read[wire.GateCounts](ctx, c, "count proofs", req)
}

// ActiveSessions lists sessions whose latest entry index is less than before, most recent first. If before is 0, it
// starts at the end of the ledger. A non-empty id selects a single session, or a prefix if it ends in "*".
func (c *Client) ActiveSessions(ctx context.Context, id string, before int64, limit int) (*wire.ActiveSessions, error) {
	return read[wire.ActiveSessions](ctx, c, "list active sessions", request{
		path:  "/v1/entries/sessions",
		query: query("session", id, "before", intParam(before), "limit", intParam(limit)),
	})
}

// Trace summarizes a session, both as a whole and up to the entry at index before. The error matches [wire.ErrNotFound]
// if there is no such session or entry.
func (c *Client) Trace(ctx context.Context, id string, before int64) (*wire.Trace, error) {
	return read[wire.Trace](ctx, c, "read the trace of session "+id, request{
		path:  "/v1/sessions/" + escape(id) + "/trace",
		query: query("before", intParam(before)),
	})
}
