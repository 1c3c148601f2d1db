package sim

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/consensus/region"
	"github.com/bizra/bizra/sim/internal/world"
	"github.com/bizra/bizra/test/kit/check"
)

// TestRunLoad runs a small leaf and a small parent.
func TestRunLoad(t *testing.T) {
	wantNoTempFilesLeft(t)
	for _, l := range []Load{
		{Regions: 2, Rate: 40, Seconds: 1},
		{Regions: 2, Rate: 12, Seconds: 1, Children: 3, ChildRegions: 4},
	} {
		r, err := RunLoad(t.Context(), l)
		if err != nil {
			t.Fatal(err)
		}

		entries := r.Accepted * r.EntryBytes
		if r.Accepted < l.Rate || r.EntryBytes < 1000 || r.CertificateBytes == 0 || r.CPUSeconds <= 0 || r.AttestedMS.P50 <= 0 || (r.ProofHashes > 0) != (l.Children > 0) {
			t.Errorf("%+v: a figure is missing in %+v", l, r)
		}
		if r.DiskBytes < int64(entries) || r.NetworkBytes < float64(entries)/2 {
			t.Errorf("%+v: a voter received %.0f bytes and stored %d, although the entries have %d",
				l, r.NetworkBytes, r.DiskBytes, entries)
		}
	}
}

func TestRunLoad_KeepsUpDespiteDeclinedTrades(t *testing.T) {
	check.E2E(t)

	load := Load{Regions: 2, Rate: 200, Seconds: 3, trading: true}
	r, err := RunLoad(t.Context(), load)
	check.NoError(t, err)

	if r.Accepted >= load.Rate*load.Seconds {
		t.Errorf("%d proofs were accepted, so the market declined too few trades for this test", r.Accepted)
	}
}

func TestRunLoad_FailsIfFederationFallsBehind(t *testing.T) {
	err := Run(func() error {
		r := &loadRun{
			LoadRun: LoadRun{Load: Load{Regions: 2, Rate: 10, Seconds: 1}},
			ended:   func() error { return nil },
			measure: newMeasurements(),
		}

		w, err := startTestbed(context.Background(), world.Config{
			Regions: 2, Dir: t.TempDir(), Change: applyDefaultGovernance, Publishing: r.measure.recordPublication,
			RaftTimes: func(_ int, raft *region.Config) { raft.SealInterval = 20 * time.Second },
		})
		if err != nil {
			return err
		}
		return errors.Join(r.run(context.Background(), w), w.Close())
	})
	if err == nil || !strings.Contains(err.Error(), "can't keep up") {
		t.Errorf("with a seal every 20 s: got %v, want an error that the federation can't keep up", err)
	}
}
