package voters

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
	"github.com/libp2p/go-libp2p/core/peer"
	"pgregory.net/rapid"

	"github.com/bizra/bizra/consensus/region"
	"github.com/bizra/bizra/fsm/registry"
)

func TestVoters_ReconcilesToDesiredVoters(t *testing.T) {
	for name, test := range map[string]struct {
		config, desired []string
		down            []string
		want            []string // committed changes, in order
		voters          string
	}{
		"nothing to do": {config: []string{"A", "B", "C"}, desired: []string{"A", "B", "C"}, voters: "A B C"},
		"add": {
			config:  []string{"A", "B", "C"},
			desired: []string{"A", "B", "C", "D"},
			want:    []string{"add D", "promote D"},
			voters:  "A B C D",
		},
		"add to one": {
			config:  []string{"A"},
			desired: []string{"A", "B"},
			want:    []string{"add B", "promote B"},
			voters:  "A B",
		},
		"remove": {
			config:  []string{"A", "B", "C"},
			desired: []string{"A", "B"},
			want:    []string{"remove C"},
			voters:  "A B",
		},
		"remove dead": {
			config:  []string{"A", "B", "C"},
			desired: []string{"A", "B"},
			down:    []string{"C"},
			want:    []string{"remove C"},
			voters:  "A B",
		},
		"replace": {
			config:  []string{"A", "B", "C"},
			desired: []string{"A", "B", "D"},
			down:    []string{"C"},
			want:    []string{"remove C", "add D", "promote D"},
			voters:  "A B D",
		},
		"replace while another is down": {
			config: []string{"A", "B", "C"}, desired: []string{"A", "B", "D"}, down: []string{"B"},
			want: []string{"add D", "promote D", "remove C"}, voters: "A B D",
		},
		"remove the leader": {
			config:  []string{"A", "B", "C"},
			desired: []string{"B", "C"},
			want:    []string{"lead B", "remove A"},
			voters:  "B C",
		},
		"replace the leader": {
			config:  []string{"A", "B", "C"},
			desired: []string{"B", "C", "D"},
			want:    []string{"lead B", "remove A", "add D", "promote D"},
			voters:  "B C D",
		},
		"remove the leader while a successor is down": {
			config:  []string{"A", "B", "C"},
			desired: []string{"B", "C"},
			down:    []string{"B"},
			want:    []string{"lead C"},
			voters:  "A B C",
		},
		"replace the only voter": {
			config:  []string{"A"},
			desired: []string{"B"},
			want:    []string{"add B", "promote B", "lead B", "remove A"},
			voters:  "B",
		},
		"not safe": {
			config:  []string{"A", "B", "C"},
			desired: []string{"A", "B"},
			down:    []string{"B"},
			voters:  "A B C",
		},
		"no desired voters": {config: []string{"A", "B", "C"}, voters: "A B C"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newFakeRaftCluster(test.config...)
				c.setDesired(test.desired...)
				for _, d := range test.down {
					c.down[c.id(d)] = true
				}

				for _, n := range test.desired {
					c.applied[c.id(n)] = 5000
				}

				loops := c.startLoops(t, "A", "B", "C", "D")
				defer closeLoops(loops)

				c.advanceClock(t.Context(), 2*time.Minute)
				if c.stuckChange != "" {
					t.Fatalf("%q was tried and blocks the region", c.stuckChange)
				}
				if !slices.Equal(c.log, test.want) || c.describeConfig() != test.voters {
					t.Errorf("changes %q, want %q; voters %s, want %s", c.log, test.want, c.describeConfig(), test.voters)
				}
			})
		})
	}
}

// Without the check that enough voters respond, the case "not safe" above would block the region.
func TestFakeRaftCluster_BlocksOnChangeWithoutQuorum(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newFakeRaftCluster("A", "B", "C")
		c.down[c.id("B")] = true
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if err := (fakeRaftNode{c, c.id("A")}).RemoveServer(ctx, c.id("C")); err == nil || c.stuckChange == "" {
			t.Errorf("%v: this cluster does not have the fault that the test above is about", err)
		}
	})
}

// A new voter is promoted only when it has applied what the leader had applied a moment ago.
func TestVoters_PromotesOnlyWhenCaughtUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newFakeRaftCluster("A", "B", "C")
		c.setDesired("A", "B", "C", "D")
		loops := c.startLoops(t, "A")
		defer closeLoops(loops)

		for _, applied := range []uint64{0, 1, 4999} {
			c.withLock(func() { c.applied[c.id("D")] = applied })
			c.advanceClock(t.Context(), 10*time.Second)
			if c.describeConfig() != "A B C D?" {
				t.Fatalf("at %d of 5000: %s", applied, c.describeConfig())
			}
		}

		if got := loops["A"].LastFailure(c.id("D")); !strings.Contains(got, "4999 of 5000") {
			t.Errorf("the obstacle is %q, want that D is at 4999 of 5000", got)
		}

		// In a busy region, the voter is always some entries behind.
		for range 100 {
			c.withLock(func() {
				c.applied[c.id("D")] = c.applied[c.id("A")]
				c.applied[c.id("A")] += 2000
			})
			c.advanceClock(t.Context(), promotionLagMax/5)
		}
		if got := loops["A"].LastFailure(c.id("D")); c.describeConfig() != "A B C D" || got != "" {
			t.Errorf("voters %s and obstacle %q, want four voters and no obstacle", c.describeConfig(), got)
		}
	})
}

// A new leader completes what the last one began. A new node that has lost its keys gets them again.
func TestVoters_NewLeaderResumesChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newFakeRaftCluster("A", "B", "C")
		c.setDesired("A", "B", "D")
		loops := c.startLoops(t, "A", "B", "D")
		defer closeLoops(loops)

		c.advanceClock(t.Context(), 5*time.Second)
		if c.describeConfig() != "A B D?" || c.keysReceived[c.id("D")] != 1 {
			t.Fatalf("%s, keys %v", c.describeConfig(), c.keysReceived)
		}

		c.withLock(func() {
			c.leader = c.id("B")
			c.keysReceived[c.id("D")] = 0 // its Raft is no longer running
			c.applied[c.id("D")] = 5000
		})

		c.advanceClock(t.Context(), 10*time.Second)
		if c.describeConfig() != "A B D" || c.keysReceived[c.id("D")] != 1 {
			t.Errorf("%s, keys %v", c.describeConfig(), c.keysReceived)
		}
	})
}

// A leader with an old state must not undo a change that an earlier leader made for a newer list.
func TestVoters_DoesNotActOnStaleRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newFakeRaftCluster("A", "B", "C")
		c.staleDesired = slices.Clone(c.desired)
		c.config = append(c.config, raft.Server{Suffrage: raft.Voter, ID: c.id("D")})
		c.setDesired("A", "B", "C", "D")
		loops := c.startLoops(t, "A")
		defer closeLoops(loops)
		c.advanceClock(t.Context(), 10*time.Second)
		if len(c.log) > 0 {
			t.Errorf("changes %q from a state that is behind", c.log)
		}
	})
}

// Attempts for an unreachable node get longer pauses, and do not delay other nodes.
func TestVoters_BacksOffPerNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newFakeRaftCluster("A", "B", "C")
		c.setDesired("A", "B", "C", "D", "E")
		c.down[c.id("D")] = true
		c.applied[c.id("E")] = 5000
		loops := c.startLoops(t, "A")
		defer closeLoops(loops)

		c.advanceClock(t.Context(), 5*time.Minute)
		if c.describeConfig() != "A B C E" {
			t.Fatalf("voters after 5 minutes = %s, want A B C E", c.describeConfig())
		}

		loops["A"].mu.Lock()
		n := loops["A"].attempts[c.id("D")]
		loops["A"].mu.Unlock()
		if n.op != opAdd || n.failures < 5 || n.failures > 20 || !strings.Contains(n.lastError, "not reached") {
			t.Errorf("the attempt is %+v, want 5 to 20 failures to reach D", n)
		}

		c.withLock(func() { c.down[c.id("D")] = false; c.applied[c.id("D")] = 5000 })
		c.advanceClock(t.Context(), time.Minute)
		if c.describeConfig() != "A B C D E" {
			t.Errorf("voters after another minute = %s, want A B C D E", c.describeConfig())
		}
	})
}

// If no remaining voter takes over leadership, an operator must see why for each of them.
func TestVoters_ReportsEveryFailedTransfer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newFakeRaftCluster("A", "B", "C")
		c.setDesired("B", "C")
		c.transferHook = func(to raft.ServerID) error { return fmt.Errorf("%s is too far behind", c.name(to)) }
		loops := c.startLoops(t, "A")
		defer closeLoops(loops)
		c.advanceClock(t.Context(), time.Minute)
		if got := loops["A"].LastFailure(c.id("A")); got != "B is too far behind\nC is too far behind" {
			t.Errorf("the obstacle is %q, want that B and C are too far behind", got)
		}
	})
}

// A node that did not get the keys must not be added to the configuration.
func TestVoters_DoesNotAddNodeWithoutKeys(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newFakeRaftCluster("A", "B", "C")
		c.setDesired("A", "B", "C", "D")
		c.keysErr = ErrKeysRefused
		loops := c.startLoops(t, "A")
		defer closeLoops(loops)
		c.advanceClock(t.Context(), time.Minute)
		if len(c.log) > 0 {
			t.Errorf("changes %q", c.log)
		}
	})
}

func TestVoters_TransfersLeadershipOnRequest(t *testing.T) {
	for name, test := range map[string]struct {
		to    string
		err   error
		lead  string
		tries int
	}{
		"to a voter":     {to: "B", lead: "B", tries: 1},
		"to itself":      {to: "A", lead: "A"},
		"that fails":     {to: "B", err: errors.New("no luck"), lead: "A", tries: transferTriesMax},
		"to one stopped": {to: "C", lead: "A"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newFakeRaftCluster("A", "B", "C")
				c.down[c.id("C")] = true
				tries := 0
				c.transferHook = func(raft.ServerID) error { tries++; return test.err }
				loops := c.startLoops(t, "A", "B")
				defer closeLoops(loops)

				node := voterNamed(test.to).NodeKey
				loops["B"].Transfer(node) // it is not the leader and must ignore the request
				c.advanceClock(t.Context(), time.Second)
				if tries > 0 {
					t.Fatal("a follower handed over leadership")
				}

				loops["A"].Transfer(node)
				c.advanceClock(t.Context(), time.Minute)
				if c.leader != c.id(test.lead) || tries != test.tries {
					t.Errorf("%s leads after %d tries, want %s after %d",
						c.name(c.leader), tries, test.lead, test.tries)
				}
			})
		})
	}
}

// No step may block the region, whatever the desired voters are and whichever nodes are down. When all nodes are up,
// the configuration must match the list.
func TestVoters_ConvergesWithoutBlockingUnderRandomFaults(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		rapid.SyncTest(rt, func(rt *rapid.T) {
			c := newFakeRaftCluster("A", "B", "C")
			all := allNames()
			for _, name := range all {
				c.applied[c.id(name)] = 5000
			}

			loops := c.startLoops(t, all...)
			defer closeLoops(loops)

			for range rapid.IntRange(1, 6).Draw(rt, "rounds") {
				desired := rapid.Permutation(all).Draw(rt, "desired")[:rapid.IntRange(1, 5).Draw(rt, "size")]
				c.withLock(func() {
					c.setDesired(desired...)
					clear(c.down)
					c.downAt = time.Now()
					// Take down a minority of the current voters and any other nodes.
					voters := votersAfter(c.config, "", "")
					for _, id := range voters[:rapid.IntRange(0, (len(voters)-1)/2).Draw(rt, "down")] {
						if id != c.leader {
							c.down[id] = true
						}
					}
				})

				c.advanceClock(rt.Context(), rapid.SampledFrom([]time.Duration{time.Second, 3 * time.Second, time.Minute}).Draw(rt, "pause"))
				if c.stuckChange != "" {
					rt.Fatalf("%q blocks the region; changes %q", c.stuckChange, c.log)
				}
			}

			c.withLock(func() { clear(c.down) })
			c.advanceClock(rt.Context(), 3*time.Minute)
			want := slices.Clone(c.desired)
			slices.SortFunc(want, func(a, b registry.Voter) int { return strings.Compare(a.Name, b.Name) })
			var names []string
			for _, v := range want {
				names = append(names, v.Name)
			}

			if c.stuckChange != "" || c.describeConfig() != strings.Join(names, " ") {
				rt.Fatalf("%s, want %v; stuck %q; changes %q", c.describeConfig(), names, c.stuckChange, c.log)
			}
		})
	})
}

// The leader asks the voters before a change, and one that is down delays the result. The other responses must still be
// fresh then.
func TestVoters_DoesNotActOnOldResponses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newFakeRaftCluster("A", "B", "C", "D", "E")
		c.setDesired("A", "B", "C", "D")
		c.down[c.id("B")] = true
		loops := c.startLoops(t, "A")
		defer closeLoops(loops)

		c.advanceClock(t.Context(), statusCallTimeout+time.Second)
		c.withLock(func() { c.down[c.id("C")], c.downAt = true, time.Now() })
		c.advanceClock(t.Context(), time.Minute)
		if c.stuckChange != "" || c.describeConfig() != "A B C D" {
			t.Errorf("voters %s, and %q blocks the region; want E removed before C went down", c.describeConfig(), c.stuckChange)
		}
	})
}

func TestVoters_FollowerLearnsAddresses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newFakeRaftCluster("A", "B", "C")
		s := fakeRaftNode{c, c.id("B")} // a follower must know the list too, because it may become the leader
		learned := make(chan peer.ID, 100)
		cfg := s.votersConfig()
		cfg.OnAddresses = func(p peer.ID, addresses []string) {
			if len(addresses) != 1 || addresses[0] != "/ip4/192.0.2.1/tcp/4001" {
				t.Errorf("%v is at %v", p, addresses)
			}
			learned <- p
		}

		v := New(cfg)
		c.advanceClock(t.Context(), 1500*time.Millisecond)
		v.Close()
		if len(learned) == 0 {
			t.Fatal("nothing was learned")
		}

		for len(learned) > 0 {
			if p := <-learned; raft.ServerID(p.String()) == s.self {
				t.Error("a node needs no address of its own")
			}
		}
	})
}

var _ Membership = (*region.Region)(nil)
