package region

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/test/kit/check"
)

// Each step of receiving and installing a snapshot is interrupted once. The next start must find the complete old or
// new state, with the matching pointer.
func TestSwap_SurvivesCrashAtEachStep(t *testing.T) {
	check.E2E(t)

	stream, index, sent := newSnapshotStream(t)
	crashed := 0
	before := 0
	after := 0
	for stop := 1; ; stop++ {
		dataDir := t.TempDir()
		l := newSnapshotRig(t, dataDir, "a", "b")
		if err := errors.Join(l.open(), l.persist()); err != nil {
			t.Fatal(err)
		}

		first := *l.snaps.latest()
		own := l.state.entries()
		l.steps, l.crashAtStep = nil, stop
		err := l.receiveAndSwap(index, stream)
		at := strings.Join(l.steps, ", ")
		if err == nil {
			t.Logf("%d steps: %s", len(l.steps), at)
			break
		}
		if !errors.Is(err, errCrash) {
			t.Fatalf("step %d: %v", stop, err)
		}

		crashed++
		l.restart()
		switch got, p := l.state.entries(), l.snaps.latest(); {
		case slices.Equal(got, own) && p.Index == first.Index:
			before++
			if after > 0 {
				t.Errorf("crash at %s: the old state is back", at)
			}
		case slices.Equal(got, sent) && p.Index == index:
			after++
		default:
			t.Errorf("crash at %s: entries %q, pointer %+v", at, got, p)
		}

		// Afterward, the snapshot can be received as usual.
		if err := l.receiveAndSwap(index, stream); err != nil {
			t.Errorf("crash at %s: receive again: %v", at, err)
		}
	}

	if crashed < 15 || before == 0 || after == 0 {
		t.Errorf("%d crashes led to %d old and %d new states: the test does not test", crashed, before, after)
	}
}

// Each step is also interrupted during a start that completes an interrupted installation.
func TestSwap_SurvivesCrashDuringCompletion(t *testing.T) {
	check.E2E(t)

	stream, index, sent := newSnapshotStream(t)
	crashed := 0
	for first := 1; ; first++ {
		for second := 1; ; second++ {
			l := newSnapshotRig(t, t.TempDir(), "a", "b")
			if err := errors.Join(l.open(), l.persist()); err != nil {
				t.Fatal(err)
			}

			l.steps, l.crashAtStep = nil, first
			if l.receiveAndSwap(index, stream) == nil {
				if crashed < 50 {
					t.Errorf("%d crashes: the test does not test", crashed)
				}
				return
			}

			l.state = nil
			l.steps = nil
			l.crashAtStep = second
			if l.open() == nil {
				break
			}

			crashed++
			l.restart()
			if got := l.state.entries(); len(got) != 2 && !slices.Equal(got, sent) {
				t.Fatalf("crashes at steps %d and %d: entries %q", first, second, got)
			}
		}
	}
}

// If the disk fails during the installation of a snapshot, the replica stops. The next start completes the
// installation.
func TestSwap_CompletesAtNextStartAfterFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, withSmallSnapshots)
		c.start()
		l := c.awaitLeader(10 * time.Second)
		behind := c.others(l)[0]
		last := behind.current().Status().LastIndex
		c.crash(behind)
		c.proposeUntilSnapshot(l, "while away", last+30)
		r := c.newRegion(behind)
		failed := 0
		r.disk.hook = func(step string) error {
			if strings.HasPrefix(step, "rename incoming") && strings.HasSuffix(step, "to "+stateName) {
				failed++
				return errCrash
			}
			return nil
		}

		c.net.heal()
		if err := r.Start(t.Context()); err != nil {
			t.Fatal(err)
		}

		check.Eventually(t, 20*time.Second, "the replica to stop", func() bool {
			return errors.Is(r.Failed(), errCrash)
		})
		if failed != 1 {
			t.Errorf("the swap failed %d times", failed)
		}
		if err := l.propose(time.Second, "goes on"); err != nil {
			t.Error(err)
		}
		if err := r.Close(); err != nil {
			t.Fatal(err)
		}

		c.restart(behind)
		c.awaitLeader(10 * time.Second)
		c.awaitConvergence(20 * time.Second)
		c.stop()
	})
}

func TestSwap_SetsOldStateAside(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, func(id raft.ServerID, cfg *Config) {
			withSmallSnapshots(id, cfg)
			cfg.LosesEntries = func(fsm.ViewOpener) (bool, error) { return true, nil }
			cfg.SetAside = func(dir string) error {
				return os.Rename(dir, filepath.Join(cfg.DataDir, fmt.Sprint("aside-", time.Now().UnixNano())))
			}
		})
		c.start()
		defer c.stop()

		l := c.awaitLeader(10 * time.Second)
		behind := c.others(l)[0]
		last := behind.current().Status().LastIndex
		c.crash(behind)
		c.proposeUntilSnapshot(l, "while away", last+30)

		// The second start removes leftovers, and must spare the old state.
		c.restart(behind)
		c.awaitConvergence(20 * time.Second)
		c.crash(behind)
		c.restart(behind)
		c.awaitConvergence(20 * time.Second)

		if files, err := filepath.Glob(filepath.Join(behind.dataDir, "aside-*", "*")); len(files) == 0 {
			t.Errorf("the data directory has no old state after a snapshot (%v)", err)
		}
	})
}

func TestSwap_StopsVoterIfStateCannotBeReplaced(t *testing.T) {
	check.E2E(t)

	for want, tune := range map[string]func(*Config){
		"set the old state aside": func(cfg *Config) {
			cfg.LosesEntries = func(fsm.ViewOpener) (bool, error) { return true, nil }
			cfg.SetAside = func(string) error { return errCrash }
		},
		errCrash.Error(): func(cfg *Config) {
			open, opens := cfg.OpenState, 0
			cfg.OpenState = func(dir string) (StateMachine, error) {
				if opens++; opens > 1 {
					return nil, errCrash
				}
				return open(dir)
			}
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(t, 3, withSmallSnapshots)
			c.start()
			defer c.stop()
			l := c.awaitLeader(10 * time.Second)
			behind := c.others(l)[0]
			last := behind.current().Status().LastIndex
			c.crash(behind)
			c.proposeUntilSnapshot(l, "while away", last+30)

			c.tune = func(_ raft.ServerID, cfg *Config) { tune(cfg) }
			c.restart(behind)
			check.Eventually(t, 20*time.Second, "the voter to stop", func() bool { return behind.current().Failed() != nil })
			wantErrorText(t, behind.current().Failed(), want)
			c.crash(behind)

			c.tune = withSmallSnapshots
			c.restart(behind)
			c.awaitConvergence(20 * time.Second)
		})
	}
}
