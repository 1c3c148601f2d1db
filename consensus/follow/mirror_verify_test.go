package follow

import (
	"context"
	"errors"
	"math"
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
	v.own.machine = own.Machine

	v.origin.advanceHorizon().prune()
	v.start(time.Minute)
	v.wantVerified("after the import", 1)
	v.stop()

	own.AdoptNewKeys("b")
	return own
}

// vouchersFromAll returns the vouchers of both regions of a federation, for the checkpoints from a size on.
func vouchersFromAll(fed *fsmtest.Federation, from int64) certificate.FetchVouchers {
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

func TestVerifier_VerifiesAfterEachKeyChange(t *testing.T) {
	runWithVoter(t, func(t *testing.T, o *agingOrigin, v *syncingVoter) {
		own := v.importThenChangeKeys()

		mirror := v.start(voucherGrace - time.Second)
		if alarms := v.recorder.refusals(); len(alarms) > 0 {
			t.Errorf("got the alarm %+v within the grace period", alarms[0])
		}

		advanceClock(verifyRetryMax)
		v.wantVerified("without vouchers", 1)
		if alarms := v.recorder.refusals(); len(alarms) == 0 || alarms[0].Code != RefusedUnproven {
			t.Errorf("got the alarms %+v, want %q", alarms, RefusedUnproven)
		}
		if st := mirror.Status(); st.Unverified != checkpoint.StateIDOf(st.Checkpoint.Checkpoint()) {
			t.Errorf("the status names the unverified state %q, want that of the latest certificate", st.Unverified)
		}
		v.stop()

		// The others can vouch only for a checkpoint after the certificate.
		o.grow(1).apply(fsm.EncodeSeal())
		v.vouchers = vouchersFromAll(own.Fed, o.machine.Size())
		v.start(time.Minute)
		if list := v.wantVerified("with vouchers", 1, 2); list[1].Size != o.machine.Size() {
			t.Errorf("the verification covers the seals from %d entries on, want from %d", list[1].Size, o.machine.Size())
		}
		v.stop()

		own.AdoptNewKeys("b")
		v.vouchers = vouchersFromAll(own.Fed, 0)
		v.start(time.Minute, func(cfg *MirrorsConfig) {
			cfg.Standby = true
			cfg.LocalVoters = v.mesh.list
		})
		advanceClock(standbyInterval)
		v.wantVerified("as a standby", 2, 3)
	})
}

func TestVerifier_RecordsNothingOnLaggingVoter(t *testing.T) {
	runWithVoter(t, func(_ *testing.T, _ *agingOrigin, v *syncingVoter) {
		own := v.importThenChangeKeys()
		v.vouchers = vouchersFromAll(own.Fed, 0)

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

func TestVerifier_ExistsOnlyForImportedStore(t *testing.T) {
	r := testregion.NewShortHistory(t, "a")
	r.CertifyNextDay(1)
	imported := &storedMirror{Stored: fsm.Stored{Machine: testregion.NewImportedMirror(t, "a", r.Machine)}}

	for name, c := range map[string]struct {
		replica MirrorReplica
		want    bool
	}{
		"an imported store":                           {imported, true},
		"a replayed store":                            {&storedMirror{Stored: fsm.Stored{Machine: r.Machine}}, false},
		"a replica that cannot record a verification": {struct{ MirrorReplica }{imported}, false},
	} {
		if got := new(Mirror).newVerifier(c.replica) != nil; got != c.want {
			t.Errorf("%s: has a verifier is %v, want %v", name, got, c.want)
		}
	}
}

func TestVerifier_RequestsVouchersOncePerCheckpoint(t *testing.T) {
	r := testregion.NewShortHistory(t, "a")
	certified := r.CertifyNextDay(1).Size
	own := testregion.New(t, r.Fed, "b")
	own.AdoptNewKeys("b")

	var asked []int64
	vouch := vouchersFromAll(own.Fed, math.MaxInt64)
	cfg := MirrorsConfig{Own: own.Machine, OwnRegion: "b"}
	cfg.Vouchers = func(_ context.Context, version int64, point *checkpoint.Checkpoint, take func(certificate.Voucher) bool) {
		asked = append(asked, point.Size)
		vouch(version, point, take)
	}
	v := &stateVerifier{
		mirror:  &Mirror{region: "a", parent: &Mirrors{cfg: cfg}},
		replica: &storedMirror{Stored: fsm.Stored{Machine: r.Machine}},
	}
	wantAsked := func(want ...int64) {
		t.Helper()
		asked = nil
		if _, err := v.verifyCheckpoint(t.Context(), own.Document()); !errors.Is(err, certificate.ErrRetired) || !slices.Equal(asked, want) {
			t.Errorf("without vouchers: got %v after asking for the sizes %d, want ErrRetired after %d", err, asked, want)
		}
	}

	wantAsked(certified)
	r.Accept(r.Fed.Operator("a", r.Now).Register("a", r.Fed.Agent("alice", r.Now)))
	last := r.Seal().Size
	wantAsked(certified, last)

	vouch = vouchersFromAll(own.Fed, last)
	if size, err := v.verifyCheckpoint(t.Context(), own.Document()); size != last || err != nil {
		t.Errorf("with vouchers for only the last seal: got size %d and %v, want %d", size, err, last)
	}
}

func TestVerifier_RejectsBadSignatures(t *testing.T) {
	for name, c := range map[string]struct{ badCertificate, keysChanged, badVouchers, want bool }{
		"a valid certificate":  {want: true},
		"a forged certificate": {badCertificate: true, badVouchers: true},
		"valid vouchers":       {keysChanged: true, want: true},
		"forged vouchers":      {keysChanged: true, badVouchers: true},
	} {
		o := newAgingOrigin(t).addDays(1)
		if c.badCertificate {
			o.certifyWith(fsmtest.ForgeNote)
		}
		o.grow(1).apply(fsm.EncodeSeal()) // vouchers for this later checkpoint would do too

		own := testregion.New(t, o.fed, "b")
		if c.keysChanged {
			own.AdoptNewKeys("b")
		}
		signers := *own.Fed
		if c.badVouchers {
			signers.Cosign = signers.LogKeys
		}

		cfg := MirrorsConfig{Own: own.Machine, OwnRegion: "b"}
		cfg.Vouchers = func(_ context.Context, version int64, point *checkpoint.Checkpoint, take func(certificate.Voucher) bool) {
			vouchersFromAll(&signers, 0)(version, point, take)
		}
		v := &stateVerifier{
			mirror:  &Mirror{region: "a", parent: &Mirrors{cfg: cfg}},
			replica: &storedMirror{Stored: fsm.Stored{Machine: o.machine}},
		}
		if size, err := v.verifyCheckpoint(t.Context(), own.Document()); (err == nil) != c.want || (size > 0) != c.want {
			t.Errorf("with %s: got size %d and %v, want it verified: %t", name, size, err, c.want)
		}
	}
}

func TestVerifier_RaisesNoAlarmWhenCanceled(t *testing.T) {
	runWithVoter(t, func(t *testing.T, _ *agingOrigin, v *syncingVoter) {
		v.importThenChangeKeys()
		mirror := v.start(time.Second)
		v.stop()

		replica, err := mirror.parent.cfg.Open("a")
		check.NoError(t, err)
		defer replica.Close()
		ctx, cancel := context.WithCancel(t.Context())
		stopping := mirror.newVerifier(replica)

		stopping.poll(ctx)
		advanceClock(voucherGrace)
		cancel()
		stopping.poll(ctx)
		if alarms := v.recorder.refusals(); len(alarms) > 0 {
			t.Errorf("a canceled request for vouchers raises the alarm %+v, want none", alarms[0])
		}
	})
}
