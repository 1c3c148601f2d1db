package region

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/test/kit/check"
)

func TestRegionBootstrapsCommitsAndSurvivesRestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		c.start()
		l := c.leader(10 * time.Second)
		for i := range 20 {
			if err := l.propose(time.Second, fmt.Sprintf("proof %d", i)); err != nil {
				t.Fatal(err)
			}
		}

		entries := c.agree(time.Second)
		if !strings.HasSuffix(entries[0], "document") {
			t.Errorf("the first entry is %q, not the genesis", entries[0])
		}
		if len(entries) != 1+1+20 {
			t.Errorf("%d entries, want the genesis, the probe and 20 proofs", len(entries))
		}

		for _, n := range c.nodes {
			c.crash(n)
		}

		c.net.heal()
		for _, id := range c.ids {
			c.restart(c.nodes[id])
		}

		c.leader(10 * time.Second)
		if again := c.agree(5 * time.Second); !slices.Equal(again[:len(entries)], entries) {
			t.Errorf("after the restart the ledger begins %q, want %q", again, entries)
		}
		c.stop()
	})
}

func TestFailoverLosesNothingAcknowledged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		c.start()
		var acked []string
		for round := range 5 {
			l := c.leader(10 * time.Second)
			for i := range 10 {
				proof := fmt.Sprintf("round %d proof %d", round, i)
				if err := l.propose(time.Second, proof); err != nil {
					t.Fatal(err)
				}
				acked = append(acked, proof)
			}

			c.crash(l)
			start := time.Now()
			if next := c.leader(5 * time.Second); next == l {
				t.Fatal("the crashed leader leads")
			}

			t.Logf("round %d: service was back after %v", round, time.Since(start))
			c.restart(l)
		}

		entries := c.agree(10 * time.Second)
		for _, a := range acked {
			if !slices.Contains(entries, a) {
				t.Errorf("acknowledged and lost: %q", a)
			}
		}

		c.stop()
	})
}

func TestMinorityRefusesAndNeverLies(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		c.start()
		old := c.leader(10 * time.Second)
		c.net.isolate(old.id, c.ids, true)

		// Test it at once, while the old leader still believes that it leads.
		if !old.current().IsLeader() {
			t.Fatal("it should still believe that it leads")
		}

		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		defer cancel()

		err := old.current().Read(ctx, func(StateMachine) error { return nil })
		if err == nil {
			t.Error("a read was answered by a leader without a majority")
		}
		if err := old.propose(5*time.Second, "lost"); !errors.Is(err, ErrUnknownOutcome) && !errors.Is(err, ErrNotCommitted) {
			t.Errorf("a proof on the minority side: %v", err)
		}

		now := c.leader(5 * time.Second)
		if now == old {
			t.Fatal("the isolated node leads")
		}
		if err := now.propose(time.Second, "kept"); err != nil {
			t.Fatal(err)
		}
		if err := old.propose(time.Second, "refused"); !errors.Is(err, ErrNotCommitted) || !errors.Is(err, ErrNotLeader) {
			t.Errorf("the deposed leader says %v, want not committed, not leader", err)
		}
		if c.net.held == 0 {
			t.Error("the cut held nothing back: the test did not test")
		}

		c.net.heal()
		entries := c.agree(10 * time.Second)
		if !slices.Contains(entries, "kept") || slices.Contains(entries, "refused") {
			t.Errorf("entries %q", entries)
		}
		c.stop()
	})
}

func TestReadSeesWhatWasAcknowledged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		c.start()
		l := c.leader(10 * time.Second)
		var wg sync.WaitGroup
		var mu sync.Mutex
		reads := 0
		before := l.current().Status().LastIndex
		for i := range 32 {
			wg.Add(1)
			go func() {
				defer wg.Done()

				proof := fmt.Sprintf("proof %d", i)
				if err := l.propose(5*time.Second, proof); err != nil {
					t.Error(err)
					return
				}

				err := l.current().Read(context.Background(), func(s StateMachine) error {
					if !slices.Contains(s.(*fakeState).entries(), proof) {
						return fmt.Errorf("%q is acknowledged and not seen", proof)
					}
					return nil
				})
				if err != nil {
					t.Error(err)
				}

				mu.Lock()
				reads++
				mu.Unlock()
			}()
		}

		wg.Wait()
		if reads != 32 {
			t.Errorf("%d reads", reads)
		}
		if used := l.current().Status().LastIndex - before - 32; used > 16 {
			t.Errorf("beside 32 proofs, 32 reads took %d log entries: nothing was shared", used)
		}
		c.stop()
	})
}

// Only the leader's own state machine gets decoded proofs from the leader. Followers, and a state machine that replays
// the log, must decode them.
func TestDecodedProofsStayWithTheirCommand(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		c.start()
		l := c.leader(10 * time.Second)
		stamp, err := l.current().Stamp(t.Context())
		if err != nil {
			t.Fatal(err)
		}

		done := make(chan error, 1)
		l.current().Propose(fsm.EncodeProofs(stamp, [][]byte{[]byte("decoded")}), make([]*pci.Envelope, 1), nil, func(_ *fsm.Result, err error) {
			done <- err
		})
		if err := <-done; err != nil {
			t.Fatal(err)
		}

		c.agree(5 * time.Second)
		l.current().replica.proposals.Range(func(any, any) bool {
			t.Error("proofs are kept beyond their command")
			return false
		})
		check := func(when string, leaders int) {
			t.Helper()
			for _, n := range c.nodes {
				want := 0
				if n == l {
					want = leaders
				}
				if got := n.fake().ready; got != want {
					t.Errorf("%s %s got %d commands decoded, want %d", when, n.id, got, want)
				}
			}
		}

		check("at first", 1)
		c.crash(l)
		c.restart(l)
		c.agree(20 * time.Second)
		check("after a replay", 0)
		c.stop()
	})
}

func TestWrongClockStampsNothingAndHandsOver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var mu sync.Mutex
		var off time.Duration
		c := newCluster(t, 3, func(_ raft.ServerID, cfg *Config) {
			cfg.Hooks.ClockOff = func(d time.Duration) {
				mu.Lock()
				defer mu.Unlock()
				if d != 0 {
					off = d
				}
			}
		})

		c.start()
		l := c.leader(10 * time.Second)
		l.skew.Store(int64(3 * time.Second))
		check.Eventually(t, 10*time.Second, "the leader to refuse", func() bool {
			return errors.Is(l.propose(time.Second, "stamped wrongly"), ErrNotCommitted)
		})
		check.Eventually(t, 20*time.Second, "another leader", func() bool { return !l.current().IsLeader() })
		now := c.leader(10 * time.Second)
		if now == l {
			t.Fatal("the node with the wrong clock leads and stamps")
		}

		mu.Lock()
		defer mu.Unlock()

		if off < 2900*time.Millisecond || off > 3100*time.Millisecond {
			t.Errorf("the clock was found off by %v, want about 3 s", off)
		}
		c.stop()
	})
}

func TestHungDiskDeposesTheLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		failures := make(chan error, 1)
		c := newCluster(t, 3, func(_ raft.ServerID, cfg *Config) {
			cfg.StoreTimeout = 2 * time.Second
			cfg.OnFailure = func(err error) { failures <- err }
		})
		c.start()
		l := c.leader(10 * time.Second)
		hang := make(chan struct{})
		l.log.mu.Lock()
		l.log.hang = hang
		l.log.mu.Unlock()
		result := make(chan error, 1)
		go func() { result <- l.propose(time.Minute, "hung") }()
		next := c.leader(10 * time.Second)
		if next == l {
			t.Fatal("the leader with the hung disk still leads")
		}
		if err := <-failures; !errors.Is(err, errStalled) || !errors.Is(err, ErrFailed) {
			t.Errorf("it failed with %v", err)
		}

		l.log.mu.Lock()
		if l.log.hung == 0 {
			t.Error("nothing hung")
		}

		l.log.hang = nil
		l.log.mu.Unlock()
		close(hang)
		if err := <-result; !errors.Is(err, ErrUnknownOutcome) && !errors.Is(err, ErrNotCommitted) {
			t.Errorf("the proof that hung: %v", err)
		}
		if err := l.current().Read(context.Background(), func(StateMachine) error { return nil }); !errors.Is(err, ErrFailed) {
			t.Errorf("a failed replica answers a read with %v", err)
		}
		c.stop()
	})
}

func TestFailingDiskStopsWithoutPanic(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		c.start()
		l := c.leader(10 * time.Second)
		broken := errors.New("input/output error")
		for _, n := range c.others(l) {
			n.log.mu.Lock()
			n.log.err = broken
			n.log.mu.Unlock()
			break
		}

		n := c.others(l)[0]

		// Its next append fails. Then the leader crashes, so this node cannot write its next term either, which would
		// make Raft panic.
		_ = l.propose(time.Second, "one")
		c.crash(l)
		check.Eventually(t, 10*time.Second, "the replica to stop", func() bool {
			return errors.Is(n.current().Failed(), broken)
		})
		c.restart(l)
		c.leader(10 * time.Second)
		c.stop()
	})
}

func TestApplyErrorStopsTheReplica(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		c.start()
		l := c.leader(10 * time.Second)
		diverged := errors.New("diverged")
		l.fake().mu.Lock()
		l.fake().onCmd = func(uint64) error { return diverged }
		l.fake().mu.Unlock()
		if err := l.propose(5*time.Second, "poison for one"); !errors.Is(err, ErrUnknownOutcome) {
			t.Errorf("a proof that the replica could not apply: %v, want an unknown outcome", err)
		}
		if err := l.current().Failed(); !errors.Is(err, diverged) {
			t.Errorf("it failed with %v", err)
		}
		if next := c.leader(10 * time.Second); next == l {
			t.Fatal("the stopped replica leads")
		}
		c.stop()
	})
}

// hashicorp/raft #696: during a leadership transfer to a voter that does not answer, Raft refuses writes. That must end
// soon.
func TestTransferToADeadVoterBlocksWritesBriefly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		c.start()
		l := c.leader(10 * time.Second)
		dead := c.others(l)[0]
		c.net.isolate(dead.id, c.ids, true)
		start := time.Now()
		blocked := make(chan error, 1)
		go func() {
			<-time.After(100 * time.Millisecond)
			blocked <- l.propose(time.Second, "while handing over")
		}()
		if err := l.current().LeadershipTransfer(t.Context(), dead.id); err == nil {
			t.Error("leadership was handed to a dead voter")
		}
		if took := time.Since(start); took > 5*time.Second {
			t.Errorf("it gave up after %v", took)
		}
		if err := <-blocked; !errors.Is(err, ErrNotCommitted) {
			t.Errorf("a proof during the transfer: %v; the test does not test", err)
		}

		check.Eventually(t, 3*time.Second, "writes to go on", func() bool {
			return l.propose(time.Second, fmt.Sprint("at ", time.Now())) == nil
		})
		if err := l.current().Failed(); err != nil {
			t.Error(err)
		}
		c.stop()
	})
}
