package follow

import (
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/test/kit/check"
)

// nthFault fails the n-th of the operations that call next, counted from 1. The zero value fails none.
type nthFault struct{ n, calls atomic.Int64 }

func (f *nthFault) next() error {
	if f.calls.Add(1) == f.n.Load() {
		return errDisk
	}
	return nil
}

// forEach runs an operation with its first, second, … call failing. It must return errDisk each time, and succeed once
// no call is left to fail.
func (f *nthFault) forEach(t *testing.T, run func() error) {
	t.Helper()
	for n := int64(1); ; n++ {
		f.calls.Store(0)
		f.n.Store(n)
		err := run()
		if f.calls.Load() < n {
			if err != nil || n == 1 {
				t.Fatalf("without a fault, it returned %v after %d calls", err, f.calls.Load())
			}
			return
		}
		if !errors.Is(err, errDisk) {
			t.Errorf("call %d failed, and the result is %v", n, err)
		}
	}
}

// faultyStore passes its commits, syncs and new snapshots to onWrite, and the reads of its snapshots to onRead.
type faultyStore struct {
	store.Store
	onWrite, onRead *nthFault
}

func (s faultyStore) Commit(writes []store.Write) error {
	if err := s.onWrite.next(); err != nil {
		return err
	}
	return s.Store.Commit(writes)
}

func (s faultyStore) Sync() error { return errors.Join(s.onWrite.next(), s.Store.Sync()) }

func (s faultyStore) Snapshot() (store.Snapshot, error) {
	if err := s.onWrite.next(); err != nil {
		return nil, err
	}
	snapshot, err := s.Store.Snapshot()
	return faultySnapshot{snapshot, s.onRead}, err
}

type faultySnapshot struct {
	store.Snapshot
	fault *nthFault
}

func (s faultySnapshot) Get(key []byte) ([]byte, error) {
	if err := s.fault.next(); err != nil {
		return nil, err
	}
	return s.Snapshot.Get(key)
}

func (s faultySnapshot) Scan(lower, upper []byte, visit func(key, value []byte) error) error {
	if err := s.fault.next(); err != nil {
		return err
	}
	return s.Snapshot.Scan(lower, upper, visit)
}

// readWithFault returns a function that reads the origin's state. The reads of its views are subject to fault.
func (o *origin) readWithFault(fault *nthFault) func(func(*fsm.View) error) error {
	return func(read func(*fsm.View) error) error {
		return fsm.WithView(o.machine, func(v *fsm.View) error {
			return readFunc(func() (*fsm.View, error) { return v.Reopen(faultyStore{o.st, fault, fault}) })(read)
		})
	}
}

// A server that skipped an unreadable entry or checkpoint would look like a forger.
func TestBuildNextFrame_ReportsEachFailedRead(t *testing.T) {
	o := newOrigin(t, openFed(), "a").grow(2).seal().grow(1).seal().grow(1).seal().grow(1)
	var fault nthFault
	fault.forEach(t, func() error {
		return o.readWithFault(&fault)(func(v *fsm.View) error {
			pos := streamPosition{remaining: 100, sparse: sparsePosition{enabled: true}}
			for {
				if f, err := buildNextFrame(v, 0, &pos); err != nil || f.Kind == frameHeartbeat {
					return err
				}
			}
		})
	})
}

// Too low a result would let a rebuild discard entries that the region has cosigned.
func TestEntriesToKeep_ReportsEachFailedRead(t *testing.T) {
	fed := openFed()
	own, mirror := newOrigin(t, fed, "b"), newOrigin(t, fed, "a").grow(2).seal()
	certified := mirror.lastCheckpoint()
	mirror.grow(1)

	var fault nthFault
	fault.forEach(t, func() error {
		return mirror.readWithFault(&fault)(func(v *fsm.View) error {
			keep, err := EntriesToKeep("a", v, &certified, own.readWithFault(&fault))
			if err == nil && keep != certified.Size {
				t.Errorf("%d entries are kept, want %d", keep, certified.Size)
			}
			return err
		})
	})
}

func TestFollower_BlamesReplicaForEachStoreFailure(t *testing.T) {
	runInMesh(t, func(t *testing.T, n *mesh) {
		o := newOriginNow(t, openFed()).grow(2).seal().grow(1)
		n.add("a1", handlerFor(o.server()))

		var fault nthFault
		fault.forEach(t, func() error {
			// Arm the fault only after the follower has started.
			failing := fault.n.Swap(0)
			st := faultyStore{store.NewMemory(), &fault, &nthFault{}}
			replica := check.Must(fsm.Open(st, fsm.Config{Region: "a", Own: o.fed.Document}))
			defer func() { _ = replica.Close() }()
			r := startFollowerWith(t, replica, n, func(cfg *Config) {
				cfg.openStream = func(ctx context.Context, p peer.ID) (Stream, error) {
					if fault.n.CompareAndSwap(0, failing) {
						fault.calls.Store(0)
					}
					return n.open(ctx, p)
				}
			})
			advanceClock(time.Second)

			err := r.stop()
			if errors.Is(err, context.Canceled) {
				fault.n.Store(0)
				calls := fault.calls.Load()
				wantSameLedger(t, o, replica)
				fault.calls.Store(calls)
				return nil
			}
			check.ErrorIs(t, err, ErrReplica)
			return err
		})
	})
}

func TestStateSync_RetriesAfterEachDiskFailure(t *testing.T) {
	check.E2E(t)

	runWithVoter(t, func(t *testing.T, o *agingOrigin, first *syncingVoter) {
		o.advanceHorizon().prune()

		var fault nthFault
		fault.forEach(t, func() (logged error) {
			v := newSyncingVoter(t, first.mesh, o)
			s := v.stateSync("a")
			s.FreeBytes = func() (int64, error) { return 1 << 40, fault.next() }
			s.RemoveStore = func(dir string) error { return errors.Join(fault.next(), os.RemoveAll(dir)) }
			s.OpenStore = func(dir string) (store.Store, error) {
				if err := fault.next(); err != nil {
					return nil, err
				}
				st, err := v.open(dir)
				return faultyStore{st, &fault, &nthFault{}}, err
			}
			// An earlier attempt was killed before it had imported anything.
			check.NoError(t, check.Must(v.open(s.path(dirImporting))).Close())

			var log strings.Builder
			r := startFollower(t, o.fed, v.mesh, func(cfg *Config) {
				cfg.Sync, cfg.Logger = s, slog.New(slog.NewTextHandler(&log, nil))
			})
			deadline := time.AfterFunc(time.Hour, r.cancel)
			defer deadline.Stop()
			check.ErrorIs(t, <-r.done, ErrSynced)
			r.cancel()

			imported := check.Must(OpenMirror(check.Must(v.open(s.path(dirImporting))), v.machine()))
			if got := imported.Size(); got != o.machine.Size() {
				t.Errorf("the new store has %d entries, want %d", got, o.machine.Size())
			}
			check.NoError(t, imported.Close())

			if strings.Contains(log.String(), errDisk.Error()) {
				return errDisk
			}
			return nil
		})
	})
}

func TestStateSync_KeepsNewStoreAfterFailedSwap(t *testing.T) {
	s := &StateSync{Dir: filepath.Join(t.TempDir(), "a"), SetAside: func(string) error { return errDisk }}
	check.NoError(t, os.MkdirAll(filepath.Join(s.Dir, "old"), 0o700), os.MkdirAll(s.path(dirImporting), 0o700))
	check.ErrorIs(t, s.Swap(), errDisk)

	// The old store is still in the way.
	s.SetAside = func(string) error { return nil }
	check.ErrorIs(t, s.Swap(), fs.ErrExist)

	// So is an abandoned one that cannot be removed.
	check.NoError(t, os.Mkdir(s.path(dirReplaced), 0o700))
	s.RemoveStore = func(string) error { return errDisk }
	check.ErrorIs(t, s.Abandon(), errDisk)

	if !s.hasDir(dirImporting) {
		t.Error("the new store is gone")
	}
}
