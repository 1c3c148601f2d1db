package node

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/consensus/follow"
	"github.com/bizra/bizra/consensus/region"
	"github.com/bizra/bizra/consensus/submit"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/ledger"
	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/p2p"
)

// A linearizable read works on any node. The node asks the leader for the number of entries and their root. The
// leader answers after a barrier in its term. The node waits until it has as many entries, compares the root, and
// reads its own state.

const (
	readVersion        = 1
	readTimeout        = 5 * time.Second // to find a leader
	readRetry          = 50 * time.Millisecond
	readAttemptTimeout = 3 * time.Second // for one call
)

type readRequest struct {
	Version uint8 `cbor:"1,keyasint"`
	// Size is the size of the prefix whose root is wanted; 0 means all entries.
	Size int64 `cbor:"2,keyasint,omitempty"`
	// Applied allows any voter to answer, with the entries that it has applied. They are committed, but newer ones
	// may be missing.
	Applied bool `cbor:"3,keyasint,omitempty"`
}

type readResponse struct {
	Total  int64  `cbor:"1,keyasint"`           // entries of the ledger
	Leads  bool   `cbor:"2,keyasint"`           // the node has answered, as the leader or as any voter if Applied is set
	Leader string `cbor:"3,keyasint,omitempty"` // peer ID of the leader, if known
	Size   int64  `cbor:"4,keyasint,omitempty"`
	Root   []byte `cbor:"5,keyasint,omitempty"` // of the first Size entries
}

// ledgerPrefix identifies the first entries of a ledger.
type ledgerPrefix struct {
	total int64 // entries of the whole ledger
	size  int64
	root  ledger.Hash // of the first size entries
}

// prefixOf reads the prefix with the given size, or all entries if there are fewer or the size is 0.
func prefixOf(v *fsm.View, at int64) (x ledgerPrefix, err error) {
	if x.total, err = v.Ledger().Size(); err != nil {
		return x, err
	}
	if x.size = x.total; at > 0 {
		x.size = min(at, x.total)
	}
	x.root, err = v.Ledger().Root(x.size)
	return x, err
}

func (n *Node) serveRead() *p2p.Server {
	limits := p2p.Limits{RequestBytesMax: 1 << 10, ResponseBytesMax: 1 << 10, Timeout: readAttemptTimeout, PerPeerMax: 64, PerPeerBurst: 64}
	return p2p.Serve(n.host, n.access, p2p.ProtocolRead, limits, n.answerRead)
}

func (n *Node) answerRead(ctx context.Context, _ peer.ID, req *readRequest) (*readResponse, error) {
	if req.Version != readVersion {
		return nil, &p2p.Fault{Code: "version", Detail: fmt.Sprintf("version %d of the read request is not supported: this node supports version %d", req.Version, readVersion)}
	}
	r := n.region.Load()
	if r == nil || req.Size < 0 {
		return &readResponse{}, nil
	}
	x, err := ownPrefix(ctx, r, req)
	if err != nil {
		return &readResponse{Leader: string(r.LeaderID())}, nil //nolint:nilerr // the answer says that this node does not lead
	}
	return &readResponse{Total: x.total, Leads: true, Size: x.size, Root: x.root[:]}, nil
}

// ownPrefix reads the prefix on this voter. It must lead, unless req.Applied is set.
func ownPrefix(ctx context.Context, r *region.Region, req *readRequest) (x ledgerPrefix, err error) {
	read := func(s region.StateMachine) (err error) {
		x, err = fsm.Query(s, func(v *fsm.View) (ledgerPrefix, error) { return prefixOf(v, req.Size) })
		return err
	}
	if req.Applied {
		err = r.ReadStale(read)
	} else {
		err = r.Read(ctx, read)
	}
	return x, err
}

// currentView opens a view that has everything that the region acknowledged before the call.
func (n *Node) currentView(ctx context.Context) (*fsm.View, error) {
	is, err := n.catchUp(ctx)
	if err != nil {
		return nil, err
	}
	v, err := n.state.View()
	if err != nil {
		return nil, err
	}
	if err := n.checkPrefix(ctx, v, is); err != nil {
		return nil, errors.Join(err, v.Close())
	}
	return v, nil
}

// errLedgerDiffers is returned for reads on a node whose ledger differs from the region's.
var errLedgerDiffers = errors.New("this node's ledger differs from its region's, so it answers no reads: ask another node. A member copies the ledger again by itself; a voter must be replaced")

// checkPrefix checks that a view has the region's prefix.
func (n *Node) checkPrefix(ctx context.Context, v *fsm.View, is ledgerPrefix) error {
	here, err := prefixOf(v, is.size)
	switch {
	case err != nil:
		return err
	case here.total < is.size:
		return fsm.ErrNoState // the state was replaced in the meantime
	case here.root != is.root:
		return n.ledgerDiffers(here, is)
	case here.total == is.total || n.region.Load() != nil:
		return nil
	}
	return n.confirmWithRegion(ctx, v) // a member may have newer entries from an untrusted peer
}

// confirmWithRegion checks with the region that it has all entries of a view.
func (n *Node) confirmWithRegion(ctx context.Context, v *fsm.View) error {
	here, err := prefixOf(v, 0)
	if err != nil {
		return err
	}
	is, err := n.regionPrefix(ctx, here.total)
	if err != nil {
		return err
	}
	if is.size < here.total || is.root != here.root {
		return n.ledgerDiffers(here, is)
	}
	return nil
}

// ledgerDiffers returns an error. A member then discards its ledger.
func (n *Node) ledgerDiffers(here, is ledgerPrefix) error {
	err := fmt.Errorf("%w: of the first %d entries, the region has %d, with root %x, but this node has root %x", errLedgerDiffers, here.size, is.size, is.root, here.root)
	if m := n.member.Load(); m != nil && !m.lastCopy {
		m.abandon(fmt.Errorf("%w: %w", follow.ErrForked, err))
	}
	return err
}

// regionPrefix returns the root of the region's first entries. It asks the leader if the nearest voter has fewer.
func (n *Node) regionPrefix(ctx context.Context, size int64) (is ledgerPrefix, err error) {
	if near := n.nearestVoter(); near != "" {
		if is, _, err = n.askPrefix(ctx, near, &readRequest{Version: readVersion, Size: size, Applied: true}); err == nil && is.size == size {
			return is, nil
		}
	}
	return n.readIndex(ctx, size)
}

// nearestVoter returns a voter of the region, preferably a connected one, or "" if none is known.
func (n *Node) nearestVoter() peer.ID {
	if near := n.peers.Region(); len(near) > 0 && n.access.Role(near[0]) == p2p.Voter {
		return near[0]
	}
	return ""
}

// catchUp waits until this node has applied everything that the region acknowledged before the call, and returns the
// leader's prefix. The state may still be replaced before the caller opens a view, so the caller must call
// [Node.checkPrefix].
func (n *Node) catchUp(ctx context.Context) (is ledgerPrefix, err error) {
	switch r := n.region.Load(); {
	case r == nil:
	case r.Phase() == region.PhaseFounding:
		return is, region.ErrNotFounded
	case n.wasRemoved(r):
		return is, errRemoved // no node would send it the entries
	}
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	if is, err = n.readIndex(ctx, 0); err != nil {
		return is, err
	}
	if m := n.member.Load(); m != nil {
		m.follower.Expect(is.total)
	}
	return is, n.awaitSize(ctx, is.total)
}

func (n *Node) readIndex(ctx context.Context, at int64) (is ledgerPrefix, err error) {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	req := &readRequest{Version: readVersion, Size: at}
	hint := ""
	for try := 0; ; try++ {
		if is, hint, err = n.tryReadIndex(ctx, hint, try, req); err == nil {
			return is, nil
		}
		if periodic.Sleep(ctx, readRetry) != nil {
			return is, fmt.Errorf("%w: %w", errNoLeader, err)
		}
	}
}

// tryReadIndex asks this node's Raft, then the node in hint or one of the voters.
func (n *Node) tryReadIndex(ctx context.Context, hint string, try int, req *readRequest) (is ledgerPrefix, next string, err error) {
	if r := n.region.Load(); r != nil {
		if is, err = ownPrefix(ctx, r, req); err == nil {
			return is, "", nil
		}
		if hint == "" {
			hint = string(r.LeaderID())
		}
	}
	to, err := n.readTarget(hint, try)
	if err != nil {
		return is, "", err
	}
	return n.askPrefix(ctx, to, req)
}

// askPrefix asks a voter for a prefix. If the voter cannot answer, it may return the leader.
func (n *Node) askPrefix(ctx context.Context, to peer.ID, req *readRequest) (is ledgerPrefix, leader string, err error) {
	ctx, cancel := context.WithTimeout(ctx, readAttemptTimeout)
	defer cancel()
	ctx, stop := submit.WhileLeads(ctx, to, n.queue.RaftLeader)
	defer stop()
	var res readResponse
	if err := p2p.Call(ctx, n.host, to, p2p.ProtocolRead, req, &res); err != nil {
		return is, "", err
	}
	if !res.Leads {
		return is, res.Leader, fmt.Errorf("%v is not the leader", to)
	}
	is = ledgerPrefix{total: res.Total, size: res.Size}
	if copy(is.root[:], res.Root) != len(is.root) || is.total < 0 || is.size < 0 || is.size > is.total {
		return is, "", fmt.Errorf("%v returned %d of %d entries with a root of %d bytes", to, is.size, is.total, len(res.Root))
	}
	return is, "", nil
}

func (n *Node) readTarget(hint string, try int) (peer.ID, error) {
	if hint != "" && hint != n.host.ID().String() {
		if id, err := peer.Decode(hint); err == nil {
			return id, nil
		}
	}
	voters := n.voterPeers()
	if len(voters) == 0 {
		return "", errNoLeader
	}
	return voters[try%len(voters)], nil
}

// voterPeers returns the other voters of the region that this node knows.
func (n *Node) voterPeers() (ids []peer.ID) {
	if p, ok := n.raftPeers(); ok {
		ids = slices.Collect(maps.Keys(p.Voters))
	} else if own, ok := n.Document().Region(n.home.Identity.Region); ok {
		for _, v := range own.Voters {
			ids = append(ids, p2p.PeerID(v.NodeKey))
		}
	}
	return n.others(ids)
}

// others removes this node from a list.
func (n *Node) others(ids []peer.ID) []peer.ID {
	return slices.DeleteFunc(ids, func(id peer.ID) bool { return id == n.host.ID() })
}

// awaitSize waits until this node has applied size entries.
func (n *Node) awaitSize(ctx context.Context, size int64) error {
	for {
		changed := n.feed.Changed()
		if n.feed.Size() >= size {
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return fmt.Errorf("this node is behind: it has %d of %d entries: %w", n.feed.Size(), size, errNoLeader)
		}
	}
}

// isClient reports whether a peer may submit proofs over libp2p: a registered agent, an operator, or anyone if registration is open.
func (n *Node) isClient(p peer.ID) bool {
	doc := n.Document()
	if doc == nil {
		return false
	}
	key, err := p2p.NodeKey(p)
	own, ok := doc.Region(n.home.Identity.Region)
	if err != nil || !ok {
		return false
	}
	if own.IsOperator(key) || doc.Constitution.Limits.OpenRegistration {
		return true
	}
	a, err := fsm.Query(n.state, func(v *fsm.View) (*fsm.Agent, error) { return v.AgentByKey(key) })
	return err == nil && a.RevokedMillis == 0 && a.PublicKey == key
}
