package mirrorfetch

import (
	"bytes"
	"context"
	"math"
	"testing"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/testregion"
)

func TestFetch_WaitsOnlyForMissingEntriesAndSilentRegions(t *testing.T) {
	runRecovery(t, func(t *testing.T, d *recoveryFixture) {
		d.origin.CertifyNextDay(2)
		d.backUp()

		result, took := d.fetch(d.config())
		d.wantRecovered(result)
		if requests := d.others["b"].countApprovalRequests(); took > time.Second || requests > 0 {
			t.Errorf("with nothing to fetch, it took %v and asked %d times for an approval", took, requests)
		}

		check.NoError(t, d.others["d"].host.Close())
		result, took = d.fetch(d.config())
		if took < unknownRegionWait || took > 2*unknownRegionWait || result.stateOf("d") != Silent {
			t.Errorf("with d down, it took %v and ended with %+v; want about %v, and d silent", took, result, unknownRegionWait)
		}

		had := d.machine.Size()
		lost := d.origin.CertifyNextDay(2)
		result, took = d.fetch(d.config())
		isReported := result.Entries == had && result.Attested == lost.Size && result.stateOf("b") == Pending
		if !isReported || took < testWait || d.others["b"].countApprovalRequests() == 0 {
			t.Errorf("without an approval, it took %v and ended with %+v; want the whole wait, and %d attested",
				took, result, lost.Size)
		}
	})
}

// busyPeerHost sees one peer as if that had no free stream. The simulated network does not deliver that reset code.
type busyPeerHost struct {
	host.Host
	busy peer.ID
}

func (h busyPeerHost) NewStream(ctx context.Context, p peer.ID, protocols ...protocol.ID) (network.Stream, error) {
	s, err := h.Host.NewStream(ctx, p, protocols...)
	if err != nil || p != h.busy {
		return s, err
	}
	return busyStream{s}, nil
}

type busyStream struct{ network.Stream }

func (busyStream) Read([]byte) (int, error) {
	return 0, &network.StreamError{ErrorCode: network.StreamRateLimited, Remote: true}
}

func TestFetch_WaitsForBusyRegion(t *testing.T) {
	runRecovery(t, func(t *testing.T, d *recoveryFixture) {
		d.origin.CertifyNextDay(2)
		d.backUp()

		// As with --join, the operator names the voter.
		cfg := d.config()
		cfg.Peers = map[string][]peer.ID{"": {d.others["d"].host.ID()}}
		cfg.Host = busyPeerHost{cfg.Host, d.others["d"].host.ID()}

		result, took := d.fetch(cfg)
		if took < testWait || result.stateOf("d") != Busy {
			t.Errorf("it took %v and ended with %+v; want the whole wait, and d busy", took, result)
		}
	})
}

// The document has changed twice since the backup, b lags, and the mirrors end with entries that are not attested.
func TestFetch_ReachesLongestCertificate(t *testing.T) {
	runRecovery(t, func(t *testing.T, d *recoveryFixture) {
		d.origin.CertifyNextDay(2)
		d.backUp()
		d.origin.CertifyNextDay(2)
		d.others["b"].mirror = d.copyOfOrigin()

		for _, region := range []*testregion.Region{d.origin, d.others["c"].Region, d.others["d"].Region} {
			region.Adopt(changeRules)
			region.Adopt(changeRules)
		}
		d.origin.CertifyNextDay(2)
		d.appendUncertified()

		d.others["b"].approve(d.key, "a")
		cfg := d.config()
		rounds := 0
		cfg.OnRound = func(Result) {
			if rounds++; rounds == 5 {
				d.others["c"].approve(d.key, "a")
			}
		}

		result, _ := d.fetch(cfg)
		d.wantRecovered(result)
	})
}

// A mirror records a certificate only with the next frame, which a dead origin never sends.
func TestFetch_UsesCertificateThatNoMirrorRecorded(t *testing.T) {
	runRecovery(t, func(t *testing.T, d *recoveryFixture) {
		d.origin.CertifyNextDay(2)
		d.backUp()
		d.appendUncertified()
		unsigned := d.origin.Seal()
		note := d.origin.Certify(unsigned)

		d.others["b"].server.Certificate = func(string) (int64, []byte) { return unsigned.Size, note }
		d.others["b"].approve(d.key, "a")
		if result, _ := d.fetch(d.config()); result.Entries != unsigned.Size {
			t.Errorf("the fetch ended with %+v, want %d entries", result, unsigned.Size)
		}
	})
}

// Region b lies and approves at once. Region c approves a little later.
func TestFetch_RecoversDespiteLiar(t *testing.T) {
	type lie = func(ctx context.Context, req *request, res *response)
	onBatch := func(change func(context.Context, *response)) func(*recoveryFixture) lie {
		return func(*recoveryFixture) lie {
			return func(ctx context.Context, req *request, res *response) {
				if req.Batch != nil {
					change(ctx, res)
				}
			}
		}
	}
	onOffer := func(change func(*recoveryFixture, *offer)) func(*recoveryFixture) lie {
		return func(d *recoveryFixture) lie {
			return func(_ context.Context, _ *request, res *response) { change(d, &res.Offer) }
		}
	}
	offering := func(certify func(*recoveryFixture) []byte) func(*recoveryFixture) lie {
		return func(d *recoveryFixture) lie {
			note := certify(d)
			return func(_ context.Context, _ *request, res *response) { res.Offer.Served = note }
		}
	}

	for name, prepare := range map[string]func(*recoveryFixture) lie{
		"valid entries of a fork": func(d *recoveryFixture) lie {
			fork := testregion.NewShortHistory(d.t, "a")
			size := d.machine.Size()
			check.NoError(d.t, fork.Machine.ApplyEntries(check.Must(d.origin.View().Ledger().Entries(1, size, math.MaxInt))))
			fork.Now = d.origin.Now
			fork.CertifyNextDay(20)
			entries := check.Must(fork.View().Ledger().Entries(size, math.MaxInt64, math.MaxInt))
			return func(_ context.Context, _ *request, res *response) {
				res.Batch.Entries = entries[:min(len(entries), len(res.Batch.Entries))]
			}
		},
		"no entries":          onBatch(func(_ context.Context, res *response) { res.Batch.Entries = nil }),
		"one entry at a time": onBatch(func(_ context.Context, res *response) { res.Batch.Entries = res.Batch.Entries[:1] }),
		"a stall":             onBatch(func(ctx context.Context, _ *response) { <-ctx.Done() }),
		"another document": func(*recoveryFixture) lie {
			return func(_ context.Context, req *request, res *response) {
				if req.Document != nil {
					res.Data = bytes.ToUpper(res.Data)
				}
			}
		},
		"a later version":  onOffer(func(_ *recoveryFixture, o *offer) { o.Version = math.MaxInt64 }),
		"another root":     onOffer(func(_ *recoveryFixture, o *offer) { o.Root[0]++ }),
		"it has pruned":    onOffer(func(_ *recoveryFixture, o *offer) { o.First = math.MaxInt64 }),
		"it is region c":   onOffer(func(_ *recoveryFixture, o *offer) { o.Region = "c" }),
		"c's voter is its": onOffer(func(d *recoveryFixture, o *offer) { o.Voters = []string{addressOf(d.origin.Fed, "c")} }),
		"a longer certificate without a quorum": offering(func(d *recoveryFixture) []byte {
			point := check.Must(d.origin.View().LastCheckpoint()).Checkpoint()
			point.Size += 100
			return check.Must(checkpoint.Sign(point, d.origin.Fed.LogKeys["a"]))
		}),
		"a longer certificate with a bad signature": offering(func(d *recoveryFixture) []byte {
			point := check.Must(d.origin.View().LastCheckpoint()).Checkpoint()
			point.Size += 100
			return fsmtest.ForgeNote(testregion.Certify(d.t, d.origin.Fed, point))
		}),
		"the certificate of another region": offering(func(d *recoveryFixture) []byte {
			other := testregion.NewShortHistory(d.t, "b")
			return other.Certify(other.CertifyNextDay(30))
		}),
	} {
		t.Run(name, func(t *testing.T) {
			runRecovery(t, func(t *testing.T, d *recoveryFixture) {
				d.origin.CertifyNextDay(2)
				d.backUp()
				d.origin.CertifyNextDay(2)
				for _, region := range []*testregion.Region{d.origin, d.others["b"].Region, d.others["c"].Region} {
					region.Adopt(changeRules)
				}
				d.origin.CertifyNextDay(2)

				d.others["b"].tamper = prepare(d)
				d.others["b"].approve(d.key, "a")
				cfg := d.config()
				rounds := 0
				cfg.OnRound = func(Result) {
					if rounds++; rounds == 3 {
						d.others["c"].approve(d.key, "a")
					}
				}

				result, took := d.fetch(cfg)
				d.wantRecovered(result)
				if took > 3*unknownRegionWait {
					t.Errorf("the liar has delayed the fetch by %v", took)
				}
			})
		})
	}
}

func TestFetch_ReportsRevokedApprovalUntilCanceled(t *testing.T) {
	runRecovery(t, func(t *testing.T, d *recoveryFixture) {
		had := d.origin.CertifyNextDay(1).Size
		d.backUp()
		d.origin.CertifyNextDay(1)
		d.others["b"].approve(d.key, "a")
		d.others["b"].revoke(d.key)

		ctx, cancel := context.WithTimeout(t.Context(), pollInterval/2)
		defer cancel()
		result, err := Fetch(ctx, d.config())
		check.ErrorIs(t, err, context.DeadlineExceeded)
		if result.Entries != had || result.stateOf("b") != ApprovalEnded {
			t.Errorf("the fetch ended with %+v, want %d entries, and the approval of b ended", result, had)
		}
	})
}
