package follow

import (
	"bytes"
	"context"
	"errors"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/snapshot"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/fsm/store/pebblestore"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/test/kit/check"
)

// changing returns a handler that passes frames of a kind to change.
func changing(honest handler, kind uint8, change func(*frame)) handler {
	closing := func(ctx context.Context, s Stream) error { return errors.Join(honest(ctx, s), s.Reset()) }
	return relay(closing, func(f *frame, _ io.Writer) bool {
		if f.Kind == kind {
			change(f)
		}
		return true
	})
}

// rewriting returns a handler that passes each request to change first.
func rewriting(honest handler, change func(*requestBody)) handler {
	return func(ctx context.Context, s Stream) error {
		body, err := readRequest(s)
		if err != nil {
			return err
		}

		change(body)
		var changed bytes.Buffer
		if err := writeRequest(&changed, body); err != nil {
			return err
		}
		return honest(ctx, replayed{s, &changed})
	}
}

func TestANewMirrorTakesASnapshotUnlessItCanKeepAll(t *testing.T) {
	withVoter(t, func(t *testing.T, o *agingOrigin, first *syncingVoter) {
		join := func(keepAll bool, wantFirst int64) {
			t.Helper()
			v := newSyncingVoter(t, first.mesh, o)
			defer v.stop()

			v.keepAll = keepAll
			v.start(time.Second)
			v.wantMirror(wantFirst, 0)
		}

		o.age()
		join(true, 0)
		join(false, 256)

		o.prune()
		join(true, 256)
	})
}

func TestAMirrorThatWasAwaySyncsAndFollows(t *testing.T) {
	for _, keepAll := range []bool{false, true} {
		withVoter(t, func(t *testing.T, o *agingOrigin, v *syncingVoter) {
			v.keepAll = keepAll
			v.voteAndLeave()
			old := o.oldest.Checkpoint
			o.age().prune()

			mirror := v.start(time.Second)
			mirror.ExpectCheckpoint(old)
			o.days(1)
			pass(time.Minute)
			v.wantMirror(256, 1)

			if status := mirror.Status(); status.Error != "" || status.LastError != "" {
				t.Errorf("after a checkpoint whose seal is pruned, the status is %+v, want no error", status)
			}
			check.NoError(t, mirror.Read(func(view *fsm.View) error {
				size, err := view.CertifiedSize()
				if size != o.m.Size() {
					t.Errorf("the mirror has a certificate of %d entries, want %d", size, o.m.Size())
				}
				return err
			}))
		})
	}
}

func TestAStandbySyncs(t *testing.T) {
	withVoter(t, func(_ *testing.T, o *agingOrigin, v *syncingVoter) {
		v.voteAndLeave()
		size := o.age().prune().m.Size()
		v.start(time.Minute, func(cfg *MirrorsConfig) {
			cfg.Standby = true
			cfg.LocalVoters = func() []peer.ID { return []peer.ID{"down", "a2"} }
			cfg.Certified = func(string) int64 { return size }
		})
		v.wantMirror(256, 1)
	})
}

// The liars have a real snapshot to offer.
func TestAFalsePrunedDiscardsNothing(t *testing.T) {
	withVoter(t, func(t *testing.T, o *agingOrigin, v *syncingVoter) {
		v.voteAndLeave()
		had := o.m.Size()
		o.age()

		liar := rewriting(o.handler(), func(r *requestBody) { r.PrefersSnapshot = true })
		v.mesh.add("a1", liar)
		v.mesh.add("a2", nil)

		var log strings.Builder
		logged := func(cfg *MirrorsConfig) { cfg.Logger = slog.New(slog.NewTextHandler(&log, nil)) }
		if status := v.start(5*time.Minute, logged).Status(); status.Size != had || status.CaughtUp {
			t.Fatalf("with only a liar in reach, the status is %+v, want %d entries and not caught up", status, had)
		}

		v.stop()
		if got := strings.Count(log.String(), "is waiting for a second peer"); got != 1 {
			t.Errorf("the log says %d times why the mirror waits, want once", got)
		}

		v.mesh.add("a2", liar)
		v.mesh.add("a3", o.handler())
		v.start(time.Second)
		v.wantMirror(0, 0)
	})
}

func TestStateSyncTrustsNoPeer(t *testing.T) {
	lies := map[string]struct {
		kind   uint8
		change func(*frame)
	}{
		"snapshot":     {frameSnapshot, func(f *frame) { f.Part.Data[len(f.Part.Data)/2]++ }},
		"endless file": {frameSnapshot, func(f *frame) { f.Part.Total = snapshot.BytesMax }},
		"huge file":    {frameSnapshot, func(f *frame) { f.Part.Total = snapshot.BytesMax + 1 }},
		"heartbeat":    {frameSnapshot, func(f *frame) { *f = frame{Kind: frameHeartbeat} }},
		"hashes":       {frameBatch, func(f *frame) { slices.Reverse(f.Batch.Hashes) }},
		"half a hash":  {frameBatch, func(f *frame) { f.Batch.Proof = make([]byte, 16) }},
		"entries":      {frameBatch, func(f *frame) { slices.Reverse(f.Entries) }},
		"pruned":       {frameBatch, func(f *frame) { *f = frame{Kind: frameRefusal, Code: refusedPruned} }},
		"silence":      {frameBatch, func(*frame) { <-time.After(silenceMax + time.Second) }},
	}

	withVoter(t, func(t *testing.T, o *agingOrigin, first *syncingVoter) {
		o.age().prune()
		for name, lie := range lies {
			t.Log("a1 lies:", name)
			var lied atomic.Bool
			first.mesh.add("a1", changing(o.handler(), lie.kind, func(f *frame) {
				lied.Store(true)
				lie.change(f)
			}))

			v := newSyncingVoter(t, first.mesh, o)
			t.Cleanup(v.stop)
			v.start(time.Minute)
			v.wantMirror(256, 0)
			v.stop()
			if !lied.Load() {
				t.Error("the liar was never asked")
			}
		}
	})
}

// TestASnapshotNeedsTheHashesOfTheLock: one peer that has them is enough. Without any, the mirror keeps its ledger.
func TestASnapshotNeedsTheHashesOfTheLock(t *testing.T) {
	for _, stingy := range [][]peer.ID{{"a1"}, {"a1", "a2"}} {
		withVoter(t, func(t *testing.T, o *agingOrigin, v *syncingVoter) {
			v.voteAndLeave()
			o.age().prune()
			for _, p := range stingy {
				v.mesh.add(p, rewriting(o.handler(), func(r *requestBody) {
					if want := r.Batches; want != nil && want.Edge {
						want.From = want.First
					}
				}))
			}

			mirror := v.start(time.Second)
			if len(stingy) == 2 {
				if st := mirror.Status(); st.Blame == nil || st.Blame.Code != RefusedUnproven || st.Size >= 256 {
					t.Fatalf("the mirror has %d entries and the blame %+v, want the old ledger and %q",
						st.Size, st.Blame, RefusedUnproven)
				}
				v.mesh.add("a2", o.handler())
				v.told.mu.Lock()
				v.told.refused = nil
				v.told.mu.Unlock()
				pass(2 * time.Minute)
			}
			v.wantMirror(256, 1)
		})
	}
}

func TestASnapshotMustExtendTheLock(t *testing.T) {
	withVoter(t, func(t *testing.T, o *agingOrigin, v *syncingVoter) {
		v.voteAndLeave()
		fork := newAgingOrigin(t).days(2).age().prune()
		v.mesh.add("a1", fork.handler())
		v.mesh.add("a2", fork.handler())

		mirror := v.start(time.Minute)
		mirrored(t, o.origin, mirror)
		if blame := mirror.Status().Blame; blame == nil || blame.Code != RefusedRewritten {
			t.Errorf("the blame is %+v, want %q", blame, RefusedRewritten)
		}
	})
}

// trickle makes a1 the only peer. It sends one batch for each value in the channel, and counts snapshots.
func (v *syncingVoter) trickle() (allow chan struct{}, snapshots *atomic.Int64) {
	allow = make(chan struct{}, 100)
	snapshots = new(atomic.Int64)
	counting := relayRequest(v.origin.handler(), func(r *requestBody) {
		if r.Snapshot != nil {
			snapshots.Add(1)
		}
	})

	v.mesh.add("a2", nil)
	v.mesh.add("a1", changing(counting, frameBatch, func(f *frame) {
		select {
		case <-allow:
		default:
			<-time.After(2 * time.Second)
			*f = frame{Kind: frameRefusal, Code: refusedBeyond}
		}
	}))
	return allow, snapshots
}

// Each run of the voter gets one batch, while the origin grows and prunes.
func TestStateSyncResumes(t *testing.T) {
	withVoter(t, func(t *testing.T, o *agingOrigin, v *syncingVoter) {
		o.age().days(400).prune()
		allow, snapshots := v.trickle()

		done := int64(-1)
		for range 3 {
			allow <- struct{}{}
			status := v.start(time.Second).Status()
			if status.Sync.Done <= done || status.Following || !strings.Contains(status.SyncText(), stepEntries) {
				t.Fatalf("after one more batch, the status is %+v, want more than %d entries fetched", status, done)
			}

			done = status.Sync.Done
			pass(10 * time.Second)
			v.stop()
			o.days(1).prune()
		}

		close(allow)
		v.start(time.Second)
		v.wantMirror(256, 0)
		if snapshots.Load() != 1 {
			t.Errorf("the snapshot was fetched %d times, want once", snapshots.Load())
		}
	})
}

func TestStateSyncStartsAgainIfPruningOvertakesIt(t *testing.T) {
	withVoter(t, func(_ *testing.T, o *agingOrigin, v *syncingVoter) {
		o.age().prune()
		v.trickle()
		v.start(time.Second)
		v.stop()

		o.age().prune()
		v.mesh.add("a1", o.handler())
		v.mesh.add("a2", o.handler())
		v.start(time.Minute)
		v.wantMirror(512, 0)
	})
}

func TestASnapshotsFileResumes(t *testing.T) {
	withVoter(t, func(t *testing.T, o *agingOrigin, first *syncingVoter) {
		file, err := o.age().snapshots.Open(o.m.Size())
		check.NoError(t, err)
		whole, err := io.ReadAll(file)
		check.NoError(t, errors.Join(err, file.Close()))

		var offset atomic.Int64
		first.mesh.add("a1", changing(o.handler(), frameSnapshot, func(f *frame) { offset.Store(f.Part.At.Offset) }))
		first.mesh.add("a2", nil)

		// After one day the peer still has the file, and after two it has only newer ones.
		fetched := len(whole) - 100
		for _, want := range []int{fetched, 0} {
			o.days(1).prune()
			v := newSyncingVoter(t, first.mesh, o)
			t.Cleanup(v.stop)
			parts := v.stateSync("a").path(dirParts)
			check.NoError(t, os.MkdirAll(parts, 0o700))
			check.NoError(t, os.WriteFile(filepath.Join(parts, peer.ID("a1").String()), whole[:fetched], 0o600))

			v.start(time.Second)
			v.wantMirror(256, 0)
			if offset.Load() != int64(want) {
				t.Errorf("the peer sent the file from byte %d on, want %d", offset.Load(), want)
			}
		}
	})
}

func TestAReplacedStoreGoesWhileTheRegionIsIdle(t *testing.T) {
	withVoter(t, func(t *testing.T, _ *agingOrigin, v *syncingVoter) {
		v.voteAndLeave()
		check.NoError(t, os.MkdirAll(v.stateSync("a").path(dirReplaced), 0o700))

		v.start(time.Second)
		v.wantMirror(0, 0)
	})
}

// The node is killed before each step of the swap. It must fetch nothing again.
func TestAKillDuringTheSwapLosesNothing(t *testing.T) {
	for steps := range 3 {
		withVoter(t, func(t *testing.T, o *agingOrigin, v *syncingVoter) {
			v.voteAndLeave()
			o.age().prune()
			s := v.stateSync("a")
			if err := <-start(t, o.fed, v.mesh, func(cfg *Config) { cfg.Sync = s }).done; !errors.Is(err, ErrSynced) {
				t.Fatalf("the follower ended with %v, want ErrSynced", err)
			}

			renames := [][2]string{{s.Dir, s.Dir + ".until-kill"}, {s.path(dirImporting), s.Dir}}
			for _, names := range renames[:steps] {
				check.NoError(t, os.Rename(names[0], names[1]))
			}

			v.mesh.add("a1", relayRequest(o.handler(), func(r *requestBody) {
				if r.Snapshot != nil || r.Batches != nil {
					t.Errorf("after %d steps, the node asked for %+v again", steps, r)
				}
			}))
			o.days(1)
			v.start(time.Second)
			v.wantMirror(256, 1)
		})
	}
}

func TestServingStateSync(t *testing.T) {
	withVoter(t, func(t *testing.T, o *agingOrigin, v *syncingVoter) {
		ask := func(request requestBody, region string) Stream {
			request.Region = region
			stream, _ := v.mesh.open(t.Context(), "a1")
			check.NoError(t, writeRequest(stream, &request))
			pass(time.Second)
			return stream
		}

		for _, request := range []requestBody{{Snapshot: &filePosition{}}, {Batches: &fsm.Want{Size: 3}}} {
			if fr, err := readFrame(ask(request, "b")); err != nil || fr.Code != refusedRegion {
				t.Errorf("a stranger that asks for a mirror got %+v and %v, want a refusal", fr, err)
			}

			stalled := ask(request, "a")
			pass(time.Minute)
			if _, err := readFrame(stalled); !errors.Is(err, errReset) {
				t.Errorf("a reader that stalled got %v, want a reset stream", err)
			}
		}

		// Pruning overtakes a stream of entries.
		slow := ask(requestBody{From: 1, SealsFrom: 1}, "a")
		o.age().prune()
		_, err := readFrame(slow)
		check.NoError(t, err)
		if fr, err := readFrame(slow); err != nil || fr.Code != refusedPruned || fr.First != 256 {
			t.Errorf("the stream went on with %+v and %v, want pruned before 256", fr, err)
		}
	})
}

// The first attempt finds the disk full.
func TestStateSyncOnDiskOverLibp2p(t *testing.T) {
	check.E2E(t)

	o := newAgingOrigin(t).age().days(300).prune()
	serving := newHost(t, o.fed.Nodes["a"][0], overTCP)
	syncing := newHost(t, o.fed.Nodes["b"][0], overTCP)
	knows(syncing, serving)

	server := o.serverConfig()
	server.Host = serving
	server.Snapshots = func() *snapshot.Dir { return o.snapshots }
	server.Access = p2p.NewAccess(p2p.AccessConfig{Region: "a", Logger: quiet()})
	check.NoError(t, server.Access.SetDocument(o.fed.Document))
	defer Serve(server).Close()

	v := newSyncingVoter(t, nil, o)
	var commits atomic.Int64
	v.open = func(dir string) (store.Store, error) {
		st, err := pebblestore.Open(dir, pebblestore.Options{Series: fsm.Series(), Logger: quiet()})
		if dir == v.dir {
			return st, err
		}
		return fillingStore{st, &commits}, err
	}

	cfg := mirrorsConfig(syncing)
	cfg.Regions = []string{"a"}
	cfg.Peers = func(string) []peer.ID { return []peer.ID{serving.ID()} }
	v.configure(&cfg)
	v.mirrors = NewMirrors(cfg)
	defer v.stop()

	v.mirrors.Of("a").reaches(t, o.origin)
	v.mirrors.Of("a").reaches(t, o.days(1).origin)
	v.wantMirror(256, 0)
	if commits.Load() <= fullAtCommit {
		t.Errorf("the import made %d commits, so the disk was never full", commits.Load())
	}
}

const fullAtCommit = 5

// fillingStore fails one commit.
type fillingStore struct {
	store.Store
	commits *atomic.Int64
}

func (s fillingStore) Commit(writes []store.Write) error {
	if s.commits.Add(1) == fullAtCommit {
		return syscall.ENOSPC
	}
	return s.Store.Commit(writes)
}

func TestOnePeerIsEnoughInTheEnd(t *testing.T) {
	withVoter(t, func(t *testing.T, o *agingOrigin, v *syncingVoter) {
		v.voteAndLeave()
		o.age()

		v.mesh.add("a1", rewriting(o.handler(), func(r *requestBody) { r.PrefersSnapshot = true }))
		v.mesh.add("a2", nil)

		v.start(2 * secondPeerWait)
		v.wantMirror(256, 1)
	})
}
