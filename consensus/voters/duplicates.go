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
	duplicatesMax = 16 // that are reported at the same time
	// duplicateShownFor is how long a duplicate is reported after it was last seen, so that an operator also notices
	// one that has stopped.
	duplicateShownFor      = 10 * time.Minute
	duplicateCheckDelay    = 100 * time.Millisecond
	duplicateCheckRetry    = 2 * time.Second // while a peer may be a duplicate
	duplicateCheckIdle     = time.Hour       // or until the next connection
	duplicateCheckPeersMax = 32              // peers that are queried in one round
)

// ErrDuplicateKey stops the newer of two processes that run with the same node key.
var ErrDuplicateKey = errors.New("another process is running with this node's key")

// processInfo distinguishes processes that share a node key, and generations of a region.
type processInfo struct {
	StartedNanos int64    `cbor:"1,keyasint"`
	Recoveries   int64    `cbor:"2,keyasint,omitempty"`
	HasLeader    bool     `cbor:"3,keyasint,omitempty"` // it is a voter with a leader, so its region accepts proofs
	Addresses    []string `cbor:"4,keyasint,omitempty"`
	// FirstKey is the first log key of its generation. Two restores of one backup differ only in this.
	FirstKey federation.Key `cbor:"5,keyasint"`
}

// isSameGeneration reports whether two processes belong to the same generation of their region. Each disaster recovery
// starts a new one, with a new key for its checkpoints. Two restores of one backup differ only in that key.
func (p *processInfo) isSameGeneration(other *processInfo) bool {
	return p.Recoveries == other.Recoveries && p.FirstKey == other.FirstKey
}

// stopRequest tells a process to stop, because an older process is running with the same key.
type stopRequest struct {
	StartedNanos   int64  `cbor:"1,keyasint"` // of the process that must stop
	EarlierAddress string `cbor:"2,keyasint"` // of the older process
}

// Duplicate is a detected duplicate: a second process with a node's key, or a second generation of this region.
type Duplicate struct {
	Peer peer.ID
	// Region is true if the peer votes in another generation of this region. The first address is then this node's.
	// Otherwise, the addresses are those of two processes with the peer's key, the older one first.
	Region    bool
	Addresses [2]string
	Seen      time.Time
}

// DuplicateDetector detects duplicate nodes, which are two processes with one node key, and split brain, in which two
// generations of a region both accept proofs. It queries each connection to a peer for the process behind it. Both
// processes must respond, so a dead connection to a restarted node does not count.
//
// A voter stops the newer of two duplicate nodes, which is always safe. It never stops a generation, because only an
// operator knows which one to keep.
//
// Set all exported fields before Start. It is safe for concurrent use.
type DuplicateDetector struct {
	Host       host.Host
	Access     *p2p.Access
	Started    time.Time
	Recoveries func() int64
	HasLeader  func() bool // whether this node is a voter with a leader
	Stop       func(error) // stops this node
	Logger     *slog.Logger

	task         periodic.Task
	notify       *network.NotifyBundle
	checkedConns map[string]bool // IDs of connections that need no more queries; owned by task

	mu    sync.Mutex // guards found
	found map[peer.ID]Duplicate
}

// Start checks the host's connections for two processes that share a node key, and for split brain, until Close.
func (d *DuplicateDetector) Start(ctx context.Context) {
	d.notify = &network.NotifyBundle{ConnectedF: func(network.Network, network.Conn) { d.Check() }}
	d.Host.Network().Notify(d.notify)
	d.task.Start(duplicateCheckRetry, func() time.Duration { return d.checkPeers(ctx) })
}

// Check schedules the next round of checks soon. It does not block.
func (d *DuplicateDetector) Check() { d.task.RunWithin(duplicateCheckDelay) }

// Close stops watching.
func (d *DuplicateDetector) Close() error {
	d.Host.Network().StopNotify(d.notify)
	d.task.Stop()
	return nil
}

// Found returns the duplicates that were seen in the last ten minutes, sorted by peer: second processes with a node's
// key, and second running copies of this region. d may be nil.
func (d *DuplicateDetector) Found() []Duplicate {
	if d == nil {
		return nil
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	maps.DeleteFunc(d.found, func(_ peer.ID, dup Duplicate) bool { return time.Since(dup.Seen) > duplicateShownFor })
	return slices.SortedFunc(maps.Values(d.found), func(a, b Duplicate) int { return cmp.Compare(a.Peer, b.Peer) })
}

// recordDuplicate stores a detected second copy of a node or of this region with the current time, and logs it if it is
// new. It drops a new one if [duplicatesMax] are already stored.
func (d *DuplicateDetector) recordDuplicate(dup Duplicate) {
	known := slices.ContainsFunc(d.Found(), func(other Duplicate) bool { return other.Peer == dup.Peer })
	d.mu.Lock()
	defer d.mu.Unlock()

	if d.found == nil {
		d.found = make(map[peer.ID]Duplicate)
	}
	if !known && len(d.found) >= duplicatesMax {
		return
	}
	if !known {
		d.Logger.Error("a duplicate of a node or of this region is running; run `bizra status` for next steps",
			"peer", dup.Peer, "region", dup.Region, "first", dup.Addresses[0], "second", dup.Addresses[1])
	}

	dup.Seen = time.Now()
	d.found[dup.Peer] = dup
}

// ownProcessInfo describes this process to a peer that checks for duplicates. The start time distinguishes processes
// that share a node key. Recoveries and FirstKey identify the region's generation, which each disaster recovery starts
// anew.
func (d *DuplicateDetector) ownProcessInfo() *processInfo {
	self := &processInfo{
		StartedNanos: d.Started.UnixNano(),
		Recoveries:   d.Recoveries(),
		HasLeader:    d.HasLeader(),
		Addresses:    p2p.OwnAddresses(d.Host),
	}
	if own, ok := d.Access.Document().Region(d.Access.Region()); ok {
		self.FirstKey = own.LogKeyAt(own.Generation)
	}
	return self
}

// checkPeers runs one round of checks for duplicates, and returns the time until the next. It queries a node of this
// region only if that has connections from several addresses, which may be two processes with one key. A voter of a
// region that was recovered from one disk queries all, because the previous voters may still be running as a second
// copy of the region. So most nodes send no queries.
func (d *DuplicateDetector) checkPeers(ctx context.Context) time.Duration {
	next := duplicateCheckIdle
	checked := map[string]bool{}
	queried := 0
	isRecoveredVoter := false
	if d.Recoveries() > 0 {
		// Check again soon. This node may learn its own role, and a peer may be admitted, only after they have
		// connected.
		next = duplicateCheckRetry
		isRecoveredVoter = d.Access.Role(d.Host.ID()) == p2p.Voter
	}

	for _, p := range d.Host.Network().Peers() {
		conns := d.Host.Network().ConnsToPeer(p)
		isSuspect := isRecoveredVoter || p2p.HasMultipleRemoteAddrs(conns)

		// Check only this region's nodes, whose role is at least ReadReplica, and its removed voters, because a
		// recovery removes the previous ones.
		if !isSuspect || (d.Access.Role(p) < p2p.ReadReplica && !d.Access.IsRemoved(p)) {
			continue
		}
		if slices.ContainsFunc(conns, func(c network.Conn) bool { return !d.checkedConns[c.ID()] }) {
			queried++
			isSingleProcess := false
			if queried <= duplicateCheckPeersMax {
				isSingleProcess = d.checkConnections(ctx, p, conns)
			}
			if !isSingleProcess {
				next = duplicateCheckRetry
				continue
			}
		}

		for _, c := range conns {
			checked[c.ID()] = true
		}
	}

	d.checkedConns = checked
	return next
}

// checkConnections queries each connection to a peer, and reports whether all lead to one process of this node's
// generation, that is, since the same disaster recovery. If two processes with the peer's key respond, it records the
// duplicate and tells the newer one to stop.
func (d *DuplicateDetector) checkConnections(
	ctx context.Context, id peer.ID, conns []network.Conn,
) (isSingleProcess bool) {
	type response struct {
		*processInfo
		conn network.Conn
	}
	self := d.ownProcessInfo()
	isSingleProcess = true
	var responses []response
	for _, c := range conns {
		other := d.queryProcess(ctx, c, &statusRequest{Process: self})
		isSingleProcess = isSingleProcess && other != nil && self.isSameGeneration(other)
		if other != nil {
			responses = append(responses, response{other, c})
			d.checkGeneration(id, self, other, p2p.AddressOf(c, other.Addresses))
		}
	}

	slices.SortFunc(responses, func(a, b response) int { return cmp.Compare(a.StartedNanos, b.StartedNanos) })
	if len(responses) == 0 || responses[0].StartedNanos == responses[len(responses)-1].StartedNanos {
		return isSingleProcess
	}

	// Two processes have responded. That is a duplicate only if the older one is still running.
	first := responses[0]
	last := responses[len(responses)-1]
	earlierAddress := p2p.AddressOf(first.conn, first.Addresses)
	if again := d.queryProcess(ctx, first.conn, &statusRequest{Process: self}); again == nil {
		return false // the node restarted between the two responses
	}

	addresses := [2]string{earlierAddress, p2p.AddressOf(last.conn, last.Addresses)}
	d.recordDuplicate(Duplicate{Peer: id, Addresses: addresses})
	d.queryProcess(ctx, last.conn, &statusRequest{Process: self, Stop: &stopRequest{last.StartedNanos, earlierAddress}})
	return false
}

// checkGeneration records split brain if this node and peer p both have a leader, and so accept proofs, but in
// different generations of the region, and p is not one of this generation's voters. A disaster recovery starts a new
// generation, and the previous one may still be running. address is the address of p.
func (d *DuplicateDetector) checkGeneration(p peer.ID, self, other *processInfo, address string) {
	if self.HasLeader && other.HasLeader && !self.isSameGeneration(other) && d.Access.Role(p) != p2p.Voter {
		own := "this node"
		if len(self.Addresses) > 0 {
			own = self.Addresses[0]
		}
		d.recordDuplicate(Duplicate{Peer: p, Region: true, Addresses: [2]string{own, address}})
	}
}

// queryProcess sends a status request over one specific connection, because two processes with the same key have the
// same peer ID. It returns the process at the other end, or nil if it does not respond.
func (d *DuplicateDetector) queryProcess(ctx context.Context, c network.Conn, request *statusRequest) *processInfo {
	ctx, cancel := context.WithTimeout(ctx, statusCallTimeout)
	defer cancel()
	var s NodeStatus
	if err := p2p.CallConn(ctx, d.Host, c, p2p.ProtocolStatus, statusResponseBytesMax, request, &s); err != nil {
		return nil
	}
	return s.Process
}

// handleQuery responds to another node's check for duplicates, two processes with one node key, with this process's
// information. It stops this node if a voter has found it to be the newer duplicate. It also checks for split brain:
// the sender may still run a copy of the region from before or after a disaster recovery.
func (d *DuplicateDetector) handleQuery(from peer.ID, request *statusRequest) *processInfo {
	self := d.ownProcessInfo()
	stop := request.Stop

	// Both duplicates have the same peer ID, so the start time says which one must stop. Only a voter may stop a node.
	if stop != nil && stop.StartedNanos == self.StartedNanos && d.Access.Role(from) == p2p.Voter {
		d.Stop(fmt.Errorf("%w, at %.256q, and it started first. If this data directory is a copy, move it "+
			"elsewhere. If it is the original, stop the other process, move that process's data directory elsewhere, "+
			"and restart this node",
			ErrDuplicateKey, stop.EarlierAddress))
	}
	if conns := d.Host.Network().ConnsToPeer(from); len(conns) > 0 {
		d.checkGeneration(from, self, request.Process, p2p.AddressOf(conns[0], request.Process.Addresses))
	}
	return self
}
