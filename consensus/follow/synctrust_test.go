package follow

import (
	"bytes"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/snapshot"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/testregion"
)

// statelessReplica has no view.
type statelessReplica struct{ Replica }

func (statelessReplica) View() (*fsm.View, error) { return nil, fsm.ErrNoState }

func TestStateSync_VerifiesFinishedImportUnderLatestKeys(t *testing.T) {
	imported := newSingleRegionOrigin(t).addDays(1)
	empty := newEmptyReplica(t, imported.fed, "a")
	foreign := newOrigin(t, fsmtest.NewSeeded("foreign", 1, 1), "a").adopt(fsmtest.Stricter)
	damaged := newSingleRegionOrigin(t).st
	check.NoError(t, damaged.Commit([]store.Write{{Key: []byte("Shead"), Value: []byte{0xff}}}))

	for name, c := range map[string]struct {
		replica Replica
		store   store.Store
		want    error
	}{
		"the replica is empty":              {empty, imported.st, nil},
		"the replica has a forged adoption": {foreign.machine, imported.st, nil},
		"the replica has later keys":        {newSingleRegionOrigin(t).retireKeys().machine, imported.st, snapshot.ErrUntrusted},
		"the replica has later keys with a bad signature": {
			newSingleRegionOrigin(t).retireKeysWithBadSignature().machine, imported.st, nil,
		},
		"the import has later keys": {empty, newSingleRegionOrigin(t).retireKeys().addDays(1).st, nil},
		"the import has later keys with a bad signature": {
			empty, newSingleRegionOrigin(t).retireKeysWithBadSignature().addDays(1).st, snapshot.ErrUntrusted,
		},
		"the import's certificate has a bad signature": {
			empty, newSingleRegionOrigin(t).certifyWith(fsmtest.ForgeNote).st, snapshot.ErrUntrusted,
		},
		"the replica is unreadable": {statelessReplica{}, imported.st, fsm.ErrNoState},
		"the import is damaged":     {empty, damaged, ErrMirrorUnusable},
	} {
		attempt := &syncAttempt{
			StateSync: &StateSync{Machine: func() fsm.Config { return fsm.Config{Region: "a", Own: imported.fed.Document} }},
			follower:  &Follower{cfg: Config{Replica: c.replica}},
			store:     c.store,
		}
		if err := attempt.reverifyCertificate(t.Context()); !errors.Is(err, c.want) {
			t.Errorf("verify when %s: got %v, want %v", name, err, c.want)
		}
	}
}

func TestStateSync_GrantsGraceOnlyForRetiredKeys(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for refusal, want := range map[error]bool{certificate.ErrRetired: true, certificate.ErrCertificate: false} {
			if got := new(Follower).isInVoucherGrace(refusal); got != want {
				t.Errorf("after %q, awaitsVouchers returns %v, want %v", refusal, got, want)
			}
		}
	})
}

func TestStateSync_ReportsSnapshotWithoutVouchersAsUnproven(t *testing.T) {
	runWithVoter(t, func(t *testing.T, o *agingOrigin, v *syncingVoter) {
		own := testregion.New(t, o.fed, "b")
		own.AdoptNewKeys("b")
		v.own.machine = own.Machine
		o.advanceHorizon().prune()

		v.start(voucherGrace + time.Minute)
		if alarms := v.recorder.refusals(); len(alarms) == 0 || alarms[0].Code != RefusedUnproven {
			t.Errorf("a snapshot under retired keys raises the alarms %+v, want %q", alarms, RefusedUnproven)
		}
	})
}

func TestStateSync_HoldsNoTurnWhileWaitingForVouchers(t *testing.T) {
	runWithVoter(t, func(t *testing.T, o *agingOrigin, v *syncingVoter) {
		own := testregion.New(t, o.fed, "b")
		own.AdoptNewKeys("b")
		v.own.machine = own.Machine
		o.advanceHorizon().prune()

		asked := make(chan struct{}, 1)
		respond := make(chan struct{})
		defer close(respond)
		v.vouchers = func(int64, *checkpoint.Checkpoint, func(certificate.Voucher) bool) {
			periodic.Wake(asked)
			<-respond
		}

		cpu := v.start(time.Minute).cpu
		cpu.scheduler.mu.Lock()
		defer cpu.scheduler.mu.Unlock()
		if len(asked) == 0 || cpu.running > 0 {
			t.Errorf("%d requests for vouchers hold %d turns, want one request and no turn", len(asked), cpu.running)
		}
	})
}

// The finished import is verified again, but a forgery must be rejected before its entries are fetched.
func TestStateSync_BeginsNoImportWithBadSignature(t *testing.T) {
	runWithVoter(t, func(t *testing.T, o *agingOrigin, v *syncingVoter) {
		o.advanceHorizon().certifyWith(fsmtest.ForgeNote).prune()
		var askedForEntries atomic.Bool
		observed := observeRequest(o.handler(), func(r *requestBody) {
			if r.Batches != nil {
				askedForEntries.Store(true)
			}
		})
		v.mesh.add("a1", observed)
		v.mesh.add("a2", observed)

		status := v.start(time.Minute).Status()
		isRejected := strings.Contains(status.SyncError, snapshot.ErrUntrusted.Error())
		if !isRejected || status.Size > 0 || askedForEntries.Load() {
			t.Errorf("the status is %+v, and it asked for entries: %t; want only a rejection", status, askedForEntries.Load())
		}
		v.stop()

		o.certifyWith(bytes.Clone)
		wantMirrored(t, o.origin, v.start(time.Minute))
	})
}

func TestStateSync_RejectsSnapshotUnderRetiredKeys(t *testing.T) {
	runWithVoter(t, func(t *testing.T, _ *agingOrigin, v *syncingVoter) {
		forged := newSingleRegionOrigin(t).advanceHorizon().advanceHorizon().prune()
		o := newSingleRegionOrigin(t).retireKeys().advanceHorizon().prune()
		v.origin = o

		v.mesh.add("a1", forged.handler())
		v.mesh.add("a2", o.handler())
		v.start(time.Minute)
		v.wantMirror(256, 0)
		v.stop()

		// All voters offer the forgery and hide the fork. Only the mirror has reached the document with the new keys.
		hiding := tamperRequest(forged.handler(), func(r *requestBody) {
			if want := r.Batches; want != nil && want.Edge {
				want.From = want.First
			}
		})
		hiding = tamperFrames(hiding, frameRefusal, func(f *frame) { f.Root = nil })
		v.mesh.add("a1", hiding)
		v.mesh.add("a2", hiding)
		v.origin = forged

		mirror := v.start(voucherGrace + time.Minute)
		wantMirrored(t, o.origin, mirror)
		if blame := mirror.Status().Blame; blame == nil || blame.Code != RefusedSnapshot {
			t.Errorf("the blame is %+v, want %q", blame, RefusedSnapshot)
		}
	})
}

// One of three peers has a retired log key. Its snapshot has the true entries and a false state.
func TestStateSync_RejectsStateForgedWithRetiredKey(t *testing.T) {
	runWithVoter(t, func(t *testing.T, _ *agingOrigin, v *syncingVoter) {
		forged := newSingleRegionOrigin(t).addDays(1)
		record, err := forged.st.Get([]byte("Sagent/alice"))
		check.NoError(t, err)
		check.NoError(t, forged.st.Commit([]store.Write{
			{Key: []byte("Sagent/planted"), Value: record}, {Key: []byte("PSagent/planted")},
		}))
		forged.machine, err = fsm.Open(forged.st, fsm.Config{Region: "a"})
		check.NoError(t, err)
		forged.advanceHorizon()

		v.origin = newSingleRegionOrigin(t).addDays(1).advanceHorizon().retireKeys().addDays(1)
		v.mesh.add("a1", forged.handler())
		v.mesh.add("a2", v.origin.handler())
		v.mesh.add("a3", v.origin.handler())
		mirror := v.start(time.Minute)

		v.wantMirror(256, 0)
		check.NoError(t, mirror.Read(func(view *fsm.View) error {
			if _, err := view.Registry().Agent("planted"); err == nil {
				t.Error("the mirror has an agent that no entry registered")
			}
			return nil
		}))
	})
}

func TestStateSync_AbandonsImportAfterKeyChange(t *testing.T) {
	runWithVoter(t, func(t *testing.T, _ *agingOrigin, v *syncingVoter) {
		forged := newSingleRegionOrigin(t).advanceHorizon().prune()
		v.origin = forged
		v.mesh.add("a1", tamperFrames(forged.handler(), frameBatch, func(f *frame) {
			*f = frame{Kind: frameRefusal, Code: refusedSnapshot}
		}))
		v.mesh.add("a2", nil)
		v.start(time.Second)
		v.stop()
		if !v.stateSync("a").hasDir(dirImporting) {
			t.Fatal("no import has begun")
		}

		v.origin = newSingleRegionOrigin(t).retireKeys()
		v.mesh.add("a1", forged.handler())
		if status := v.start(time.Minute).Status(); status.Size > 0 {
			t.Errorf("the mirror has %d entries from a snapshot under retired keys, want none", status.Size)
		}
	})
}
