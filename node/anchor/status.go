package anchor

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/internal/progress"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/merkle"
	"github.com/bizra/bizra/sdk/wire"
)

const (
	version       = 1
	fetchInterval = 500 * time.Millisecond // at most, and only while somebody asks
	fetchTimeout  = 2 * time.Second
)

// Status says how far a region's ledger has reached the root. It is immutable.
type Status struct {
	Parent  *wire.ParentStatus // nil if the federation is the root
	Lineage []int64            // for the children; see [wire.Link]

	chain  *certificate.AnchorChain // nil before the first one, and at the root
	root   [32]byte                 // of the ledger that chain leads to
	text   []byte                   // of chain
	digest [32]byte                 // of text
}

// Size returns the number of entries in a view that have reached the root.
func (s *Status) Size(v *fsm.View) (int64, error) {
	if s.Parent == nil {
		return v.CertifiedSize()
	}
	if root, err := v.Ledger().Root(s.Parent.RootSize); err != nil || root != s.root {
		return 0, nil //nolint:nilerr // the node may have discarded or pruned the ledger for which it got the chain
	}
	return s.Parent.RootSize, nil
}

// Bundle returns the bundle of an entry under the root's certificate. The index must be below [Status.Size].
func (s *Status) Bundle(v *fsm.View, index int64) (*certificate.Bundle, error) {
	if s.Parent != nil {
		entry, err := v.IncludedEntry(index, s.Parent.RootSize)
		return s.chain.Bundle(entry), err
	}
	unsigned, _, err := v.LatestCertificate()
	if err != nil {
		return nil, err
	}
	return v.Bundle(unsigned, index)
}

// ParentStatus returns what the node knows without asking another one, or nil if it has no parent's URL.
func (r *Relay) ParentStatus() *wire.ParentStatus {
	if len(r.clients) == 0 {
		return nil
	}
	return r.status.Load().Parent
}

// updateStatus replaces the anchor status by a changed copy. The relay must have URLs.
func (r *Relay) updateStatus(change func(*Status)) {
	r.writing <- struct{}{}
	defer func() { <-r.writing }()
	s := *r.status.Load()
	s.Parent = new(*s.Parent)
	change(&s)
	r.status.Store(&s)
}

// acceptChain puts a chain into s if it leads to this ledger, and covers no fewer entries than the present one.
func (r *Relay) acceptChain(status *Status, data []byte) error {
	chain, err := certificate.ParseAnchorChain(data)
	if err != nil {
		return fmt.Errorf("read the chain: %w", err)
	}

	path, err := chain.Path()
	if err != nil {
		return fmt.Errorf("verify the chain: %w", err)
	}

	own := path[len(path)-1]
	err = fsm.WithView(r.cfg.State, func(v *fsm.View) error {
		doc, err1 := v.Document()
		root, err2 := v.Ledger().Root(own.Checkpoint.Size)
		if errors.Is(err2, merkle.ErrPruned) {
			return fmt.Errorf("the chain is too old to compare with this ledger: %w", err2)
		}

		isThisChild := err1 == nil && err2 == nil && own.Child == status.Parent.Name
		if !isThisChild || own.Checkpoint.OriginLine != doc.OriginLine(r.cfg.Region) || own.Checkpoint.Root != root {
			return errors.New("the chain does not lead to this ledger")
		}
		return nil
	})
	if err != nil || own.Checkpoint.Size < status.Parent.RootSize {
		return err
	}

	status.chain = chain
	status.root = own.Checkpoint.Root
	status.text = data
	status.digest = sha256.Sum256(data)
	status.Parent.RootSize = own.Checkpoint.Size
	status.Parent.Path = []string{path[0].Checkpoint.OriginLine}
	for _, level := range path[1:] {
		status.Parent.Path = append(status.Parent.Path, level.Child, level.Checkpoint.OriginLine)
	}
	return nil
}

// Status returns the leader's anchor status, or the last one that this node got. It fails only on a read replica that
// has never got one.
func (r *Relay) Status(ctx context.Context) (*Status, error) {
	from, voter := r.cfg.Upstream()
	leading := r.cfg.Leading()
	if leading && len(r.clients) == 0 {
		return &Status{}, nil
	}

	var err error
	if !leading && from != "" {
		err = r.refreshStatus(ctx, from)
	}
	if s := r.status.Load(); s != nil || voter {
		return cmp.Or(s, &Status{}), nil
	}
	return nil, cmp.Or(err, errors.New("no voter has responded"))
}

// refreshStatus fetches the anchor status, unless that has just happened.
func (r *Relay) refreshStatus(ctx context.Context, from peer.ID) error {
	ctx, cancel := progress.WithTimeout(ctx, fetchTimeout)
	defer cancel()

	select {
	case r.writing <- struct{}{}:
		defer func() { <-r.writing }()
	case <-ctx.Done():
		return ctx.Err()
	}

	if time.Since(r.fetched) < fetchInterval {
		return nil
	}
	defer func() { r.fetched = time.Now() }()

	was := cmp.Or(r.status.Load(), &Status{})
	var res response
	if err := p2p.Call(ctx, r.cfg.Host, from, p2p.ProtocolAnchors, &request{version, was.digest[:]}, &res); err != nil {
		return err
	}

	next, err := r.mergeResponse(was, &res)
	r.status.Store(next)
	return err
}

// mergeResponse returns the anchor status after another node's response. The chain, its path and its size change only
// if the chain passes the check.
func (r *Relay) mergeResponse(was *Status, res *response) (*Status, error) {
	next := *was
	switch {
	case res.Parent == nil && len(r.clients) == 0:
		return &Status{}, nil
	case res.Parent == nil:
		next.Parent = new(*was.Parent)
		next.Parent.Error = "the leader has no parent configured: set --parent on all voters"
		return &next, nil
	case was.Parent == nil, was.Parent.Name != res.Parent.Name && len(r.clients) == 0:
		next = Status{Parent: &wire.ParentStatus{Name: res.Parent.Name}}
	}

	res.Parent.Name = next.Parent.Name
	res.Parent.RootSize = next.Parent.RootSize
	res.Parent.Path = next.Parent.Path
	next.Parent = res.Parent
	next.Lineage = res.Lineage
	if res.Chain == nil {
		return &next, nil
	}
	return &next, r.acceptChain(&next, res.Chain) // it also fails while this node is behind
}

type request struct {
	Version uint8  `cbor:"1,keyasint"`
	Have    []byte `cbor:"2,keyasint"` // SHA-256 of the caller's chain
}

type response struct {
	Parent  *wire.ParentStatus `cbor:"1,keyasint,omitempty"`
	Chain   []byte             `cbor:"2,keyasint,omitempty"` // left out if the caller has it
	Lineage []int64            `cbor:"3,keyasint,omitempty"`
}

// serve responds to the other nodes of the region.
func (r *Relay) serve() *p2p.Server {
	limits := p2p.Limits{RequestBytesMax: 128, PerPeerMax: 2, PerPeerPerSecond: 4}
	return p2p.Serve(r.cfg.Host, r.cfg.Access, p2p.ProtocolAnchors, limits, r.handleStatusRequest)
}

// handleStatusRequest returns the anchor status, with the chain unless the other node has it already.
func (r *Relay) handleStatusRequest(ctx context.Context, _ peer.ID, req *request) (*response, error) {
	if req.Version != version {
		return nil, &p2p.RemoteError{
			Code: "version",
			Detail: fmt.Sprintf(
				"version %d of the anchors request is not supported: this node supports version %d",
				req.Version, version),
		}
	}

	s, err := r.Status(ctx)
	if err != nil {
		return nil, err
	}
	if string(req.Have) == string(s.digest[:]) {
		return &response{Parent: s.Parent, Lineage: s.Lineage}, nil
	}
	return &response{s.Parent, s.text, s.Lineage}, nil
}
