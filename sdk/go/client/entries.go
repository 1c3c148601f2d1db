package client

import (
	"context"
	"time"

	"github.com/bizra/bizra/sdk/wire"
)

// Entries lists entries of the ledger, newest first unless the query says otherwise. They have [wire.Entry.Sent] only
// if the token, or else that of the client, allows it. If the node's index lacks the latest entries, the result has
// Behind.
func (c *Client) Entries(ctx context.Context, q wire.EntryQuery, token string) (*wire.Entries, error) {
	values := query(
		"since", moment(q.Since), "until", moment(q.Until), "from", number(q.From), "before", number(q.Before),
		"outcome", q.Outcome, "gate", string(q.Gate), "agent", q.Agent, "action", q.Action, "session", q.Session,
		"search", q.Search, "limit", number(q.Limit),
	)
	if q.OldestFirst {
		values.Set("order", "oldest")
	}
	return read[wire.Entries](ctx, c, "list the entries", request{path: "/v1/entries", query: values, token: token})
}

// Entry returns an entry by its index, or by the digest of its proof. The error matches [wire.ErrNotFound] if there is
// none. The token is as for [Client.Entries].
func (c *Client) Entry(ctx context.Context, id, token string) (*wire.Entry, error) {
	r := request{path: "/v1/entries/" + escape(id), token: token}
	if c.cfg.Stale {
		r.query = query("consistency", "stale")
	}
	return read[wire.Entry](ctx, c, "read entry "+id, r)
}

// GateCounts counts the proofs between two times by the gate that refused them. The step is 5 minutes or a multiple of
// that.
func (c *Client) GateCounts(ctx context.Context, since, until time.Time, step time.Duration) (*wire.GateCounts, error) {
	req := c.Calls("").inSteps("/v1/entries/counts", since, until, step)
	return read[wire.GateCounts](ctx, c, "count the proofs", req)
}

// ActiveSessions lists the sessions whose latest entry has an index below before, the most recent first. With before 0,
// it begins at the end of the ledger. With an id, it lists only that session. A "*" at its end matches any rest.
func (c *Client) ActiveSessions(ctx context.Context, id string, before int64, limit int) (*wire.ActiveSessions, error) {
	return read[wire.ActiveSessions](ctx, c, "list the active sessions", request{
		path:  "/v1/entries/sessions",
		query: query("session", id, "before", number(before), "limit", number(limit)),
	})
}

// Trace sums up a session: as a whole, and before the entry with an index. The error matches [wire.ErrNotFound] if
// there is no such session or entry.
func (c *Client) Trace(ctx context.Context, id string, before int64) (*wire.Trace, error) {
	return read[wire.Trace](ctx, c, "read the trace of session "+id, request{
		path:  "/v1/sessions/" + escape(id) + "/trace",
		query: query("before", number(before)),
	})
}
