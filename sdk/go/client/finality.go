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

// ErrFinalityNotReached indicates that the requested finality level has not been reached yet.
var ErrFinalityNotReached = errors.New("not reached yet")

// hasFinality reports whether a receipt has reached the given finality. An attested proof is also committed.
func hasFinality(r *outcome.Receipt, finality string) bool {
	if r.Finality == finality {
		return true
	}
	return r.Finality == outcome.FinalityAttested && finality == outcome.FinalityCommitted
}

// Await waits until a proof reaches the given finality: [outcome.FinalityCommitted], [outcome.FinalityAttested], or
// [wire.FinalityRoot]. The id is the same as for [Client.Receipt].
//
// If ctx is done first, Await returns the last receipt it saw, if any, and an error matching [ErrFinalityNotReached]. A
// committed proof stays committed and becomes attested once a quorum of regions has executed it. A single-region
// federation never attests, so waiting for attestation there returns an error.
func (c *Client) Await(ctx context.Context, id, finality string) (*outcome.Receipt, error) {
	if finality != outcome.FinalityCommitted && finality != outcome.FinalityAttested && finality != wire.FinalityRoot {
		return nil, fmt.Errorf("invalid finality %q: must be %s, %s or %s",
			finality, outcome.FinalityCommitted, outcome.FinalityAttested, wire.FinalityRoot)
	}

	var last *outcome.Receipt
	for {
		r, err := get[outcome.Receipt](ctx, c, "wait for "+id, "/v1/proofs/"+escape(id), c.waitQuery(finality))
		if err == nil {
			err = checkReceiptID(r, id)
		}

		switch {
		case err == nil && hasFinality(r, finality):
			return r, nil
		case err == nil:
			last = r
		case ctx.Err() == nil && !errors.Is(err, wire.ErrNotFound):
			// A proof that is not found is polled again, and a done context is reported below.
			return last, err
		}

		// Pause, because a node that is shutting down responds early.
		if err := periodic.Sleep(ctx, c.cfg.BackoffMin); err != nil {
			return last, fmt.Errorf("wait until %s is %s: %w: %w",
				id, finality, ErrFinalityNotReached, context.Cause(ctx))
		}
	}
}

// waitQuery returns the query parameters of a long poll for a finality. The poll ends before [Config.AttemptTimeout]
// does.
func (c *Client) waitQuery(finality string) url.Values {
	timeout := min(wire.WaitMax, max(c.cfg.AttemptTimeout-waitMargin, c.cfg.AttemptTimeout/2))
	return url.Values{"wait": {finality}, "timeout": {timeout.String()}}
}

// Bundle returns a proof's bundle, which contains its ledger entry and the certificate that covers it. The id is the
// same as for [Client.Receipt]. Bundle does not verify the result; anyone can do so offline with package sdk/go/verify.
// Nodes serve a bundle only to readers and to the agent that signed the entry; see [Config.Keys] and
// [Client.WithToken].
//
// If there is no certificate yet, the error matches [ErrFinalityNotReached]. If wait is true, Bundle blocks until a
// certificate is available or ctx is done.
func (c *Client) Bundle(ctx context.Context, id string, wait bool) ([]byte, error) {
	return c.fetchBundle(ctx, "get bundle for "+id, "/v1/proofs/"+escape(id)+"/bundle", finalityToAwait(wait))
}

// SessionBundle is like [Client.Bundle] but returns a bundle of a session's tips in the attested state. If wait is
// true, the bundle is at least as recent as the request.
func (c *Client) SessionBundle(ctx context.Context, id string, wait bool) ([]byte, error) {
	return c.fetchBundle(ctx, "get bundle for session "+id, "/v1/sessions/"+escape(id)+"/bundle", finalityToAwait(wait))
}

// finalityToAwait returns the finality argument of [Client.fetchBundle]: attested if wait is true, and otherwise "".
func finalityToAwait(wait bool) (finality string) {
	if wait {
		return outcome.FinalityAttested
	}
	return ""
}

// fetchBundle downloads the bundle at path. Unless finality is "", it polls until the entry has reached that finality
// or ctx is done. what describes the request in errors.
func (c *Client) fetchBundle(ctx context.Context, what, path, finality string) ([]byte, error) {
	wait := finality != ""
	for {
		var q url.Values
		if wait {
			q = c.waitQuery(finality)
		}

		text, err := getWithOwnKeys[json.RawMessage](ctx, c, what, path, q)

		// Status 409 means that no certificate covers the entry yet.
		if p, ok := errors.AsType[*wire.Problem](err); ok && p.Status == http.StatusConflict {
			err = fmt.Errorf("%w: %w", ErrFinalityNotReached, err)
			if wait {
				if sleepErr := periodic.Sleep(ctx, c.cfg.BackoffMin); sleepErr == nil {
					continue
				}
			}
		}

		// Only a request that waits is expected to time out. If the node has reported a problem, that is the cause.
		_, hasProblem := errors.AsType[*wire.Problem](err)
		if wait && err != nil && !hasProblem && ctx.Err() != nil {
			err = fmt.Errorf("%w: %w", ErrFinalityNotReached, err)
		}
		return *text, err
	}
}

// Certificates returns up to limit certificates whose size is greater than after, sorted by size. If limit is 0, the
// node's default is used.
func (c *Client) Certificates(ctx context.Context, after int64, limit int) (*wire.Certificates, error) {
	return get[wire.Certificates](ctx, c, "list certificates", "/v1/certificates",
		query("after", intParam(after), "limit", intParam(limit)))
}

// AdoptionText returns a version of the federation document and the signatures that activated it, in the format used in
// bundles. The result is not verified. The error matches [wire.ErrNotFound] for the region's first version and for
// future versions.
func (c *Client) AdoptionText(ctx context.Context, version int64) ([]byte, error) {
	text, err := read[json.RawMessage](ctx, c, fmt.Sprint("read federation document version ", version), request{
		path:  fmt.Sprint("/v1/federation/adoptions/", version),
		query: url.Values{"consistency": {"stale"}},
	})
	return *text, err
}

// DocumentText returns the canonical form of the current or past federation document with the given hex digest. The
// result is not verified against the digest.
func (c *Client) DocumentText(ctx context.Context, digest string) ([]byte, error) {
	text, err := read[json.RawMessage](ctx, c, "read federation document "+digest, request{
		path: "/v1/documents/" + escape(digest),
	})
	return *text, err
}
