package follow

import (
	"errors"
	"io"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/snapshot"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/test/kit/check"
)

func TestServer_EnforcesAccessAndTimeoutsForStateSync(t *testing.T) {
	runWithVoter(t, func(t *testing.T, o *agingOrigin, v *syncingVoter) {
		ask := func(request requestBody, region string) Stream {
			request.Region = region
			stream, _ := v.mesh.open(t.Context(), "a1")
			check.NoError(t, writeRequest(stream, &request))
			advanceClock(time.Second)
			return stream
		}

		for _, request := range []requestBody{{Snapshot: &filePosition{}}, {Batches: &fsm.BatchRequest{Size: 3}}} {
			if fr, err := readFrame(ask(request, "b")); err != nil || fr.Code != refusedRegion {
				t.Errorf("a stranger that asks for a mirror got %+v and %v, want a refusal", fr, err)
			}

			stalled := ask(request, "a")
			advanceClock(time.Minute)
			if _, err := readFrame(stalled); !errors.Is(err, errReset) {
				t.Errorf("a reader that stalled got %v, want a reset stream", err)
			}
		}

		// Pruning overtakes a stream of entries.
		slow := ask(requestBody{From: 1, CheckpointsFrom: 1}, "a")
		o.advanceHorizon().prune()
		_, err := readFrame(slow)
		check.NoError(t, err)
		if fr, err := readFrame(slow); err != nil || fr.Code != refusedPruned || fr.First != 256 {
			t.Errorf("the stream went on with %+v and %v, want pruned before 256", fr, err)
		}
	})
}

func TestServer_RefusesSnapshotThatItLacks(t *testing.T) {
	runInMesh(t, func(t *testing.T, n *mesh) {
		n.add("a1", handlerFor(newOrigin(t, openFed(), "a").server()))
		stream := check.Must(n.open(t.Context(), "a1"))
		defer func() { _ = stream.Reset() }()

		check.NoError(t, writeRequest(stream, &requestBody{Region: "a", Snapshot: &filePosition{}}))
		if f := mustReadFrame(t, stream, frameRefusal); f.Code != refusedSnapshot {
			t.Errorf("the refusal has the code %q, want %q", f.Code, refusedSnapshot)
		}
	})
}

// A tiny request fetches a whole snapshot, and another region's voters can repeat it on four streams each.
func TestServer_LimitsSnapshotDownloadsOfOtherRegion(t *testing.T) {
	useOneCore(t)
	synctest.Test(t, func(t *testing.T) {
		o := newAgingOrigin(t).addDays(1)
		cfg := o.serverConfig()
		cfg.Snapshots = func() *snapshot.Dir { return o.snapshots }
		cfg.Access = p2p.NewAccess(p2p.AccessConfig{Region: o.region, Logger: discardLogger()})
		check.NoError(t, cfg.Access.SetDocument(o.fed.Document))

		var work costlyFederation
		read := cfg.Read
		cfg.Read = func(fn func(*fsm.View) error) error {
			work.spend(time.Microsecond)
			return read(fn)
		}
		srv := newServer(cfg)

		const downloads = 100
		began := time.Now()
		voters := cfg.Access.ForeignVoters("b")
		var streams sync.WaitGroup
		for i := range downloads {
			client, server := newPipe()
			streams.Go(func() {
				defer func() { _ = server.Reset() }()
				if err := srv.handleStream(t.Context(), voters[i%len(voters)], server); err != nil {
					t.Errorf("download %d: %v", i, err)
				}
			})
			check.NoError(t, writeRequest(client, &requestBody{Region: "a", Snapshot: &filePosition{}}))
			streams.Go(func() { _, _ = io.Copy(io.Discard, client) })
		}
		streams.Wait()

		if most := work.workingMax.Load(); most != 1 {
			t.Errorf("up to %d requests read the ledger at a time, want one", most)
		}
		if took := time.Since(began); took < time.Second {
			t.Errorf("%d downloads took %v, want at least a second", downloads, took)
		}
	})
}
