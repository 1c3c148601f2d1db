package voters

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
	"pgregory.net/rapid"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/registry"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/merkle"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/testhosts"
)

// fakeReplica is a voter with its own checkpoints. It can be down.
type fakeReplica struct {
	id           peer.ID
	region       *fakeRegion
	unsigned     *CheckpointComparer
	mu           sync.Mutex
	applied      []*entry.UnsignedCheckpoint
	down         bool
	divergence   *Divergence
	requestCount int

	firstCheckpoint int64
}

// fakeRegion is a region in virtual time.
type fakeRegion struct {
	t      *testing.T
	all    []*fakeReplica
	voters []peer.ID
}

func newFakeRegion(t *testing.T, n int) *fakeRegion {
	r := &fakeRegion{t: t}
	for i := range n {
		id := peer.ID(fmt.Sprintf("voter-%d", i))
		r.all = append(r.all, &fakeReplica{id: id, region: r})
		r.voters = append(r.voters, id)
	}
	return r
}

// startComparing starts the comparison on every replica.
func (r *fakeRegion) startComparing() {
	for _, x := range r.all {
		x.startComparing()
	}
}

func (x *fakeReplica) startComparing() {
	x.unsigned = NewCheckpointComparer(ComparerConfig{
		Self: x.id, Voters: func() []peer.ID { return x.region.voters }, Read: x.read, GetCheckpoints: x.requestCheckpoints,
		OnAgreed: func(int64) {}, Logger: slog.New(slog.DiscardHandler), OnDiverged: func(d *Divergence) {
			x.mu.Lock()
			defer x.mu.Unlock()
			x.divergence, x.down = d, true
		},
	})
}

func (r *fakeRegion) close() {
	for _, x := range r.all {
		if x.unsigned != nil {
			x.unsigned.Close()
		}
	}
}

// applyCheckpoint applies a checkpoint on a replica. content determines the checkpoint's root.
func (x *fakeReplica) applyCheckpoint(content string) {
	x.mu.Lock()
	number := int64(len(x.applied))
	x.applied = append(x.applied, &entry.UnsignedCheckpoint{
		Number:     number,
		OriginLine: "test/a",
		Size:       10 * (number + 1),
		Root:       sha256.Sum256([]byte(content)),
	})
	x.mu.Unlock()
	if x.unsigned != nil {
		x.unsigned.Sealed()
	}
}

func (r *fakeRegion) sealAll(content string) {
	for _, x := range r.all {
		if !x.isDown() {
			x.applyCheckpoint(content)
		}
	}
}

func (x *fakeReplica) isDown() bool {
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.down
}

func (x *fakeReplica) CheckpointCount() int64 {
	return int64(len(x.applied))
}

func (x *fakeReplica) CheckpointAt(n int64) (*entry.UnsignedCheckpoint, error) {
	if n < 0 || n >= int64(len(x.applied)) {
		return nil, fsm.ErrNotFound
	}
	if n < x.firstCheckpoint {
		return nil, merkle.ErrPruned
	}
	return x.applied[n], nil
}

func (*fakeReplica) Withheld() int64                                     { return 0 }
func (*fakeReplica) WithheldAt(int64) (*entry.UnsignedCheckpoint, error) { return nil, fsm.ErrNotFound }

func (*fakeReplica) Voters() ([]registry.Voter, error) { return nil, fsm.ErrNotFound }

func (*fakeReplica) Entry(int64) (*entry.Entry, error) { return nil, fsm.ErrNotFound }

func (*fakeReplica) Document() (*federation.Document, error) { return nil, fsm.ErrNotFound }

func (*fakeReplica) DocumentAt(int64) (*federation.Document, error) {
	return nil, fsm.ErrNotFound
}

func (x *fakeReplica) read(_ context.Context, fn func(StateView) error) error {
	x.mu.Lock()
	defer x.mu.Unlock()
	return fn(x)
}

func (x *fakeReplica) requestCheckpoints(ctx context.Context, to peer.ID, numbers []int64) ([]CheckpointDigest, error) {
	i := slices.IndexFunc(x.region.all, func(y *fakeReplica) bool { return y.id == to })
	y := x.region.all[i]
	if len(numbers) > CheckpointsPerRequestMax {
		x.region.t.Errorf("%d seals asked for at once", len(numbers))
	}

	y.mu.Lock()
	defer y.mu.Unlock()

	y.requestCount++
	if y.down {
		y.mu.Unlock()
		sleep(ctx, time.Second)
		y.mu.Lock()
		return nil, errors.New("no answer")
	}

	return readCheckpointDigests(y, numbers)
}

func (x *fakeReplica) agreedCheckpoint() int64 {
	if n, ok := x.unsigned.Agreed(); ok {
		return n
	}
	return -1
}

func (r *fakeRegion) advanceClock(d time.Duration) {
	sleep(r.t.Context(), d)
	synctest.Wait()
}

func TestCheckpointComparer_AgreeOnEqualCheckpoints(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFakeRegion(t, 3)
		r.startComparing()
		defer r.close()

		r.advanceClock(time.Second)
		if _, ok := r.all[0].unsigned.Agreed(); ok {
			t.Error("agreed on a seal before there is one")
		}

		for i := range int64(20) {
			r.sealAll(fmt.Sprint(i))
			r.advanceClock(time.Second)
			for j, x := range r.all {
				if x.agreedCheckpoint() != i || x.divergence != nil {
					t.Fatalf("voter %d: agreed on %d of %d, stopped %v", j, x.agreedCheckpoint(), i, x.divergence)
				}
			}
		}

		for j, x := range r.all {
			if x.requestCount > 20*2*3 {
				t.Errorf("voter %d was asked %d times about 20 seals", j, x.requestCount)
			}
		}
	})
}

// A replica whose state differs from the majority's must stop and report the difference. The others continue.
func TestCheckpointComparer_StopDivergedReplica(t *testing.T) {
	for _, compare := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			r := newFakeRegion(t, 3)
			if compare {
				r.startComparing()
			}
			defer r.close()

			r.sealAll("same")
			r.advanceClock(time.Second)
			for i, x := range r.all {
				x.applyCheckpoint([]string{"right", "right", "wrong"}[i])
			}

			r.advanceClock(5 * time.Second)
			d := r.all[2].divergence
			if !compare {
				// Without the comparison, nobody notices the fault.
				if d != nil {
					t.Errorf("stopped without comparing: %v", d)
				}
				return
			}

			if d == nil || d.Number != 1 || d.Own != digestOfCheckpoint(1, r.all[2].applied[1]) || d.Majority != digestOfCheckpoint(1, r.all[0].applied[1]) || len(d.With) != 2 {
				t.Fatalf("divergence = %+v, want the third voter's seal 1 against that of the other two", d)
			}

			for _, want := range []string{
				"checkpoint 1", "20 entries", fmt.Sprintf("%x", d.Own.Body), fmt.Sprintf("%x", d.Majority.Body),
				r.all[0].id.String(), "invite voter --replace",
			} {
				if !strings.Contains(d.Error(), want) {
					t.Errorf("%q is not in %q", want, d.Error())
				}
			}

			if r.all[2].agreedCheckpoint() != 0 {
				t.Errorf("the one that differs agrees up to %d", r.all[2].agreedCheckpoint())
			}

			for i, x := range r.all[:2] {
				if x.divergence != nil || x.agreedCheckpoint() != 1 {
					t.Errorf("voter %d: stopped %v, agreed %d", i, x.divergence, x.agreedCheckpoint())
				}
			}

			r.sealAll("next")
			r.advanceClock(5 * time.Second)
			if r.all[0].agreedCheckpoint() != 2 || r.all[1].agreedCheckpoint() != 2 {
				t.Errorf("the majority did not go on: %d, %d", r.all[0].agreedCheckpoint(), r.all[1].agreedCheckpoint())
			}
		})
	}
}

// If two replicas differ, nobody knows which one is wrong. Neither may stop, and neither may sign.
func TestCheckpointComparer_NeitherStopNorAgreeWithoutMajority(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFakeRegion(t, 3)
		r.startComparing()
		defer r.close()

		r.all[2].down = true
		for i, x := range r.all {
			x.applyCheckpoint([]string{"one", "other", "one"}[i])
		}

		r.advanceClock(10 * time.Second)
		for i, x := range r.all[:2] {
			if x.divergence != nil || x.agreedCheckpoint() != -1 {
				t.Errorf("voter %d: stopped %v, agreed %d", i, x.divergence, x.agreedCheckpoint())
			}
		}

		// The third replica decides.
		r.all[2].mu.Lock()
		r.all[2].down = false
		r.all[2].mu.Unlock()
		r.advanceClock(10 * time.Second)
		if r.all[1].divergence == nil || r.all[0].divergence != nil || r.all[0].agreedCheckpoint() != 0 {
			t.Errorf("stopped %v and %v, agreed %d", r.all[0].divergence, r.all[1].divergence, r.all[0].agreedCheckpoint())
		}
	})
}

// Voters that are down must not delay the others, and must not be asked too often.
func TestCheckpointComparer_TolerateMinorityDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFakeRegion(t, 5)
		r.startComparing()
		defer r.close()

		r.all[3].down, r.all[4].down = true, true
		for i := range 30 {
			r.sealAll(fmt.Sprint(i))
			r.advanceClock(time.Second)
		}

		for i, x := range r.all[:3] {
			if x.agreedCheckpoint() != 29 {
				t.Errorf("voter %d agreed up to %d", i, x.agreedCheckpoint())
			}
		}

		if n := r.all[3].requestCount; n > 3*31 {
			t.Errorf("a voter that is down was asked %d times in 30 s", n)
		}

		// With a third voter down, there is no majority.
		r.all[2].mu.Lock()
		r.all[2].down = true
		r.all[2].mu.Unlock()
		r.sealAll("alone")
		r.advanceClock(10 * time.Second)
		if r.all[0].agreedCheckpoint() != 29 {
			t.Errorf("agreed on %d with 2 of 5", r.all[0].agreedCheckpoint())
		}
	})
}

// A replica that returns far behind the latest checkpoints is compared while it catches up.
func TestCheckpointComparer_CompareLaggingReplica(t *testing.T) {
	for _, what := range []string{"same", "different"} {
		synctest.Test(t, func(t *testing.T) {
			r := newFakeRegion(t, 3)
			r.all[0].startComparing()
			r.all[1].startComparing()
			defer r.close()

			r.all[2].down = true
			for range 200 {
				r.sealAll("same")
			}

			r.advanceClock(time.Second)
			r.all[2].mu.Lock()
			r.all[2].down = false
			r.all[2].mu.Unlock()
			for range 50 {
				r.all[2].applyCheckpoint(what)
			}

			r.all[2].startComparing()
			r.advanceClock(5 * time.Second)
			if what == "same" && (r.all[2].divergence != nil || r.all[2].agreedCheckpoint() != 49) {
				t.Errorf("stopped %v, agreed %d", r.all[2].divergence, r.all[2].agreedCheckpoint())
			}
			if what == "different" && (r.all[2].divergence == nil || r.all[2].divergence.Number != 49) {
				t.Errorf("stopped %v", r.all[2].divergence)
			}

			for _, x := range r.all[:2] {
				if len(x.unsigned.ownDigests) > checkpointsKept || len(x.unsigned.peerDigests) > checkpointsKept {
					t.Errorf("%d and %d seals are kept, at most %d", len(x.unsigned.ownDigests), len(x.unsigned.peerDigests), checkpointsKept)
				}
			}
		})
	}
}

// A node without a vote compares its checkpoints, but does not count.
func TestCheckpointComparer_CompareButDoNotCountNonVoter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFakeRegion(t, 5)
		r.voters = r.voters[:3]
		r.startComparing()
		defer r.close()

		for i, x := range r.all {
			x.applyCheckpoint([]string{"right", "right", "wrong", "wrong", "right"}[i])
		}

		r.advanceClock(5 * time.Second)
		if r.all[2].divergence == nil || r.all[3].divergence == nil || r.all[0].divergence != nil {
			t.Errorf("stopped: %v, %v, %v", r.all[0].divergence, r.all[2].divergence, r.all[3].divergence)
		}

		for _, x := range r.all[3:] {
			if n := x.agreedCheckpoint(); n != -1 {
				t.Errorf("a node that does not vote agreed on %d", n)
			}
		}

		if r.all[4].divergence != nil || r.all[0].agreedCheckpoint() != 0 {
			t.Errorf("stopped %v, agreed %d", r.all[4].divergence, r.all[0].agreedCheckpoint())
		}
	})
}

// There is a majority if and only if more than half of the voters have the same digest.
func TestCheckpointComparer_RequireStrictMajority(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		n := rapid.IntRange(1, 7).Draw(t, "voters")
		s := &CheckpointComparer{
			cfg:         ComparerConfig{Self: "0"},
			ownDigests:  map[int64]CheckpointDigest{},
			peerDigests: map[int64]map[peer.ID]CheckpointDigest{5: {}},
		}

		var voters []peer.ID
		tally := map[CheckpointDigest]int{}
		for i := range n {
			id := peer.ID(fmt.Sprint(i))
			voters = append(voters, id)
			if i > 0 && rapid.IntRange(0, 3).Draw(t, "missing") == 0 {
				continue
			}

			sum := fakeDigest(5, rapid.SampledFrom([]string{"x", "y", "z"}).Draw(t, "body"))
			tally[sum]++
			if i == 0 {
				s.ownDigests[5] = sum
			} else {
				s.peerDigests[5][id] = sum
			}
		}

		s.agreedCheckpoint.Store(-1)
		s.cfg.OnAgreed = func(int64) {}
		s.cfg.Voters = func() []peer.ID { return voters }
		s.cfg.Logger = slog.New(slog.DiscardHandler)
		d := s.compareWithMajority()
		var majority *CheckpointDigest
		for sum, votes := range tally {
			if 2*votes > n {
				majority = &sum
			}
		}

		if wantStop := majority != nil && *majority != s.ownDigests[5]; wantStop != (d != nil) {
			t.Errorf("stopped %v, tally %v of %d", d, tally, n)
		}
		if wantAgree := majority != nil && *majority == s.ownDigests[5]; wantAgree != (s.agreedCheckpoint.Load() == 5) {
			t.Errorf("agreed %d, tally %v of %d", s.agreedCheckpoint.Load(), tally, n)
		}
	})
}

// Divergence is detected over the network, with the real state machine. One replica has applied another proof, and its
// next checkpoint shows it.
func TestCheckpointComparer_DetectDivergedStateMachine(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := testhosts.InMemory(t, 3, 0)
		diverged := make(chan *Divergence, 3)
		var comparers []*CheckpointComparer
		for i, n := range net.Nodes {
			m := newMachine(t, net.Fed)
			session := "same"
			if i == 2 {
				session = "another"
			}

			agent := fsmtest.New(1, 3, fsmtest.OpenRegistration).Agent("agent-1", startMillis)
			m.mustSubmit(t, agent.Sign(action.SessionOpen, map[string]any{"region": "a", "session": session}, ""))
			m.apply(t, fsm.EncodeSeal())
			client := serveStatus(t, n, StatusConfig{Read: m.read})
			s := NewCheckpointComparer(ComparerConfig{
				Self:           n.ID(),
				Voters:         net.VoterIDs,
				Read:           m.read,
				GetCheckpoints: client.Checkpoints,
				OnDiverged:     func(d *Divergence) { diverged <- d },
				OnAgreed:       func(int64) {},
				Logger:         slog.New(slog.DiscardHandler),
			})
			t.Cleanup(func() { s.Close() })
			comparers = append(comparers, s)
		}

		select {
		case d := <-diverged:
			if d.Number != 0 || d.Own.Size != 2 || d.Own.Body == d.Majority.Body || slices.Contains(d.With, net.Nodes[2].ID()) {
				t.Errorf("divergence = %v, want seal 0 of size 2, with another body on the other voters", d)
			}
		case <-time.After(10 * time.Second):
			t.Fatal("nobody noticed")
		}

		check.Eventually(t, 10*time.Second, "the majority agrees", func() bool {
			a, okA := comparers[0].Agreed()
			b, okB := comparers[1].Agreed()
			return okA && okB && a == 0 && b == 0
		})

		if _, ok := comparers[2].Agreed(); ok || len(diverged) > 0 {
			t.Error("the one that differs agrees, or another stopped")
		}
	})
}

// TestCheckpointComparer_AgreeAfterPruning: in a quiet region, the checkpoints that voters compare after a start reach into pruned
// ones.
func TestCheckpointComparer_AgreeAfterPruning(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFakeRegion(t, 3)
		r.sealAll("old")
		r.sealAll("new")
		for _, x := range r.all {
			x.firstCheckpoint = 1
		}

		r.startComparing()
		defer r.close()
		r.advanceClock(time.Second)
		if got := r.all[0].agreedCheckpoint(); got != 1 {
			t.Errorf("agreed on seal %d, want 1", got)
		}
	})
}
