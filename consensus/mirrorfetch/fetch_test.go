package mirrorfetch

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/ledger"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sim/memnet"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/testregion"
)

func laterRules(d *federation.Document) { d.Constitution.Limits.MemoriesPerOwner++ }

func TestFetchWaitsOnlyForWhatIsMissing(t *testing.T) {
	inDisaster(t, func(t *testing.T, d *disaster) {
		d.origin.CertifiedDay(2)
		d.backUp()

		result, took := d.fetch(d.config())
		d.wantRecovered(result)
		if requests := d.others["b"].requested(); took > time.Second || requests > 0 {
			t.Errorf("with nothing to fetch, it took %v and asked %d times for an approval", took, requests)
		}

		check.NoError(t, d.others["d"].host.Close())
		result, took = d.fetch(d.config())
		if took < unknownRegionWait || took > 2*unknownRegionWait || result.stateOf("d") != Silent {
			t.Errorf("with d down, it took %v and ended with %+v; want about %v, and d silent", took, result, unknownRegionWait)
		}

		had := d.machine.Size()
		lost := d.origin.CertifiedDay(2)
		result, took = d.fetch(d.config())
		isReported := result.Entries == had && result.Attested == lost.Size && result.stateOf("b") == Pending
		if !isReported || took < testWait || d.others["b"].requested() == 0 {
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
	inDisaster(t, func(t *testing.T, d *disaster) {
		d.origin.CertifiedDay(2)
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
func TestFetchTakesTheLongestCertificate(t *testing.T) {
	inDisaster(t, func(t *testing.T, d *disaster) {
		d.origin.CertifiedDay(2)
		d.backUp()
		d.origin.CertifiedDay(2)
		d.others["b"].mirror = d.copyOfOrigin()

		for _, region := range []*testregion.Region{d.origin, d.others["c"].Region, d.others["d"].Region} {
			region.Adopt(laterRules)
			region.Adopt(laterRules)
		}
		d.origin.CertifiedDay(2)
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
func TestFetchGetsACertificateThatNoMirrorHasRecorded(t *testing.T) {
	inDisaster(t, func(t *testing.T, d *disaster) {
		d.origin.CertifiedDay(2)
		d.backUp()
		d.appendUncertified()
		seal := d.origin.Seal()
		note := d.origin.Certify(seal)

		d.others["b"].server.Certificate = func(string) (int64, []byte) { return seal.Size, note }
		d.others["b"].approve(d.key, "a")
		if result, _ := d.fetch(d.config()); result.Entries != seal.Size {
			t.Errorf("the fetch ended with %+v, want %d entries", result, seal.Size)
		}
	})
}

// Region b lies and approves at once. Region c approves a little later.
func TestALiarNeitherChangesNorPreventsTheResult(t *testing.T) {
	type lie = func(ctx context.Context, req *request, res *response)
	onBatch := func(change func(context.Context, *response)) func(*disaster) lie {
		return func(*disaster) lie {
			return func(ctx context.Context, req *request, res *response) {
				if req.Batch != nil {
					change(ctx, res)
				}
			}
		}
	}
	onOffer := func(change func(*disaster, *offer)) func(*disaster) lie {
		return func(d *disaster) lie {
			return func(_ context.Context, _ *request, res *response) { change(d, &res.Offer) }
		}
	}
	offering := func(certify func(*disaster) []byte) func(*disaster) lie {
		return func(d *disaster) lie {
			note := certify(d)
			return func(_ context.Context, _ *request, res *response) { res.Offer.Served = note }
		}
	}

	for name, prepare := range map[string]func(*disaster) lie{
		"valid entries of a fork": func(d *disaster) lie {
			fork := testregion.NewShortHistory(d.t, "a")
			size := d.machine.Size()
			check.NoError(d.t, fork.Machine.ApplyEntries(check.Must(d.origin.View().Ledger().Entries(1, size, math.MaxInt))))
			fork.Now = d.origin.Now
			fork.CertifiedDay(20)
			entries := check.Must(fork.View().Ledger().Entries(size, math.MaxInt64, math.MaxInt))
			return func(_ context.Context, _ *request, res *response) {
				res.Batch.Entries = entries[:min(len(entries), len(res.Batch.Entries))]
			}
		},
		"no entries":          onBatch(func(_ context.Context, res *response) { res.Batch.Entries = nil }),
		"one entry at a time": onBatch(func(_ context.Context, res *response) { res.Batch.Entries = res.Batch.Entries[:1] }),
		"a stall":             onBatch(func(ctx context.Context, _ *response) { <-ctx.Done() }),
		"another document": func(*disaster) lie {
			return func(_ context.Context, req *request, res *response) {
				if req.Document != nil {
					res.Data = bytes.ToUpper(res.Data)
				}
			}
		},
		"a later version":  onOffer(func(_ *disaster, o *offer) { o.Version = math.MaxInt64 }),
		"another root":     onOffer(func(_ *disaster, o *offer) { o.Root[0]++ }),
		"it has pruned":    onOffer(func(_ *disaster, o *offer) { o.First = math.MaxInt64 }),
		"it is region c":   onOffer(func(_ *disaster, o *offer) { o.Region = "c" }),
		"c's voter is its": onOffer(func(d *disaster, o *offer) { o.Voters = []string{addressOf(d.origin.Fed, "c")} }),
		"a longer certificate without a quorum": offering(func(d *disaster) []byte {
			point := check.Must(d.origin.View().LastSeal()).Checkpoint()
			point.Size += 100
			return check.Must(checkpoint.Sign(point, d.origin.Fed.LogKeys["a"]))
		}),
		"the certificate of another region": offering(func(d *disaster) []byte {
			other := testregion.NewShortHistory(d.t, "b")
			return other.Certify(other.CertifiedDay(30))
		}),
	} {
		t.Run(name, func(t *testing.T) {
			inDisaster(t, func(t *testing.T, d *disaster) {
				d.origin.CertifiedDay(2)
				d.backUp()
				d.origin.CertifiedDay(2)
				for _, region := range []*testregion.Region{d.origin, d.others["b"].Region, d.others["c"].Region} {
					region.Adopt(laterRules)
				}
				d.origin.CertifiedDay(2)

				d.others["b"].lie = prepare(d)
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

func addressOf(fed *fsmtest.Federation, region string) string {
	key := fed.Nodes[region][0].Public()
	return fmt.Sprintf("%s/p2p/%v", memnet.Address(key[:]), p2p.PeerID(key))
}

// All voters of b were replaced, and the operator knows only a read replica there.
func TestFetchFindsVotersThatNoDocumentLists(t *testing.T) {
	inDisaster(t, func(t *testing.T, d *disaster) {
		d.origin.CertifiedDay(2)
		d.backUp()
		d.origin.CertifiedDay(2)

		b := d.others["b"]
		b.approve(d.key, "a")
		check.NoError(t, b.host.Close())
		b.Fed.Nodes["b"][0] = fsmtest.Key("new voter")
		d.serve(b, b.Fed.Nodes["b"][0])

		replica := newHolder(t, "b", d.machine)
		replica.server.Voters = func() []string { return []string{addressOf(b.Fed, "b")} }
		d.serve(replica, fsmtest.Key("read replica"))

		cfg := d.config()
		cfg.Peers = map[string][]peer.ID{"": {replica.host.ID()}}
		result, _ := d.fetch(cfg)
		d.wantRecovered(result)
	})
}

func TestARegionNamesALimitedNumberOfServers(t *testing.T) {
	f := &fetcher{}
	for i := range serversPerRegionMax + 1 {
		if added := f.addServer(peer.ID(fmt.Sprint(i)), "b"); added != (i < serversPerRegionMax) {
			t.Errorf("server %d of region b was added: %t", i+1, added)
		}
	}
	if !f.addServer("voter", "c") {
		t.Error("region b has taken the places of region c")
	}
}

func TestAForkedLedgerIsReportedAndStaysAsItIs(t *testing.T) {
	for name, sessions := range map[string]int{"shorter": 1, "longer": 20} {
		t.Run(name, func(t *testing.T) {
			inDisaster(t, func(t *testing.T, d *disaster) {
				d.origin.CertifiedDay(12)

				// The origin is now a reverted copy, and the mirrors keep the true ledger.
				d.origin = testregion.NewShortHistory(t, "a")
				d.origin.Session("mallory", "s")
				had := d.origin.CertifiedDay(sessions).Size
				d.backUp()
				for _, name := range []string{"c", "d"} {
					check.NoError(t, d.others[name].host.Close())
				}

				result, took := d.fetch(d.config())
				if !result.Forked || result.Entries != had || took > unknownRegionWait || d.others["b"].requested() > 0 {
					t.Errorf("after %v: %+v; want a fork, %d entries, and no request for an approval", took, result, had)
				}
			})
		})
	}
}

// The regions change keys while a is down, so its last certificate has no quorum of active keys.
func TestARetiredCertificateNeedsVouchers(t *testing.T) {
	inDisaster(t, func(t *testing.T, d *disaster) {
		d.origin.CertifiedDay(2)
		d.backUp()
		d.origin.CertifiedDay(2)
		honest := d.copyOfOrigin()

		// Region b has the retired keys, and certifies a longer ledger with them.
		d.others["c"].mirror = honest
		d.others["d"].mirror = honest
		forged := d.origin.CertifiedDay(5)
		for _, other := range d.others {
			other.AdoptNewKeys("d")
			other.approve(d.key, "a")
		}
		d.others["b"].lie = func(_ context.Context, _ *request, res *response) { res.Offer.Version = 1 }

		result, _ := d.fetch(d.config())
		if result.Entries != honest.Size() || result.Attested != honest.Size() || result.stateOf("b") != Failed {
			t.Errorf("the fetch ended with %+v, want the %d entries for which c and d vouch, and not the %d of b",
				result, honest.Size(), forged.Size)
		}
	})
}

// prune makes the origin's ledger, and so all mirrors, begin after the backup.
func (d *disaster) prune(days int) {
	d.origin.CertifiedDay(ledger.TileWidth)
	for range days {
		d.origin.CertifiedDay(1)
	}
	d.others["c"].mirror = d.copyOfOrigin()

	for _, name := range []string{"b", "d"} {
		_, err := d.others[name].snapshots.Update(d.t.Context(), d.origin.Machine)
		check.NoError(d.t, err)
	}
	check.NoError(d.t, d.origin.Machine.Prune(d.t.Context(), ledger.TileWidth))
}

func TestFetchFromPrunedMirrors(t *testing.T) {
	falseState := func(_ context.Context, req *request, res *response) {
		if req.Snapshot != nil {
			res.Data = bytes.ReplaceAll(res.Data, []byte("daily"), []byte("false"))
		}
	}

	for name, test := range map[string]struct {
		days      int
		prepare   func(d *disaster, cfg *Config)
		wantGap   bool
		wantWaits bool
	}{
		"c has the entries, and approves late": {days: 4, prepare: func(d *disaster, cfg *Config) {
			rounds := 0
			cfg.OnRound = func(Result) {
				if rounds++; rounds == 5 {
					d.others["c"].approve(d.key, "a")
				}
			}
		}},
		"c never approves": {days: 4, wantGap: true, wantWaits: true, prepare: func(*disaster, *Config) {}},
		"b sends a false snapshot": {days: 4, wantGap: true, prepare: func(d *disaster, _ *Config) {
			d.others["c"].mirror = d.origin.Machine
			d.others["b"].lie = falseState
			d.others["d"].approve(d.key, "a")
		}},
		"the backup is older than all hashes": {
			days: testregion.HashDays, wantGap: true,
			prepare: func(d *disaster, _ *Config) { d.others["c"].mirror = d.origin.Machine },
		},
	} {
		t.Run(name, func(t *testing.T) {
			inDisaster(t, func(t *testing.T, d *disaster) {
				had := d.origin.CertifiedDay(2).Size
				d.backUp()
				d.prune(test.days)
				seal := d.origin.CertifiedDay(1)
				d.catchUp(d.others["c"].mirror, seal)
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

// catchUp brings a copy of the origin to a later certified seal.
func (d *disaster) catchUp(mirror *fsm.Machine, seal *entry.Seal) {
	entries, err := d.origin.View().Ledger().Entries(mirror.Size(), seal.Size, math.MaxInt)
	check.NoError(d.t, err, mirror.ApplyEntries(entries))
	check.NoError(d.t, (&fetcher{machine: mirror}).recordCertificate(seal.Checkpoint(), d.origin.Certify(seal)))
}

func TestAForkThatIsOlderThanAllHashesShowsInItsKeptEntries(t *testing.T) {
	inDisaster(t, func(t *testing.T, d *disaster) {
		genuine := d.origin
		genuine.Adopt(laterRules)
		d.prune(testregion.HashDays)
		d.others["b"].approve(d.key, "a")

		d.origin = testregion.NewShortHistory(t, "a")
		had := d.origin.CertifiedDay(2).Size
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

func TestAVoterIsToldThatItCannotUseASnapshot(t *testing.T) {
	inDisaster(t, func(t *testing.T, d *disaster) {
		had := d.origin.CertifiedDay(2).Size
		d.backUp()
		d.prune(4)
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

func TestADownloadEndsAtItsDeadline(t *testing.T) {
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
