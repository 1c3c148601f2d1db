package workload

import (
	"context"
	"encoding/hex"
	"fmt"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/merkle"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
)

// Leaf returns the hash of the ledger entry that a receipt describes. A node with this leaf in its ledger has the
// envelope and the outcome. analysis is nil unless the leader analyzed a tool call.
func Leaf(env *pci.Envelope, r *outcome.Receipt, analysis *outcome.Analysis) (merkle.Hash, error) {
	if r.Index == nil {
		return merkle.Hash{}, fmt.Errorf("the receipt of %s names no entry", r.Digest)
	}
	e := entry.Entry{
		Kind: entry.KindProof, Region: r.Region, Index: *r.Index, TimeMillis: int64(r.Time), Envelope: env,
		Analysis: analysis,
		Outcome:  entry.Outcome{Proof: outcome.Proof{Code: r.Code, Reason: r.Reason, Details: r.Details}},
	}
	return merkle.LeafHash(e.AppendCanonical(nil)), nil
}

// Included is the result of [CheckIncluded].
type Included struct {
	Proofs int              // verified inclusion proofs
	Roots  map[int64]string // root by ledger size
	Size   int64            // largest ledger size
}

// asksMax is the number of concurrent requests.
const asksMax = 8

// CheckIncluded requests an inclusion proof for every acknowledged proof and verifies it. Use a client with one URL and
// Stale set, so that the node answers from its own ledger.
func CheckIncluded(ctx context.Context, node *client.Client, acked []Acked) (Included, error) {
	policy, err := node.Policy(ctx)
	if err != nil {
		return Included{}, err
	}
	origin := policy.Federation + "/" + policy.Region

	found := Included{Roots: map[int64]string{}}
	var mu sync.Mutex // guards found
	asking, ctx := errgroup.WithContext(ctx)
	asking.SetLimit(asksMax)
	for _, a := range acked {
		asking.Go(func() error {
			p, err := checkOne(ctx, node, origin, a)
			if err != nil {
				return err
			}
			mu.Lock()
			defer mu.Unlock()
			return found.add(p)
		})
	}

	err = asking.Wait()
	return found, err
}

func (f *Included) add(p *wire.Inclusion) error {
	if root, known := f.Roots[p.Size]; known && root != p.Root {
		return fmt.Errorf("the node gives two roots for %d entries: %s and %s", p.Size, root, p.Root)
	}
	f.Roots[p.Size] = p.Root
	f.Size = max(f.Size, p.Size)
	f.Proofs++
	return nil
}

// readAnalysis returns the leader's analysis of a proof, or nil. A receipt lacks it. The node need not be trusted for
// it, because the leaf still binds the envelope and the outcome.
func readAnalysis(
	ctx context.Context, node *client.Client, origin string, a Acked,
) (analysis *outcome.Analysis, err error) {
	if a.Receipt.Fate == nil {
		return analysis, nil
	}

	var token string
	if a.signer != nil {
		if token, err = wire.KeyToken(a.signer, origin, time.Now().Add(time.Minute)); err != nil {
			return nil, err
		}
	}

	entry, err := node.Entry(ctx, a.Receipt.Digest, token)
	if err != nil {
		return nil, err
	}
	return entry.Analysis, nil
}

func checkOne(ctx context.Context, node *client.Client, origin string, a Acked) (*wire.Inclusion, error) {
	digest := a.Envelope.Digest()
	p, err := node.Inclusion(ctx, hex.EncodeToString(digest[:]))
	if err != nil {
		return nil, err
	}

	analysis, err := readAnalysis(ctx, node, origin, a)
	if err != nil {
		return nil, err
	}

	leaf, err := Leaf(a.Envelope, &a.Receipt, analysis)
	if err != nil {
		return nil, err
	}
	if p.Index != *a.Receipt.Index || p.LeafHash != hex.EncodeToString(leaf[:]) {
		return nil, fmt.Errorf("proof %x: the node has leaf %s at %d, the receipt makes leaf %x at %d",
			digest, p.LeafHash, p.Index, leaf, *a.Receipt.Index)
	}
	if err := p.Verify(); err != nil {
		return nil, fmt.Errorf("proof %x: %w", digest, err)
	}
	return p, nil
}
