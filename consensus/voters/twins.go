package voters

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/federation"
)

const (
	twinsMax     = 16
	twinShownFor = 10 * time.Minute // after it was last seen, so that an operator sees a clone that has stopped
	twinsDelay   = 100 * time.Millisecond
	twinsRetry   = 2 * time.Second // while a connection is in doubt
	twinsIdle    = time.Hour       // or until the next connection
	twinsAskMax  = 32              // peers in one round
)

// ErrTwin stops the later one of two processes with the same node key.
var ErrTwin = errors.New("another process is running with this node's key")

// process tells the processes with one key apart, and the generations of a region.
type process struct {
	StartedNanos int64    `cbor:"1,keyasint"`
	Recoveries   int64    `cbor:"2,keyasint,omitempty"`
	Led          bool     `cbor:"3,keyasint,omitempty"` // it is a voter with a leader, so its region takes proofs
	Addresses    []string `cbor:"4,keyasint,omitempty"`
	// FirstKey is the first log key of its generation. Two restores of one backup differ only in this.
	FirstKey federation.Key `cbor:"5,keyasint"`
}

func (p *process) sameGeneration(other *process) bool {
	return p.Recoveries == other.Recoveries && p.FirstKey == other.FirstKey
}

// stopOrder tells a process that an earlier one has its key.
type stopOrder struct {
	StartedNanos int64  `cbor:"1,keyasint"` // of the process that must stop
	Earlier      string `cbor:"2,keyasint"` // address of the other one
}

// Twin is something that runs twice: a node, or the region.
type Twin struct {
	Peer peer.ID
	// Region is true if the peer votes in another generation of this region. The first address is then this node's.
	// Otherwise the addresses are those of two processes with the peer's key, the earlier one first.
	Region    bool
	Addresses [2]string
	Seen      time.Time
}

// Twins finds two processes with one node key, and two generations of a region that both take proofs. It asks over each
// connection of a peer who is there. Both must respond, so a dead connection to a restarted node is no twin. A voter
// stops the later one of two processes, which is always safe. It stops no generation, because only an operator knows
// which one is wanted.
//
// Set all exported fields before Start. It is safe for concurrent use.
type Twins struct {
	Host       host.Host
	Access     *p2p.Access
	Started    time.Time
	Recoveries func() int64
	Led        func() bool // this node is a voter with a leader
	Stop       func(error) // stops this node
	Logger     *slog.Logger

	task    periodic.Task
	notify  *network.NotifyBundle
	settled map[string]bool // IDs of connections that need no more questions; owned by the task

	mu    sync.Mutex
	found map[peer.ID]Twin
}

// Start watches the host's connections until Close.
func (t *Twins) Start(ctx context.Context) {
	t.notify = &network.NotifyBundle{ConnectedF: func(network.Network, network.Conn) { t.Check() }}
	t.Host.Network().Notify(t.notify)
	t.task.Start(twinsRetry, func() time.Duration { return t.check(ctx) })
}

// Check makes the next round of questions begin soon.
func (t *Twins) Check() { t.task.RunWithin(twinsDelay) }

// Close stops watching.
func (t *Twins) Close() error {
	t.Host.Network().StopNotify(t.notify)
	t.task.Stop()
	return nil
}

// Found returns the twins of the last ten minutes, sorted by peer. t may be nil.
func (t *Twins) Found() []Twin {
	if t == nil {
		return nil
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	maps.DeleteFunc(t.found, func(_ peer.ID, tw Twin) bool { return time.Since(tw.Seen) > twinShownFor })
	return slices.SortedFunc(maps.Values(t.found), func(a, b Twin) int { return cmp.Compare(a.Peer, b.Peer) })
}

func (t *Twins) record(tw Twin) {
	known := slices.ContainsFunc(t.Found(), func(was Twin) bool { return was.Peer == tw.Peer })
	t.mu.Lock()
	defer t.mu.Unlock()

	if t.found == nil {
		t.found = make(map[peer.ID]Twin)
	}
	if !known && len(t.found) >= twinsMax {
		return
	}
	if !known {
		t.Logger.Error("a duplicate of a node or of this region is running; run `bizra status` for next steps",
			"peer", tw.Peer, "region", tw.Region, "first", tw.Addresses[0], "second", tw.Addresses[1])
	}

	tw.Seen = time.Now()
	t.found[tw.Peer] = tw
}

func (t *Twins) self() *process {
	self := &process{
		StartedNanos: t.Started.UnixNano(),
		Recoveries:   t.Recoveries(),
		Led:          t.Led(),
		Addresses:    p2p.OwnAddresses(t.Host),
	}
	if own, ok := t.Access.Document().Region(t.Access.Region()); ok {
		self.FirstKey = own.LogKeyAt(own.Generation)
	}
	return self
}

// check asks the peers that are in doubt, and returns the time until the next round. Only a voter of a recovered region
// looks for the other generation, so most nodes ask nothing.
func (t *Twins) check(ctx context.Context) time.Duration {
	next := twinsIdle
	settled := map[string]bool{}
	asked := 0
	recovered := false
	if t.Recoveries() > 0 {
		// Look again soon. This node may learn its role, and a peer may be admitted, after they have connected.
		next = twinsRetry
		recovered = t.Access.Role(t.Host.ID()) == p2p.Voter
	}

	for _, p := range t.Host.Network().Peers() {
		conns := t.Host.Network().ConnsToPeer(p)
		inDoubt := recovered || p2p.ManyOrigins(conns)
		if !inDoubt || (t.Access.Role(p) < p2p.ReadReplica && !t.Access.Removed(p)) {
			continue
		}
		if slices.ContainsFunc(conns, func(c network.Conn) bool { return !t.settled[c.ID()] }) {
			asked++
			single := false
			if asked <= twinsAskMax {
				single = t.compare(ctx, p, conns)
			}
			if !single {
				next = twinsRetry
				continue
			}
		}

		for _, c := range conns {
			settled[c.ID()] = true
		}
	}

	t.settled = settled
	return next
}

// compare asks over each connection of a peer, and reports whether all lead to one process of this generation.
func (t *Twins) compare(ctx context.Context, id peer.ID, conns []network.Conn) (settled bool) {
	type answer struct {
		*process
		conn network.Conn
	}
	self := t.self()
	settled = true
	var answers []answer
	for _, c := range conns {
		other := t.ask(ctx, c, &statusRequest{Process: self})
		settled = settled && other != nil && self.sameGeneration(other)
		if other != nil {
			answers = append(answers, answer{other, c})
			t.compareGenerations(id, self, other, p2p.AddressOf(c, other.Addresses))
		}
	}

	slices.SortFunc(answers, func(a, b answer) int { return cmp.Compare(a.StartedNanos, b.StartedNanos) })
	if len(answers) == 0 || answers[0].StartedNanos == answers[len(answers)-1].StartedNanos {
		return settled
	}

	// Two processes have responded. If the earlier one is still there, the later one must stop.
	first := answers[0]
	last := answers[len(answers)-1]
	earlier := p2p.AddressOf(first.conn, first.Addresses)
	if again := t.ask(ctx, first.conn, &statusRequest{Process: self}); again == nil {
		return false // the node has restarted between the two responses
	}

	t.record(Twin{Peer: id, Addresses: [2]string{earlier, p2p.AddressOf(last.conn, last.Addresses)}})
	t.ask(ctx, last.conn, &statusRequest{Process: self, Stop: &stopOrder{last.StartedNanos, earlier}})
	return false
}

func (t *Twins) compareGenerations(p peer.ID, self, other *process, address string) {
	if self.Led && other.Led && !self.sameGeneration(other) && t.Access.Role(p) != p2p.Voter {
		own := "this node"
		if len(self.Addresses) > 0 {
			own = self.Addresses[0]
		}
		t.record(Twin{Peer: p, Region: true, Addresses: [2]string{own, address}})
	}
}

// ask returns the process at the other end of a connection, or nil if it does not respond.
func (t *Twins) ask(ctx context.Context, c network.Conn, request *statusRequest) *process {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	var s NodeStatus
	if err := p2p.CallConn(ctx, t.Host, c, p2p.ProtocolStatus, statusResponseBytesMax, request, &s); err != nil {
		return nil
	}
	return s.Process
}

// answer handles the request of another node's Twins. Only a voter can stop this node.
func (t *Twins) answer(from peer.ID, request *statusRequest) *process {
	self := t.self()
	order := request.Stop
	if order != nil && order.StartedNanos == self.StartedNanos && t.Access.Role(from) == p2p.Voter {
		t.Stop(fmt.Errorf("%w, at %.256q, and it started first. If this data directory is a copy, delete it. If "+
			"it is the original, stop the other process, delete that process's data directory, and restart this node",
			ErrTwin, order.Earlier))
	}
	if conns := t.Host.Network().ConnsToPeer(from); len(conns) > 0 {
		t.compareGenerations(from, self, request.Process, p2p.AddressOf(conns[0], request.Process.Addresses))
	}
	return self
}
