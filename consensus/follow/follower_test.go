package follow

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/test/kit/metricstest"
)

func TestFollower_CatchesUpThenFollowsLive(t *testing.T) {
	runInMesh(t, func(t *testing.T, n *mesh) {
		fed := openFed()
		o := newOrigin(t, fed, "a").grow(1500).seal().grow(700).seal().grow(3)
		n.add("v1", handlerFor(o.server()))
		r := startFollower(t, fed, n)
		began := time.Now()
		synctest.Wait()
		wantSameLedger(t, o, r.replica)
		for range 5 {
			o.grow(1)
			advanceClock(frameInterval)
			wantSameLedger(t, o, r.replica)
		}

		o.seal()
		synctest.Wait()
		wantSameLedger(t, o, r.replica)
		if d := time.Since(began); d != 5*frameInterval {
			t.Fatalf("following took %v of virtual time: something waited", d)
		}

		s := r.follower.Status()
		if s.Peer != "v1" || !s.Following || s.Size != o.machine.Size() || s.Checkpoints != 3 || s.LagEntries != 0 || s.LagMillis != 0 ||
			s.Age != 0 || s.Diverged != "" || s.LastError != "" {
			t.Fatalf("status: %+v", s)
		}
		if got := r.advances.Load(); got < 8 {
			t.Fatalf("OnAdvance was called %d times", got)
		}
		if err := r.stop(); !errors.Is(err, context.Canceled) {
			t.Fatal(err)
		}

		synctest.Wait()
		if n.streamsOpened("v1") != 1 {
			t.Fatalf("%d streams were opened", n.streamsOpened("v1"))
		}
	})
}

func TestFollower_ResumesAfterRestarts(t *testing.T) {
	runInMesh(t, func(t *testing.T, n *mesh) {
		fed := openFed()
		o := newOrigin(t, fed, "a").grow(100).seal()
		down := errors.New("the server goes down")
		life, kill := context.WithCancelCause(n.ctx)
		serve := func(life context.Context) handler {
			h := handlerFor(o.server())
			return func(_ context.Context, s Stream) error { return h(life, s) }
		}
		n.add("v1", serve(life))
		r := startFollower(t, fed, n)
		synctest.Wait()
		wantSameLedger(t, o, r.replica)
		n.add("v1", nil)
		kill(down)
		synctest.Wait() // nothing more is sent
		o.grow(10)
		advanceClock(time.Minute)
		tries := n.streamsOpened("v1")
		if tries < 6 || tries > 60 {
			t.Fatalf("%d attempts within a minute of absence", tries)
		}
		if s := r.follower.Status(); s.Following || s.Size != 101 || !strings.Contains(s.LastError, "no route") || s.Age < time.Minute {
			t.Fatalf("status without a peer: %+v", s)
		}

		o.seal().grow(10) // the feed does not announce these
		n.add("v1", serve(n.ctx))
		advanceClock(10 * time.Second)
		wantSameLedger(t, o, r.replica)
		_ = r.stop()
		o.grow(3).seal().grow(2)
		r = startFollowerWith(t, r.replica, n)
		synctest.Wait()
		wantSameLedger(t, o, r.replica)
		_ = r.stop()
	})
}

func TestFollower_FailsOverToNextPeer(t *testing.T) {
	hang := func(ctx context.Context, s Stream) error {
		_, _ = readRequest(s)
		_, _ = s.Read(make([]byte, 1)) // waits for the reset
		return nil
	}
	for _, c := range []struct {
		name   string
		first  func(o *origin) handler
		reason string
		after  time.Duration
	}{
		{"it cannot be reached", func(*origin) handler { return nil }, reasonNetwork, 0},
		{
			"it hangs up", func(*origin) handler { return func(context.Context, Stream) error { return nil } },
			reasonNetwork, 0,
		},
		{"it says nothing", func(*origin) handler { return hang }, reasonSilent, 15 * time.Second},
		{"it falls silent", func(o *origin) handler {
			frames := 0
			return relay(handlerFor(o.server()), func(*frame, io.Writer) bool {
				frames++
				return frames == 1
			})
		}, reasonSilent, 15 * time.Second},
		{"it trickles", func(*origin) handler {
			return func(_ context.Context, s Stream) error {
				_, _ = readRequest(s)
				for _, err := s.Write([]byte{0}); err == nil; _, err = s.Write([]byte{0}) {
					<-time.After(14 * time.Second)
				}
				return nil
			}
		}, reasonSilent, 15 * time.Second},
		{"it is behind", func(*origin) handler {
			return func(_ context.Context, s Stream) error {
				_, _ = readRequest(s)
				f := frame{Kind: frameRefusal, Code: refusedBeyond, Detail: "behind"}
				return newServer(ServerConfig{}).writeFrame(s, &f)
			}
		}, reasonBehind, 0},
		{"it serves another region", func(o *origin) handler {
			return handlerFor(newOrigin(o.t, o.fed, "b").server())
		}, reasonRefused, 0},
	} {
		t.Run(c.name, func(t *testing.T) {
			runInMesh(t, func(t *testing.T, n *mesh) {
				fed := openFed()
				o := newOrigin(t, fed, "a").grow(300).seal().grow(2)
				n.add("bad", c.first(o))
				n.add("good", handlerFor(o.server()))
				r := startFollower(t, fed, n)
				synctest.Wait()
				if c.after > 0 {
					advanceClock(c.after - time.Millisecond)
					if n.streamsOpened("good") != 0 {
						t.Fatal("the first peer was left too early")
					}
					advanceClock(time.Millisecond)
				}

				wantSameLedger(t, o, r.replica)
				if n.streamsOpened("bad") != 1 || n.streamsOpened("good") != 1 {
					t.Fatalf("%d and %d streams were opened", n.streamsOpened("bad"), n.streamsOpened("good"))
				}
				if got := metricstest.Count(t, r.follower.metrics.peersLeft.WithLabelValues(c.reason)); got != 1 {
					t.Fatalf("left for %q: %v times; %s", c.reason, got, r.follower.Status().LastError)
				}
				_ = r.stop()
			})
		})
	}
}

// TestFollower_AgeGrowsInCycleOfReadReplicas lets two read replicas follow each other while the region is down. Neither
// may consider itself up to date. Both must recover when the region returns.
func TestFollower_AgeGrowsInCycleOfReadReplicas(t *testing.T) {
	runInMesh(t, func(t *testing.T, n *mesh) {
		fed := openFed()
		o := newOrigin(t, fed, "a").grow(20)
		life, kill := context.WithCancel(n.ctx)
		voter := handlerFor(o.server())
		meshes := [2]*mesh{newMesh(n.ctx), newMesh(n.ctx)}
		meshes[0].add("voter", func(_ context.Context, s Stream) error { return voter(life, s) })
		var replicas [2]*runningFollower
		for i := range replicas {
			feed := NewFeed(0)
			replicas[i] = startFollower(t, fed, meshes[i], func(c *Config) {
				c.Host, c.OnAdvance = namedHost{id: peer.ID(fmt.Sprint("replica", i))}, feed.Advance
			})
			cfg := o.serverConfig()
			cfg.Read, cfg.Age, cfg.Feed = readFunc(replicas[i].replica.View), func() time.Duration { return replicas[i].follower.Status().Age }, feed
			srv := newServer(cfg)
			meshes[1-i].add(peer.ID(fmt.Sprint("replica", i)), handlerFor(srv))
		}

		meshes[1].add("voter", nil) // the second read replica never reaches the voter
		for range 10 {
			advanceClock(30 * time.Second)
			o.grow(1)
			synctest.Wait()
			for i, m := range replicas {
				wantSameLedger(t, o, m.replica)
				if a := m.follower.Status().Age; a > 10*time.Second {
					t.Fatalf("while the voter is there, read replica %d is %v old", i, a)
				}
			}
		}

		meshes[0].add("voter", nil)
		kill()
		synctest.Wait() // nothing more is sent
		o.grow(5)
		for i := range 20 {
			advanceClock(30 * time.Second)
			for j, m := range replicas {
				if a, least := m.follower.Status().Age, time.Duration(i+1)*30*time.Second; a < least || a > least+15*time.Second {
					t.Fatalf("%v after the voter went, read replica %d is %v old", least, j, a)
				}
			}
		}

		if meshes[0].streamsOpened("replica1") < 2 || meshes[1].streamsOpened("replica0") < 2 {
			t.Fatal("the read replicas did not try each other: nothing was shown")
		}
		if metricstest.Count(t, replicas[0].follower.metrics.peersLeft.WithLabelValues(reasonStale)) == 0 {
			t.Fatal("nobody was left for being stale")
		}

		meshes[0].add("voter", voter)
		advanceClock(time.Minute)
		for i, m := range replicas {
			wantSameLedger(t, o, m.replica)
			if a := m.follower.Status().Age; a > 10*time.Second {
				t.Fatalf("after the voter came back, read replica %d is %v old", i, a)
			}
			_ = m.stop()
		}

		n.wg.Wait()
		meshes[0].wg.Wait()
		meshes[1].wg.Wait()
	})
}

func TestFollower_StopsWhenMajorityDisagrees(t *testing.T) {
	fed := openFed()
	for _, c := range []struct {
		name  string
		spoil func(t *testing.T, o *origin) *fsm.Machine
		wants string
		forks bool
	}{
		{"an entry has another outcome", func(t *testing.T, o *origin) *fsm.Machine {
			m := newEmptyReplica(t, fed, "a")
			other := newOrigin(t, fed, "a")
			other.sessions = 2 // the origin opens these sessions with its entries 3 and 4
			other.grow(2)
			if err := m.ApplyEntries(other.entries()); err != nil {
				t.Fatal(err)
			}
			return m
		}, "its first 3 entries have root", true},
		{"a seal has another state", func(t *testing.T, o *origin) *fsm.Machine {
			m := newEmptyReplica(t, fed, "a")
			other := newOrigin(t, fed, "a").grow(2)
			other.agent = fed.Agent("bob", other.now)
			other.sessions = 1000
			other.grow(49)
			if err := m.ApplyEntries(other.entries()[:51]); err != nil {
				t.Fatal(err)
			}
			return m
		}, "its first 51 entries have root", true},
		{"the bootstrap document is another", func(t *testing.T, o *origin) *fsm.Machine {
			return newEmptyReplica(t, fsmtest.New(2, 3), "a")
		}, "this node does not have federation document", false},
	} {
		t.Run(c.name, func(t *testing.T) {
			runInMesh(t, func(t *testing.T, n *mesh) {
				o := newOrigin(t, fed, "a").grow(50).seal().grow(10)
				m := c.spoil(t, o)
				before := m.Size()
				n.add("v1", handlerFor(o.server()))
				n.add("v2", nil)
				n.add("v3", nil)
				r := startFollowerWith(t, m, n)
				advanceClock(time.Minute)
				if s := r.follower.Status(); s.Diverged != "" || !strings.Contains(s.Refused, c.wants) {
					t.Fatalf("one peer of three was enough: %+v", s)
				}

				n.add("v2", handlerFor(o.server()))
				err := <-r.done
				if errors.Is(err, ErrForked) != c.forks || errors.Is(err, ErrDiverged) == c.forks || !strings.Contains(err.Error(), c.wants) || !strings.Contains(err.Error(), "2 of 3 ") {
					t.Fatalf("stopped with %v", err)
				}
				if !c.forks && r.follower.Status().Diverged != err.Error() {
					t.Fatalf("it was not said: %+v", r.follower.Status())
				}
				if m.Size() != before {
					t.Fatalf("the replica went from %d to %d entries", before, m.Size())
				}
				r.cancel()
			})
		})
	}
}

func TestFollower_UnregistersMetricsOnStop(t *testing.T) {
	runInMesh(t, func(t *testing.T, n *mesh) {
		fed := openFed()
		reg := prometheus.NewPedanticRegistry()
		n.add("v1", handlerFor(newOrigin(t, fed, "a").grow(3).server()))
		r := startFollower(t, fed, n, func(c *Config) { c.Metrics = reg })
		synctest.Wait()
		families, err := reg.Gather()
		if err != nil || len(families) < 8 {
			t.Fatalf("%d metrics: %v", len(families), err)
		}

		_ = r.stop()
		if families, err := reg.Gather(); err != nil || len(families) != 0 {
			t.Fatalf("%d metrics stayed: %v", len(families), err)
		}
	})
}

func TestFollower_WaitsForFirstPeer(t *testing.T) {
	runInMesh(t, func(t *testing.T, n *mesh) {
		fed := openFed()
		n.add("follower", nil) // the follower itself
		r := startFollower(t, fed, n)
		advanceClock(time.Minute)
		if n.streamsOpened("follower") != 0 {
			t.Fatal("a follower followed itself")
		}
		if a := r.follower.Status().Age; a != ageUnknown {
			t.Fatalf("age %v of a replica that never heard of its region", a)
		}

		o := newOrigin(t, fed, "a").grow(3)
		n.add("v1", handlerFor(o.server()))
		advanceClock(time.Second)
		wantSameLedger(t, o, r.replica)
		_ = r.stop()
	})
}
