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
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/test/kit/metricstest"
)

// bubble runs a test in virtual time, with a mesh whose peers are removed at the end.
func bubble(t *testing.T, test func(t *testing.T, n *mesh)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(context.Background())
		n := newMesh(ctx)
		defer n.wg.Wait()
		defer cancel()
		test(t, n)
	})
}

// pass waits for d, and then until all goroutines are idle.
func pass(d time.Duration) {
	<-time.After(d)
	synctest.Wait()
}

func TestFollowerCatchesUpAndThenFollowsAtOnce(t *testing.T) {
	bubble(t, func(t *testing.T, n *mesh) {
		fed := openFed()
		o := newOrigin(t, fed, "a").grow(1500).seal().grow(700).seal().grow(3)
		n.add("v1", serves(o.server()))
		r := start(t, fed, n)
		began := time.Now()
		synctest.Wait()
		sameAs(t, o, r.replica)
		for range 5 {
			o.grow(1)
			pass(frameInterval)
			sameAs(t, o, r.replica)
		}

		o.seal()
		synctest.Wait()
		sameAs(t, o, r.replica)
		if d := time.Since(began); d != 5*frameInterval {
			t.Fatalf("following took %v of virtual time: something waited", d)
		}

		s := r.f.Status()
		if s.Peer != "v1" || !s.Following || s.Size != o.m.Size() || s.Seals != 3 || s.LagEntries != 0 || s.LagMillis != 0 ||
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
		if n.opened("v1") != 1 {
			t.Fatalf("%d streams were opened", n.opened("v1"))
		}
	})
}

func TestFollowerResumesAfterTheServerAndAfterItself(t *testing.T) {
	bubble(t, func(t *testing.T, n *mesh) {
		fed := openFed()
		o := newOrigin(t, fed, "a").grow(100).seal()
		down := errors.New("the server goes down")
		life, kill := context.WithCancelCause(n.ctx)
		serve := func(life context.Context) handler {
			h := serves(o.server())
			return func(_ context.Context, s Stream) error { return h(life, s) }
		}
		n.add("v1", serve(life))
		r := start(t, fed, n)
		synctest.Wait()
		sameAs(t, o, r.replica)
		n.add("v1", nil)
		kill(down)
		synctest.Wait() // nothing more is sent
		o.grow(10)
		pass(time.Minute)
		tries := n.opened("v1")
		if tries < 6 || tries > 60 {
			t.Fatalf("%d attempts within a minute of absence", tries)
		}
		if s := r.f.Status(); s.Following || s.Size != 101 || !strings.Contains(s.LastError, "no route") || s.Age < time.Minute {
			t.Fatalf("status without a peer: %+v", s)
		}

		o.seal().grow(10) // the feed does not announce these
		n.add("v1", serve(n.ctx))
		pass(10 * time.Second)
		sameAs(t, o, r.replica)
		_ = r.stop()
		o.grow(3).seal().grow(2)
		r = startWith(t, r.replica, n)
		synctest.Wait()
		sameAs(t, o, r.replica)
		_ = r.stop()
	})
}

func TestFollowerGoesToTheNextPeer(t *testing.T) {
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
			return relay(serves(o.server()), func(*frame, io.Writer) bool {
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
			return serves(newOrigin(o.t, o.fed, "b").server())
		}, reasonRefused, 0},
	} {
		t.Run(c.name, func(t *testing.T) {
			bubble(t, func(t *testing.T, n *mesh) {
				fed := openFed()
				o := newOrigin(t, fed, "a").grow(300).seal().grow(2)
				n.add("bad", c.first(o))
				n.add("good", serves(o.server()))
				r := start(t, fed, n)
				synctest.Wait()
				if c.after > 0 {
					pass(c.after - time.Millisecond)
					if n.opened("good") != 0 {
						t.Fatal("the first peer was left too early")
					}
					pass(time.Millisecond)
				}

				sameAs(t, o, r.replica)
				if n.opened("bad") != 1 || n.opened("good") != 1 {
					t.Fatalf("%d and %d streams were opened", n.opened("bad"), n.opened("good"))
				}
				if got := metricstest.Count(t, r.f.metrics.peersLeft.WithLabelValues(c.reason)); got != 1 {
					t.Fatalf("left for %q: %v times; %s", c.reason, got, r.f.Status().LastError)
				}
				_ = r.stop()
			})
		})
	}
}

// TestAMemberWithoutALedgerIsLeft checks that members without a ledger, which started while their voters were busy, do
// not keep following each other.
func TestAMemberWithoutALedgerIsLeft(t *testing.T) {
	bubble(t, func(t *testing.T, n *mesh) {
		fed := openFed()
		o := newOrigin(t, fed, "a").grow(3)
		began := time.Now()
		cfg := o.serverConfig()
		cfg.Read, cfg.Feed, cfg.Age = lends(replicaOf(t, fed, "a").View), NewFeed(0), func() time.Duration { return time.Since(began) }
		srv := newServer(cfg)
		n.add("voter", nil)
		n.add("member", serves(srv))
		r := start(t, fed, n)
		pass(100 * time.Millisecond)
		if s := r.f.Status(); s.Peer != "member" || s.Size != 0 {
			t.Fatalf("it does not follow the member: %+v", s)
		}

		n.add("voter", serves(o.server()))
		pass(emptyPeerAgeMax + emptyPeerAgeMax/2) // and half as long again, for a heartbeat
		sameAs(t, o, r.replica)
	})
}

// TestAgeGrowsThroughAChain lets two members follow each other while the region is down. Neither may consider itself up
// to date. Both must recover when the region returns.
func TestAgeGrowsThroughAChain(t *testing.T) {
	bubble(t, func(t *testing.T, n *mesh) {
		fed := openFed()
		o := newOrigin(t, fed, "a").grow(20)
		life, kill := context.WithCancel(n.ctx)
		voter := serves(o.server())
		meshes := [2]*mesh{newMesh(n.ctx), newMesh(n.ctx)}
		meshes[0].add("voter", func(_ context.Context, s Stream) error { return voter(life, s) })
		var members [2]*run
		for i := range members {
			feed := NewFeed(0)
			members[i] = start(t, fed, meshes[i], func(c *Config) {
				c.Host, c.OnAdvance = namedHost{id: peer.ID(fmt.Sprint("member", i))}, feed.Advance
			})
			cfg := o.serverConfig()
			cfg.Read, cfg.Age, cfg.Feed = lends(members[i].replica.View), func() time.Duration { return members[i].f.Status().Age }, feed
			srv := newServer(cfg)
			meshes[1-i].add(peer.ID(fmt.Sprint("member", i)), serves(srv))
		}

		meshes[1].add("voter", nil) // the second member never reaches the voter
		for range 10 {
			pass(30 * time.Second)
			o.grow(1)
			synctest.Wait()
			for i, m := range members {
				sameAs(t, o, m.replica)
				if a := m.f.Status().Age; a > 10*time.Second {
					t.Fatalf("while the voter is there, member %d is %v old", i, a)
				}
			}
		}

		meshes[0].add("voter", nil)
		kill()
		synctest.Wait() // nothing more is sent
		o.grow(5)
		for i := range 20 {
			pass(30 * time.Second)
			for j, m := range members {
				if a, least := m.f.Status().Age, time.Duration(i+1)*30*time.Second; a < least || a > least+15*time.Second {
					t.Fatalf("%v after the voter went, member %d is %v old", least, j, a)
				}
			}
		}

		if meshes[0].opened("member1") < 2 || meshes[1].opened("member0") < 2 {
			t.Fatal("the members did not try each other: nothing was shown")
		}
		if metricstest.Count(t, members[0].f.metrics.peersLeft.WithLabelValues(reasonStale)) == 0 {
			t.Fatal("nobody was left for being stale")
		}

		meshes[0].add("voter", voter)
		pass(time.Minute)
		for i, m := range members {
			sameAs(t, o, m.replica)
			if a := m.f.Status().Age; a > 10*time.Second {
				t.Fatalf("after the voter came back, member %d is %v old", i, a)
			}
			_ = m.stop()
		}

		n.wg.Wait()
		meshes[0].wg.Wait()
		meshes[1].wg.Wait()
	})
}

func TestReplicaThatDivergedStops(t *testing.T) {
	fed := openFed()
	for _, c := range []struct {
		name  string
		spoil func(t *testing.T, o *origin) *fsm.Machine
		wants string
		forks bool
	}{
		{"an entry has another outcome", func(t *testing.T, o *origin) *fsm.Machine {
			m := replicaOf(t, fed, "a")
			other := newOrigin(t, fed, "a")
			other.opened = 2 // the origin opens these sessions with its entries 3 and 4
			other.grow(2)
			if err := m.ApplyEntries(other.entries()); err != nil {
				t.Fatal(err)
			}
			return m
		}, "its first 3 entries have root", true},
		{"a seal has another state", func(t *testing.T, o *origin) *fsm.Machine {
			m := replicaOf(t, fed, "a")
			other := newOrigin(t, fed, "a").grow(2)
			other.agent = fed.Agent("bob", other.now)
			other.opened = 1000
			other.grow(49)
			if err := m.ApplyEntries(other.entries()[:51]); err != nil {
				t.Fatal(err)
			}
			return m
		}, "its first 51 entries have root", true},
		{"the bootstrap document is another", func(t *testing.T, o *origin) *fsm.Machine {
			return replicaOf(t, fsmtest.New(2, 3), "a")
		}, "this node does not have federation document", false},
	} {
		t.Run(c.name, func(t *testing.T) {
			bubble(t, func(t *testing.T, n *mesh) {
				o := newOrigin(t, fed, "a").grow(50).seal().grow(10)
				m := c.spoil(t, o)
				before := m.Size()
				n.add("v1", serves(o.server()))
				n.add("v2", nil)
				n.add("v3", nil)
				r := startWith(t, m, n)
				pass(time.Minute)
				if s := r.f.Status(); s.Diverged != "" || !strings.Contains(s.Refused, c.wants) {
					t.Fatalf("one peer of three was enough: %+v", s)
				}

				n.add("v2", serves(o.server()))
				err := <-r.done
				if errors.Is(err, ErrForked) != c.forks || errors.Is(err, ErrDiverged) == c.forks || !strings.Contains(err.Error(), c.wants) || !strings.Contains(err.Error(), "2 of 3 ") {
					t.Fatalf("stopped with %v", err)
				}
				if !c.forks && r.f.Status().Diverged != err.Error() {
					t.Fatalf("it was not said: %+v", r.f.Status())
				}
				if m.Size() != before {
					t.Fatalf("the replica went from %d to %d entries", before, m.Size())
				}
				r.cancel()
			})
		})
	}
}

// brokenStore is a store whose commits can be made to fail.
type brokenStore struct {
	store.Store
	broken bool
}

var errDisk = errors.New("no space left on device")

func (s *brokenStore) Commit(writes []store.Write) error {
	if s.broken {
		return errDisk
	}
	return s.Store.Commit(writes)
}

func TestReplicaThatFailsIsNotTakenForALie(t *testing.T) {
	bubble(t, func(t *testing.T, n *mesh) {
		fed := openFed()
		o := newOrigin(t, fed, "a").grow(50)
		st := &brokenStore{Store: store.NewMemory()}
		m, err := fsm.Open(st, fsm.Config{Region: "a", Document: documentOf(fed.Document)})
		if err != nil {
			t.Fatal(err)
		}

		n.add("v1", serves(o.server()))
		r := startWith(t, m, n)
		synctest.Wait()
		sameAs(t, o, m)
		st.broken = true
		o.grow(1)
		if err := <-r.done; !errors.Is(err, ErrReplica) || !errors.Is(err, errDisk) || errors.Is(err, ErrDiverged) {
			t.Fatalf("stopped with %v", err)
		}
		if r.f.Status().Diverged != "" {
			t.Fatal("a full disk was called a divergence")
		}
		if got := metricstest.Count(t, r.f.metrics.peersLeft.WithLabelValues(reasonEntry)); got != 0 {
			t.Fatal("the peer was blamed")
		}
	})
}

func TestSignaturesAreVerifiedUnlessAVoterSendsThem(t *testing.T) {
	for _, verify := range []bool{true, false} {
		t.Run(fmt.Sprint(verify), func(t *testing.T) {
			bubble(t, func(t *testing.T, n *mesh) {
				fed := openFed()
				o := newOrigin(t, fed, "a").grow(50)
				honest := len(o.entries())

				// The leader of this region accepts a proof with an invalid signature.
				forged := o.proof().Canonical()
				at := strings.Index(string(forged), `"value":"`) + len(`"value":"`)
				copy(forged[at:], strings.Repeat("0", 64))
				o.now += 10
				if rec := o.apply(fsm.EncodeProofs(o.now, [][]byte{forged})).Receipts[0]; !rec.HasEntry {
					t.Fatalf("the forged proof made no entry: %+v", rec)
				}

				o.grow(5).seal()
				n.add("v1", serves(o.server()))
				n.add("v2", nil)
				r := start(t, fed, n, func(c *Config) {
					if verify {
						c.Voters = func() []peer.ID { return []peer.ID{"v2"} }
					}
				})

				synctest.Wait()
				if !verify {
					sameAs(t, o, r.replica)
					_ = r.stop()
					return
				}

				if int(r.replica.Size()) != honest || !strings.Contains(r.f.Status().Refused, errSignature.Error()) {
					t.Fatalf("%d entries were taken, %d are honest: %s",
						r.replica.Size(), honest, r.f.Status().LastError)
				}

				prefixOf(t, o, r.replica)
				_ = r.stop()
			})
		})
	}
}

func TestRunTakesItsMetricsOut(t *testing.T) {
	bubble(t, func(t *testing.T, n *mesh) {
		fed := openFed()
		reg := prometheus.NewPedanticRegistry()
		n.add("v1", serves(newOrigin(t, fed, "a").grow(3).server()))
		r := start(t, fed, n, func(c *Config) { c.Metrics = reg })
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

func TestNobodyToFollow(t *testing.T) {
	bubble(t, func(t *testing.T, n *mesh) {
		fed := openFed()
		n.add("follower", nil) // the follower itself
		r := start(t, fed, n)
		pass(time.Minute)
		if n.opened("follower") != 0 {
			t.Fatal("a follower followed itself")
		}
		if a := r.f.Status().Age; a != ageUnknown {
			t.Fatalf("age %v of a replica that never heard of its region", a)
		}

		o := newOrigin(t, fed, "a").grow(3)
		n.add("v1", serves(o.server()))
		pass(time.Second)
		sameAs(t, o, r.replica)
		_ = r.stop()
	})
}

// TestAReplicaWithFewerSealsContinues checks that a member that was restored from a backup, and so has only some of the
// region's seals, can follow.
func TestAReplicaWithFewerSealsContinues(t *testing.T) {
	fed := openFed()
	bubble(t, func(t *testing.T, n *mesh) {
		o := newOrigin(t, fed, "a").grow(50).seal().grow(10).seal().grow(5)
		m := replicaOf(t, fed, "a")
		if err := m.ApplyEntries(o.entries()); err != nil {
			t.Fatal(err)
		}

		n.add("v1", serves(o.server()))
		r := startWith(t, m, n)
		pass(time.Second)
		o.grow(3).seal().grow(2)
		pass(time.Minute)
		if s := r.f.Status(); s.Size != o.m.Size() || s.Seals != 1 || s.Refused != "" || !s.Following {
			t.Errorf("%+v, want %d entries and 1 seal", s, o.m.Size())
		}
		r.cancel()
	})
}
