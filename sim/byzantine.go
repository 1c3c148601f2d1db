package sim

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"

	"github.com/libp2p/go-libp2p/core/host"

	"github.com/bizra/bizra/consensus/attest"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/sim/internal/world"
)

// byzantineRegion is a dishonest region. It has the region's keys and its voters' hosts and disks. Its nodes run
// unchanged, but their messages can be changed, suppressed or added to.
type byzantineRegion struct {
	world.Misbehavior
	Region string

	world   *testbed
	telling sync.WaitGroup // messages on their way
	untold  atomic.Int64   // the count of telling, for callers that must not wait
}

// makeByzantine turns a region into a Byzantine region. From now on, the auditor ignores what its nodes hold.
func (w *testbed) makeByzantine(region string) *byzantineRegion {
	l := &byzantineRegion{Region: region, world: w}
	w.SetMisbehavior(region, &l.Misbehavior)
	return l
}

// Checkpoint signs an arbitrary checkpoint and returns the message.
func (l *byzantineRegion) Checkpoint(c *checkpoint.Checkpoint) ([]byte, error) {
	note, err := checkpoint.Sign(c, l.world.Fed.LogKeys[l.Region])
	if err != nil {
		return nil, err
	}
	return l.encodeMessage(attest.KindCheckpoint, note), nil
}

func (l *byzantineRegion) encodeMessage(kind attest.Kind, payload []byte) []byte {
	return (&attest.Message{Kind: kind, Document: l.world.Fed.Document.Version, Payload: payload}).Encode()
}

// Tell sends messages from one of the region's hosts to every running voter of another region. It returns how many
// accepted them.
func (l *byzantineRegion) Tell(ctx context.Context, region string, messages ...[]byte) (told int, err error) {
	return l.sendFrom(ctx, l.runningHost(), region, messages)
}

// sendInBackground runs a part of the lie that takes time. The end of the fault waits for it.
func (l *byzantineRegion) sendInBackground(tell func()) {
	l.untold.Add(1)
	l.telling.Go(func() {
		defer l.untold.Add(-1)
		tell()
	})
}

// runningHost returns the host of a running voter of the region, or nil. Only the world's goroutine may call it.
func (l *byzantineRegion) runningHost() host.Host {
	running := l.world.RunningIn(l.Region)
	if len(running) == 0 || !running[0].Votes {
		return nil
	}
	return running[0].Host
}

// toldMessagesMax is the number of messages that fit into [newRequest].
const toldMessagesMax = attest.ExchangeMessagesMax - 1

// newRequest returns a request that delivers any messages. It begins with an empty one, because a leader holds a
// request that begins with a checkpoint until it can vote, which for a false one is never.
func newRequest(from, to string, document int64, messages [][]byte) *attest.Exchange {
	return &attest.Exchange{
		Version:  1,
		Region:   from,
		To:       to,
		Document: document,
		Messages: append([][]byte{nil}, messages...),
	}
}

func (l *byzantineRegion) sendFrom(
	ctx context.Context, from host.Host, region string, messages [][]byte,
) (told int, err error) {
	if from == nil {
		return 0, world.ErrNotRunning
	}

	request := newRequest(l.Region, region, l.world.Fed.Document.Version, messages)
	for _, n := range l.world.Voters(region) {
		if n.Running() == nil {
			continue
		}

		var response attest.Exchange
		const bytesMax = attest.ExchangeBytesMax + 32<<10
		callErr := p2p.CallLimit(ctx, from, n.CurrentID(), p2p.ProtocolAttest, bytesMax, request, &response)
		if callErr != nil {
			err = errors.Join(err, callErr)
			continue
		}
		told++
	}
	l.Lies.Add(int64(told))
	return told, err
}
