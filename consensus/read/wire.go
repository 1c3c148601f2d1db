package read

import (
	"context"
	"fmt"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/consensus/region"
	"github.com/bizra/bizra/consensus/submit"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/p2p"
)

const (
	version     = 1
	callTimeout = 3 * time.Second
)

type request struct {
	Version uint8 `cbor:"1,keyasint"`
	// Size is the size of the prefix whose root is wanted; 0 means all entries.
	Size int64 `cbor:"2,keyasint,omitempty"`
	// Applied lets a voter answer even if it does not lead. It answers from the entries that it has applied, so the
	// newest committed ones may be missing.
	Applied bool `cbor:"3,keyasint,omitempty"`
}

type response struct {
	Total    int64  `cbor:"1,keyasint"`           // entries of the ledger
	Answered bool   `cbor:"2,keyasint"`           // the node leads, or it is a voter and Applied was set
	Leader   string `cbor:"3,keyasint,omitempty"` // peer ID of the leader, if known
	Size     int64  `cbor:"4,keyasint,omitempty"`
	Root     []byte `cbor:"5,keyasint,omitempty"` // of the first Size entries
}

// Serve answers the requests of other nodes. raft returns this node's Raft, or nil while the node is a member.
func Serve(h host.Host, a *p2p.Access, raft func() Raft) *p2p.Server {
	limits := p2p.Limits{
		RequestBytesMax:  1 << 10,
		ResponseBytesMax: 1 << 10,
		Timeout:          callTimeout,
		PerPeerMax:       64,
		PerPeerBurst:     64,
	}
	handle := func(ctx context.Context, _ peer.ID, req *request) (*response, error) {
		return answer(ctx, raft(), req)
	}
	return p2p.Serve(h, a, p2p.ProtocolRead, limits, handle)
}

func answer(ctx context.Context, raft Raft, req *request) (*response, error) {
	if req.Version != version {
		detail := fmt.Sprintf("version %d of the read request is not supported: this node supports version %d",
			req.Version, version)
		return nil, &p2p.Fault{Code: "version", Detail: detail}
	}
	if raft == nil || req.Size < 0 {
		return &response{}, nil
	}

	p, err := ownPrefix(ctx, raft, req)
	if err != nil {
		return &response{Leader: string(raft.LeaderID())}, nil //nolint:nilerr // Answered is false, so the caller asks the leader instead
	}
	return &response{Total: p.Total, Answered: true, Size: p.Size, Root: p.Root[:]}, nil
}

// ownPrefix reads the prefix on this voter. It must lead, unless req.Applied is set.
func ownPrefix(ctx context.Context, raft Raft, req *request) (p Prefix, err error) {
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

// askPrefix asks a voter for a prefix. If the voter does not lead, leader is the node that it believes to lead, or "".
func (r *Reader) askPrefix(ctx context.Context, to peer.ID, req *request) (p Prefix, leader string, err error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()

	ctx, stop := submit.WhileLeads(ctx, to, r.Leader)
	defer stop()

	var res response
	if err := p2p.Call(ctx, r.Host, to, p2p.ProtocolRead, req, &res); err != nil {
		return p, "", err
	}
	if !res.Answered {
		return p, res.Leader, fmt.Errorf("%v is not the leader", to)
	}

	p = Prefix{Total: res.Total, Size: res.Size}
	rootBytes := copy(p.Root[:], res.Root)
	if rootBytes != len(p.Root) || p.Total < 0 || p.Size < 0 || p.Size > p.Total {
		return p, "", fmt.Errorf("%v returned %d of %d entries with a root of %d bytes",
			to, p.Size, p.Total, len(res.Root))
	}
	return p, "", nil
}
