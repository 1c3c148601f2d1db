package follow

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/testregion"
)

// importThenChangeKeys lets the voter import a snapshot and stop. Then its region, which is returned, gets new keys.
func (v *syncingVoter) importThenChangeKeys() *testregion.Region {
	v.t.Helper()
	own := testregion.New(v.t, v.origin.fed, "b")
	v.own.m = own.Machine

	v.origin.age().prune()
	v.start(time.Minute)
	v.wantVerified("after the import", 1)
	v.stop()

	own.AdoptNewKeys("b")
	return own
}

// allVouch returns the vouchers of both regions of a federation, for the seals from a size on.
func allVouch(fed *fsmtest.Federation, from int64) certificate.FetchVouchers {
	return func(_ int64, point *checkpoint.Checkpoint, take func(certificate.Voucher) bool) {
		if point.Size < from {
			return
		}
		for name, key := range fed.Cosign {
			signature := fsmtest.Sign(key, certificate.VoucherText(fed.Document, certificate.PreviousKeys, point))
			take(certificate.Voucher{Region: name, Basis: certificate.PreviousKeys, Signature: signature[:]})
		}
	}
}

func (v *syncingVoter) wantVerified(when string, versions ...int64) fsm.Verifications {
	v.t.Helper()
	list, err := fsm.Query(v.mirrors.Of("a"), (*fsm.View).Verifications)
	check.NoError(v.t, err)

	if !slices.EqualFunc(list, versions, func(got fsm.Verification, want int64) bool { return got.Version == want }) {
		v.t.Fatalf("%s, the mirror has the verifications %+v, want the versions %d", when, list, versions)
	}
	return list
}

func TestAnImportedMirrorIsVerifiedAfterEachChangeOfKeys(t *testing.T) {
	withVoter(t, func(t *testing.T, o *agingOrigin, v *syncingVoter) {
		own := v.importThenChangeKeys()

		mirror := v.start(voucherGrace - time.Second)
		if told := v.told.told(); len(told) > 0 {
			t.Errorf("got the alarm %+v within the grace period", told[0])
		}

		pass(verifyRetryMax)
		v.wantVerified("without vouchers", 1)
		if told := v.told.told(); len(told) == 0 || told[0].Code != RefusedUnproven {
			t.Errorf("got the alarms %+v, want %q", told, RefusedUnproven)
		}
		if st := mirror.Status(); st.Unverified != checkpoint.StateIDOf(st.Seal.Checkpoint()) {
			t.Errorf("the status names the unverified state %q, want that of the latest certificate", st.Unverified)
		}
		v.stop()

		// The others can vouch only for a seal after the certificate.
		o.grow(1).apply(fsm.EncodeSeal())
		v.vouchers = allVouch(own.Fed, o.m.Size())
		v.start(time.Minute)
		if list := v.wantVerified("with vouchers", 1, 2); list[1].Size != o.m.Size() {
			t.Errorf("the verification covers the seals from %d entries on, want from %d", list[1].Size, o.m.Size())
		}
		v.stop()

		own.AdoptNewKeys("b")
		v.vouchers = allVouch(own.Fed, 0)
		v.start(time.Minute, func(cfg *MirrorsConfig) {
			cfg.Standby = true
			cfg.LocalVoters = v.mesh.list
		})
		pass(standbyInterval)
		v.wantVerified("as a standby", 2, 3)
	})
}

func TestALaggingVoterRecordsNoVerification(t *testing.T) {
	withVoter(t, func(_ *testing.T, _ *agingOrigin, v *syncingVoter) {
		own := v.importThenChangeKeys()
		v.vouchers = allVouch(own.Fed, 0)

		v.awaitOwn = func() error { return errors.New("no leader") }
		v.start(time.Minute)
		v.wantVerified("without a leader", 1)
		v.stop()

		v.awaitOwn = func() error {
			own.AdoptNewKeys("b")
			return nil
		}
		v.start(time.Minute)
		v.wantVerified("after the leader has shown later keys", 1)
	})
}
