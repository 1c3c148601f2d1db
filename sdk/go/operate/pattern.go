package operate

import (
	"context"
	"errors"
	"fmt"

	"github.com/bizra/bizra/internal/usage"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/protocol/pattern"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
)

// Elevate shares a pattern in the node's region. It fills in the pattern's region and potential.
// The error matches [ErrDenied] if the region denies it.
func Elevate(ctx context.Context, c *client.Client, by client.Sender, p pattern.Pattern) (*outcome.Receipt, error) {
	policy, err := c.Policy(ctx)
	if err != nil {
		return nil, err
	}

	p.Region = policy.Region
	p.Potential = pattern.Potential(p.Belief, p.Entropy)
	data, err := pci.FromGo(p.Data())
	if err != nil {
		return nil, err
	}
	if _, err := pattern.ReadData(data); err != nil {
		return nil, usage.Errorf("invalid pattern: %w", err)
	}
	return Action{Name: action.PatternElevate, Data: p.Data()}.Submit(ctx, c, by)
}

// ElevatedPattern returns a shared pattern and the key that signed it. It checks that the pattern's proof is signed and
// has this digest. The error matches [wire.ErrNotFound] if the node does not have the pattern.
func ElevatedPattern(
	ctx context.Context, c *client.Client, digest string,
) (*wire.PatternRecord, federation.Key, error) {
	p, err := c.Pattern(ctx, digest)
	if err != nil {
		return nil, federation.Key{}, err
	}

	env, err := pci.DecodeCanonical(p.Proof)
	if err == nil {
		err = env.Verify()
	}
	if err == nil && fmt.Sprintf("%x", env.Digest()) != digest {
		err = errors.New("envelope digest mismatch")
	}
	if err != nil {
		return nil, federation.Key{}, fmt.Errorf("the node did not return pattern %s: %w", digest, err)
	}
	return p, env.Sender.PublicKey, nil
}

// PatternDigests returns the digests of the signed patterns with the given name, one per author. If the name is already
// a digest, it is returned unchanged. The error matches [wire.ErrNotFound] if there are no matches.
func PatternDigests(ctx context.Context, c *client.Client, nameOrDigest string) (digests []string, err error) {
	var digest [32]byte
	if pci.DecodeHex(digest[:], nameOrDigest) {
		return []string{nameOrDigest}, nil
	}

	page, err := c.Patterns(ctx, wire.PatternFilter{Name: nameOrDigest}, 0, wire.PageItemsMax)
	if err != nil {
		return nil, err
	}
	for _, row := range page.Patterns {
		if row.Digest != "" {
			digests = append(digests, row.Digest)
		}
	}

	if digests == nil {
		return nil, wire.ErrNotFound
	}
	return digests, nil
}
