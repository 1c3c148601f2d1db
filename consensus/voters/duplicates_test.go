package voters

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/test/kit/check"
)

// detectorProcess is a process that looks for duplicate nodes.
type detectorProcess struct {
	*DuplicateDetector
	stopped atomic.Pointer[error]
}

// startDetectorProcess starts a process with a key, which considers only the given nodes to be voters.
func startDetectorProcess(
	t *testing.T, fed *fsmtest.Federation, key *pci.PrivateKey, recoveries int64, voters ...*pci.PrivateKey,
) *detectorProcess {
	t.Helper()
	h, err := p2p.NewHost(p2p.Config{Key: key, Listen: []string{"/ip4/127.0.0.1/tcp/0"}})
	if err != nil {
		t.Fatal(err)
	}

	var ids []peer.ID
	for _, v := range voters {
		ids = append(ids, p2p.PeerID(v.Public()))
	}

	log := slog.New(slog.DiscardHandler)
	access := p2p.NewAccess(p2p.AccessConfig{
		Region: "a",
		Logger: log,
		Raft:   func() (p2p.RaftPeers, bool) { return p2p.NewRaftPeers(ids, nil), true },
	})
	if err := access.SetDocument(fed.Document); err != nil {
		t.Fatal(err)
	}

	w := &detectorProcess{}
	w.DuplicateDetector = &DuplicateDetector{
		Host:       h,
		Access:     access,
		Started:    time.Now(),
		Recoveries: func() int64 { return recoveries },
		HasLeader:  func() bool { return true },
		Stop:       func(err error) { w.stopped.Store(&err) },
		Logger:     log,
	}

	srv := p2p.Serve(h, access, p2p.ProtocolStatus, p2p.Limits{}, func(_ context.Context, from peer.ID, request *statusRequest) (*NodeStatus, error) {
		return &NodeStatus{Process: w.handleQuery(from, request)}, nil
	})
	w.Start(t.Context())
	t.Cleanup(func() { _, _, _ = w.Close(), srv.Close(), h.Close() })
	return w
}

func (w *detectorProcess) dial(t *testing.T, to *detectorProcess) {
	t.Helper()
	if err := w.Host.Connect(t.Context(), *host.InfoFromHost(to.Host)); err != nil {
		t.Fatal(err)
	}
}

func (w *detectorProcess) address() string { return w.Host.Addrs()[0].String() }

func TestDuplicates_OnlyVoterStopsDuplicateNode(t *testing.T) {
	check.E2E(t)

	fed := fsmtest.New(1, 3)
	keys := fed.Nodes["a"]
	readReplica, voter := startDetectorProcess(t, fed, keys[0], 0, keys[1:]...), startDetectorProcess(t, fed, keys[1], 0, keys[1:]...)
	original, clone := startDetectorProcess(t, fed, keys[2], 0, keys[1:]...), startDetectorProcess(t, fed, keys[2], 0, keys[1:]...)
	clone.dial(t, readReplica) // the order of the connections does not matter
	original.dial(t, readReplica)
	check.Eventually(t, check.Patience, "the read replica sees both", func() bool { return len(readReplica.Found()) == 1 })
	first := readReplica.Found()[0]
	check.Eventually(t, check.Patience, "the read replica has finished a round", func() bool {
		return readReplica.Found()[0].Seen.After(first.Seen)
	})
	if first.Addresses != [2]string{original.address(), clone.address()} || clone.stopped.Load() != nil {
		t.Errorf("the read replica found %+v, and stopped the clone: %v", first, clone.stopped.Load() != nil)
	}

	clone.dial(t, voter)
	original.dial(t, voter)
	check.Eventually(t, check.Patience, "the voter stops the clone", func() bool { return clone.stopped.Load() != nil })
	if err := *clone.stopped.Load(); !errors.Is(err, ErrDuplicateKey) || original.stopped.Load() != nil {
		t.Errorf("the clone stopped with %v; the original stopped: %v", err, original.stopped.Load() != nil)
	}
}

func TestDuplicates_BothGenerationsDetectSplitBrain(t *testing.T) {
	check.E2E(t)

	fed := fsmtest.New(1, 3)
	keys := fed.Nodes["a"]
	restored := fed.Next(func(d *federation.Document) {
		d.Regions[0].Generation, d.Regions[0].LogKey = d.Version, fsmtest.Key("drill").Public()
	})
	for name, c := range map[string]struct {
		drill          *fsmtest.Federation
		liveRecoveries int64
	}{"not readmitted yet": {fed, 0}, "both were restored": {restored, 1}} {
		live := startDetectorProcess(t, fed, keys[0], c.liveRecoveries, keys[0])
		drill := startDetectorProcess(t, c.drill, keys[1], 1, keys[1])
		drill.dial(t, live)
		for w, other := range map[*detectorProcess]*detectorProcess{live: drill, drill: live} {
			check.Eventually(t, check.Patience, name+": it sees the other generation", func() bool {
				return len(w.Found()) == 1
			})
			if got := w.Found()[0]; !got.Region || got.Addresses != [2]string{w.address(), other.address()} || w.stopped.Load() != nil {
				t.Errorf("%s: found %+v; stopped: %v", name, got, w.stopped.Load() != nil)
			}
		}
	}
}

// A restored node leads and connects within milliseconds of its start, before it knows that it votes.
func TestDuplicates_RestoredNodeRechecksUntilRoleIsKnown(t *testing.T) {
	check.E2E(t)

	w := startDetectorProcess(t, fsmtest.New(1, 1), fsmtest.Key("restored"), 1)
	w.task.Stop()
	if next := w.checkPeers(t.Context()); next != duplicateCheckRetry {
		t.Errorf("it looks again after %v, want %v", next, duplicateCheckRetry)
	}
}

func TestDuplicates_AreLimitedAndExpire(t *testing.T) {
	check.E2E(t)

	synctest.Test(t, func(t *testing.T) {
		detector := &DuplicateDetector{Logger: slog.New(slog.DiscardHandler)}
		for i := range duplicatesMax + 1 {
			detector.recordDuplicate(Duplicate{Peer: peer.ID(fmt.Sprint(i))})
		}
		before := len(detector.Found())
		<-time.After(duplicateShownFor + time.Second)
		if after := len(detector.Found()); before != duplicatesMax || after != 0 {
			t.Errorf("%d duplicates at first and %d later, want %d and 0", before, after, duplicatesMax)
		}
	})
}
