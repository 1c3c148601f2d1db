package follow

import (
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

func TestStateSync_CatchesUpAfterBeingAway(t *testing.T) {
	for _, keepAll := range []bool{false, true} {
		runWithVoter(t, func(t *testing.T, o *agingOrigin, v *syncingVoter) {
			v.keepAll = keepAll
			v.voteAndStop()
			old := o.oldest.Checkpoint
			o.advanceHorizon().prune()

			mirror := v.start(time.Second)
			mirror.ExpectCheckpoint(old)
			o.addDays(1)
			advanceClock(time.Minute)
			v.wantMirror(256, 1)

			if status := mirror.Status(); status.Error != "" || status.LastError != "" {
				t.Errorf("after a checkpoint whose seal is pruned, the status is %+v, want no error", status)
			}
			check.NoError(t, mirror.Read(func(view *fsm.View) error {
				size, err := view.CertifiedSize()
				if size != o.machine.Size() {
					t.Errorf("the mirror has a certificate of %d entries, want %d", size, o.machine.Size())
				}
				return err
			}))
		})
	}
}

func TestStateSync_UpdatesStandby(t *testing.T) {
	runWithVoter(t, func(_ *testing.T, o *agingOrigin, v *syncingVoter) {
		v.voteAndStop()
		size := o.advanceHorizon().prune().machine.Size()
		v.start(time.Minute, func(cfg *MirrorsConfig) {
			cfg.Standby = true
			cfg.LocalVoters = func() []peer.ID { return []peer.ID{"down", "a2"} }
			cfg.Certified = func(string) int64 { return size }
		})
		v.wantMirror(256, 1)
	})
}

func TestStateSync_RejectsForgedFrames(t *testing.T) {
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

	runWithVoter(t, func(t *testing.T, o *agingOrigin, first *syncingVoter) {
		o.advanceHorizon().prune()
		for name, lie := range lies {
			t.Log("a1 lies:", name)
			var lied atomic.Bool
			first.mesh.add("a1", tamperFrames(o.handler(), lie.kind, func(f *frame) {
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

// throttleBatches makes a1 the only peer. It sends one batch for each value in the channel, and counts snapshots.
func (v *syncingVoter) throttleBatches() (allow chan struct{}, snapshots *atomic.Int64) {
	allow = make(chan struct{}, 100)
	snapshots = new(atomic.Int64)
	counting := observeRequest(v.origin.handler(), func(r *requestBody) {
		if r.Snapshot != nil {
			snapshots.Add(1)
		}
	})

	v.mesh.add("a2", nil)
	v.mesh.add("a1", tamperFrames(counting, frameBatch, func(f *frame) {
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
func TestStateSync_ResumesAfterRestart(t *testing.T) {
	runWithVoter(t, func(t *testing.T, o *agingOrigin, v *syncingVoter) {
		o.advanceHorizon().addDays(400).prune()
		allow, snapshots := v.throttleBatches()

		done := int64(-1)
		for range 3 {
			allow <- struct{}{}
			status := v.start(time.Second).Status()
			if status.Sync.Done <= done || status.Following || !strings.Contains(status.SyncText(), stepEntries) {
				t.Fatalf("after one more batch, the status is %+v, want more than %d entries fetched", status, done)
			}

			done = status.Sync.Done
			advanceClock(10 * time.Second)
			v.stop()
			o.addDays(1).prune()
		}

		close(allow)
		v.start(time.Second)
		v.wantMirror(256, 0)
		if snapshots.Load() != 1 {
			t.Errorf("the snapshot was fetched %d times, want once", snapshots.Load())
		}
	})
}

func TestStateSync_StartsOverIfOvertakenByPruning(t *testing.T) {
	runWithVoter(t, func(_ *testing.T, o *agingOrigin, v *syncingVoter) {
		o.advanceHorizon().prune()
		v.throttleBatches()
		v.start(time.Second)
		v.stop()

		o.advanceHorizon().prune()
		v.mesh.add("a1", o.handler())
		v.mesh.add("a2", o.handler())
		v.start(time.Minute)
		v.wantMirror(512, 0)
	})
}

// The first attempt finds the disk full.
func TestStateSync_RecoversFromFullDiskOverLibp2p(t *testing.T) {
	check.E2E(t)

	o := newAgingOrigin(t).advanceHorizon().addDays(300).prune()
	serving := newHost(t, o.fed.Nodes["a"][0], overTCP)
	syncing := newHost(t, o.fed.Nodes["b"][0], overTCP)
	addAddresses(syncing, serving)

	server := o.serverConfig()
	server.Host = serving
	server.Snapshots = func() *snapshot.Dir { return o.snapshots }
	server.Access = p2p.NewAccess(p2p.AccessConfig{Region: "a", Logger: discardLogger()})
	check.NoError(t, server.Access.SetDocument(o.fed.Document))
	defer Serve(server).Close()

	v := newSyncingVoter(t, nil, o)
	var commits atomic.Int64
	v.open = func(dir string) (store.Store, error) {
		st, err := pebblestore.Open(dir, pebblestore.Options{Series: fsm.Series(), Logger: discardLogger()})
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

	v.mirrors.Of("a").waitForOrigin(t, o.origin)
	v.mirrors.Of("a").waitForOrigin(t, o.addDays(1).origin)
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

func TestStateSync_RetriesOtherPeersDuringEndlessSnapshot(t *testing.T) {
	runWithVoter(t, func(_ *testing.T, o *agingOrigin, v *syncingVoter) {
		o.advanceHorizon().prune()
		v.mesh.add("a1", endlessSnapshot)
		v.mesh.add("a2", nil)
		v.start(2 * syncTurnDuration)

		v.mesh.add("a2", o.handler())
		advanceClock(3 * syncTurnDuration)
		v.wantMirror(256, 0)
	})
}

func TestStateSync_RotatesEdgeAfterStalledImport(t *testing.T) {
	runWithVoter(t, func(t *testing.T, o *agingOrigin, v *syncingVoter) {
		o.advanceHorizon().prune()
		oneHash, err := fsm.Query(o.machine, func(view *fsm.View) (*fsm.Batch, error) {
			return fsm.ReadBatch(view.Ledger(), fsm.BatchRequest{First: 256, Size: o.machine.Size(), Edge: true}, 1)
		})
		check.NoError(t, err)

		var offers atomic.Int64
		gone := frame{Kind: frameRefusal, Code: refusedPruned}
		v.mesh.add("a1", tamperFrames(o.handler(), frameBatch, func(f *frame) {
			if f.Batch.From == 0 {
				offers.Add(1)
				*f = *batchFrame(oneHash)
			} else {
				*f = gone
			}
		}))

		// The honest peer has no hashes before its first entry.
		honest := tamperRequest(o.handler(), func(r *requestBody) {
			if want := r.Batches; want != nil && want.Edge {
				want.From = want.First
			}
		})
		v.mesh.add("a2", tamperFrames(honest, frameBatch, func(f *frame) {
			if len(f.Batch.Hashes) > 0 {
				*f = gone
			}
		}))

		v.start(time.Minute)
		v.wantMirror(256, 0)
		if got := offers.Load(); got != 2 {
			t.Errorf("state sync began %d times, want once with the liar and once without", got)
		}
	})
}
