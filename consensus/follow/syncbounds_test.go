package follow

import (
	"errors"
	"os"
	"testing"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/testregion"
)

func TestSyncBounds_FirstHashReachesBothBounds(t *testing.T) {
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

func (s *unreadableStore) Snapshot() (store.Snapshot, error) {
	snap, err := s.Store.Snapshot()
	return unreadableSnapshot{snap, s}, err
}

type unreadableSnapshot struct {
	store.Snapshot
	of *unreadableStore
}

func (s unreadableSnapshot) Get(key []byte) ([]byte, error) {
	if s.of.fault != nil {
		return nil, s.of.fault
	}
	return s.Snapshot.Get(key)
}

func TestSyncBounds_RequireComparableLock(t *testing.T) {
	r := testregion.NewShortHistory(t, "a")
	pruned := checkpoint.HeadOf(r.CertifyNextDay(1).Checkpoint())
	latest := checkpoint.HeadOf(r.PruneAllHashes().Checkpoint())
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

// TestStateSync_RequiresHashesOfLock: one peer that has them is enough. Without any, the mirror keeps its ledger.
func TestStateSync_RequiresHashesOfLock(t *testing.T) {
	for _, withholding := range [][]peer.ID{{"a1"}, {"a1", "a2"}} {
		runWithVoter(t, func(t *testing.T, o *agingOrigin, v *syncingVoter) {
			v.voteAndStop()
			o.advanceHorizon().prune()
			for _, p := range withholding {
				v.mesh.add(p, tamperRequest(o.handler(), func(r *requestBody) {
					if want := r.Batches; want != nil && want.Edge {
						want.From = want.First
					}
				}))
			}

			mirror := v.start(time.Second)
			if len(withholding) == 2 {
				if st := mirror.Status(); st.Blame == nil || st.Blame.Code != RefusedUnproven || st.Size >= 256 {
					t.Fatalf("the mirror has %d entries and the blame %+v, want the old ledger and %q",
						st.Size, st.Blame, RefusedUnproven)
				}
				v.mesh.add("a2", o.handler())
				v.recorder.mu.Lock()
				v.recorder.refused = nil
				v.recorder.mu.Unlock()
				advanceClock(2 * time.Minute)
			}
			v.wantMirror(256, 1)
		})
	}
}

func TestStateSync_RejectsSnapshotThatContradictsLock(t *testing.T) {
	runWithVoter(t, func(t *testing.T, o *agingOrigin, v *syncingVoter) {
		v.voteAndStop()
		fork := newAgingOrigin(t).addDays(2).advanceHorizon().prune()
		v.mesh.add("a1", fork.handler())
		v.mesh.add("a2", fork.handler())

		mirror := v.start(time.Minute)
		wantMirrored(t, o.origin, mirror)
		if blame := mirror.Status().Blame; blame == nil || blame.Code != RefusedRewritten {
			t.Errorf("the blame is %+v, want %q", blame, RefusedRewritten)
		}
	})
}
