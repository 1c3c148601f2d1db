package calllog

import (
	"context"
	"errors"
	"iter"
	"time"

	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/agent/erasure"
	"github.com/bizra/bizra/agent/record"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/merkle"
	"github.com/bizra/bizra/sdk/go/audit"
	"github.com/bizra/bizra/sdk/go/client"
)

const reachTimeout = 5 * time.Second

func (l *Log) connect() *client.Client {
	return l.Home.Connect(client.Config{
		RetriesMax:     -1,
		AttemptTimeout: reachTimeout,
		Stale:          true,
		UserAgent:      l.UserAgent,
	})
}

// Compare compares all calls with their proofs.
func (l *Log) Compare(ctx context.Context) (same int, differ []record.Difference, err error) {
	c := l.connect()
	defer c.Close()
	return record.New(l.Home).CompareLog(proofsOf(ctx, c, l.ReaderToken))
}

// openLedger returns a reader of a region's ledger, and its range of entries. It trusts the root that the node reports:
// `bizra ledger audit` checks the ledger itself.
func openLedger(ctx context.Context, c *client.Client, token string) (_ *audit.Tiles, first, size int64, err error) {
	s, err := c.Status(ctx)
	if err != nil {
		return nil, 0, 0, err
	}

	tree := tlog.Tree{N: s.Ledger.Size}
	pci.DecodeHex(tree.Hash[:], s.Ledger.Root) // with an invalid root, no tile matches
	return audit.NewTiles(ctx, c, token, tree), s.Ledger.First, tree.N, nil
}

// proofsOf reads the proofs in a region's ledger, latest first.
func proofsOf(ctx context.Context, c *client.Client, token string) iter.Seq2[record.Entry, error] {
	return func(yield func(record.Entry, error) bool) {
		tiles, _, _, err := openLedger(ctx, c, token)
		if err != nil {
			yield(record.Entry{}, err)
			return
		}

		orders, err := erasure.ListOrders(ctx, c)
		if err != nil {
			yield(record.Entry{}, err)
			return
		}

		for e, err := range tiles.Backward() {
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

				IsErased: orders.CoverEntry(e.Entry),
			}
			if !yield(proof, nil) {
				return
			}
		}
	}
}
