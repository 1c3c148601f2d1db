package region

import (
	"context"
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
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/test/kit/check"
)

func TestRegion_BootstrapsCommitsAndSurvivesRestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		c.start()
		l := c.awaitLeader(10 * time.Second)
		for i := range 20 {
			if err := l.propose(time.Second, fmt.Sprintf("proof %d", i)); err != nil {
				t.Fatal(err)
			}
		}

		entries := c.awaitConvergence(time.Second)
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

		c.awaitLeader(10 * time.Second)
		if again := c.awaitConvergence(5 * time.Second); !slices.Equal(again[:len(entries)], entries) {
			t.Errorf("after the restart the ledger begins %q, want %q", again, entries)
		}
		c.stop()
	})
}

func TestRegion_FailoverKeepsAcknowledgedProofs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		c.start()
		var acked []string
		for round := range 5 {
			l := c.awaitLeader(10 * time.Second)
			for i := range 10 {
				proof := fmt.Sprintf("round %d proof %d", round, i)
				if err := l.propose(time.Second, proof); err != nil {
					t.Fatal(err)
				}
				acked = append(acked, proof)
			}

			c.crash(l)
			start := time.Now()
			if next := c.awaitLeader(5 * time.Second); next == l {
				t.Fatal("the crashed leader leads")
			}

			t.Logf("round %d: service was back after %v", round, time.Since(start))
			c.restart(l)
		}

		entries := c.awaitConvergence(10 * time.Second)
		for _, a := range acked {
			if !slices.Contains(entries, a) {
				t.Errorf("acknowledged and lost: %q", a)
			}
		}

		c.stop()
	})
}

func TestRegion_MinorityRejectsReadsAndWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		c.start()
		old := c.awaitLeader(10 * time.Second)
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

		now := c.awaitLeader(5 * time.Second)
		if now == old {
			t.Fatal("the isolated node leads")
		}
		if err := now.propose(time.Second, "kept"); err != nil {
			t.Fatal(err)
		}
		if err := old.propose(time.Second, "refused"); !errors.Is(err, ErrNotCommitted) || !errors.Is(err, ErrNotLeader) {
			t.Errorf("the deposed leader says %v, want not committed, not leader", err)
		}
		if c.net.delayedWrites == 0 {
			t.Error("the cut held nothing back: the test did not test")
		}

		c.net.heal()
		entries := c.awaitConvergence(10 * time.Second)
		if !slices.Contains(entries, "kept") || slices.Contains(entries, "refused") {
			t.Errorf("entries %q", entries)
		}
		c.stop()
	})
}

func TestRegion_StopsOnHungDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		failures := make(chan error, 1)
		c := newCluster(t, 3, func(_ raft.ServerID, cfg *Config) {
			cfg.StoreTimeout = 2 * time.Second
			cfg.OnFailure = func(err error) { failures <- err }
		})
		c.start()
		l := c.awaitLeader(10 * time.Second)
		hang := make(chan struct{})
		l.log.mu.Lock()
		l.log.hang = hang
		l.log.mu.Unlock()
		result := make(chan error, 1)
		go func() { result <- l.propose(time.Minute, "hung") }()
		next := c.awaitLeader(10 * time.Second)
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

func TestRegion_StopsOnDiskErrorWithoutPanic(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		c.start()
		l := c.awaitLeader(10 * time.Second)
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
		c.awaitLeader(10 * time.Second)
		c.stop()
	})
}

func TestRegion_StopsOnApplyError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		c.start()
		l := c.awaitLeader(10 * time.Second)
		diverged := errors.New("diverged")
		l.fakeState().mu.Lock()
		l.fakeState().onCmd = func(uint64) error { return diverged }
		l.fakeState().mu.Unlock()
		if err := l.propose(5*time.Second, "poison for one"); !errors.Is(err, ErrUnknownOutcome) {
			t.Errorf("a proof that the replica could not apply: %v, want an unknown outcome", err)
		}
		if err := l.current().Failed(); !errors.Is(err, diverged) {
			t.Errorf("it failed with %v", err)
		}
		if next := c.awaitLeader(10 * time.Second); next == l {
			t.Fatal("the stopped replica leads")
		}
		c.stop()
	})
}

func TestStart_RejectsSecondCall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, nil)
		c.start()
		if err := c.nodes[c.ids[0]].current().Start(context.Background()); err == nil {
			t.Error("it started twice")
		}
		c.stop()
	})
}

func TestStart_RejectsStateBehindSnapshot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, withSmallSnapshots)
		c.start()
		l := c.awaitLeader(10 * time.Second)
		c.proposeUntilSnapshot(l, "proof", 25)
		n := c.others(l)[0]
		check.Eventually(t, 10*time.Second, "a snapshot", func() bool { return n.current().Status().SnapshotIndex > 0 })
		c.crash(n)

		// Use the state of an older backup.
		if err := os.Remove(filepath.Join(n.dataDir, stateName, fakeFile)); err != nil {
			t.Fatal(err)
		}
		if err := c.newRegion(n).Start(t.Context()); !errors.Is(err, errBehindSnapshot) {
			t.Errorf("start says %v", err)
		}

		n.region = nil
		c.stop()
	})
}

func TestAdmitRPC_LimitsKnownVoters(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, func(_ raft.ServerID, cfg *Config) {
			cfg.KnownVoter = func(id raft.ServerID) bool { return id == "node-9" }
		})
		c.start()
		r := c.nodes[c.ids[0]].current()
		for _, q := range []struct {
			from    raft.ServerID
			command any
			want    bool
		}{
			{"node-9", nil, true},
			{"node-9", &raft.AppendEntriesRequest{}, true},
			{"node-9", &raft.InstallSnapshotRequest{}, true},
			{"node-9", &raft.RequestVoteRequest{}, true},
			{"node-8", &raft.RequestVoteRequest{}, false},
			{"node-9", &raft.RequestPreVoteRequest{}, true},
			{"node-8", &raft.RequestPreVoteRequest{}, false},
			{"node-9", &raft.TimeoutNowRequest{}, false},
			{"node-8", &raft.AppendEntriesRequest{}, false},
			{"node-1", &raft.RequestVoteRequest{}, true},
		} {
			if got := r.admitRPC(q.from, q.command) == nil; got != q.want {
				t.Errorf("%s may send %T: %v, want %v", q.from, q.command, got, q.want)
			}
		}

		c.stop()
	})
}

// Raft sees such candidates under the same ID, and must still tell them apart.
func TestAdmitCandidate_GrantsOneVotePerTerm(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, func(_ raft.ServerID, cfg *Config) {
			cfg.KnownVoter = func(raft.ServerID) bool { return true }
		})
		c.start()
		defer c.stop()
		voter := c.awaitLeader(10 * time.Second).id

		for i, id := range []raft.ServerID{"node-8", "node-9"} {
			candidate := newTestTransport(transportConfig{Network: &memNode{c.net, id}})
			request := &raft.RequestVoteRequest{
				RPCHeader: raft.RPCHeader{ProtocolVersion: 3, ID: []byte(id), Addr: []byte(id)},
				Term:      100, LastLogTerm: 99, LeadershipTransfer: true,
			}

			var response raft.RequestVoteResponse
			err := candidate.RequestVote(voter, raft.ServerAddress(voter), request, &response)
			if err := errors.Join(err, candidate.Close()); err != nil || response.Granted != (i == 0) {
				t.Errorf("%s got the vote: %v, %v; want that only the first candidate does", id, response.Granted, err)
			}
		}
	})
}

func TestNew_RejectsInvalidTimes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, nil)
		for want, change := range map[string]func(*Config){
			"invalid checkpoint interval": func(cfg *Config) { cfg.SealInterval = -1 },
			"HeartbeatTimeout is too low": func(cfg *Config) { cfg.HeartbeatTimeout = time.Millisecond },
		} {
			cfg := c.config(c.nodes[c.ids[0]])
			change(&cfg)
			wantErrorText(t, errorOf(New(cfg)), want)
		}
	})
}

func TestRegion_RejectsRequestsBeforeStart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, nil)
		r, ctx := c.newRegion(c.nodes[c.ids[0]]), t.Context()

		_, _, err := r.AttachmentsFrom(0, 1, 1)
		check.ErrorIs(t, err, ErrClosed)
		check.ErrorIs(t, errorOf(r.CountAttachments(ctx, entry.Erasure{})), ErrClosed)
		check.ErrorIs(t, r.AddVoter(ctx, "node-2"), ErrNotLeader)
		check.ErrorIs(t, r.LeadershipTransfer(ctx, ""), ErrNotLeader)

		attachments := [][]attachment.Attachment{{{Text: "a reason"}}}
		r.Propose([]byte("command"), []*pci.Envelope{{}}, attachments, func(_ *fsm.Result, cause error) { err = cause })
		check.ErrorIs(t, err, ErrNotCommitted)

		// Background work has nothing to do yet.
		check.NoError(t, r.PruneAttachments(ctx, 1), r.CompactLog(ctx))
		if arrived := r.AttachmentsArrived(); arrived != 0 {
			t.Errorf("AttachmentsArrived = %d, want 0", arrived)
		}
	})
}
