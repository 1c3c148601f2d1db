package main

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	abci "github.com/cometbft/cometbft/abci/types"
	"github.com/cometbft/cometbft/crypto/ed25519"

	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/test/kit/proc"
)

// Each of four requests is committed after 100 ms, and has its certificate 400 ms later.
func TestFinality_MeasuresUntilCertificate(t *testing.T) {
	for waits, wantRate := range map[bool]float64{false: 5, true: 2} {
		synctest.Test(t, func(t *testing.T) {
			r := &region{certificates: newCertificates()}
			f := &federation{receipts: make([]receipt, 4)}
			submit := func(ctx context.Context, _, n int) error {
				f.receipts[n] = receipt{region: r, lastEntry: int64(n)}
				time.AfterFunc(500*time.Millisecond, func() { r.certificates.add(int64(n + 1)) })
				return periodic.Sleep(ctx, 100*time.Millisecond)
			}

			work := load{Clients: 1, PerRequest: 1, Requests: 4, AwaitsFinality: waits}
			got, err := runToFinality(t.Context(), work, submit, f)
			if err != nil || got.Rate != wantRate || got.P50 != 500 || got.P99 != 500 {
				t.Errorf("waiting %t: measured %+v, %v; want %v a second and 500 ms", waits, got, err, wantRate)
			}
		})
	}
}

func TestComet_FinalizesEveryLoad(t *testing.T) {
	for _, work := range finalityLoads(setupFinality1) {
		c := &comet{dir: t.TempDir()}
		t.Cleanup(c.close)

		work.Requests = 3
		if m, err := timed(t.Context(), c, work, 1); err != nil || m.Rate <= 0 {
			t.Fatalf("%s: measured %+v, %v; want a rate above 0", work.Name, m, err)
		}

		pids := c.pids()
		c.close()
		for _, pid := range pids {
			if _, err := proc.CPUMicros(pid); err == nil {
				t.Errorf("%s: process %d is left", work.Name, pid)
			}
		}
	}
}

func TestComet_ValidatorsVerifySignatures(t *testing.T) {
	valid, err := signTransaction(ed25519.GenPrivKey(), "key", []byte("value"))
	if err != nil {
		t.Fatal(err)
	}

	// The stores are shared, so the changed transaction has a signature that they know.
	var mempool, voter signedStore
	for _, c := range []struct {
		name string
		tx   transaction
		want bool
	}{
		{"valid", valid, true},
		{"seen before", valid, true},
		{"changed", append(slices.Clone(valid), '!'), false},
		{"short", valid[:10], false},
	} {
		checked, err := mempool.CheckTx(t.Context(), &abci.RequestCheckTx{Tx: c.tx})
		if err != nil || checked.IsOK() != c.want {
			t.Errorf("%s: CheckTx = %v, %v; want accepted: %t", c.name, checked, err, c.want)
		}

		vote, err := voter.ProcessProposal(t.Context(), &abci.RequestProcessProposal{Txs: [][]byte{c.tx}})
		if err != nil || vote.IsAccepted() != c.want {
			t.Errorf("%s: ProcessProposal = %v, %v; want accepted: %t", c.name, vote, err, c.want)
		}
	}
}
