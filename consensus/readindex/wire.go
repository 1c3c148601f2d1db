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
	relayTimeout = 2 * time.Second // so that the read replica still learns who leads
	dialTimeout  = time.Second     // for a voter that a read replica is not connected to, and may never reach
)

type request struct {
	Version uint8 `cbor:"1,keyasint"`
	// Size is the size of the prefix whose root is wanted; 0 means all entries.
	Size int64 `cbor:"2,keyasint,omitempty"`
	// Applied lets a voter answer even if it does not lead. It answers from the entries that it has applied, so the
	// latest committed ones may be missing.
	Applied bool `cbor:"3,keyasint,omitempty"`
	// Relay lets a voter that does not lead ask the leader. A read replica may reach only that voter.
	Relay bool `cbor:"4,keyasint,omitempty"`
	// Certify says that a client waits for a certificate of this ledger size. The response then has no prefix.
	Certify int64 `cbor:"5,keyasint,omitempty"`
}

type response struct {
	Total    int64  `cbor:"1,keyasint"`           // entries of the ledger
	Answered bool   `cbor:"2,keyasint"`           // by the leader, or by any voter if Applied was set
	Leader   string `cbor:"3,keyasint,omitempty"` // peer ID of the leader, if known
	Size     int64  `cbor:"4,keyasint,omitempty"`
	Root     []byte `cbor:"5,keyasint,omitempty"` // of the first Size entries
	Pruned   bool   `cbor:"6,keyasint,omitempty"` // the response is that the root of the requested size is gone
}

// Serve answers the requests of other nodes. raft returns this node's Raft, or nil while the node is a read replica.
func Serve(h host.Host, a *p2p.Access, raft func() Raft) *p2p.Server {
	limits := p2p.Limits{
		RequestBytesMax:  1 << 10,
		ResponseBytesMax: 1 << 10,
		Timeout:          callTimeout,
		PerPeerMax:       64,
		PerPeerBurst:     64,
	}
	handle := func(ctx context.Context, _ peer.ID, req *request) (*response, error) {
		res, err := handleRequest(ctx, raft(), req)
		if err == nil && !res.Answered && req.Relay {
			res = relayToLeader(ctx, h, req, res)
		}
		return res, err
	}
	return p2p.Serve(h, a, p2p.ProtocolRead, limits, handle)
}

// relayToLeader returns the leader's response to a request, or this voter's own if there is none. The leader is asked
// after the read replica's read has begun, so the read stays linearizable.
func relayToLeader(ctx context.Context, h host.Host, req *request, localResponse *response) *response {
	leader, err := peer.Decode(localResponse.Leader)
	if err != nil || leader == h.ID() {
		return localResponse
	}

	ctx, cancel := context.WithTimeout(ctx, relayTimeout)
	defer cancel()

	var res response
	relayed := &request{Version: version, Size: req.Size, Certify: req.Certify}
	if p2p.Call(ctx, h, leader, p2p.ProtocolRead, relayed, &res) != nil {
		return localResponse
	}
	return &res
}

func handleRequest(ctx context.Context, raft Raft, req *request) (*response, error) {
	if req.Version != version {
		detail := fmt.Sprintf("version %d of the read request is not supported: this node supports version %d",
			req.Version, version)
		return nil, &p2p.RemoteError{Code: "version", Detail: detail}
	}
	if raft == nil || req.Size < 0 {
		return &response{}, nil
	}

	if req.Certify > 0 {
		raft.RequestCertificate(req.Certify)
		return &response{Leader: string(raft.LeaderID())}, nil
	}

	p, err := readLocalPrefix(ctx, raft, req)
	if errors.Is(err, merkle.ErrPruned) {
		return &response{Answered: true, Pruned: true}, nil
	}
	if err != nil {
		return &response{Leader: string(raft.LeaderID())}, nil //nolint:nilerr // Answered is false, so the caller asks the leader instead
	}
	return &response{Total: p.Total, Answered: true, Size: p.Size, Root: p.Root[:]}, nil
}

// readLocalPrefix reads the prefix on this voter. It must lead, unless req.Applied is set.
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

// requestPrefix asks a voter for a prefix. If the voter does not lead, leader is the node that it believes to lead, or
// "".
func (r *Reader) requestPrefix(ctx context.Context, to peer.ID, req *request) (p Prefix, leader string, err error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()

	ctx, stop := submit.WhileLeader(ctx, to, r.Leader)
	defer stop()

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
	if !res.Answered {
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
