package region

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/bizra/bizra/internal/periodic"
)

const (
	inboundStreamsMax = 16        // from one peer; Raft uses about four
	rpcBytesMax       = 128 << 20 // of requests without a response on one stream, excluding snapshot data
	peersMax          = 64        // concurrent peers; far more than a region has
	// catchUpBytesMax limits the entries in one request to a lagging voter. The voter keeps every request that arrives
	// completely, so a broken connection or a leader change wastes little.
	catchUpBytesMax = 1 << 20
	connPoolMax     = 3 // idle outgoing streams per peer
	// A snapshot gets one RPCTimeout per snapshotBytesPerTimeout, which is practically unlimited. The receiver has to
	// write, sync and verify the snapshot, and a timeout would make it start over. If the receiver is gone, the
	// connection breaks.
	snapshotBytesPerTimeout = 4 << 10
	// snapshotStallMax is how long the receiver of a snapshot may stop reading. Meanwhile, the sender's copy keeps
	// pruned files on the disk.
	snapshotStallMax = 5 * time.Minute
)

// errRejected is the response to a rejected RPC. The reason appears only in this node's log.
var errRejected = errors.New("rejected: the sender is not authorized for this Raft RPC")

type transportConfig struct {
	Network Network
	// Admit returns an error unless a peer may send this RPC now, or may open a stream if command is nil.
	Admit func(from raft.ServerID, command any) error
	// CheckAcknowledged is called with the last committed index that a leader claims this node has acknowledged. An
	// error rejects the request.
	CheckAcknowledged func(leader raft.ServerID, index uint64) error
	// CheckLeaderLog is called with a leader's term, and the positions in its log that a request reveals. An error
	// rejects the request. It may be nil.
	CheckLeaderLog func(leader raft.ServerID, term uint64, has ...LogPosition) error
	// SupportsCandidate reports whether a candidate whose log ends at last may get votes. If it is nil, Raft alone
	// decides.
	SupportsCandidate func(last LogPosition) bool
	// RPCTimeout limits one RPC, excluding the time that its entries need on a slow link. For snapshots, see
	// snapshotBytesPerTimeout.
	RPCTimeout time.Duration
	// TransferTimeout limits the TimeoutNow RPC, which transfers leadership. Raft rejects all writes until it returns.
	TransferTimeout time.Duration
	// HeartbeatInterval is the interval between heartbeats to one peer. If it is 0, Raft's own rate applies.
	HeartbeatInterval time.Duration
	// AppendedAfter is [appendNotifier.appendedAfter]. If it is nil, idle pipelines do not pause.
	AppendedAfter func(last uint64) <-chan struct{}
	// AwaitDurable waits until the entry at index is on this node's own disk, or returns an error; see [overlappedLog].
	AwaitDurable func(index uint64, stop <-chan struct{}) error
	// ReceiveSnapshot stores and verifies a snapshot, and returns the name that Raft gets instead of the data. release
	// is called when Raft has responded. If it is nil, Raft reads the data itself.
	ReceiveSnapshot func(
		ctx context.Context, from raft.ServerID, request *raft.InstallSnapshotRequest, body io.Reader,
	) (name string, release func(), err error)
	// OnSnapshotFailed is called if a snapshot could not be sent. It may be nil.
	OnSnapshotFailed func(err error)

	Progress   *voterProgress // updated with what other voters acknowledge
	Logger     *slog.Logger
	OnRejected func(from raft.ServerID, err error)
}

// transport is a raft.Transport over authenticated streams.
//
// Raft's NetworkTransport does not reveal who sent an RPC. So transport has one NetworkTransport for each peer, which
// gets only that peer's streams. It checks each incoming RPC against its peer (transport_check.go), and merges the RPCs
// of all peers into one channel for Raft.
type transport struct {
	cfg         transportConfig
	local       raft.ServerID
	started     time.Time
	rpcs        chan raft.RPC
	ctx         context.Context // ends with Close
	cancel      context.CancelCauseFunc
	workers     sync.WaitGroup // goroutines that handle RPCs
	stopServing func()         // stops the network's server

	mu     sync.Mutex // guards the fields below
	peers  map[raft.ServerID]*peerTransport
	closed bool
}

var _ raft.WithPreVote = (*transport)(nil) // Raft would silently disable pre-vote otherwise

// newTransport returns a transport that immediately starts accepting streams from cfg.Network.
func newTransport(cfg transportConfig) *transport {
	ctx, cancel := context.WithCancelCause(context.Background())
	t := &transport{
		cfg: cfg, local: cfg.Network.Local(), rpcs: make(chan raft.RPC), ctx: ctx, cancel: cancel,
		started: time.Now(), peers: make(map[raft.ServerID]*peerTransport),
	}
	t.stopServing = cfg.Network.Serve(t.handleStream)
	return t
}

// handleStream is called with each stream that a peer opens. It passes the stream on to Raft, or resets it.
func (t *transport) handleStream(from raft.ServerID, conn net.Conn) {
	if err := t.acceptStream(from, conn); err != nil {
		t.reportRejectedPeer(from, fmt.Errorf("open a stream: %w", err))
		resetStream(conn)
	}
}

// acceptStream hands an inbound stream to its peer's transport. It returns an error if the peer is not admitted.
func (t *transport) acceptStream(from raft.ServerID, conn net.Conn) error {
	if err := t.cfg.Admit(from, nil); err != nil {
		return err
	}

	peer, err := t.peerTransport(from)
	if err != nil {
		return err
	}
	return peer.layer.enqueueInbound(conn)
}

// reportRejectedPeer logs that a peer's stream or RPC was rejected, and calls the configured hook.
func (t *transport) reportRejectedPeer(from raft.ServerID, err error) {
	// A node that is shutting down rejects everything, which says nothing about the peer.
	if errors.Is(err, ErrClosed) || errors.Is(err, raft.ErrTransportShutdown) {
		return
	}
	t.cfg.Logger.Warn("rejected a Raft peer", "peer", string(from), "error", err)
	t.cfg.OnRejected(from, err)
}

// peerTransport returns the transport for a peer. On first use, it creates it and starts forwarding its RPCs.
func (t *transport) peerTransport(id raft.ServerID) (*peerTransport, error) {
	t.mu.Lock()
	defer t.mu.Unlock()

	if t.closed {
		return nil, raft.ErrTransportShutdown
	}
	if peer, ok := t.peers[id]; ok {
		return peer, nil
	}
	if len(t.peers) >= peersMax {
		return nil, fmt.Errorf("more than %d Raft peers", peersMax)
	}

	peer := newPeerTransport(t, id)
	t.peers[id] = peer
	t.workers.Go(func() { t.forwardRPCs(peer) })
	return peer, nil
}

// closePeersExcept closes the transports of all peers that are not in ids.
func (t *transport) closePeersExcept(ids []raft.ServerID) {
	t.mu.Lock()
	var removed []*peerTransport
	for id, peer := range t.peers {
		if !slices.Contains(ids, id) {
			removed = append(removed, peer)
			delete(t.peers, id)
		}
	}
	t.mu.Unlock()

	for _, peer := range removed {
		peer.close()
	}
}

// forwardRPCs checks a peer's incoming RPCs and forwards the valid ones to Raft, until the peer's transport is closed.
func (t *transport) forwardRPCs(peer *peerTransport) {
	for {
		select {
		case rpc := <-peer.trans.Consumer():
			isCompactHeartbeat := restoreSender(peer.id, rpc.Command)
			if err := t.checkRPC(peer.id, rpc.Command); err != nil {
				t.reportRejectedPeer(peer.id, err)
				if rpc.Reader != nil {
					// The data of the rejected snapshot follows on this stream, and must not be parsed as RPCs. Reset
					// the stream before responding. Raft would only close it, and the sender would then block on flow
					// control forever.
					peer.layer.resetInbound()
				}
				rpc.Respond(struct{}{}, errRejected) // the codec needs a response beside the error
				continue
			}

			// Only InstallSnapshot has a body. Receiving it takes long, and must not block the peer's heartbeats.
			if rpc.Reader != nil {
				t.workers.Go(func() { t.receiveSnapshot(peer, rpc) })
				continue
			}

			// A compact heartbeat omits its sender to save bytes, and so does the response to it.
			if isCompactHeartbeat {
				t.forwardAndEdit(peer, rpc, func(response any) {
					if heartbeat, ok := response.(*raft.AppendEntriesResponse); ok {
						heartbeat.RPCHeader = withoutSender(heartbeat.RPCHeader)
					}
				})
				continue
			}

			select {
			case t.rpcs <- rpc:
			case <-peer.done:
				return
			}
		case <-peer.done:
			return
		}
	}
}

// receiveSnapshot stores and verifies the body of an InstallSnapshot request. It then forwards the request to Raft,
// with the name of the stored snapshot as its body. Raft's main goroutine is thus not blocked by the transfer.
func (t *transport) receiveSnapshot(peer *peerTransport, rpc raft.RPC) {
	// Lift the limit on the size of requests from this peer meanwhile.
	peer.layer.snapshotsReceiving.Add(1)
	defer peer.layer.snapshotsReceiving.Add(-1)

	request, ok := rpc.Command.(*raft.InstallSnapshotRequest)
	if ok && t.cfg.ReceiveSnapshot != nil {
		name, release, err := t.cfg.ReceiveSnapshot(t.ctx, peer.id, request, rpc.Reader)
		_, _ = io.Copy(io.Discard, rpc.Reader) // unread data must not be parsed as RPCs
		if err != nil {
			t.cfg.Logger.Warn("failed to receive a snapshot; the sender will retry",
				"peer", string(peer.id), "error", err)
			rpc.Respond(&raft.InstallSnapshotResponse{}, err)
			return
		}
		defer release()

		forwarded := *request
		forwarded.Size = int64(len(name))
		rpc.Command = &forwarded
		rpc.Reader = strings.NewReader(name)
	}

	// Wait for Raft's response, because the deferred release removes a snapshot that Raft has not taken yet.
	t.forwardAndEdit(peer, rpc, func(any) {})
}

// forwardAndEdit forwards an RPC to Raft and waits for the response, which edit may change before the peer gets it. It
// gives up if the peer's transport is closed.
func (t *transport) forwardAndEdit(peer *peerTransport, rpc raft.RPC, edit func(response any)) {
	original := rpc.RespChan // has a buffer of one
	intercepted := make(chan raft.RPCResponse, 1)
	rpc.RespChan = intercepted
	select {
	case t.rpcs <- rpc:
	case <-peer.done:
		return
	}

	select {
	case response := <-intercepted:
		edit(response.Response)
		original <- response
	case <-peer.done:
	}
}

func (t *transport) Consumer() <-chan raft.RPC { return t.rpcs }

// LocalAddr implements raft.Transport. A server's address is its ID.
func (t *transport) LocalAddr() raft.ServerAddress { return raft.ServerAddress(t.local) }

// AppendEntriesPipeline implements raft.Transport. It opens Raft's pipeline to a peer, and wraps it in a [pipeline],
// which records the peer's progress, holds acknowledgments back until the leader's own write is durable, and pauses
// while the log is idle.
func (t *transport) AppendEntriesPipeline(id raft.ServerID, target raft.ServerAddress) (raft.AppendPipeline, error) {
	peer, err := t.peerTransport(id)
	if err != nil {
		return nil, err
	}

	inner, err := peer.trans.AppendEntriesPipeline(id, target)
	if err != nil {
		return nil, err
	}

	onAcknowledged := func(request *raft.AppendEntriesRequest) { t.cfg.Progress.recordAcknowledgment(id, request) }
	wrapped := newPipeline(inner, &peer.layer.inFlightBytes, t.cfg.AwaitDurable, onAcknowledged)
	if t.cfg.AppendedAfter != nil {
		wrapped.awaitAppend = func(last uint64) bool { return t.pauseUntilAppend(peer, last) }
	}
	peer.pipeline.Store(wrapped)
	return wrapped, nil
}

// announceCommit makes every open pipeline send a new commit index to its peer now, instead of with Raft's next
// request. It does not block.
func (t *transport) announceCommit(committed *LogPosition) {
	t.mu.Lock()
	defer t.mu.Unlock()

	for _, to := range t.peers {
		if p := to.pipeline.Load(); p != nil {
			p.toAnnounce.Store(committed)
			periodic.Wake(p.announceCh)
		}
	}
}

// AppendEntries implements raft.Transport. Raft calls it for heartbeats, and for entries until a follower has caught up
// and gets a pipeline. It may shorten args.Entries.
func (t *transport) AppendEntries(
	id raft.ServerID, target raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse,
) error {
	// A boundary entry is a stub without data for an entry that a snapshot covers, and must not reach a follower's log.
	if err := checkNoBoundaryEntries(args); err != nil {
		return err
	}

	to, err := t.peerTransport(id)
	if err != nil {
		return err
	}

	if isHeartbeat(args) {
		return t.sendHeartbeat(to, target, *args, resp)
	}

	// Raft limits only the number of entries, not their size. Shortening args in place is safe, because Raft continues
	// after the last entry that args has on return.
	for len(args.Entries) > 1 && entryBytes(args) > catchUpBytesMax {
		args.Entries = args.Entries[:len(args.Entries)-1]
	}

	// The peer's streams extend their deadlines by the bytes in flight, so that a slow link does not time out.
	if len(args.Entries) > 0 {
		to.layer.inFlightBytes.Store(entryBytes(args))
		defer to.layer.inFlightBytes.Store(0)
	}

	// Tell the follower what it has acknowledged, so that it notices if its disk was rolled back.
	request := *args
	setAcknowledged(&request, t.cfg.Progress.acknowledgedIndexFor(id, args))
	if err := to.trans.AppendEntries(id, target, &request, resp); err != nil {
		return err
	}
	if resp.Success {
		t.cfg.Progress.recordAcknowledgment(id, args)
	}

	// Raft counts the response toward a commit, and assumes that the leader's own write is complete. But that write
	// runs in the background; see overlappedLog.
	return awaitLocalWrite(t.cfg.AwaitDurable, args, t.ctx.Done())
}

// sendHeartbeat waits until a heartbeat to the peer is due, which slows Raft's own rate down, and sends it. To save
// bytes, it omits the sender, which the peer knows from the stream.
func (t *transport) sendHeartbeat(
	to *peerTransport, target raft.ServerAddress, request raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse,
) error {
	if err := t.awaitHeartbeatDue(to); err != nil {
		return err
	}

	if string(request.ID) == string(t.local) && string(request.Addr) == string(t.local) {
		request.RPCHeader = withoutSender(request.RPCHeader)
	}

	// Tell the follower what it has acknowledged, so that it notices if its disk was rolled back.
	setAcknowledged(&request, t.cfg.Progress.acknowledgedIndexFor(to.id, &request))

	err := to.trans.AppendEntries(to.id, target, &request, resp)
	if err != nil || !resp.Success {
		// The peer may have restarted or have a newer term, so an idle pipeline must resend the commit index.
		periodic.Wake(to.heartbeatFailed)
		return err
	}

	t.cfg.Progress.recordAcknowledgment(to.id, &request)
	return nil
}

// entryBytes returns the total size of a request's entries.
func entryBytes(request *raft.AppendEntriesRequest) (size int64) {
	for _, entry := range request.Entries {
		if entry != nil { // the receiver rejects a request with a nil entry
			size += int64(len(entry.Data) + len(entry.Extensions))
		}
	}
	return size
}

// awaitLocalWrite waits until the entries of a request are on this leader's own disk, or stop is closed. A leader
// writes in the background, and Raft must not count a follower's acknowledgment toward a commit before that; see
// [overlappedLog].
func awaitLocalWrite(
	awaitDurable func(uint64, <-chan struct{}) error, args *raft.AppendEntriesRequest, stop <-chan struct{},
) error {
	if len(args.Entries) == 0 {
		return nil
	}
	if err := awaitDurable(args.Entries[len(args.Entries)-1].Index, stop); err != nil {
		return fmt.Errorf("wait for acknowledged Raft entries to reach the disk: %w", err)
	}
	return nil
}

// RequestVote implements raft.Transport. If this node has just started and knows a voter with a longer log, the request
// shows an empty log, so that the other voter wins; see [Region.supportsCandidate].
func (t *transport) RequestVote(
	id raft.ServerID, target raft.ServerAddress, args *raft.RequestVoteRequest, resp *raft.RequestVoteResponse,
) error {
	request := *args // Raft shares args among the requests to all voters
	t.maskUnsupportedCandidate(&request.LastLogTerm, &request.LastLogIndex)
	return t.callPeer(id, func(n *raft.NetworkTransport) error { return n.RequestVote(id, target, &request, resp) })
}

// RequestPreVote implements raft.WithPreVote. If this node has just started and knows a voter with a longer log, the
// request shows an empty log, so that the other voter wins; see [Region.supportsCandidate].
func (t *transport) RequestPreVote(
	id raft.ServerID, target raft.ServerAddress, args *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse,
) error {
	request := *args // Raft shares args among the requests to all voters
	t.maskUnsupportedCandidate(&request.LastLogTerm, &request.LastLogIndex)
	return t.callPeer(id, func(n *raft.NetworkTransport) error { return n.RequestPreVote(id, target, &request, resp) })
}

// InstallSnapshot implements raft.Transport. After a success, the log is retained for the receiver until it has caught
// up; see [voterProgress].
func (t *transport) InstallSnapshot(
	id raft.ServerID,
	target raft.ServerAddress,
	args *raft.InstallSnapshotRequest,
	resp *raft.InstallSnapshotResponse,
	body io.Reader,
) error {
	to, err := t.peerTransport(id)
	if err != nil {
		return err
	}

	// While this is set, the peer's streams are reset if a write stalls.
	to.layer.snapshotsSending.Add(1)
	defer to.layer.snapshotsSending.Add(-1)

	err = to.trans.InstallSnapshot(id, target, args, resp, body)
	if err == nil && resp.Success {
		t.cfg.Progress.recordSnapshotInstalled(id, args.LastLogIndex)
	}
	if err != nil && t.cfg.OnSnapshotFailed != nil {
		t.cfg.OnSnapshotFailed(err)
	}
	return err
}

// TimeoutNow implements raft.Transport. It returns after TransferTimeout even if the RPC is still running, because Raft
// accepts no writes until it returns (hashicorp/raft#696).
func (t *transport) TimeoutNow(
	id raft.ServerID, target raft.ServerAddress, args *raft.TimeoutNowRequest, resp *raft.TimeoutNowResponse,
) error {
	ctx, cancel := context.WithTimeoutCause(t.ctx, t.cfg.TransferTimeout,
		fmt.Errorf("ask %s to take over: no response within %v", id, t.cfg.TransferTimeout))
	defer cancel()

	// The RPC may outlive this call, so it must not write to resp.
	var response raft.TimeoutNowResponse
	err := callWithContext(ctx, func() error {
		return t.callPeer(id, func(n *raft.NetworkTransport) error { return n.TimeoutNow(id, target, args, &response) })
	})
	if err == nil {
		*resp = response
	}
	return err
}

// callPeer calls rpc with the NetworkTransport of a peer.
func (t *transport) callPeer(id raft.ServerID, rpc func(*raft.NetworkTransport) error) error {
	peer, err := t.peerTransport(id)
	if err != nil {
		return err
	}
	return rpc(peer.trans)
}

func (t *transport) EncodePeer(_ raft.ServerID, addr raft.ServerAddress) []byte { return []byte(addr) }

func (t *transport) DecodePeer(b []byte) raft.ServerAddress { return raft.ServerAddress(b) }

// SetHeartbeatHandler implements raft.Transport. It ignores the handler, so heartbeats take the same path as other
// RPCs. Handling them outside of Raft's main goroutine can make committed state diverge (hashicorp/raft#695).
func (t *transport) SetHeartbeatHandler(func(raft.RPC)) {}

// Close closes all streams, and waits for their handlers. It never fails, and may be called more than once.
func (t *transport) Close() error {
	t.mu.Lock()
	peers := t.peers
	t.closed = true
	t.peers = nil
	t.mu.Unlock()

	t.cancel(raft.ErrTransportShutdown)
	for _, peer := range peers {
		peer.close()
	}

	t.stopServing()
	t.workers.Wait()
	return nil
}
