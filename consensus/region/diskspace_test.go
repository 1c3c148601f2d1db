package region

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/bizra/bizra/test/kit/check"
)

// The disk becomes low and recovers exactly at its limits.
func TestDiskMonitor_Hysteresis(t *testing.T) {
	var free DiskSpace
	failing := false
	r := newDiskMonitor(Config{
		DiskFreeMin: 1000,
		Logger:      slog.New(slog.DiscardHandler),
		FreeSpace: func(string) (DiskSpace, error) {
			if failing {
				return DiskSpace{}, errors.New("no answer")
			}
			return free, nil
		},
	})

	r.allVotersLow.Store(true)
	const many = 1 << 20 // files
	for i, c := range []struct {
		free    DiskSpace
		failing bool
		short   bool
	}{
		{DiskSpace{5000, many}, false, false},
		{DiskSpace{1000, many}, false, false},
		{DiskSpace{}, true, false},
		{DiskSpace{999, many}, false, true},
		{DiskSpace{1000, many}, false, true},
		{DiskSpace{1249, many}, false, true},
		{DiskSpace{}, true, true},
		{DiskSpace{1250, many}, false, false},
		{DiskSpace{1000, many}, false, false},
		{DiskSpace{0, many}, false, true},
		{DiskSpace{1 << 60, many}, false, false},
		// There can be too few inodes although there are enough bytes.
		{DiskSpace{1 << 60, 1024}, false, false},
		{DiskSpace{1 << 60, 1023}, false, true},
		{DiskSpace{1 << 60, 1279}, false, true},
		{DiskSpace{1 << 60, 1280}, false, false},
	} {
		free, failing = c.free, c.failing
		r.refresh()
		err := r.lowSpaceError()
		if (err != nil) != c.short {
			t.Errorf("look %d, %v free: %v", i, c.free, err)
		}

		var over *OverloadedError
		if c.short && (!errors.Is(err, ErrDiskLow) || !errors.Is(err, ErrNotCommitted) || !errors.As(err, &over) || over.RetryAfter != diskRetryAfter) {
			t.Errorf("look %d: %v", i, err)
		}
		if c.short && !c.failing && strings.Contains(err.Error(), "inodes") != (c.free.Files < many) {
			t.Errorf("look %d, %v free: the reason is %q", i, c.free, err)
		}
	}

	disabled := newDiskMonitor(Config{
		DiskFreeMin: -1,
		Logger:      slog.New(slog.DiscardHandler),
		FreeSpace:   func(string) (DiskSpace, error) { return DiskSpace{}, nil },
	})

	disabled.refresh()
	if disabled.lowSpaceError() != nil {
		t.Error("a disk that may be full to the last byte is called low")
	}
}

// A leader with too little disk space must refuse proofs but continue to seal, and accept proofs again when it has
// space. A follower with too little disk space must not affect the region.
func TestLowDisk_LeaderRejectsProofs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		free := map[raft.ServerID]*atomic.Int64{}
		c := newCluster(t, 3, func(id raft.ServerID, cfg *Config) {
			if free[id] == nil {
				free[id] = &atomic.Int64{}
				free[id].Store(1 << 40)
			}
			cfg.FreeSpace = func(string) (DiskSpace, error) { return DiskSpace{free[id].Load(), 1 << 20}, nil }
			cfg.DiskFreeMin = 1 << 30
		})

		c.start()
		l := c.awaitLeader(10 * time.Second)
		free[c.others(l)[0].id].Store(0)
		<-time.After(2 * diskInterval)
		if err := l.propose(time.Second, "a follower's disk is low"); err != nil {
			t.Error(err)
		}

		free[l.id].Store(1<<30 - 1)
		<-time.After(2*diskInterval + l.current().cfg.ResealTimeout) // the fake state has no certificates
		err := l.propose(time.Second, "this must not be taken")
		if !errors.Is(err, ErrDiskLow) || !errors.Is(err, ErrNotCommitted) {
			t.Errorf("with a low disk: %v", err)
		}
		if s := l.current().Status(); !s.DiskLow || s.Free.Bytes != 1<<30-1 || s.DiskFreeMin != 1<<30 {
			t.Errorf("status says low %v, %d free", s.DiskLow, s.Free)
		}
		if sealed := l.current().sealedSize.Load(); sealed != l.current().Status().Entries {
			t.Errorf("sealed up to %d of %d entries", sealed, l.current().Status().Entries)
		}

		free[l.id].Store(1 << 30)
		<-time.After(2 * diskInterval)
		if err := l.propose(time.Second, "it flutters"); !errors.Is(err, ErrDiskLow) {
			t.Errorf("barely above the least: %v", err)
		}

		free[l.id].Store(1<<30 + 1<<28)
		<-time.After(2 * diskInterval)
		if err := l.propose(time.Second, "there is room again"); err != nil {
			t.Error(err)
		}
		if entries := c.awaitConvergence(5 * time.Second); len(entries) < 3 {
			t.Errorf("the ledger is %q", entries)
		}
		c.stop()
	})
}

// A leader with too little disk space must transfer leadership to a voter that has enough. If there is none, it stays
// the leader.
func TestLowDisk_TransfersToVoterWithSpace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var low sync.Map // has the ids of the voters without room
		c := newCluster(t, 3, func(id raft.ServerID, cfg *Config) {
			cfg.FreeSpace = func(string) (DiskSpace, error) {
				if _, isLow := low.Load(id); isLow {
					return DiskSpace{}, nil
				}
				return DiskSpace{1 << 40, 1 << 40}, nil
			}

			ask := cfg.QueryPeer
			cfg.QueryPeer = func(ctx context.Context, of raft.ServerID) (Peer, error) {
				peer, err := ask(ctx, of)
				_, peer.DiskLow = low.Load(of)
				return peer, err
			}
		})
		c.start()
		first := c.awaitLeader(10 * time.Second)
		alsoLow, withSpace := c.others(first)[0], c.others(first)[1]
		low.Store(first.id, true)
		low.Store(alsoLow.id, true)
		check.Eventually(t, 5*time.Second, "the voter with room to take proofs", func() bool {
			return withSpace.propose(time.Second, fmt.Sprint("at ", time.Now())) == nil
		})

		low.Store(withSpace.id, true)
		<-time.After(time.Minute)
		if !withSpace.current().IsLeader() || withSpace.termsLed() != 1 {
			t.Errorf("where no voter has room, %s has led %d times and leads: %v; want 1 and true",
				withSpace.id, withSpace.termsLed(), withSpace.current().IsLeader())
		}
		var over *OverloadedError
		if err := withSpace.propose(time.Second, "no room"); !errors.As(err, &over) || over.RetryAfter != diskRetryAfter {
			t.Errorf("without room anywhere: %v, want to be told to try again in %v", err, diskRetryAfter)
		}
		c.stop()
	})
}

// A leader with a full disk accepts no proofs, so it must not wait long for a voter that does not respond.
func TestLowDisk_SkipsUnresponsiveVoter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var full, silent atomic.Value // ids of voters
		c := newCluster(t, 3, func(id raft.ServerID, cfg *Config) {
			cfg.RPCTimeout = 5 * time.Second
			cfg.FreeSpace = func(string) (DiskSpace, error) {
				if full.Load() == id {
					return DiskSpace{}, nil
				}
				return DiskSpace{1 << 40, 1 << 40}, nil
			}

			ask := cfg.QueryPeer
			cfg.QueryPeer = func(ctx context.Context, of raft.ServerID) (Peer, error) {
				if silent.Load() == of {
					<-ctx.Done()
					return Peer{}, ctx.Err()
				}
				peer, err := ask(ctx, of)
				peer.DiskLow = false
				return peer, err
			}
		})

		c.start()
		first := c.awaitLeader(10 * time.Second)
		silent.Store(first.current().otherVoters()[0])
		full.Store(first.id)
		check.Eventually(t, 4*time.Second, "the leader to hand over", func() bool {
			return !first.current().IsLeader()
		})
		c.stop()
	})
}

// A voter that is alone must not poll, and must not be late for that reason.
func TestSingleVoter_ReactsWithoutPolling(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var free, diskChecks atomic.Int64
		free.Store(1 << 40)
		c := newCluster(t, 1, func(_ raft.ServerID, cfg *Config) {
			cfg.Alone = true
			cfg.DiskFreeMin = 1 << 30
			cfg.FreeSpace = func(string) (DiskSpace, error) {
				diskChecks.Add(1)
				return DiskSpace{free.Load(), 1 << 20}, nil
			}
		})
		c.start()
		defer c.stop()
		leader := c.awaitLeader(time.Second)

		diskChecks.Store(0)
		<-time.After(singleVoterInterval + singleVoterInterval/2)
		if diskChecks.Load() > 0 {
			t.Errorf("the idle voter has looked at its disk %d times, want 0", diskChecks.Load())
		}

		if err := leader.propose(time.Millisecond, "after a rest"); err != nil {
			t.Errorf("a proof after a rest gets %v, want a receipt at once", err)
		}
		region := leader.current()
		<-time.After(region.cfg.SealInterval + time.Millisecond)
		if sealed, entries := region.sealedSize.Load(), region.Status().Entries; sealed != entries {
			t.Errorf("one interval after a proof, %d entries are sealed, want %d", sealed, entries)
		}

		free.Store(0)
		if err := leader.propose(time.Second, "on a full disk"); !errors.Is(err, ErrDiskLow) {
			t.Errorf("the first proof on a full disk gets %v, want %v", err, ErrDiskLow)
		}
	})
}

func TestLowDisk_ReserveEndsAtFloor(t *testing.T) {
	for _, c := range []struct {
		freeMin int64
		free    DiskSpace
		usable  bool
	}{
		{512 << 20, DiskSpace{128 << 20, 1 << 20}, true},
		{512 << 20, DiskSpace{128<<20 - 1, 1 << 20}, false},
		{1 << 40, DiskSpace{128 << 20, 1 << 20}, true},
		{100 << 20, DiskSpace{25 << 20, 1 << 20}, true},
		{100 << 20, DiskSpace{25<<20 - 1, 1 << 20}, false},
		{512 << 20, DiskSpace{1 << 40, 256}, true},
		{512 << 20, DiskSpace{1 << 40, 255}, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			var free atomic.Pointer[DiskSpace]
			free.Store(&DiskSpace{1 << 50, 1 << 20})
			voters := newCluster(t, 3, func(_ raft.ServerID, cfg *Config) {
				cfg.FreeSpace = func(string) (DiskSpace, error) { return *free.Load(), nil }
				cfg.DiskFreeMin = c.freeMin
			})
			voters.start()
			defer voters.stop()
			leader := voters.awaitLeader(10 * time.Second).current()

			free.Store(&c.free)
			<-time.After(2 * diskInterval)

			if err := leader.CheckDiskSpace(); !errors.Is(err, ErrDiskLow) {
				t.Errorf("%+v: CheckDiskSpace returned %v, want %v", c, err, ErrDiskLow)
			}
			if _, err := leader.Stamp(t.Context()); (err == nil) != c.usable || errors.Is(err, ErrDiskLow) == c.usable {
				t.Errorf("%+v: Stamp returned %v", c, err)
			}
		})
	}
}
