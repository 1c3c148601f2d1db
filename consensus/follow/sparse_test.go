package follow

import (
	"errors"
	"io"
	"sync/atomic"
	"testing"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/merkle"
	"github.com/bizra/bizra/test/kit/check"
)

func TestSparseStream_LeavesOutCheckpointsAndBringsCertificates(t *testing.T) {
	const checkpoints = 200 // in 2 s

	runInMesh(t, func(t *testing.T, n *mesh) {
		fed := openFed()
		o := newOrigin(t, fed, "a")
		n.add("a1", handlerFor(o.server()))

		var computed, recorded atomic.Int64
		replica := newEmptyReplica(t, fed, "a")
		r := startFollowerWith(t, replica, n, func(cfg *Config) {
			cfg.OnExecuted = func(*entry.UnsignedCheckpoint) { computed.Add(1) }
			cfg.OnCertificate = func(note []byte) error {
				res, err := replica.ApplyCertificate(note)
				if err == nil && res.Accepted() {
					recorded.Add(1)
				}
				return err
			}
		})

		for range checkpoints {
			unsigned := o.grow(1).apply(fsm.EncodeSeal()).Checkpoint
			advanceClock(5 * time.Millisecond)
			o.apply(fed.Certify(unsigned))
			o.feed.NotifyCertificate()
			advanceClock(5 * time.Millisecond)
		}
		advanceClock(2 * frameInterval)
		_ = r.stop()

		if got := computed.Load(); got < 10 || got > checkpoints/2 {
			t.Errorf("the replica computed %d of %d seals, want about two in each %v", got, checkpoints, frameInterval)
		}
		if recorded.Load() < computed.Load()-1 {
			t.Errorf("%d of %d seals got their certificates, want all but the first", recorded.Load(), computed.Load())
		}

		certified, err := fsm.Query(replica, (*fsm.View).CertifiedSize)
		check.NoError(t, err)
		if certified != o.machine.Size() {
			t.Errorf("%d entries are certified, want %d", certified, o.machine.Size())
		}
	})
}

func TestSparseStream_LeavesPeerWithBadCertificates(t *testing.T) {
	accept := func([]byte) error { return nil }
	for name, c := range map[string]struct {
		change func(f *frame, out io.Writer)
		verify func([]byte) error
	}{
		"repeated":  {func(f *frame, out io.Writer) { _ = p2p.WriteMessage(out, FrameBytesMax, f) }, accept},
		"malformed": {func(f *frame, _ io.Writer) { f.Certificate = []byte("no note") }, accept},
		"forged":    {func(*frame, io.Writer) {}, func([]byte) error { return errors.New("bad signature") }},
	} {
		t.Run(name, func(t *testing.T) {
			runInMesh(t, func(t *testing.T, n *mesh) {
				fed := openFed()
				o := newOrigin(t, fed, "a").grow(1).seal().grow(1).seal()
				n.add("liar", relay(handlerFor(o.server()), func(f *frame, out io.Writer) bool {
					if f.Kind == frameCertificate {
						c.change(f, out)
					}
					return true
				}))

				r := startFollower(t, fed, n, func(cfg *Config) { cfg.OnCertificate = c.verify })
				advanceClock(time.Second)
				if status := r.follower.Status(); status.Following || status.LastError == "" {
					t.Errorf("the follower has not left the peer: %+v", status)
				}
				_ = r.stop()
			})
		})
	}
}

func TestSparseStream_KeepsLatestCertifiedCheckpoint(t *testing.T) {
	runInMesh(t, func(t *testing.T, n *mesh) {
		fed := openFed()
		o := newOrigin(t, fed, "a")
		for range 20 {
			o.grow(1).seal()
		}
		want := o.machine.Size()
		o.grow(1).apply(fsm.EncodeSeal()) // never certified
		n.add("a1", handlerFor(o.server()))

		replica := newEmptyReplica(t, fed, "a")
		r := startFollowerWith(t, replica, n, func(cfg *Config) {
			cfg.OnCertificate = func(note []byte) error {
				_, err := replica.ApplyCertificate(note)
				return err
			}
		})
		advanceClock(time.Second)
		_ = r.stop()

		if got, err := fsm.Query(replica, (*fsm.View).CertifiedSize); err != nil || got != want {
			t.Errorf("%d entries are certified, with error %v, want %d", got, err, want)
		}
	})
}

func TestSparseStream_SendsCheckpointsToLaggingFollower(t *testing.T) {
	o := newOrigin(t, openFed(), "a")
	growBy := func(entries int) {
		for range entries/10 + 1 {
			o.grow(10).seal()
		}
	}
	growBy(1000)

	pos := streamPosition{remaining: merkle.SizeMax, checkpointSizeMin: 1, sparse: sparsePosition{enabled: true}}
	for range 15 {
		f, err := fsm.Query(o.machine, func(v *fsm.View) (*frame, error) { return buildNextFrame(v, 0, &pos) })
		check.NoError(t, err)
		if f.Kind == frameCheckpoint {
			return
		}
		growBy(len(f.Entries))
	}
	t.Errorf("%d of %d entries were sent, and no seal", pos.nextEntry, o.machine.Size())
}
