package calllog

import (
	"context"
	"errors"
	"iter"
	"maps"
	"slices"
	"strings"
	"time"

	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/agent/record"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/merkle"
	"github.com/bizra/bizra/sdk/go/audit"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
)

const reachTimeout = 5 * time.Second

// Compare compares the calls with the given ids with their proofs, or all calls.
func (l *Log) Compare(ctx context.Context, only ...string) (same int, differ []record.Difference, err error) {
	c := l.Home.Connect(client.Config{
		RetriesMax:     -1,
		AttemptTimeout: reachTimeout,
		Stale:          true,
		UserAgent:      l.UserAgent,
	})
	defer c.Close()
	return record.New(l.Home).CompareLog(proofsOf(ctx, c, l.ReaderToken), only...)
}

// MarkChanged marks the calls whose proofs say something else than the log. It marks none if the region does not show
// its ledger in time.
func (l *Log) MarkChanged(ctx context.Context, calls []wire.Call) {
	byID := map[string]*wire.Call{}
	for i, c := range calls {
		if !strings.HasPrefix(c.ID, EntryPrefix) { // the log does not have these calls
			byID[c.ID] = &calls[i]
		}
	}

	if len(byID) == 0 {
		return
	}

	ctx, cancel := context.WithTimeout(ctx, reachTimeout)
	defer cancel()

	_, differ, _ := l.Compare(ctx, slices.Collect(maps.Keys(byID))...) // `bizra doctor` reports the error
	for _, d := range differ {
		if d.What != record.Unproven { // it may be in the ledger of a team that the user has left
			byID[d.ID].Changed = true
		}
	}
}

// proofsOf reads the proofs in a region's ledger, latest first. It trusts the root that the node reports:
// `bizra ledger audit` checks the ledger itself.
func proofsOf(ctx context.Context, c *client.Client, token string) iter.Seq2[record.Entry, error] {
	return func(yield func(record.Entry, error) bool) {
		s, err := c.Status(ctx)
		if err != nil {
			yield(record.Entry{}, err)
			return
		}

		tree := tlog.Tree{N: s.Ledger.Size}
		pci.DecodeHex(tree.Hash[:], s.Ledger.Root) // with an invalid root, no tile matches
		for e, err := range audit.NewTiles(ctx, c, token, tree).Backward() {
			if errors.Is(err, merkle.ErrPruned) {
				return // as with an earlier ledger, the older calls count neither as proven nor as changed
			}
			if err != nil {
				yield(record.Entry{}, err)
				return
			}
			if e.Envelope == nil {
				continue
			}

			proof := record.Entry{
				At:      time.UnixMilli(e.TimeMillis),
				Data:    e.Envelope.Payload.Data,
				Verdict: e.Outcome.Verdict,
			}
			if !yield(proof, nil) {
				return
			}
		}
	}
}
