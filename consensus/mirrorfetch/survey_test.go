package mirrorfetch

import (
	"context"
	"fmt"
	"testing"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/testregion"
)

// All voters of b were replaced, and the operator knows only a read replica there.
func TestFetch_DiscoversUnlistedVoters(t *testing.T) {
	runRecovery(t, func(t *testing.T, d *recoveryFixture) {
		d.origin.CertifyNextDay(2)
		d.backUp()
		d.origin.CertifyNextDay(2)

		b := d.others["b"]
		b.approve(d.key, "a")
		check.NoError(t, b.host.Close())
		b.Fed.Nodes["b"][0] = fsmtest.Key("new voter")
		d.serve(b, b.Fed.Nodes["b"][0])

		replica := newMirrorHolder(t, "b", d.machine)
		replica.server.Voters = func() []string { return []string{addressOf(b.Fed, "b")} }
		d.serve(replica, fsmtest.Key("read replica"))

		cfg := d.config()
		cfg.Peers = map[string][]peer.ID{"": {replica.host.ID()}}
		result, _ := d.fetch(cfg)
		d.wantRecovered(result)
	})
}

func TestFetch_LimitsServersPerRegion(t *testing.T) {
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

func TestFetch_ReportsForkAndKeepsLedger(t *testing.T) {
	for name, sessions := range map[string]int{"shorter": 1, "longer": 20} {
		t.Run(name, func(t *testing.T) {
			runRecovery(t, func(t *testing.T, d *recoveryFixture) {
				d.origin.CertifyNextDay(12)

				// The origin is now a reverted copy, and the mirrors keep the true ledger.
				d.origin = testregion.NewShortHistory(t, "a")
				d.origin.Session("mallory", "s")
				had := d.origin.CertifyNextDay(sessions).Size
				d.backUp()
				for _, name := range []string{"c", "d"} {
					check.NoError(t, d.others[name].host.Close())
				}

				result, took := d.fetch(d.config())
				if !result.Forked || result.Entries != had || took > unknownRegionWait || d.others["b"].countApprovalRequests() > 0 {
					t.Errorf("after %v: %+v; want a fork, %d entries, and no request for an approval", took, result, had)
				}
			})
		})
	}
}

// The regions change keys while a is down, so its last certificate has no quorum of active keys.
func TestFetch_RequiresVouchersForRetiredCertificate(t *testing.T) {
	runRecovery(t, func(t *testing.T, d *recoveryFixture) {
		d.origin.CertifyNextDay(2)
		d.backUp()
		d.origin.CertifyNextDay(2)
		honest := d.copyOfOrigin()

		// Region b has the retired keys, and certifies a longer ledger with them.
		d.others["c"].mirror = honest
		d.others["d"].mirror = honest
		forged := d.origin.CertifyNextDay(5)
		for _, other := range d.others {
			other.AdoptNewKeys("d")
			other.approve(d.key, "a")
		}
		d.others["b"].tamper = func(_ context.Context, _ *request, res *response) { res.Offer.Version = 1 }

		result, _ := d.fetch(d.config())
		if result.Entries != honest.Size() || result.Attested != honest.Size() || result.stateOf("b") != Failed {
			t.Errorf("the fetch ended with %+v, want the %d entries for which c and d vouch, and not the %d of b",
				result, honest.Size(), forged.Size)
		}
	})
}

// The regions change keys while a is down. Its recovery then relies on the signatures of that change, those of its last
// certificate, and the vouchers for that certificate. All servers forge one of them.
func TestFetch_VerifiesSignaturesAcrossKeyChange(t *testing.T) {
	for forged, forge := range map[string]func(req *request, res *response){
		"nothing": func(*request, *response) {},
		"adoption": func(req *request, res *response) {
			if req.Adoption > 0 {
				adoption := check.Must(certificate.ParseAdoption(res.Data))
				adoption.Decision.Endorsements[0].Signature[0] ^= 1
				res.Data = adoption.AppendCanonical(nil)
			}
		},
		"certificate": func(req *request, res *response) {
			if req.LedgerHead != nil {
				res.Offer.Served = fsmtest.ForgeNote(res.Offer.Served)
			}
		},
		"voucher": func(req *request, res *response) {
			if req.Voucher != nil {
				res.Voucher.Signature[0] ^= 1
			}
		},
	} {
		t.Run(forged, func(t *testing.T) {
			runRecovery(t, func(t *testing.T, d *recoveryFixture) {
				had := d.origin.CertifyNextDay(2).Size
				d.backUp()
				d.origin.CertifyNextDay(2)
				for _, other := range d.others {
					other.AdoptNewKeys("d")
					other.approve(d.key, "a")
					other.tamper = func(_ context.Context, req *request, res *response) { forge(req, res) }
				}

				result, _ := d.fetch(d.config())
				switch {
				case forged == "nothing":
					d.wantRecovered(result)
				case result.stateOf("b") != Failed:
					t.Errorf("the fetch ended with %+v, want b failed", result)
				// Without the adoption, the old keys are still the latest that the recovery knows.
				case forged != "adoption" && (result.Entries != had || result.Attested > had):
					t.Errorf("the fetch ended with %+v, want only the %d entries of the backup", result, had)
				}
			})
		})
	}
}
