package sim

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/fxamacker/cbor/v2"
	"github.com/hashicorp/raft"
	"github.com/libp2p/go-libp2p/core/host"

	"github.com/bizra/bizra/consensus/attest"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/checkpoint"
)

// ByzantineRegion is a dishonest region. It has the region's keys and its voters' hosts and disks. Its nodes run
// unchanged, but their messages can be changed, suppressed or added to.
type ByzantineRegion struct {
	Region string

	world       *World
	telling     sync.WaitGroup              // messages on their way
	lies        atomic.Int64                // number of lies sent
	replacement atomic.Pointer[replacement] // for the entries that it serves
	times       atomic.Pointer[func(millis int64) int64]
	silent      atomic.Bool               // sends no attestation messages and relays no gossip
	proxy       atomic.Pointer[twinProxy] // if it runs copies of its voters

	mu      sync.Mutex
	changed map[uint64]bool // Raft indices of entries with a changed time
}

type replacement struct{ from, to []byte }

// MakeByzantine turns a region into a Byzantine region. From now on, the auditor ignores what its nodes hold.
func (w *World) MakeByzantine(region string) *ByzantineRegion {
	l := &ByzantineRegion{Region: region, world: w, changed: map[uint64]bool{}}
	for _, n := range w.Nodes(region) {
		n.byzantine.Store(l)
	}
	return l
}

// Replace makes the region's nodes replace a text in the ledger that they serve. Both texts must have the same length.
func (l *ByzantineRegion) Replace(from, to string) error {
	if len(from) != len(to) || from == "" {
		return fmt.Errorf("sim: replace %q by %q: the texts must have the same length", from, to)
	}
	l.replacement.Store(&replacement{[]byte(from), []byte(to)})
	return nil
}

// ChangeTimes makes the region's leader write other times into its Raft entries. Nil restores the correct ones.
func (l *ByzantineRegion) ChangeTimes(change func(millis int64) int64) {
	if change == nil {
		l.times.Store(nil)
		return
	}
	l.times.Store(&change)
}

// Checkpoint signs an arbitrary checkpoint and returns the message.
func (l *ByzantineRegion) Checkpoint(c *checkpoint.Checkpoint) ([]byte, error) {
	note, err := checkpoint.Sign(c, l.world.Fed.LogKeys[l.Region])
	if err != nil {
		return nil, err
	}
	return l.message(attest.KindCheckpoint, note), nil
}

func (l *ByzantineRegion) message(kind attest.Kind, payload []byte) []byte {
	return (&attest.Message{Kind: kind, Document: l.world.Fed.Document.Version, Payload: payload}).Encode()
}

// Tell sends messages from one of the region's hosts to every running voter of another region. It returns how many
// accepted them.
func (l *ByzantineRegion) Tell(ctx context.Context, region string, messages ...[]byte) (told int, err error) {
	return l.tellFrom(ctx, l.speaker(), region, messages)
}

// speaker returns the host of a running voter of the region, or nil. Only the world's goroutine may call it.
func (l *ByzantineRegion) speaker() host.Host {
	running := l.world.runningIn(l.Region)
	if len(running) == 0 || !running[0].Votes {
		return nil
	}
	return running[0].host
}

func (l *ByzantineRegion) tellFrom(
	ctx context.Context, from host.Host, region string, messages [][]byte,
) (told int, err error) {
	if from == nil {
		return 0, errNotRunning
	}

	request := &attest.Exchange{
		Version:  1,
		Region:   l.Region,
		Document: l.world.Fed.Document.Version,
		Messages: messages,
		Evidence: []string{},
	}
	for _, n := range l.world.Voters(region) {
		if n.Running() == nil {
			continue
		}

		n.identity.Lock()
		to := n.ID
		n.identity.Unlock()

		var response attest.Exchange
		const bytesMax = attest.ExchangeBytesMax + 32<<10
		callErr := p2p.CallLimit(ctx, from, to, p2p.ProtocolAttest, bytesMax, request, &response)
		if callErr != nil {
			err = errors.Join(err, callErr)
			continue
		}
		told++
	}
	l.lies.Add(int64(told))
	return told, err
}

// changeTimes changes the times in Raft entries that the region's leader appends. The leader also applies and sends
// these objects.
func (l *ByzantineRegion) changeTimes(logs []*raft.Log) error {
	change := l.times.Load()
	if change == nil {
		return nil
	}

	l.mu.Lock()
	defer l.mu.Unlock()

	for _, log := range logs {
		if log.Type != raft.LogCommand || l.changed[log.Index] {
			continue
		}

		// After its first byte, a command is a CBOR array with the time in the second place.
		var command []cbor.RawMessage
		if err := cbor.Unmarshal(log.Data[1:], &command); err != nil {
			return err
		}

		var millis int64
		if err := cbor.Unmarshal(command[1], &millis); err != nil || millis == 0 {
			continue // a seal has no time
		}

		command[1] = certificate.Marshal((*change)(millis))
		log.Data = append(log.Data[:1:1], certificate.Marshal(command)...)
		l.changed[log.Index] = true
		l.lies.Add(1)
	}

	return nil
}

// served returns the bytes that the region's nodes send instead of b.
func (l *ByzantineRegion) served(b []byte) []byte {
	r := l.replacement.Load()
	if r == nil || !bytes.Contains(b, r.from) {
		return b
	}
	l.lies.Add(1)
	return bytes.ReplaceAll(b, r.from, r.to)
}
