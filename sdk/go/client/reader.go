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

// keyTokenLasts is how long a token is valid that only proves a key for one request. It allows for clocks that differ.
const keyTokenLasts = 5 * time.Minute

// getOwn is [get] for what only readers and certain agents may see. After a refusal, it tries the keys of
// [Config.Keys].
func getOwn[T any](ctx context.Context, c *Client, what, path string, query url.Values) (*T, error) {
	text, err := get[T](ctx, c, what, path, query)
	if !isRefusal(err) || c.cfg.Keys == nil {
		return text, err
	}

	for _, key := range c.cfg.Keys() {
		token, terr := c.keyToken(ctx, key)
		if terr != nil {
			return text, terr
		}
		if text, err := get[T](ctx, c.WithToken(token), what, path, query); !isRefusal(err) {
			return text, err
		}
	}

	return text, err
}

// readAs is [read] with the proof of a key, unless key is nil.
func readAs[T any](ctx context.Context, c *Client, what string, r request, key pci.Signer) (_ *T, err error) {
	if key != nil {
		if r.token, err = c.keyToken(ctx, key); err != nil {
			return new(T), err
		}
	}
	return read[T](ctx, c, what, r)
}

func (c *Client) keyToken(ctx context.Context, key pci.Signer) (string, error) {
	policy, err := c.readPolicy(ctx)
	if err != nil {
		return "", err
	}
	return policy.keyToken(key)
}

func (p *Policy) keyToken(key pci.Signer) (string, error) {
	return wire.KeyToken(key, p.Federation+"/"+p.Region, time.Now().Add(keyTokenLasts))
}

func isRefusal(err error) bool {
	p, ok := errors.AsType[*wire.Problem](err)
	return ok && (p.Status == http.StatusUnauthorized || p.Status == http.StatusForbidden)
}
