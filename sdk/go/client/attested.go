package client

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"time"

	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
)

// waitMargin is the part of an attempt's timeout that is left for the network.
const waitMargin = 5 * time.Second

// ErrFinalityNotReached indicates that a wait ended before the finality was reached.
var ErrFinalityNotReached = errors.New("not reached yet")

// reached reports whether a receipt has a finality. An attested proof is also committed.
func reached(r *outcome.Receipt, finality string) bool {
	if r.Finality == finality {
		return true
	}
	return r.Finality == outcome.FinalityAttested && finality == outcome.FinalityCommitted
}

// Await waits until a proof has a finality, [outcome.FinalityCommitted], [outcome.FinalityAttested] or
// [wire.FinalityRoot]. The id is that of [Client.Receipt].
//
// If the context ends first, the error matches [ErrFinalityNotReached], and the receipt is the last one seen, or nil.
// A committed proof stays committed. It is attested as soon as a quorum of the regions has executed it.
// A federation of one region attests nothing, so waiting for that returns an error.
func (c *Client) Await(ctx context.Context, id, finality string) (*outcome.Receipt, error) {
	if finality != outcome.FinalityCommitted && finality != outcome.FinalityAttested && finality != wire.FinalityRoot {
		return nil, fmt.Errorf("wait for finality %q: it must be %s, %s or %s",
			finality, outcome.FinalityCommitted, outcome.FinalityAttested, wire.FinalityRoot)
	}

	var last *outcome.Receipt
	for {
		r, err := get[outcome.Receipt](ctx, c, "wait for "+id, "/v1/proofs/"+escape(id), c.waitQuery(finality))
		if err == nil {
			err = checkNamed(r, id)
		}

		switch {
		case err == nil && reached(r, finality):
			return r, nil
		case err == nil:
			last = r
		case ctx.Err() == nil && !errors.Is(err, wire.ErrNotFound):
			return last, err
		}

		// Pause, because a node that is shutting down answers early.
		if err := periodic.Sleep(ctx, c.cfg.BackoffMin); err != nil {
			return last, fmt.Errorf("wait until %s is %s: %w: %w",
				id, finality, ErrFinalityNotReached, context.Cause(ctx))
		}
	}
}

// waitQuery returns the query parameters of a request that waits for a finality. The wait fits into one attempt.
func (c *Client) waitQuery(finality string) url.Values {
	timeout := min(wire.WaitMax, max(c.cfg.AttemptTimeout-waitMargin, c.cfg.AttemptTimeout/2))
	return url.Values{"wait": {finality}, "timeout": {timeout.String()}}
}

// Bundle returns the bundle of a proof: its entry, and the certificate that covers it. The id is that of
// [Client.Receipt]. Anybody can check a bundle offline, with package sdk/go/verify. Bundle itself checks nothing. A
// node gives it only to readers and to the agent that signed the entry: see [Config.Keys] and [Client.WithToken].
//
// If there is no certificate yet, the error matches [ErrFinalityNotReached]. With wait, Bundle first waits for one
// until the context ends.
func (c *Client) Bundle(ctx context.Context, id string, wait bool) ([]byte, error) {
	return c.bundle(ctx, "get the bundle of "+id, "/v1/proofs/"+escape(id)+"/bundle", attestedIf(wait))
}

// SessionBundle returns a bundle of a session's tips in the attested state. Otherwise it does the same as
// [Client.Bundle]. With wait, the bundle shows the session as it was at the request, or later.
func (c *Client) SessionBundle(ctx context.Context, id string, wait bool) ([]byte, error) {
	return c.bundle(ctx, "get the bundle of session "+id, "/v1/sessions/"+escape(id)+"/bundle", attestedIf(wait))
}

func attestedIf(wait bool) (finality string) {
	if wait {
		return outcome.FinalityAttested
	}
	return ""
}

// bundle waits for a finality, unless that is "".
func (c *Client) bundle(ctx context.Context, what, path, finality string) ([]byte, error) {
	wait := finality != ""
	for {
		var q url.Values
		if wait {
			q = c.waitQuery(finality)
		}

		text, err := getOwn[json.RawMessage](ctx, c, what, path, q)
		if p, ok := errors.AsType[*wire.Problem](err); ok && p.Status == http.StatusConflict {
			err = fmt.Errorf("%w: %w", ErrFinalityNotReached, err)
			if wait {
				if ended := periodic.Sleep(ctx, c.cfg.BackoffMin); ended == nil {
					continue
				}
			}
		}

		if err != nil && ctx.Err() != nil {
			err = fmt.Errorf("%w: %w", ErrFinalityNotReached, err)
		}
		return *text, err
	}
}

// Certificates returns at most limit certificates that cover more than after entries, sorted by size.
// A limit of 0 means the node's default.
func (c *Client) Certificates(ctx context.Context, after int64, limit int) (*wire.Certificates, error) {
	return get[wire.Certificates](ctx, c, "list the certificates", "/v1/certificates",
		query("after", number(after), "limit", number(limit)))
}

// AdoptionText returns a version of the federation document with the signatures that activated it, as a bundle has
// them. It verifies nothing. The error is [wire.ErrNotFound] for the region's first version, and for a future one.
func (c *Client) AdoptionText(ctx context.Context, version int64) ([]byte, error) {
	text, err := read[json.RawMessage](ctx, c, fmt.Sprint("read version ", version, " of the document"), request{
		path:  fmt.Sprint("/v1/federation/adoptions/", version),
		query: url.Values{"consistency": {"stale"}},
	})
	return *text, err
}

// DocumentText returns the canonical form of a present or former federation document. The digest is in hexadecimal.
// The text is not checked against it.
func (c *Client) DocumentText(ctx context.Context, digest string) ([]byte, error) {
	text, err := read[json.RawMessage](ctx, c, "read federation document "+digest, request{
		path: "/v1/documents/" + escape(digest),
	})
	return *text, err
}
