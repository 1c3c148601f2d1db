package readindex

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/consensus/region"
	"github.com/bizra/bizra/consensus/submit"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/merkle"
)

const (
	version      = 1
	callTimeout  = 3 * time.Second
	relayTimeout = 2 * time.Second // below callTimeout, so that the read replica still learns who leads
	dialTimeout  = time.Second     // for a voter that a read replica is not connected to, and may never reach
)

type request struct {
	Version uint8 `cbor:"1,keyasint"`
	// Size is the size of the prefix whose root is requested; 0 means the whole ledger.
	Size int64 `cbor:"2,keyasint,omitempty"`
	// Applied allows a stale read: any voter responds from the entries that it has applied, so the latest committed
	// ones may be missing.
	Applied bool `cbor:"3,keyasint,omitempty"`
	// Relay lets a follower forward the request to the leader. A read replica may be able to reach only that follower.
	Relay bool `cbor:"4,keyasint,omitempty"`
	// Certify says that a client is waiting for a certificate of this ledger size. The response then has no prefix.
	Certify int64 `cbor:"5,keyasint,omitempty"`
}

type response struct {
	Total     int64  `cbor:"1,keyasint"`           // size of the whole ledger
	HasResult bool   `cbor:"2,keyasint"`           // by the leader, or by any voter for a stale read
	Leader    string `cbor:"3,keyasint,omitempty"` // peer ID of the leader, if known
	Size      int64  `cbor:"4,keyasint,omitempty"`
	Root      []byte `cbor:"5,keyasint,omitempty"` // of the first Size entries
	Pruned    bool   `cbor:"6,keyasint,omitempty"` // the root of the requested size was pruned
}

// Serve handles other nodes' requests for the ledger's size and Merkle root, on which their linearizable reads rest.
// raft returns this node's Raft, or nil while the node is a read replica.
func Serve(h host.Host, a *p2p.Access, raft func() Raft) *p2p.Server {
	limits := p2p.Limits{
		RequestBytesMax:  1 << 10,
		ResponseBytesMax: 1 << 10,
		Timeout:          callTimeout,
		PerPeerMax:       64,
		PerPeerBurst:     64,
	}
	handle := func(ctx context.Context, _ peer.ID, req *request) (*response, error) {
		localRaft := raft()
		res, err := handleRequest(ctx, localRaft, req)
		if err == nil && !res.HasResult && req.Relay {
			res = relayToLeader(ctx, h, localRaft, req, res)
		}
		return res, err
	}
	return p2p.Serve(h, a, p2p.ProtocolRead, limits, handle)
}

// relayToLeader forwards a read replica's request to the leader that localResponse names, and returns the leader's
// response. If that fails, the response only names the current leader. The leader is queried after the read replica's
// read has begun, so the read stays linearizable.
func relayToLeader(ctx context.Context, h host.Host, raft Raft, req *request, localResponse *response) *response {
	leader, err := peer.Decode(localResponse.Leader)
	if err != nil || leader == h.ID() {
		return localResponse
	}

	ctx, cancel := context.WithTimeout(ctx, relayTimeout)
	defer cancel()

	// A leader that has lost power never responds, so give up as soon as Raft no longer considers it the leader.
	ctx, stop := submit.WhileLeader(ctx, leader, func() peer.ID {
		current, _ := peer.Decode(string(raft.LeaderID())) // "" if there is none
		return current
	})
	defer stop()

	// The relayed request does not set Relay, so it is forwarded at most once.
	var res response
	relayed := &request{Version: version, Size: req.Size, Certify: req.Certify}
	if p2p.Call(ctx, h, leader, p2p.ProtocolRead, relayed, &res) != nil {
		return &response{Leader: string(raft.LeaderID())}
	}
	return &res
}

// handleRequest responds to a request for the ledger's size and Merkle root from this node's own state. raft is nil on
// a read replica. If this node cannot serve the read, the response has no result, and names the leader if that is
// known. Only an unsupported version is an error.
func handleRequest(ctx context.Context, raft Raft, req *request) (*response, error) {
	if req.Version != version {
		detail := fmt.Sprintf("version %d of the read request is not supported: this node supports version %d",
			req.Version, version)
		return nil, &p2p.RemoteError{Code: "version", Detail: detail}
	}
	if raft == nil || req.Size < 0 {
		return &response{}, nil
	}

	// This is not a read: a client is waiting for the ledger to be certified up to that size.
	if req.Certify > 0 {
		raft.RequestCertificate(req.Certify)
		return &response{Leader: string(raft.LeaderID())}, nil
	}

	p, err := readLocalPrefix(ctx, raft, req)
	if errors.Is(err, merkle.ErrPruned) {
		return &response{HasResult: true, Pruned: true}, nil
	}
	if err != nil {
		return &response{Leader: string(raft.LeaderID())}, nil //nolint:nilerr // without a result, the caller tries the leader
	}
	return &response{Total: p.Total, HasResult: true, Size: p.Size, Root: p.Root[:]}, nil
}

// readLocalPrefix reads the size of the ledger and the Merkle root of the requested prefix from this voter's state. The
// read is linearizable and works only on the leader, unless req.Applied allows a stale read.
func readLocalPrefix(ctx context.Context, raft Raft, req *request) (p Prefix, err error) {
	read := func(s region.StateMachine) (err error) {
		p, err = fsm.Query(s, func(v *fsm.View) (Prefix, error) { return PrefixOf(v, req.Size) })
		return err
	}
	if req.Applied {
		err = raft.ReadStale(read)
	} else {
		err = raft.Read(ctx, read)
	}
	return p, err
}

// requestPrefix sends req to a voter, and validates the ledger size and Merkle root in its response. If the voter
// cannot serve the read, it returns an error, and leader is the voter's hint, or "".
func (r *Reader) requestPrefix(ctx context.Context, to peer.ID, req *request) (p Prefix, leader string, err error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()

	// A crashed leader never responds, so give up as soon as this node's Raft no longer considers it the leader.
	ctx, stop := submit.WhileLeader(ctx, to, r.Leader)
	defer stop()

	// A read replica, which sets Relay, may be unable to reach this voter at all, so dial with a shorter timeout.
	if req.Relay && !p2p.Connected(r.Host, to) {
		dialCtx, cancel := context.WithTimeout(ctx, dialTimeout)
		defer cancel()
		if err := p2p.Connect(dialCtx, r.Host, peer.AddrInfo{ID: to}); err != nil {
			return p, "", err
		}
	}

	var res response
	if err := p2p.Call(ctx, r.Host, to, p2p.ProtocolRead, req, &res); err != nil {
		return p, "", err
	}
	if !res.HasResult {
		return p, res.Leader, fmt.Errorf("%v is not the leader", to)
	}
	if res.Pruned && req.Size > 0 {
		return p, "", fmt.Errorf("%v cannot compare a ledger of only %d entries: %w", to, req.Size, merkle.ErrPruned)
	}

	p = Prefix{Total: res.Total, Size: res.Size}
	rootBytes := copy(p.Root[:], res.Root)
	if rootBytes != len(p.Root) || p.Total < 0 || p.Size < 0 || p.Size > p.Total {
		return p, "", fmt.Errorf("%v returned %d of %d entries with a root of %d bytes",
			to, p.Size, p.Total, len(res.Root))
	}
	return p, "", nil
}
