package follow

import (
	"errors"
	"fmt"
	"io"
	"math"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/test/kit/metricstest"
)

// TestForeignFollower_WaitsForBootstrap follows a region that is not bootstrapped yet. The follower must stay with its
// first voter, and leave it only if no ledger appears.
func TestForeignFollower_WaitsForBootstrap(t *testing.T) {
	runInMesh(t, func(t *testing.T, n *mesh) {
		fed := openFed()
		o := newOriginNow(t, fed)
		empty := o.serverConfig()
		empty.Read, empty.Feed, empty.Age = readFunc(newEmptyReplica(t, fed, "a").View), NewFeed(0), func() time.Duration { return math.MaxInt64 }
		srv := newServer(empty)
		n.add("first", handlerFor(srv))
		n.add("second", handlerFor(srv))
		r := startFollower(t, fed, n, new(foreignRecorder).configure)
		advanceClock(emptyPeerAgeMax / 2)
		if s := r.follower.Status(); s.Peer != "first" || !s.Following || n.streamsOpened("second") > 0 {
			t.Fatalf("it did not stay: %+v", s)
		}

		n.add("third", handlerFor(o.grow(3).server())) // the first two never get a ledger
		advanceClock(2 * emptyPeerAgeMax)
		wantSameLedger(t, o, r.replica)
	})
}

// TestForeignFollower_WaitsForFirstElection follows voters that have a ledger, but have not yet heard of a leader. No
// other voter knows more, so the follower must not leave them all and then pause.
func TestForeignFollower_WaitsForFirstElection(t *testing.T) {
	runInMesh(t, func(t *testing.T, n *mesh) {
		fed := openFed()
		waiting := newOriginNow(t, fed).grow(1).serverConfig()
		waiting.Age = func() time.Duration { return math.MaxInt64 }
		srv := newServer(waiting)
		n.add("first", handlerFor(srv))
		n.add("second", handlerFor(srv))
		r := startFollower(t, fed, n, new(foreignRecorder).configure)
		advanceClock(emptyPeerAgeMax)
		if s := r.follower.Status(); s.Peer != "first" || !s.Following || n.streamsOpened("second") > 0 {
			t.Fatalf("it did not stay: %+v", s)
		}

		advanceClock(heartbeatInterval)
		if s := r.follower.Status(); n.streamsOpened("second") == 0 || !strings.Contains(s.LastError, "lost contact with its region's leader") {
			t.Fatalf("it did not leave a voter that stays without a leader: %+v", s)
		}
	})
}

func TestForeignFollower_ReportsEachCheckpoint(t *testing.T) {
	runInMesh(t, func(t *testing.T, n *mesh) {
		fed, recorder := openFed(), &foreignRecorder{}
		o := newOriginNow(t, fed).grow(300).seal().grow(40).seal().grow(2)
		n.add("v1", handlerFor(o.server()))
		r := startFollower(t, fed, n, recorder.configure)
		synctest.Wait()
		wantSameLedger(t, o, r.replica)
		o.grow(1).seal()
		synctest.Wait()
		wantSameLedger(t, o, r.replica)
		if got, want := fmt.Sprint(recorder.executed), fmt.Sprint(checkpointBodies(o)); got != want || len(recorder.executed) != 3 {
			t.Errorf("executed %s\nwant %s", got, want)
		}
		if s := r.follower.Status(); len(recorder.refusals()) != 0 || s.Refused != "" || !s.EarlyUntil.IsZero() || s.Age > time.Second {
			t.Errorf("status %+v, refused %v", s, recorder.refusals())
		}
		_ = r.stop()
	})
}

// TestForeignFollower_ReportsAndRetriesByzantineRegion lets all voters of the origin send the same lie, and later the
// truth. The mirroring node must continue to work.
func TestForeignFollower_ReportsAndRetriesByzantineRegion(t *testing.T) {
	forging := func(index int64, text, instead string) func(*testing.T, *frame) bool {
		return func(t *testing.T, f *frame) bool { return replaceInEntry(t, f, index, text, instead) }
	}
	for _, c := range []struct {
		name, code string
		index      int64
		tell       func(t *testing.T, f *frame) bool
	}{
		{"another outcome than that of the gates", RefusedOutcome, 40, forging(40, `"code":0`, `"code":6`)},
		{"another head", RefusedOutcome, 40, func(t *testing.T, f *frame) bool {
			return editEntry(t, f, 40, func(e *entry.Entry) { e.Outcome.Head = strings.Repeat("0", 64) })
		}},
		{"an invalid signature", RefusedSignature, 40, forging(40, `"session":"s40"`, `"session":"x40"`)},
		{
			"a log time that goes back", RefusedTime, 40,
			func(t *testing.T, f *frame) bool { return shiftLogTime(t, f, 40, -1) },
		},
		{
			"a log time before the bootstrap", RefusedTime, 1,
			func(t *testing.T, f *frame) bool { return shiftLogTime(t, f, 1, -1000) },
		},
		{"no entry", RefusedForm, 40, forging(40, `"v":1}`, `"v":1 }`)},
		{"another document", RefusedGenesis, 0, func(t *testing.T, f *frame) bool {
			return editEntry(t, f, 0, func(e *entry.Entry) { e.Outcome.DocumentDigest = strings.Repeat("0", 64) })
		}},
		{"another state sealed", RefusedCheckpoint, 61, func(_ *testing.T, f *frame) bool {
			if f.Kind != frameCheckpoint {
				return false
			}
			f.Checkpoint.State[3] ^= 1
			return true
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			runInMesh(t, func(t *testing.T, n *mesh) {
				fed, recorder := openFed(), &foreignRecorder{}
				o := newOriginNow(t, fed).grow(60).seal().grow(10)
				lied := map[peer.ID]int{}
				for _, p := range []peer.ID{"v1", "v2", "v3"} {
					n.add(p, relay(handlerFor(o.server()), func(f *frame, _ io.Writer) bool {
						if c.tell(t, f) {
							lied[p]++
						}
						return true
					}))
				}

				r := startFollower(t, fed, n, recorder.configure)
				advanceClock(time.Second)
				if len(lied) != 3 {
					t.Fatalf("lies were told by %d of 3 voters", len(lied))
				}

				claims := recorder.refusals()
				if len(claims) != 3 {
					t.Fatalf("%d refusals of 3 voters: %v", len(claims), claims)
				}

				for i, got := range claims {
					if got.Origin != "a" || got.Index != c.index || got.Code != c.code || got.Agreeing != i+1 || got.Peers != 3 || got.HasMajority() != (i > 0) ||
						got.Detail == "" || len(got.Detail) > statusErrorMax {
						t.Errorf("refusal %d: %+v", i, got)
					}
				}

				if r.replica.Size() != c.index {
					t.Errorf("%d entries were taken, %d are honest", r.replica.Size(), c.index)
				}

				wantPrefix(t, o, r.replica)
				if s := r.follower.Status(); s.Diverged != "" || s.Refused == "" {
					t.Fatalf("the replica was doubted, or nothing is shown: %+v", s)
				}

				advanceClock(time.Hour)
				if opens := n.streamsOpened("v1"); opens < 12 || opens > 26 {
					t.Errorf("a voter was asked %d times in an hour", opens)
				}

				for _, p := range n.list() {
					n.add(p, handlerFor(o.server()))
				}

				advanceClock(6 * time.Minute)
				wantSameLedger(t, o, r.replica)
				if s := r.follower.Status(); s.Refused != "" || len(recorder.executed) != 1 {
					t.Errorf("after the truth: %+v, %d seals", s, len(recorder.executed))
				}
				if err := r.stop(); !strings.Contains(err.Error(), "canceled") {
					t.Errorf("Run ended with %v", err)
				}
			})
		})
	}
}

// TestForeignFollower_BlamesNobodyForUnknownVersion checks that the mirror reports an unknown state version as this
// program's problem.
func TestForeignFollower_BlamesNobodyForUnknownVersion(t *testing.T) {
	runInMesh(t, func(t *testing.T, n *mesh) {
		fed, recorder := openFed(), &foreignRecorder{}
		o := newOriginNow(t, fed).grow(60).seal()
		for _, p := range []peer.ID{"v1", "v2", "v3"} {
			n.add(p, relay(handlerFor(o.server()), func(f *frame, _ io.Writer) bool {
				replaceInEntry(t, f, 0, `"state_version":`, `"state_version":9`)
				return true
			}))
		}

		r := startFollower(t, fed, n, recorder.configure)
		advanceClock(time.Minute)
		if s := r.follower.Status(); len(recorder.refusals()) != 0 || s.Diverged != "" || !strings.Contains(s.Refused, "install a newer version of bizra") || r.replica.Size() != 0 {
			t.Errorf("status %+v, refused %v", s, recorder.refusals())
		}
		_ = r.stop()
	})
}

// A single Byzantine voter may delay the mirror by a second, but its region must not be blamed.
func TestForeignFollower_DoesNotBlameRegionForOneVoter(t *testing.T) {
	runInMesh(t, func(t *testing.T, n *mesh) {
		fed, recorder := openFed(), &foreignRecorder{}
		o := newOriginNow(t, fed).grow(60).seal()
		lied := 0
		n.add("v1", relay(handlerFor(o.server()), func(f *frame, _ io.Writer) bool {
			if replaceInEntry(t, f, 40, `"code":0`, `"code":6`) {
				lied++
			}
			return true
		}))

		n.add("v2", handlerFor(o.server()))
		n.add("v3", nil)
		r := startFollower(t, fed, n, recorder.configure)
		advanceClock(time.Second)
		wantSameLedger(t, o, r.replica)
		if claims := recorder.refusals(); lied != 1 || len(claims) != 1 || claims[0].HasMajority() || claims[0].Agreeing != 1 {
			t.Errorf("%d lies, refusals %v", lied, claims)
		}
		_ = r.stop()
	})
}

func TestForeignFollower_RejectsBadSignature(t *testing.T) {
	runInMesh(t, func(t *testing.T, n *mesh) {
		fed, recorder := openFed(), &foreignRecorder{}
		o := newOriginNow(t, fed).grow(50).appendBadSignature().grow(5).seal()
		n.add("v1", handlerFor(o.server()))
		r := startFollower(t, fed, n, recorder.configure)
		advanceClock(time.Second)
		claims := recorder.refusals()
		if len(claims) != 1 || claims[0].Code != RefusedSignature || claims[0].Index != 51 || !claims[0].HasMajority() || r.replica.Size() != 51 {
			t.Fatalf("%d entries taken; refusals %v", r.replica.Size(), claims)
		}
		_ = r.stop()
	})
}

func TestForeignFollower_WaitsForEarlyEntry(t *testing.T) {
	for _, c := range []struct {
		ahead, wait time.Duration
		opensMax    int
	}{
		{ClockSkewMax - time.Second, 0, 1},
		{ClockSkewMax, 0, 1},
		{ClockSkewMax + time.Millisecond, time.Millisecond, 1},
		{ClockSkewMax + earlyStreamWaitMax, earlyStreamWaitMax, 1}, // waits with the stream open
		{ClockSkewMax + time.Minute, time.Minute, 4},
		{ClockSkewMax + 10*time.Minute, 10 * time.Minute, 22},
	} {
		t.Run(c.ahead.String(), func(t *testing.T) {
			runInMesh(t, func(t *testing.T, n *mesh) {
				fed, recorder := openFed(), &foreignRecorder{}
				o := newOriginNow(t, fed).grow(20)
				o.now = time.Now().Add(c.ahead).UnixMilli() - 10 // grow adds 10
				o.grow(3).seal()
				n.add("v1", handlerFor(o.server()))
				r := startFollower(t, fed, n, recorder.configure)
				synctest.Wait()
				if c.wait > 0 {
					if s := r.follower.Status(); s.Size != 21 || time.Until(s.EarlyUntil) != c.wait {
						t.Fatalf("%+v, now %v", s, time.Now())
					}
					advanceClock(c.wait - time.Millisecond)
					if r.follower.Status().Size != 21 {
						t.Fatal("an entry was taken up too early")
					}
					advanceClock(time.Millisecond + time.Second) // the stream may have to be opened again
				}

				wantSameLedger(t, o, r.replica)
				waited := metricstest.Count(t, r.follower.metrics.early) > 0
				if s := r.follower.Status(); !s.EarlyUntil.IsZero() || s.Refused != "" || len(recorder.refusals()) != 0 || waited != (c.wait > 0) {
					t.Errorf("after the wait: %+v, refusals %v, waited %v", s, recorder.refusals(), waited)
				}
				if got := n.streamsOpened("v1"); got > c.opensMax {
					t.Errorf("%d streams were opened", got)
				}
				_ = r.stop()
			})
		})
	}
}

// TestForeignFollower_ResumesAfterClockRecovery checks that the mirror continues as soon as the region's clocks are
// right.
func TestForeignFollower_ResumesAfterClockRecovery(t *testing.T) {
	runInMesh(t, func(t *testing.T, n *mesh) {
		fed, recorder := openFed(), &foreignRecorder{}
		o := newOriginNow(t, fed).grow(20)
		o.now += 400 * 24 * time.Hour.Milliseconds()
		o.grow(2 * FrameEntriesMax)
		n.add("v1", handlerFor(o.server()))
		r := startFollower(t, fed, n, recorder.configure)
		advanceClock(time.Minute)
		if s := r.follower.Status(); s.Size != 21 || s.EarlyUntil.IsZero() {
			t.Fatalf("while the clocks are ahead: %+v", s)
		}

		o.now = time.Now().UnixMilli()
		o.grow(1).seal()
		advanceClock(earlyRetryMax + time.Second)
		wantSameLedger(t, o, r.replica)
		if s := r.follower.Status(); !s.EarlyUntil.IsZero() || len(recorder.refusals()) != 0 {
			t.Errorf("%+v, refusals %v", s, recorder.refusals())
		}
		_ = r.stop()
	})
}

// A region whose clock is too far ahead must still be followed, with a delay.
func TestForeignFollower_LagsBehindFastClock(t *testing.T) {
	runInMesh(t, func(t *testing.T, n *mesh) {
		fed, recorder := openFed(), &foreignRecorder{}
		o := newOriginNow(t, fed)
		n.add("v1", handlerFor(o.server()))
		r := startFollower(t, fed, n, recorder.configure)
		for range 100 {
			advanceClock(time.Second)
			o.now = time.Now().Add(ClockSkewMax + 1500*time.Millisecond).UnixMilli()
			o.grow(1)
		}

		synctest.Wait()
		if lag := o.machine.Size() - r.follower.Status().Size; lag < 1 || lag > 2 {
			t.Errorf("%d entries behind", lag)
		}
		if n.streamsOpened("v1") != 1 || len(recorder.refusals()) != 0 {
			t.Errorf("%d streams, refusals %v", n.streamsOpened("v1"), recorder.refusals())
		}

		advanceClock(2 * time.Second)
		wantSameLedger(t, o, r.replica)
		_ = r.stop()
	})
}

// If only one voter's entries are too far in the future, the mirror must follow another one.
func TestForeignFollower_LeavesPeerWithEarlyEntry(t *testing.T) {
	runInMesh(t, func(t *testing.T, n *mesh) {
		fed, recorder := openFed(), &foreignRecorder{}
		o := newOriginNow(t, fed).grow(20)
		shifted := 0
		n.add("v1", relay(handlerFor(o.server()), func(f *frame, _ io.Writer) bool {
			if shiftLogTime(t, f, 20, int64(time.Hour/time.Millisecond)) {
				shifted++
			}
			return true
		}))

		n.add("v2", handlerFor(o.server()))
		r := startFollower(t, fed, n, recorder.configure)
		synctest.Wait()
		wantSameLedger(t, o, r.replica)
		if shifted != 1 || len(recorder.refusals()) != 0 {
			t.Errorf("%d entries were early; refusals %v", shifted, recorder.refusals())
		}
		_ = r.stop()
	})
}

func TestForeignFollower_IgnoresMinorityFork(t *testing.T) {
	runInMesh(t, func(t *testing.T, n *mesh) {
		fed, recorder := openFed(), &foreignRecorder{}
		o := newOriginNow(t, fed).grow(50)
		other := o.fork(40).grow(30).seal()
		n.add("v1", handlerFor(o.server()))
		r := startFollower(t, fed, n, recorder.configure)
		synctest.Wait()
		wantSameLedger(t, o, r.replica)
		n.add("v2", handlerFor(other.server()))
		n.add("v3", nil)
		cut := relay(handlerFor(o.server()), func(*frame, io.Writer) bool { return false })
		n.add("v1", cut)
		r2 := startFollowerWith(t, r.replica, n, recorder.configure)
		_ = r.stop()
		advanceClock(time.Minute)
		if got := metricstest.Count(t, r2.follower.metrics.peersLeft.WithLabelValues(reasonFork)); got < 1 {
			t.Fatal("the fork was not seen")
		}

		wantPrefix(t, o, r.replica)
		if r.replica.Size() != 51 || len(recorder.refusals()) != 0 {
			t.Fatalf("%d entries; refusals %v", r.replica.Size(), recorder.refusals())
		}

		n.add("v1", handlerFor(o.grow(5).seal().server()))
		advanceClock(time.Minute)
		wantSameLedger(t, o, r.replica)
		_ = r2.stop()
	})
}

func TestForeignFollower_StopsOnMajorityFork(t *testing.T) {
	runInMesh(t, func(t *testing.T, n *mesh) {
		fed, recorder := openFed(), &foreignRecorder{}
		o := newOriginNow(t, fed).grow(50)
		other := o.fork(40).grow(30)
		n.add("v1", handlerFor(o.server()))
		r := startFollower(t, fed, n, recorder.configure)
		synctest.Wait()
		_ = r.stop()
		n.add("v1", nil)
		n.add("v2", handlerFor(other.server()))
		n.add("v3", handlerFor(other.server()))
		r2 := startFollowerWith(t, r.replica, n, recorder.configure)
		if err := <-r2.done; !errors.Is(err, ErrForked) || !strings.Contains(err.Error(), "2 of 3 peers") {
			t.Fatalf("ended with %v", err)
		}

		wantPrefix(t, o, r.replica)
		r2.cancel()
	})
}

// If a voter omits or adds checkpoints, that must have no lasting effect.
func TestForeignFollower_ToleratesOmittedAndExtraCheckpoints(t *testing.T) {
	runInMesh(t, func(t *testing.T, n *mesh) {
		fed, recorder := openFed(), &foreignRecorder{}
		o := newOriginNow(t, fed).grow(50).seal().grow(10)
		left := 0
		n.add("v1", relay(handlerFor(o.server()), func(f *frame, _ io.Writer) bool {
			if f.Kind == frameCheckpoint {
				left++
				return false
			}
			return true
		}))

		r := startFollower(t, fed, n, recorder.configure)
		synctest.Wait()
		if left != 1 || r.replica.Size() != 61 || r.follower.Status().Checkpoints != 0 {
			t.Fatalf("%d seals were left out; %+v", left, r.follower.Status())
		}

		n.add("v2", handlerFor(o.grow(5).seal().server()))
		n.add("v1", nil)
		_ = r.stop()
		r2 := startFollowerWith(t, r.replica, n, recorder.configure)
		advanceClock(time.Second)
		if s := r2.follower.Status(); s.Size != 66 || s.Checkpoints != 1 || s.Refused != "" {
			t.Fatalf("after an honest peer: %+v", s)
		}

		_ = r2.stop()
		o.grow(3)
		invented := o.fork(69).seal() // the same entries, but with a checkpoint at another size
		n.add("v2", nil)
		n.add("v3", handlerFor(invented.server()))
		r2 = startFollowerWith(t, r.replica, n, recorder.configure)
		advanceClock(time.Minute)
		if s := r2.follower.Status(); s.Size != 69 || s.Checkpoints != 2 {
			t.Fatalf("with invented seals: %+v", s)
		}

		_ = r2.stop()
		n.add("v3", nil)
		n.add("v2", handlerFor(o.grow(2).seal().server()))
		r2 = startFollowerWith(t, r.replica, n, recorder.configure)
		advanceClock(time.Minute)
		if s := r2.follower.Status(); s.Size != 71 || s.Checkpoints != 3 || s.Refused != "" || len(recorder.refusals()) != 0 {
			t.Fatalf("after an honest peer: %+v; refusals %v", s, recorder.refusals())
		}

		wantSameState(t, o, r.replica)
		_ = r2.stop()
	})
}

func TestForeignFollower_RejectsBadOrUnsolicitedRoot(t *testing.T) {
	for _, c := range []struct {
		name, reason string
		change       func(first bool, f *frame)
	}{
		{"missing", reasonFork, func(_ bool, f *frame) { f.Root = nil }},
		{"short", reasonMalformed, func(first bool, f *frame) {
			if first {
				f.Root = f.Root[:31]
			}
		}},
		{"again", reasonOrder, func(first bool, f *frame) { f.Root = make([]byte, 32) }},
	} {
		t.Run(c.name, func(t *testing.T) {
			runInMesh(t, func(t *testing.T, n *mesh) {
				fed, recorder := openFed(), &foreignRecorder{}
				o := newOriginNow(t, fed).grow(30).seal().grow(1)
				frames := 0
				n.add("v1", relay(handlerFor(o.server()), func(f *frame, _ io.Writer) bool {
					frames++
					if frames > 1 || c.name != "again" {
						c.change(frames == 1, f)
					}
					return true
				}))

				n.add("v2", nil)
				r := startFollower(t, fed, n, recorder.configure)
				advanceClock(time.Second)
				if got := metricstest.Count(t, r.follower.metrics.peersLeft.WithLabelValues(c.reason)); got != 1 {
					t.Errorf("left %v times for %q: %s", got, c.reason, r.follower.Status().LastError)
				}
				_ = r.stop()
			})
		})
	}
}

func TestMirror_ReadsHeartbeatFloodSlowly(t *testing.T) {
	runInMesh(t, func(t *testing.T, n *mesh) {
		var sent atomic.Int64
		n.add("a1", relay(handlerFor(newOriginNow(t, openFed()).server()), func(f *frame, out io.Writer) bool {
			for f.Kind == frameHeartbeat && sent.Load() < 5000 && f.writeTo(out) == nil {
				sent.Add(1)
			}
			return true
		}))
		s := startMirrors(t, newMirrorStores(openFed()), &foreignRecorder{}, n, map[string][]peer.ID{"a": {"a1"}})
		defer closeMirrors(t, s)

		advanceClock(heartbeatInterval + time.Second)
		if got := sent.Load(); got < 10 || got > 100 {
			t.Errorf("the mirror read %d heartbeats in a second, want 10 to 100", got)
		}
	})
}
