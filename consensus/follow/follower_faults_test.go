package follow

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
	"pgregory.net/rapid"
)

// Faults of a stream.
const (
	faultNone = iota
	faultUnreachable
	faultCut   // it breaks within a frame
	faultStall // it stops
	faultFlip  // one bit of an entry or a checkpoint is changed
	faultKinds
)

// streamFault is the fault of one stream. It begins after some frames.
type streamFault struct{ kind, frame, at int }

// faultyPeer is a peer whose first streams fail as planned. After that, it works.
type faultyPeer struct {
	t        testing.TB
	inner    handler
	mask     byte // the bit that this peer changes; each faulty peer changes another one, so that no two send the same entry
	plan     []streamFault
	injected *[faultKinds]atomic.Int64
}

func (p *faultyPeer) serve(ctx context.Context, s Stream) error {
	if len(p.plan) == 0 {
		return p.inner(ctx, s)
	}

	f := p.plan[0]
	p.plan = p.plan[1:]
	if f.kind == faultUnreachable {
		p.injected[f.kind].Add(1)
		return errors.New("not now")
	}

	n := 0
	return relay(p.inner, func(fr *frame, out io.Writer) bool {
		n++
		if n <= f.frame || f.kind == faultNone {
			return true
		}

		switch f.kind {
		case faultCut:
			b := mustEncode(p.t, fr)
			_, _ = out.Write(b[:f.at%len(b)])
			_ = out.(Stream).Reset()
		case faultFlip:
			switch fr.Kind {
			case frameEntries:
				e := fr.Entries[f.at%len(fr.Entries)]
				// Do not change the log time. Nobody signs the time of the bootstrap, so only the next checkpoint would
				// reveal the change.
				e[f.at%bytes.LastIndex(e, []byte(`"time":`))] ^= p.mask
			case frameCheckpoint:
				fr.Checkpoint.State[f.at%32] ^= p.mask
			default:
				return true
			}

			p.injected[f.kind].Add(1)
			return true
		}

		p.injected[f.kind].Add(1)
		return false
	})(ctx, s)
}

func drawPlan(t *rapid.T) []streamFault {
	return rapid.SliceOfN(rapid.Custom(func(t *rapid.T) streamFault {
		return streamFault{
			rapid.IntRange(0, faultKinds-1).Draw(t, "kind"), rapid.IntRange(0, 3).Draw(t, "frame"),
			rapid.IntRange(0, 100_000).Draw(t, "at"),
		}
	}), 0, 6).Draw(t, "plan")
}

// TestFollower_ConvergesUnderRandomFaults follows two peers with random faults and an honest one, while the ledger
// grows.
func TestFollower_ConvergesUnderRandomFaults(t *testing.T) {
	var injected [faultKinds]atomic.Int64
	rapid.Check(t, func(rt *rapid.T) {
		plans := [2][]streamFault{drawPlan(rt), drawPlan(rt)}
		steps := rapid.SliceOfN(rapid.IntRange(0, 40), 1, 6).Draw(rt, "steps")
		var failure error
		synctest.Test(t, func(t *testing.T) { failure = followFaultyPeers(t, plans, steps, &injected) })
		if failure != nil {
			rt.Fatal(failure)
		}
	})

	for kind := faultUnreachable; kind < faultKinds; kind++ {
		if injected[kind].Load() == 0 {
			t.Errorf("fault %d never happened", kind)
		}
	}
}

func followFaultyPeers(t *testing.T, plans [2][]streamFault, steps []int, injected *[faultKinds]atomic.Int64) error {
	ctx, cancel := context.WithCancel(context.Background())
	n := newMesh(ctx)
	defer n.wg.Wait()
	defer cancel()

	fed := openFed()
	o := newOrigin(t, fed, "a").grow(30).seal()
	for i, plan := range plans {
		p := &faultyPeer{t: t, inner: handlerFor(o.server()), mask: 1 << i, plan: plan, injected: injected}
		n.add(peer.ID(fmt.Sprint("faulty", i)), p.serve)
	}

	n.add("honest", handlerFor(o.server()))
	r := startFollower(t, fed, n, func(c *Config) { c.Voters = func() []peer.ID { return nil } })
	defer func() { _ = r.stop() }()

	for _, k := range steps {
		if k%7 == 0 {
			o.grow(1).seal()
		}
		o.grow(k)
		advanceClock(time.Duration(k) * time.Second)
		if err := checkPrefix(o, r.replica); err != nil {
			return err
		}
	}

	advanceClock(time.Minute)
	if why := r.follower.Status().Diverged; why != "" {
		return errors.New(why)
	}
	if r.replica.Size() != o.machine.Size() {
		return fmt.Errorf("after a minute the replica has %d entries of %d: %+v",
			r.replica.Size(), o.machine.Size(), r.follower.Status())
	}
	return checkPrefix(o, r.replica)
}
