package client

import (
	"context"
	"errors"
	"net/http"
	"net/url"
	"time"

	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/wire"
)

// keyTokenLifetime is how long a key token is valid. It is used for only one request, but must allow for clock skew.
const keyTokenLifetime = 5 * time.Minute

// getWithOwnKeys is [get] for a document that only readers and certain agents may see. If access is denied, it retries
// with each of [Config.Keys]. If all are denied, it returns the first error.
func getWithOwnKeys[T any](ctx context.Context, c *Client, what, path string, query url.Values) (*T, error) {
	document, err := get[T](ctx, c, what, path, query)
	if !isAccessDenied(err) || c.cfg.Keys == nil {
		return document, err
	}

	for _, key := range c.cfg.Keys() {
		token, tokenErr := c.newKeyToken(ctx, key)
		if tokenErr != nil {
			return document, tokenErr
		}
		if document, err := get[T](ctx, c.WithToken(token), what, path, query); !isAccessDenied(err) {
			return document, err
		}
	}

	return document, err
}

// readWithKey is [read], authenticated with a key token unless key is nil.
func readWithKey[T any](ctx context.Context, c *Client, what string, r request, key pci.Signer) (_ *T, err error) {
	if key != nil {
		if r.token, err = c.newKeyToken(ctx, key); err != nil {
			return new(T), err
		}
	}
	return read[T](ctx, c, what, r)
}

// newKeyToken is [Policy.newKeyToken] for the policy that it reads from the region.
func (c *Client) newKeyToken(ctx context.Context, key pci.Signer) (string, error) {
	policy, err := c.readPolicy(ctx)
	if err != nil {
		return "", err
	}
	return policy.newKeyToken(key)
}

// newKeyToken returns a short-lived token that proves possession of key, and is valid only in the policy's region.
func (p *Policy) newKeyToken(key pci.Signer) (string, error) {
	return wire.KeyToken(key, p.Federation+"/"+p.Region, time.Now().Add(keyTokenLifetime))
}

// isAccessDenied reports whether err is a response with status 401 or 403.
func isAccessDenied(err error) bool {
	p, ok := errors.AsType[*wire.Problem](err)
	return ok && (p.Status == http.StatusUnauthorized || p.Status == http.StatusForbidden)
}
