package follow

import (
	"context"
	"errors"
	"math"
	"os"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/snapshot"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/testregion"
)

func TestAnImportAsksForTheHashesOfItsBounds(t *testing.T) {
	for _, c := range []struct{ lock, held, want int64 }{{0, 0, 512}, {10, 0, 9}, {0, 20, 19}, {30, 20, 19}, {900, 900, 512}} {
		b := syncBounds{lock: checkpoint.TreeHead{Size: c.lock}, retained: checkpoint.TreeHead{Size: c.held}}
		if got := b.firstHash(512); got != c.want {
			t.Errorf("%+v: firstHash(512) returns %d", c, got)
		}
	}
}

// unreadableStore fails each read from its snapshots while fault is set.
type unreadableStore struct {
	store.Store
	fault error
}

type unreadableSnapshot struct {
	store.Snapshot
	of *unreadableStore
}

func (s *unreadableStore) Snapshot() (store.Snapshot, error) {
	snap, err := s.Store.Snapshot()
	return unreadableSnapshot{snap, s}, err
}

func (s unreadableSnapshot) Get(key []byte) ([]byte, error) {
	if s.of.fault != nil {
		return nil, s.of.fault
	}
	return s.Snapshot.Get(key)
}

func TestAnImportMustBeComparableWithTheLock(t *testing.T) {
	r := testregion.NewShortHistory(t, "a")
	pruned := checkpoint.HeadOf(r.CertifiedDay(1).Checkpoint())
	latest := checkpoint.HeadOf(r.OutliveHashes().Checkpoint())
	fork := checkpoint.TreeHead{Size: latest.Size}

	st := &unreadableStore{Store: r.Store}
	imported, err := fsm.Open(st, fsm.Config{Region: "a"})
	check.NoError(t, err)

	for name, c := range map[string]struct {
		bounds      syncBounds
		fault, want error
	}{
		"the same ledger":             {syncBounds{lock: latest, retained: latest}, nil, nil},
		"a later lock":                {syncBounds{lock: checkpoint.TreeHead{Size: latest.Size + 1}}, nil, nil},
		"a lock before its hashes":    {syncBounds{lock: pruned}, nil, errLockUnproven},
		"a replica before its hashes": {syncBounds{retained: pruned}, nil, nil},
		"a lock on a fork":            {syncBounds{lock: fork}, nil, ErrContradicted},
		"a replica of a fork":         {syncBounds{retained: fork}, nil, ErrContradicted},
		"a lock, on a failing disk":   {syncBounds{lock: fork}, os.ErrPermission, os.ErrPermission},
	} {
		err := fsm.WithView(imported, func(v *fsm.View) error {
			st.fault = c.fault
			defer func() { st.fault = nil }()
			return c.bounds.check(v)
		})
		if !errors.Is(err, c.want) {
			t.Errorf("compare an import with %s: got %v, want %v", name, err, c.want)
		}
	}
}

// statelessReplica has no view.
type statelessReplica struct{ Replica }

func (statelessReplica) View() (*fsm.View, error) { return nil, fsm.ErrNoState }

func TestAFinishedImportIsVerifiedUnderTheLatestProvenKeys(t *testing.T) {
	imported := newLoneOrigin(t).days(1)
	empty := replicaOf(t, imported.fed, "a")
	foreign := newOrigin(t, fsmtest.NewSeeded("foreign", 1, 1), "a").adopt(fsmtest.Stricter)
	damaged := newLoneOrigin(t).st
	check.NoError(t, damaged.Commit([]store.Write{{Key: []byte("Shead"), Value: []byte{0xff}}}))

	for name, c := range map[string]struct {
		replica Replica
		store   store.Store
		want    error
	}{
		"the replica is empty":              {empty, imported.st, nil},
		"the replica has a forged adoption": {foreign.m, imported.st, nil},
		"the replica has later keys":        {newLoneOrigin(t).retireKeys().m, imported.st, snapshot.ErrUntrusted},
		"the replica is unreadable":         {statelessReplica{}, imported.st, fsm.ErrNoState},
		"the import is damaged":             {empty, damaged, ErrMirrorUnusable},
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

func TestOnlyRetiredKeysGetAGracePeriod(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for refusal, want := range map[error]bool{certificate.ErrRetired: true, certificate.ErrCertificate: false} {
			if got := new(Follower).isInVoucherGrace(refusal); got != want {
				t.Errorf("after %q, awaitsVouchers returns %v, want %v", refusal, got, want)
			}
		}
	})
}

func TestOnlyAnImportedStoreGetsAVerifier(t *testing.T) {
	r := testregion.NewShortHistory(t, "a")
	r.CertifiedDay(1)
	imported := &storedMirror{Stored: fsm.Stored{Machine: testregion.Imported(t, "a", r.Machine)}}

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

func TestAVerifierAsksOnceForEachSealAndNeedsVouchers(t *testing.T) {
	r := testregion.NewShortHistory(t, "a")
	certified := r.CertifiedDay(1).Size
	own := testregion.New(t, r.Fed, "b")
	own.AdoptNewKeys("b")

	var asked []int64
	vouch := allVouch(own.Fed, math.MaxInt64)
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
		if _, err := v.verifySeal(t.Context(), own.Document()); !errors.Is(err, certificate.ErrRetired) || !slices.Equal(asked, want) {
			t.Errorf("without vouchers: got %v after asking for the sizes %d, want ErrRetired after %d", err, asked, want)
		}
	}

	wantAsked(certified)
	r.Accept(r.Fed.Operator("a", r.Now).Register("a", r.Fed.Agent("alice", r.Now)))
	last := r.Seal().Size
	wantAsked(certified, last)

	vouch = allVouch(own.Fed, last)
	if size, err := v.verifySeal(t.Context(), own.Document()); size != last || err != nil {
		t.Errorf("with vouchers for only the last seal: got size %d and %v, want %d", size, err, last)
	}
}

func TestMissingVouchersAreNotReportedAsAForgedSnapshot(t *testing.T) {
	withVoter(t, func(t *testing.T, o *agingOrigin, v *syncingVoter) {
		own := testregion.New(t, o.fed, "b")
		own.AdoptNewKeys("b")
		v.own.m = own.Machine
		o.age().prune()

		v.start(voucherGrace + time.Minute)
		if told := v.told.told(); len(told) == 0 || told[0].Code != RefusedUnproven {
			t.Errorf("a snapshot under retired keys raises the alarms %+v, want %q", told, RefusedUnproven)
		}
	})
}

func TestStoppingAVerifierRaisesNoAlarm(t *testing.T) {
	withVoter(t, func(t *testing.T, _ *agingOrigin, v *syncingVoter) {
		v.importThenChangeKeys()
		mirror := v.start(time.Second)
		v.stop()

		replica, err := mirror.parent.cfg.Open("a")
		check.NoError(t, err)
		defer replica.Close()
		ctx, cancel := context.WithCancel(t.Context())
		stopping := mirror.newVerifier(replica)

		stopping.poll(ctx)
		pass(voucherGrace)
		cancel()
		stopping.poll(ctx)
		if told := v.told.told(); len(told) > 0 {
			t.Errorf("a canceled request for vouchers raises the alarm %+v, want none", told[0])
		}
	})
}
