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
	rpcBytesMax       = 128 << 20 // unanswered requests on one stream, without the data of snapshots
	peersMax          = 64        // peers at the same time; much more than a region has
	// catchUpBytesMax limits the entries of one request to a voter that is behind. It keeps each request that has
	// arrived, so a broken connection or a new leader costs little.
	catchUpBytesMax = 1 << 20
	connPoolMax     = 3 // idle outgoing streams per peer
	// The timeout of a snapshot is RPCTimeout for each of these bytes, which is practically unlimited. The receiver
	// has to write, sync and verify the snapshot, and a timeout would make it start again. If the receiver is gone,
	// the connection breaks.
	snapshotBytesPerTimeout = 4 << 10
	// snapshotStallMax is how long a receiver may take no data of a snapshot. Meanwhile the sender's copy keeps pruned
	// files on the disk.
	snapshotStallMax = 5 * time.Minute
)

// errRejected is sent to a refused peer. The reason is only in this node's log.
var errRejected = errors.New("rejected: the sender is not authorized for this Raft RPC")

type transportConfig struct {
	Network Network
	// Admit reports whether a peer may send this RPC now, or open a stream if command is nil.
	Admit func(from raft.ServerID, command any) error
	// CheckAcknowledged gets the last committed entry that this node has acknowledged to a leader, by that leader's
	// word. An error refuses the request.
	CheckAcknowledged func(leader raft.ServerID, index uint64) error
	// CheckLeaderLog gets a leader's term, and the entries of its log that a request shows. An error refuses the
	// request. It may be nil.
	CheckLeaderLog func(leader raft.ServerID, term uint64, has ...LogPosition) error
	// MayLead reports whether a candidate whose log has this end may get votes. If it is nil, Raft alone decides.
	MayLead func(last LogPosition) bool
	// RPCTimeout limits one RPC, without the time that its entries need on a slow link.
	// For snapshots, see snapshotBytesPerTimeout.
	RPCTimeout time.Duration
	// TransferTimeout limits the RPC that transfers leadership. Raft refuses all writes until it returns.
	TransferTimeout time.Duration
	// HeartbeatInterval is the interval between heartbeats to one peer; 0: as often as Raft wants.
	HeartbeatInterval time.Duration
	// LogGrown is [appendNotifier.appendedAfter]. If it is nil, pipelines do not rest.
	LogGrown func(last uint64) <-chan struct{}
	// Stored waits until this node's own disk has the entry at index, or returns an error; see [overlappedLog].
	Stored func(index uint64, stop <-chan struct{}) error
	// Receive stores and verifies a snapshot, and returns the name that Raft gets instead of the data. release is
	// called when Raft has responded. By default, Raft reads the data itself.
	Receive func(
		ctx context.Context, from raft.ServerID, request *raft.InstallSnapshotRequest, body io.Reader,
	) (name string, release func(), err error)
	Progress  *voterProgress // updated with what other voters acknowledge
	Logger    *slog.Logger
	OnRefused func(from raft.ServerID, err error)
}

// transport is a raft.Transport over authenticated streams.
//
// Raft's NetworkTransport does not say who sent an RPC. So transport has one of them for each peer, which only gets
// streams of that peer. It checks each incoming RPC against the peer (transport_check.go) and merges them for Raft.
// Heartbeats are handled like other RPCs: SetHeartbeatHandler does nothing, because handling them outside of Raft's
// main goroutine can make committed state diverge (hashicorp/raft #695).
type transport struct {
	cfg         transportConfig
	local       raft.ServerID
	started     time.Time
	rpcs        chan raft.RPC
	ctx         context.Context // ends with Close
	cancel      context.CancelCauseFunc
	workers     sync.WaitGroup // goroutines that handle RPCs
	stopServing func()         // stops the network's server

	mu     sync.Mutex // guards what follows
	peers  map[raft.ServerID]*peerTransport
	closed bool
}

var _ raft.WithPreVote = (*transport)(nil) // Raft finds it only at run time

func newTransport(cfg transportConfig) *transport {
	ctx, cancel := context.WithCancelCause(context.Background())
	t := &transport{
		cfg: cfg, local: cfg.Network.Local(), rpcs: make(chan raft.RPC), ctx: ctx, cancel: cancel,
		started: time.Now(), peers: make(map[raft.ServerID]*peerTransport),
	}
	t.stopServing = cfg.Network.Serve(t.handleStream)
	return t
}

func (t *transport) handleStream(from raft.ServerID, conn net.Conn) {
	if err := t.acceptStream(from, conn); err != nil {
		t.reportRejectedPeer(from, fmt.Errorf("open a stream: %w", err))
		resetStream(conn)
	}
}

// acceptStream gives an incoming stream to the transport of its peer, if the peer may open one.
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

// reportRejectedPeer reports a peer whose stream or RPC was refused. A node that shuts down refuses everything, which
// says nothing about the peer.
func (t *transport) reportRejectedPeer(from raft.ServerID, err error) {
	if errors.Is(err, ErrClosed) || errors.Is(err, raft.ErrTransportShutdown) {
		return
	}
	t.cfg.Logger.Warn("rejected a Raft peer", "peer", string(from), "error", err)
	t.cfg.OnRefused(from, err)
}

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

// closePeersExcept closes the transports of all other peers. They have left the configuration.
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

// forwardRPCs checks the RPCs of a peer and forwards the valid ones to Raft.
func (t *transport) forwardRPCs(peer *peerTransport) {
	for {
		select {
		case rpc := <-peer.trans.Consumer():
			isCompactHeartbeat := restoreSender(peer.id, rpc.Command)
			if err := t.checkRPC(peer.id, rpc.Command); err != nil {
				t.reportRejectedPeer(peer.id, err)
				if rpc.Reader != nil {
					// The data of a refused snapshot follows on this stream and must not be read as RPCs. The stream is
					// reset before Raft gets the response: Raft would only close it, and the sender would wait for room
					// forever.
					peer.layer.resetInbound()
				}
				rpc.Respond(struct{}{}, errRejected) // the codec needs a response beside the error
				continue
			}

			if rpc.Reader != nil {
				t.workers.Go(func() { t.receiveSnapshot(peer, rpc) })
				continue
			}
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

// receiveSnapshot receives the snapshot that belongs to a request, and then forwards the request to Raft. The limits on
// unanswered requests do not apply during that time.
func (t *transport) receiveSnapshot(peer *peerTransport, rpc raft.RPC) {
	peer.layer.snapshotsReceiving.Add(1)
	defer peer.layer.snapshotsReceiving.Add(-1)

	request, ok := rpc.Command.(*raft.InstallSnapshotRequest)
	if ok && t.cfg.Receive != nil {
		name, release, err := t.cfg.Receive(t.ctx, peer.id, request, rpc.Reader)
		_, _ = io.Copy(io.Discard, rpc.Reader) // the rest of the data must not be read as RPCs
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

	// The snapshot must not be released before Raft's response.
	t.forwardAndEdit(peer, rpc, func(any) {})
}

// forwardAndEdit forwards an RPC to Raft, and waits for the response. It calls edit before the peer gets it.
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

// LocalAddr implements raft.Transport: an address is an ID here.
func (t *transport) LocalAddr() raft.ServerAddress { return raft.ServerAddress(t.local) }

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
	wrapped := newPipeline(inner, &peer.layer.inFlightBytes, t.cfg.Stored, onAcknowledged)
	if t.cfg.LogGrown != nil {
		wrapped.awaitAppend = func(last uint64) bool { return t.pauseUntilAppend(peer, last) }
	}
	peer.pipeline.Store(wrapped)
	return wrapped, nil
}

// announceCommit tells all peers with an open pipeline that an entry is committed. It does not block.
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

func (t *transport) AppendEntries(
	id raft.ServerID, target raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse,
) error {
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

	// Raft limits only the number of entries. It continues after the last one that the request has on return.
	for len(args.Entries) > 1 && entryBytes(args) > catchUpBytesMax {
		args.Entries = args.Entries[:len(args.Entries)-1]
	}
	if len(args.Entries) > 0 {
		to.layer.inFlightBytes.Store(entryBytes(args))
		defer to.layer.inFlightBytes.Store(0)
	}

	request := *args
	setAcknowledged(&request, t.cfg.Progress.acknowledgedIndexFor(id, args))
	if err := to.trans.AppendEntries(id, target, &request, resp); err != nil {
		return err
	}
	if resp.Success {
		t.cfg.Progress.recordAcknowledgment(id, args)
	}
	return awaitLocalWrite(t.cfg.Stored, args, t.ctx.Done())
}

// sendHeartbeat sends a heartbeat when it is due.
func (t *transport) sendHeartbeat(
	to *peerTransport, target raft.ServerAddress, request raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse,
) error {
	if err := t.awaitHeartbeatDue(to); err != nil {
		return err
	}

	if string(request.ID) == string(t.local) && string(request.Addr) == string(t.local) {
		request.RPCHeader = withoutSender(request.RPCHeader)
	}
	setAcknowledged(&request, t.cfg.Progress.acknowledgedIndexFor(to.id, &request))

	err := to.trans.AppendEntries(to.id, target, &request, resp)
	if err != nil || !resp.Success {
		periodic.Wake(to.heartbeatFailed)
		return err
	}

	t.cfg.Progress.recordAcknowledgment(to.id, &request)
	return nil
}

// entryBytes returns the size of a request's entries.
func entryBytes(request *raft.AppendEntriesRequest) (size int64) {
	for _, entry := range request.Entries {
		if entry != nil { // the receiver refuses a request that lacks one
			size += int64(len(entry.Data) + len(entry.Extensions))
		}
	}
	return size
}

// awaitLocalWrite waits until this node's own disk has the Raft entries of a request.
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

func (t *transport) RequestVote(
	id raft.ServerID, target raft.ServerAddress, args *raft.RequestVoteRequest, resp *raft.RequestVoteResponse,
) error {
	request := *args // Raft sends args to every voter
	t.maskUnsupportedCandidate(&request.LastLogTerm, &request.LastLogIndex)
	return t.callPeer(id, func(n *raft.NetworkTransport) error { return n.RequestVote(id, target, &request, resp) })
}

func (t *transport) RequestPreVote(
	id raft.ServerID, target raft.ServerAddress, args *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse,
) error {
	request := *args // Raft sends args to every voter
	t.maskUnsupportedCandidate(&request.LastLogTerm, &request.LastLogIndex)
	return t.callPeer(id, func(n *raft.NetworkTransport) error { return n.RequestPreVote(id, target, &request, resp) })
}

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

	to.layer.snapshotsSending.Add(1)
	defer to.layer.snapshotsSending.Add(-1)

	err = to.trans.InstallSnapshot(id, target, args, resp, body)
	if err == nil && resp.Success {
		t.cfg.Progress.recordSnapshotInstalled(id, args.LastLogIndex)
	}
	return err
}

// TimeoutNow implements raft.Transport. It returns after TransferTimeout even if the RPC continues, because Raft
// accepts no writes until it returns (hashicorp/raft #696).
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

func (t *transport) callPeer(id raft.ServerID, rpc func(*raft.NetworkTransport) error) error {
	peer, err := t.peerTransport(id)
	if err != nil {
		return err
	}
	return rpc(peer.trans)
}

func (t *transport) EncodePeer(_ raft.ServerID, addr raft.ServerAddress) []byte { return []byte(addr) }

func (t *transport) DecodePeer(b []byte) raft.ServerAddress { return raft.ServerAddress(b) }

// SetHeartbeatHandler does nothing; see [transport].
func (t *transport) SetHeartbeatHandler(func(raft.RPC)) {}

// Close waits for the handlers of all streams.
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
