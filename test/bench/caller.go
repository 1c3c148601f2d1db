package main

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/base32"
	"fmt"
	"strings"

	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/workload"
)

// caller is a client of the region: the open sessions of one agent.
type caller []*workload.Walk

// step continues every session by a chain of steps, all in one request. It fails unless each receipt is that of an
// accepted transition that FATE has judged. The steps are signed just before they are sent, as real clients do, because
// envelopes expire. It returns the highest index of their ledger entries, and whether all are attested.
func (c caller) step(ctx context.Context, sdk *client.Client, l load) (last int64, attested bool, err error) {
	send := func(envelopes [][]byte) ([]wire.ProofResult, error) {
		if len(envelopes) > 1 {
			return sdk.SubmitAll(ctx, envelopes)
		}
		r, err := sdk.Submit(ctx, envelopes[0])
		return []wire.ProofResult{{Receipt: r}}, err
	}

	acked, err := workload.Continue(ctx, l.PerRequest/len(c), c, send)
	attested = true
	for i := range acked {
		last = max(last, *acked[i].Receipt.Index)
		attested = attested && acked[i].Receipt.Finality == outcome.FinalityAttested
	}
	return last, attested, err
}

// sign returns the body of a request with n steps.
func sign(agent *workload.Agent, n int, step func(i int) workload.Step) ([]byte, error) {
	lines := make([][]byte, n)
	for i := range lines {
		env, err := agent.Sign(step(i))
		if err != nil {
			return nil, err
		}
		lines[i] = env.Canonical()
	}
	return bytes.Join(lines, []byte{'\n'}), nil
}

// sessionIDs returns n IDs that look random, as those of agent CLIs do. A session's ID selects its calls, so equal
// seeds give equal workloads.
func sessionIDs(seed string, n int) []string {
	const length = 26

	ids := make([]string, n)
	for i := range ids {
		sum := sha256.Sum256(fmt.Appendf(nil, "%s/%d", seed, i))
		id := base32.StdEncoding.EncodeToString(sum[:])[:length]
		ids[i] = strings.ToLower(id) // in upper case, it may look like an access token
	}
	return ids
}
