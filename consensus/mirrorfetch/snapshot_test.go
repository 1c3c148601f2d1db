package mirrorfetch

import (
	"bytes"
	"context"
	"errors"
	"io"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/ledger"
	"github.com/bizra/bizra/fsm/snapshot"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/testregion"
)

func TestFetch_RecoversFromPrunedMirrors(t *testing.T) {
	falseState := func(_ context.Context, req *request, res *response) {
		if req.Snapshot != nil {
			res.Data = bytes.ReplaceAll(res.Data, []byte("daily"), []byte("false"))
		}
	}

	for name, test := range map[string]struct {
		days      int
		prepare   func(d *recoveryFixture, cfg *Config)
		wantGap   bool
		wantWaits bool
	}{
		"c has the entries, and approves late": {days: 4, prepare: func(d *recoveryFixture, cfg *Config) {
			rounds := 0
			cfg.OnRound = func(Result) {
				if rounds++; rounds == 5 {
					d.others["c"].approve(d.key, "a")
				}
			}
		}},
		"c never approves": {days: 4, wantGap: true, wantWaits: true, prepare: func(*recoveryFixture, *Config) {}},
		"b sends a false snapshot": {days: 4, wantGap: true, prepare: func(d *recoveryFixture, _ *Config) {
			d.others["c"].mirror = d.origin.Machine
			d.others["b"].tamper = falseState
			d.others["d"].approve(d.key, "a")
		}},
		"the backup is older than all hashes": {
			days: testregion.HashDays, wantGap: true,
			prepare: func(d *recoveryFixture, _ *Config) { d.others["c"].mirror = d.origin.Machine },
		},
	} {
		t.Run(name, func(t *testing.T) {
			runRecovery(t, func(t *testing.T, d *recoveryFixture) {
				had := d.origin.CertifyNextDay(2).Size
				d.backUp()
				d.growAndPrune(test.days)
				unsigned := d.origin.CertifyNextDay(1)
				d.catchUpMirror(d.others["c"].mirror, unsigned)
				d.others["b"].approve(d.key, "a")

				cfg := d.config()
				test.prepare(d, &cfg)
				result, took := d.fetch(cfg)
				d.wantRecovered(result)

				hasGap := result.GapFrom == had && result.GapTo == ledger.TileWidth
				if result.Uncompared != (test.days == testregion.HashDays) {
					t.Errorf("after %d days, the fetch ended with %+v", test.days, result)
				}
				if hasGap != test.wantGap || (took >= testWait) != test.wantWaits {
					t.Errorf("after %v: %+v; want a gap: %t, and the whole wait: %t", took, result, test.wantGap, test.wantWaits)
				}
			})
		})
	}
}

func TestFetch_DetectsOldForkByKeptEntries(t *testing.T) {
	runRecovery(t, func(t *testing.T, d *recoveryFixture) {
		genuine := d.origin
		genuine.Adopt(changeRules)
		d.growAndPrune(testregion.HashDays)
		d.others["b"].approve(d.key, "a")

		d.origin = testregion.NewShortHistory(t, "a")
		had := d.origin.CertifyNextDay(2).Size
		d.backUp()
		for _, name := range []string{"c", "d"} {
			check.NoError(t, d.others[name].host.Close())
		}
		d.others["b"].server.Document = genuine.Document

		if result, _ := d.fetch(d.config()); !result.Forked || result.Entries != had {
			t.Errorf("the fetch ended with %+v, want a fork, and %d entries", result, had)
		}
	})
}

func TestFetch_ExplainsThatVoterCannotUseSnapshot(t *testing.T) {
	runRecovery(t, func(t *testing.T, d *recoveryFixture) {
		had := d.origin.CertifyNextDay(2).Size
		d.backUp()
		d.growAndPrune(4)
		d.others["b"].approve(d.key, "a")

		cfg := d.config()
		cfg.Replace = nil
		cfg.Wait = 0
		result, _ := d.fetch(cfg)
		if result.Entries != had || !strings.Contains(result.Regions[0].Problem, "recover from a backup") {
			t.Errorf("the fetch ended with %+v, want %d entries, and advice", result, had)
		}
	})
}

func TestSnapshotReader_StopsAtDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		file := &snapshotReader{deadline: time.Now().Add(snapshotTimeoutMin), fetch: func(int64) (*response, error) {
			<-time.After(10 * time.Second)
			return &response{Data: make([]byte, partBytes)}, nil
		}}

		read, err := io.Copy(io.Discard, file)
		if !errors.Is(err, errSnapshotTimeout) || read == 0 {
			t.Errorf("an endless snapshot: read %d bytes, and %v; want %v", read, err, errSnapshotTimeout)
		}
	})
}

// The keys have changed, and the other regions vouch for the snapshot's state. That does not show that a quorum has
// signed its checkpoint.
func TestFetch_RejectsVouchedSnapshotWithBadSignature(t *testing.T) {
	for name, sign := range map[string]func([]byte) []byte{"valid": bytes.Clone, "forged": fsmtest.ForgeNote} {
		t.Run(name, func(t *testing.T) {
			runRecovery(t, func(t *testing.T, d *recoveryFixture) {
				had := d.origin.CertifyNextDay(2).Size
				d.backUp()
				d.growAndPrune(4)

				d.appendUncertified()
				unsigned := d.origin.Seal()
				d.origin.Apply(fsm.EncodeCertify(unsigned.Number, sign(d.origin.Certify(unsigned))))
				b := d.others["b"]
				b.snapshots = snapshot.NewDir(t.TempDir())
				check.Must(b.snapshots.Update(t.Context(), d.origin.Machine))

				d.origin.CertifyNextDay(1) // the servers offer a valid certificate
				for _, other := range d.others {
					other.mirror = d.origin.Machine
					other.AdoptNewKeys("d")
				}
				b.approve(d.key, "a")

				cfg := d.config()
				cfg.Wait = 0
				if result, _ := d.fetch(cfg); name == "valid" {
					d.wantRecovered(result)
				} else if result.Entries != had || result.stateOf("b") != Failed {
					t.Errorf("the fetch ended with %+v, want %d entries, and b failed", result, had)
				}
			})
		})
	}
}

func TestFetch_KeepsLedgerAfterFailedImport(t *testing.T) {
	check.E2E(t)

	runRecovery(t, func(t *testing.T, d *recoveryFixture) {
		had := d.origin.CertifyNextDay(2).Size
		d.backUp()
		d.growAndPrune(4)
		b := d.others["b"]
		b.approve(d.key, "a")
		cfg := d.config()
		cfg.Wait = 0

		for _, test := range []struct {
			problem string
			tamper  func(res *response)
		}{
			{"has no snapshot", func(res *response) { res.Offer.Snapshot = 0 }},
			{"not available on this node", func(res *response) { res.Offer.Snapshot++ }},
			{"verify the peer's snapshot", func(res *response) { res.Data = nil }},
			{"peer sent a batch of only 0 bytes", func(res *response) { res.Batch = fsm.Batch{} }},
			{"fetch snapshot entries", func(res *response) { slices.Reverse(res.Batch.Entries) }},
		} {
			b.tamper = func(_ context.Context, _ *request, res *response) { test.tamper(res) }
			result, _ := d.fetch(cfg)
			if result.Entries != had || result.Forked || !strings.Contains(result.Regions[0].Problem, test.problem) {
				t.Errorf("the fetch ended with %+v, want %d entries, and the problem %q", result, had, test.problem)
			}
		}
		b.tamper = nil

		broken := cfg
		broken.Replace = func(func(store.Store) error) (*fsm.Machine, error) { return nil, errDisk }
		_, err := Fetch(t.Context(), broken)
		check.ErrorIs(t, err, errDisk)

		result, _ := d.fetch(cfg)
		d.wantRecovered(result)
	})
}
