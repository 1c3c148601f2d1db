package mirrorfetch

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/snapshot"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/protocol/merkle"
)

// Limits of a [Server]. Each call may need [responseBytesMax] of memory.
const (
	callsMax        = 64 // so that six addresses of strangers and agents leave room for a recovery
	callsPerPeerMax = 4

	// The rate limit for each caller without an approval. Each request costs a signature check.
	unapprovedPerSecond = 4
	unapprovedBurst     = 32
)

// Server serves a node's mirrors to the recoveries of their origins. It is safe for concurrent use.
type Server struct {
	Region   string // of this node
	Document func() *federation.Document
	// Read calls read with this node's state or its mirror of a region.
	Read func(region string, read func(*fsm.View) error) error
	// Snapshots returns the snapshots of the mirror of a region.
	Snapshots func(region string) *snapshot.Dir
	// Certificate returns the latest verified certificate of a region, or size 0.
	Certificate func(region string) (size int64, note []byte)
	// Vouch returns this region's voucher for a checkpoint.
	Vouch func(ctx context.Context, version int64, point *checkpoint.Checkpoint) (certificate.Voucher, error)
	// Voters returns the multiaddrs of this region's other voters, with /p2p/ID.
	Voters func() []string
	// OnApprovalNeeded is called whenever a recovery lacks entries that this node has, and needs an approval. An
	// operator of the origin has signed for its key.
	OnApprovalNeeded func(origin string, key federation.Key)
	Wall             func() time.Time
}

// serverLimits returns the size, concurrency and rate limits of a [Server]. Unauthorized callers are those whose
// recovery this region's operators have not approved.
func serverLimits() p2p.Limits {
	return p2p.Limits{
		RequestBytesMax:       requestBytesMax,
		ResponseBytesMax:      responseBytesMax,
		ConcurrentMax:         callsMax,
		PerPeerMax:            callsPerPeerMax,
		UnauthorizedPerSecond: unapprovedPerSecond,
		UnauthorizedBurst:     unapprovedBurst,

		UnauthorizedRatePerKey: true,
	}
}

// Serve responds to regions that are recovering their ledger from this node's copy, until the server is closed.
func (s *Server) Serve(h host.Host, access *p2p.Access) *p2p.Server {
	return p2p.Serve(h, access, p2p.ProtocolRecover, serverLimits(), s.handleRequest)
}

// IsApproved implements [p2p.AccessConfig.Recovery]. It reports whether this region's operators currently permit the
// peer to recover any region's ledger from this node, with a grant of the role [grant.Recovery].
func (s *Server) IsApproved(id peer.ID) bool {
	key, err := p2p.NodeKey(id)
	if err != nil {
		return false
	}

	held := s.grantOf(key)
	return held != nil && held.RoleAt(s.Wall().UnixMilli()) == grant.Recovery
}

// grantOf returns the grant of key, the record of the role that this region's operators have given it. It returns nil
// if there is none, or if the state cannot be read.
func (s *Server) grantOf(key federation.Key) (held *grant.Grant) {
	err := s.Read(s.Region, func(own *fsm.View) (err error) {
		held, err = own.Registry().GrantByKey(key)
		return err
	})
	if err != nil {
		return nil
	}
	return held
}

// approvalOf returns whether this region's operators have approved that key reads this node's copy of the ledger of the
// region origin. It reads the state for each request, so a revocation also ends a transfer that is under way.
func (s *Server) approvalOf(key federation.Key, origin string) approval {
	// An approval is a grant of the role Recovery whose owner is that region. A key can get only one grant.
	held := s.grantOf(key)
	switch {
	case held == nil:
		return approvalNone
	case held.RoleAt(s.Wall().UnixMilli()) == grant.Recovery && held.Owner == origin:
		return approvalActive
	default:
		return approvalEnded
	}
}

// handleRequest responds to a region that is recovering its ledger, the origin. The credential, signed by an operator
// of the origin, is enough to learn what this node has (an offer), how a version of the federation document was
// adopted, and whether this region vouches for a checkpoint's state. Reading the ledger also needs an approval by this
// region's operators.
func (s *Server) handleRequest(ctx context.Context, from peer.ID, req *request) (*response, error) {
	key, err := s.authenticate(from, &req.Credential)
	if err != nil {
		return nil, &p2p.RemoteError{Code: codeSignature, Detail: err.Error()}
	}

	origin := req.Credential.Origin
	res := &response{}
	switch {
	case req.LedgerHead != nil:
		res.Offer = s.buildOffer(key, origin, *req.LedgerHead)
	case req.Adoption != 0:
		res.Data, err = s.findAdoption(origin, req.Adoption)
	case req.Voucher != nil:
		res.Voucher, err = s.vouchFor(ctx, origin, req.Voucher)
	case s.approvalOf(key, origin) != approvalActive:
		detail := fmt.Sprintf("no operator of region %s has authorized this peer to read the ledger of region %s",
			s.Region, origin)
		return nil, &p2p.RemoteError{Code: codeUnapproved, Detail: detail}
	default:
		err = s.readMirror(origin, req, res)
	}

	// Do not send the cause, because it may name this node's files.
	if err != nil {
		return nil, &p2p.RemoteError{Code: codeUnavailable, Detail: "the requested data is not available on this node"}
	}
	return res, nil
}

// authenticate returns the node key of the peer from, and an error unless an operator or the recovery key of the
// credential's origin has signed for that key.
func (s *Server) authenticate(from peer.ID, credential *Credential) (federation.Key, error) {
	key, err := p2p.NodeKey(from)
	if err != nil {
		return key, err
	}

	// This server offers only its copies of other regions' ledgers. For this region's name, s.Read would return its
	// own.
	if credential.Origin == s.Region {
		return key, fmt.Errorf("this node belongs to region %s itself", s.Region)
	}
	return key, credential.verify(s.Document(), key)
}

// buildOffer describes this node's mirror to a peer that is recovering that ledger. The peer has this key, and its
// ledger ends at head. If the mirror can extend that ledger and this region's operators have not decided yet, it asks
// them for an approval with OnApprovalNeeded.
func (s *Server) buildOffer(key federation.Key, origin string, head checkpoint.TreeHead) offer {
	latestSize, latest := s.Certificate(origin)
	offered := offer{
		Region:   s.Region,
		Version:  s.Document().Version,
		Approval: s.approvalOf(key, origin),
		Voters:   s.Voters(),
	}

	// A node without a readable mirror still knows the latest certificate, and the other voters to query.
	var served checkpoint.TreeHead
	err := s.Read(origin, func(mirror *fsm.View) (err error) {
		if offered.Served, served, err = latestServableCertificate(mirror, latest); err != nil {
			return err
		}
		return s.addLedgerDetails(&offered, mirror, origin, head.Size, served.Size)
	})
	if err != nil {
		offered.Served = nil
		served = checkpoint.TreeHead{}
	}
	if latestSize > served.Size {
		offered.Latest = latest
	}

	// The offer has the mirror's root at head.Size only if it has a proof.
	isForked := len(offered.Proof) > 0 && offered.Root != head.Root
	if served.Size > head.Size && !isForked && offered.Approval == approvalNone {
		s.OnApprovalNeeded(origin, key)
	}
	return offered
}

// latestServableCertificate returns the latest certificate whose entries mirror has, and its tree head. That is either
// the mirror's own latest one, or known, which the node has received by other means.
func latestServableCertificate(mirror *fsm.View, known []byte) (note []byte, head checkpoint.TreeHead, err error) {
	unsigned, note, err := mirror.LatestCertificate()
	if err != nil {
		return nil, head, err
	}
	if unsigned != nil {
		head = checkpoint.HeadOf(unsigned.Checkpoint())
	}

	// A mirror records a certificate only when the next frame arrives from the mirrored region. If that region has
	// failed, its last certificate is often only in known.
	point, parseErr := checkpoint.ParseUnverified(known)
	isLater := parseErr == nil && point.Size > head.Size
	if isLater && mirror.Contains(checkpoint.HeadOf(point)) == nil {
		return known, checkpoint.HeadOf(point), nil
	}
	return note, head, nil
}

// addLedgerDetails adds the index of the first unpruned entry of mirror to the offer for a peer that recovers that
// ledger. If the peer's ledger of size entries is shorter than the certified size, it also adds the mirror's root at
// that size with a consistency proof, and the latest snapshot if the peer's next entry is pruned.
func (s *Server) addLedgerDetails(offered *offer, mirror *fsm.View, origin string, size, certified int64) (err error) {
	log := mirror.Ledger().Local()
	if offered.First, err = log.First(); err != nil || size <= 0 || size >= certified {
		return err
	}

	if size < offered.First {
		list, err := s.Snapshots(origin).Compatible(log)
		if err != nil {
			return err
		}
		if len(list) > 0 {
			offered.Snapshot = list[len(list)-1].Size
		}
	}

	offered.Root, err = log.Root(size)
	if err == nil {
		offered.Proof, err = log.ConsistencyProof(size, certified)
	}

	// The peer's ledger can be older than all hashes. It then needs the snapshot anyway.
	if errors.Is(err, merkle.ErrPruned) {
		return nil
	}
	return err
}

// findAdoption returns the canonical form of an adoption: a version of the federation document with the signatures that
// activated it. origin is the region that is being recovered.
func (s *Server) findAdoption(origin string, version int64) (data []byte, err error) {
	find := func(v *fsm.View) error {
		return v.Documents().Adoptions(func(a *entry.Adoption) bool {
			if a.Version == version {
				data = a.AppendCanonical(nil)
			}
			return a.Version > version // continue with earlier versions
		})
	}

	// The origin's ledger has the versions from before this region joined, and this region's ledger has those from
	// after the origin failed.
	for _, region := range []string{origin, s.Region} {
		if err = s.Read(region, find); data != nil {
			return data, nil
		}
	}
	return nil, errors.Join(fsm.ErrNotFound, err)
}

// vouchFor returns this region's voucher. origin is the region that the caller is recovering.
func (s *Server) vouchFor(ctx context.Context, origin string, req *voucherRequest) (certificate.Voucher, error) {
	point, err := checkpoint.ParseBody(req.Checkpoint)
	if err != nil {
		return certificate.Voucher{}, err
	}

	// The credential covers only the caller's own region.
	if point.Region() != origin {
		return certificate.Voucher{}, fsm.ErrNotFound
	}
	return s.Vouch(ctx, req.Version, point)
}

// readMirror fills res from this node's copy of the ledger of the region origin, with a part of a snapshot, a
// federation document, or a batch of entries. The caller must have checked that this region's operators have approved
// the peer.
func (s *Server) readMirror(origin string, req *request, res *response) (err error) {
	switch {
	case req.Snapshot != nil:
		res.Data, err = readSnapshotPart(s.Snapshots(origin), *req.Snapshot)
		return err
	case req.Document != nil:
		return s.Read(origin, func(mirror *fsm.View) (err error) {
			res.Data, err = mirror.Documents().Text(*req.Document)
			return err
		})
	case req.Batch != nil:
		return s.Read(origin, func(mirror *fsm.View) error {
			batch, err := fsm.ReadBatch(mirror.Ledger().Local(), *req.Batch, partBytes)
			if err == nil {
				res.Batch = *batch
			}
			return err
		})
	default:
		return fsm.ErrNotFound
	}
}

// readSnapshotPart returns up to [partBytes] of a snapshot's file, from the position at. Only the last part is shorter.
func readSnapshotPart(snapshots *snapshot.Dir, at filePosition) ([]byte, error) {
	file, err := snapshots.Open(at.Size)
	if err != nil {
		return nil, err
	}

	part := make([]byte, partBytes)
	read, err := file.ReadAt(part, at.Offset)
	if errors.Is(err, io.EOF) {
		err = nil
	}
	return part[:read], errors.Join(err, file.Close())
}
