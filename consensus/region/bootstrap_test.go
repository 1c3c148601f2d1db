package region

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/bizra/bizra/test/kit/check"
)

func TestBootstrap_WaitsForAllVoters(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		started := make(chan error, 3)
		for _, id := range c.ids[:2] {
			r := c.newRegion(c.nodes[id])
			go func() { started <- r.Start(context.Background()) }()
		}

		<-time.After(time.Minute)
		select {
		case err := <-started:
			t.Fatalf("a bootstrap voter did not wait for the third: %v", err)
		default:
		}

		for _, id := range c.ids[:2] {
			n := c.nodes[id]
			if p := n.current().Phase(); p != PhaseBootstrap {
				t.Errorf("%s is %v", id, p)
			}
			if there, _ := exists(filepath.Join(n.dataDir, BootstrapName)); !there {
				t.Errorf("%s has deleted its bootstrap file", id)
			}
		}

		go func() { started <- c.newRegion(c.nodes[c.ids[2]]).Start(context.Background()) }()
		for range 3 {
			if err := <-started; err != nil {
				t.Fatal(err)
			}
		}

		c.awaitLeader(10 * time.Second)
		c.awaitConvergence(5 * time.Second)
		for _, n := range c.nodes {
			if there, _ := exists(filepath.Join(n.dataDir, BootstrapName)); there {
				t.Errorf("%s still has its bootstrap file", n.id)
			}
			if p := n.current().Phase(); p != PhaseHasCommands {
				t.Errorf("%s is %v", n.id, p)
			}
		}

		c.stop()
	})
}

// TestBootstrap_LowestIDLeadsFirst checks that the first bootstrap voter becomes the first leader, whatever the other
// timeouts are, and has no advantage later.
func TestBootstrap_LowestIDLeadsFirst(t *testing.T) {
	for range 10 {
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(t, 5, nil)
			c.start()
			first := c.awaitLeader(10 * time.Second)
			if first.id != slices.Min(c.ids) {
				t.Errorf("%s leads", first.id)
			}

			c.awaitConvergence(5 * time.Second)
			for _, n := range c.nodes {
				r := n.current()
				if times := r.raft.Load().ReloadableConfig(); times.HeartbeatTimeout != r.cfg.HeartbeatTimeout || times.ElectionTimeout != r.cfg.ElectionTimeout {
					t.Errorf("%s still asks for votes after %v", n.id, times.HeartbeatTimeout)
				}
			}

			c.stop()
		})
	}
}

func TestBootstrap_EndsWithContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		defer cancel()
		if err := c.newRegion(c.nodes[c.ids[0]]).Start(ctx); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("Start without the other voters = %v, want DeadlineExceeded", err)
		}
	})
}

// wipe replaces a node's data directory with a new one, like an operator who restores it as it was first installed.
func (c *cluster) wipe(n *node, withBootstrapFile bool) {
	c.t.Helper()
	n.dataDir, n.log = c.t.TempDir(), newFakeLog()
	if withBootstrapFile {
		if err := os.WriteFile(filepath.Join(n.dataDir, BootstrapName), nil, fileMode); err != nil {
			c.t.Fatal(err)
		}
	}
}

func TestStart_RejectsWipedVoter(t *testing.T) {
	for name, c := range map[string]struct {
		bootstraps bool
		want       error
	}{"nothing left": {false, errNoStore}, "made anew": {true, errAlreadyBootstrapped}} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cl := newCluster(t, 3, nil)
				cl.start()
				l := cl.awaitLeader(10 * time.Second)
				wiped := cl.others(l)[0]
				cl.crash(wiped)
				cl.wipe(wiped, c.bootstraps)
				cl.net.heal()
				err := cl.newRegion(wiped).Start(context.Background())

				// The node adds its advice to an error about damage.
				hasAdvice := IsDamaged(err) || strings.Contains(fmt.Sprint(err), "bizra invite voter --replace")
				if !errors.Is(err, c.want) || !hasAdvice {
					t.Errorf("start says %v", err)
				}

				wiped.region = nil
				if err := l.propose(time.Second, "goes on"); err != nil {
					t.Error(err)
				}
				cl.stop()
			})
		})
	}
}

// If only the Raft store is lost, the snapshot pointer and the state cannot replace it.
func TestStart_RejectsSnapshotWithoutRaftStore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, withSmallSnapshots)
		c.start()
		l := c.awaitLeader(10 * time.Second)
		c.proposeUntilSnapshot(l, "proof", 25)
		n := c.others(l)[0]
		check.Eventually(t, 10*time.Second, "a snapshot", func() bool { return n.current().Status().SnapshotIndex > 0 })
		c.crash(n)
		n.log = newFakeLog()
		if err := c.newRegion(n).Start(context.Background()); !errors.Is(err, errNoStore) {
			t.Errorf("start says %v", err)
		}

		n.region = nil
		c.stop()
	})
}

func TestAddedNode_CatchesUpAndIsPromoted(t *testing.T) {
	for name, tune := range map[string]func(raft.ServerID, *Config){"by entries": nil, "by snapshot": withSmallSnapshots} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t, 3, tune)
				c.start()
				l := c.awaitLeader(10 * time.Second)
				if tune != nil {
					c.proposeUntilSnapshot(l, "proof", 40)
				}

				added := c.newNode("node-4")
				voters := c.ids
				c.nodes[added.id] = added
				r := c.newRegion(added)
				if err := r.StartAsAdded(context.Background(), voters); err != nil {
					t.Fatal(err)
				}

				rf := l.current().raft.Load()
				if err := rf.AddNonvoter(added.id, raft.ServerAddress(added.id), 0, 0).Error(); err != nil {
					t.Fatal(err)
				}

				c.ids = append(c.ids, added.id)
				c.awaitConvergence(20 * time.Second)
				if there, _ := exists(filepath.Join(added.dataDir, addedName)); there {
					t.Error("the file added is still there")
				}

				c.crash(added)
				c.restart(added)
				if err := rf.AddVoter(added.id, raft.ServerAddress(added.id), 0, 0).Error(); err != nil {
					t.Fatal(err)
				}
				if err := l.propose(time.Second, "with four"); err != nil {
					t.Fatal(err)
				}

				c.awaitConvergence(10 * time.Second)
				if err := l.current().LeadershipTransfer(context.Background(), added.id); err != nil {
					t.Fatal(err)
				}
				if now := c.awaitLeader(10 * time.Second); now != added {
					t.Errorf("%s leads", now.id)
				}
				c.stop()
			})
		})
	}
}

func TestAddedNode_RejectsVoteRequestsWithoutConfiguration(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, nil)
		added := c.newNode("node-4")
		r := c.newRegion(added)
		if err := r.StartAsAdded(context.Background(), []raft.ServerID{"node-1"}); err != nil {
			t.Fatal(err)
		}

		for _, q := range []struct {
			from    raft.ServerID
			command any
			want    bool
		}{
			{"node-1", nil, true},
			{"node-1", &raft.AppendEntriesRequest{}, true},
			{"node-1", &raft.InstallSnapshotRequest{}, true},
			{"node-1", &raft.RequestVoteRequest{}, false},
			{"node-1", &raft.RequestPreVoteRequest{}, false},
			{"node-1", &raft.TimeoutNowRequest{}, false},
			{"node-2", &raft.AppendEntriesRequest{}, false},
			{"node-2", nil, false},
		} {
			if got := r.admitRPC(q.from, q.command) == nil; got != q.want {
				t.Errorf("%s may send %T: %v, want %v", q.from, q.command, got, q.want)
			}
		}

		if err := r.Close(); err != nil {
			t.Fatal(err)
		}

		// An added node may start again.
		if err := c.newRegion(added).Start(context.Background()); err != nil {
			t.Errorf("an added node that has received nothing yet does not start again: %v", err)
		}
		_ = added.current().Close()
	})
}

// Raft's log begins with the bootstrap voters. If a later voter is the leader when a node is added, the node must still
// accept its entries, even after a restart.
func TestAddedNode_FollowsNonBootstrapLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, nil)
		c.start()
		first := c.awaitLeader(10 * time.Second)
		second := c.newNode("node-2")
		add := func(l, n *node, senders ...raft.ServerID) {
			t.Helper()
			c.nodes[n.id], c.ids = n, append(c.ids, n.id)
			if err := c.newRegion(n).StartAsAdded(context.Background(), senders); err != nil {
				t.Fatal(err)
			}
			if err := l.current().AddNonvoter(context.Background(), n.id); err != nil {
				t.Fatal(err)
			}
		}
		for i := range 200 { // more than Raft sends at the same time
			if err := first.propose(time.Second, fmt.Sprint("before ", i)); err != nil {
				t.Fatal(err)
			}
		}
		add(first, second, first.id)
		check.Eventually(t, 20*time.Second, "the second to catch up", func() bool {
			return second.current().Status().Entries == first.current().Status().Entries
		})
		if err := errors.Join(first.current().AddVoter(context.Background(), second.id), first.current().LeadershipTransfer(context.Background(), second.id)); err != nil {
			t.Fatal(err)
		}
		check.Eventually(t, 10*time.Second, "the second to lead", second.current().IsLeader)

		third := c.newNode("node-3")
		add(second, third, first.id, second.id)
		check.Eventually(t, time.Minute, "the third to hold something", func() bool {
			return third.current().Status().LastIndex > 0
		})
		c.crash(third)
		c.restart(third)
		check.Eventually(t, time.Minute, "the third to catch up", func() bool {
			return third.current().Status().Entries == second.current().Status().Entries
		})
		check.Eventually(t, 10*time.Second, "the third to be named", func() bool {
			return len(third.current().Senders()) == 0
		})
		if there, _ := exists(filepath.Join(third.dataDir, sendersName)); there {
			t.Error("it still keeps who sent it the log")
		}
		c.stop()
	})
}

// Each step of bootstrap is interrupted once. The next start must continue, and the node must not be able to vote
// before the bootstrap file is removed.
func TestBootstrap_SurvivesCrashAtEachStep(t *testing.T) {
	crashed := 0
	for stop := 1; ; stop++ {
		done := false
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(t, 1, nil)
			n := c.nodes[c.ids[0]]
			r := c.newRegion(n)
			var steps []string
			r.disk.hook = func(step string) error {
				steps = append(steps, step)
				if len(steps) >= stop {
					return errCrash
				}
				return nil
			}

			err := r.Start(context.Background())
			if err == nil {
				r.disk.hook = nil
				done = true
			} else {
				crashed++
				if !errors.Is(err, errCrash) {
					t.Fatalf("step %d: %v", stop, err)
				}
				if r.raft.Load() != nil {
					t.Errorf("crash at %v: Raft runs", steps)
				}
				if err := c.newRegion(n).Start(context.Background()); err != nil {
					t.Fatalf("start after a crash at %v: %v", steps, err)
				}
			}

			c.awaitLeader(10 * time.Second)
			if there, _ := exists(filepath.Join(n.dataDir, BootstrapName)); there {
				t.Errorf("crash at %v: the bootstrap file is still there", steps)
			}
			c.stop()
		})

		if done {
			break
		}
	}

	if crashed < 5 {
		t.Errorf("%d crashes: the test does not test", crashed)
	}
}

// FuzzAddedMark decodes the file that lists who may send entries to a new node.
func FuzzAddedMark(f *testing.F) {
	good, err := json.Marshal(addedMarker{[]raft.ServerID{"a", "b"}})
	if err != nil {
		f.Fatal(err)
	}

	f.Add(good)
	f.Add([]byte(`{}`))
	f.Add([]byte(`null`))
	f.Fuzz(func(t *testing.T, b []byte) {
		if mark, err := parseAddedMarker(b); err == nil && len(mark.Senders) == 0 {
			t.Fatal("a mark that names nobody was taken")
		}
	})
}

func TestStart_RejectsDamagedDataDir(t *testing.T) {
	for want, files := range map[string]map[string]string{
		"create the data directory":                   {".": ""},
		"create the snapshot directory":               {"snapshots": ""},
		"read the marker file of an interrupted swap": {"snapshots/swap/file": ""},
		`contains the invalid name "../state"`:        {"snapshots/swap": "../state"},
		"pointer of an interrupted swap is missing":   {"snapshots/swap": "1"},
		"invalid snapshot pointer of 3 bytes":         {"snapshots/swap": "1", "snapshots/incoming-1.pointer": "cut"},
		"read the snapshot pointer":                   {"snapshots/pointer/file": ""},
		"open attachments":                            {attachmentsName: ""},
		"import attachments":                          {"state/attachments-1/file": ""},
		"remove it and add the node again":            {addedName: "{"},
	} {
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(t, 0, nil)
			n := c.newNode("node-1")
			n.dataDir = filepath.Join(n.dataDir, "data")
			plantFiles(t, n.dataDir, files)

			r := c.newRegion(n)
			wantErrorText(t, r.Start(t.Context()), want)
			if r.raft.Load() != nil {
				t.Errorf("%s: Raft runs", want)
			}
		})
	}
}

func TestStartAsAdded_RejectsUnsuitableDataDir(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		senders := []raft.ServerID{"node-1"}
		for want, test := range map[string]struct {
			senders []raft.ServerID
			file    string
		}{
			"the region's voters are required": {nil, "other"},
			"belongs to an initial voter":      {senders, BootstrapName},
			"not a directory":                  {senders, "."},
			"is a directory":                   {senders, sendersName + tempSuffix + "/file"},
		} {
			c := newCluster(t, 0, nil)
			n := c.newNode("node-2")
			n.dataDir = filepath.Join(n.dataDir, "data")
			plantFiles(t, n.dataDir, map[string]string{test.file: ""})

			wantErrorText(t, c.newRegion(n).StartAsAdded(t.Context(), test.senders), want)
			if isAdded, _ := exists(filepath.Join(n.dataDir, addedName)); isAdded {
				t.Errorf("%s: the node may now start without a Raft store", want)
			}
		}
	})
}

// unreadableLog is a Raft store whose reads fail if fail says so.
type unreadableLog struct {
	*fakeLog
	fail func() error
}

func (l unreadableLog) GetUint64(key []byte) (uint64, error) {
	value, err := l.fakeLog.GetUint64(key)
	return value, cmp.Or(l.fail(), err)
}

func (l unreadableLog) FirstIndex() (uint64, error) {
	return check.Must(l.fakeLog.FirstIndex()), l.fail()
}

func (l unreadableLog) LastIndex() (uint64, error) {
	return check.Must(l.fakeLog.LastIndex()), l.fail()
}

func (l unreadableLog) GetLog(index uint64, log *raft.Log) error {
	return cmp.Or(l.fail(), l.fakeLog.GetLog(index, log))
}

// A voter that cannot read its term, vote or log must not start as if it had none.
func TestStart_ReportsEachFailedReadOfRaftStore(t *testing.T) {
	for _, hasSnapshot := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(t, 1, nil)
			c.start()
			defer c.stop()
			n := c.awaitLeader(10 * time.Second)
			if hasSnapshot {
				check.NoError(t, n.current().raft.Load().Snapshot().Error())
			}
			want := n.fakeState().entries()
			c.crash(n)

			for failing := int64(1); ; failing++ {
				var reads atomic.Int64
				c.tune = func(_ raft.ServerID, cfg *Config) {
					cfg.OpenLog = func(string) (LogBacking, error) {
						return unreadableLog{n.log, func() error {
							if n.current().raft.Load() == nil && reads.Add(1) == failing {
								return errCrash
							}
							return nil
						}}, nil
					}
				}

				err := c.newRegion(n).Start(t.Context())
				if reads.Load() < failing && failing > 5 {
					check.NoError(t, err)
					break
				}
				wantErrorText(t, err, errCrash.Error())
			}

			if missing := c.awaitLeader(10 * time.Second).fakeState().missingProofs(want[1:]); len(missing) > 0 {
				t.Errorf("the ledger has lost %q", missing)
			}
		})
	}
}

func TestBootstrap_IsNotRepeatedForRestoredFile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, nil)
		c.start()
		n := c.awaitLeader(10 * time.Second)
		check.NoError(t, n.fakeState().Sync())
		c.crash(n)

		// With its Raft store, the voter removes the file. It needs no list of senders either.
		plantFiles(t, n.dataDir, map[string]string{BootstrapName: "", sendersName: "{"})
		for range 2 {
			c.restart(n)
			c.crash(c.awaitLeader(10 * time.Second))
		}
		if check.Must(exists(filepath.Join(n.dataDir, BootstrapName))) {
			t.Error("the bootstrap file is still there")
		}

		// Without the store, its state shows that it has voted before.
		plantFiles(t, n.dataDir, map[string]string{BootstrapName: ""})
		n.log = newFakeLog()
		check.ErrorIs(t, c.newRegion(n).Start(t.Context()), errNoStore)
	})
}
