// Package mirrorquery queries other voters for ledger data missing from the local mirror: a consistency proof for
// readmission, or a voucher for imported state after a key change.
//
// Peers are untrusted: proofs are self-verifying, and the light client checks the signatures. The package does not
// transfer entries or modify mirrors.
//
// A voucher is a region's signed statement that a checkpoint has the correct state.
package mirrorquery

import (
	"context"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/internal/progress"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/federation"
)

const (
	// messageBytesMax has room for a checkpoint, and for the longest proof.
	messageBytesMax = 8 << 10
	queryTimeout    = 5 * time.Second

	// The burst allows a voter that starts to query once for each region.
	queriesPerSecond = 2
	queriesBurst     = federation.RegionsMax
)

// request asks either for a voucher, with a checkpoint's body and a version of the document, or for a consistency
// proof, with an origin and two tree heads.
type request struct {
	Checkpoint []byte                 `cbor:"1,keyasint,omitempty"`
	Origin     string                 `cbor:"2,keyasint,omitempty"`
	Heads      [2]checkpoint.TreeHead `cbor:"3,keyasint"`
	Version    int64                  `cbor:"4,keyasint,omitempty"`
}

type response struct {
	Signature []byte            `cbor:"1,keyasint,omitempty"` // of [certificate.VoucherText]
	Proof     tlog.TreeProof    `cbor:"2,keyasint,omitempty"`
	Basis     certificate.Basis `cbor:"3,keyasint,omitempty"`
}

// Service responds to the queries of other voters, and sends those of this one. It is safe for concurrent use.
type Service struct {
	Host   host.Host
	Region string // of this voter
	// Voters returns the other voters of the federation, with the regions that list them.
	Voters func() map[peer.ID][]string
	// Read calls read with this node's state or its mirror of a region.
	Read func(region string, read func(*fsm.View) error) error
	// ReadAside calls read with each of the latest mirrors of a region that this node has set aside.
	ReadAside func(ctx context.Context, region string, read func(*fsm.View) error) error
	CosignKey func() (pci.Signer, error)
}

// Serve responds to queries until the returned server is closed.
func (s *Service) Serve(access *p2p.Access) *p2p.Server {
	limits := p2p.Limits{
		RequestBytesMax:  messageBytesMax,
		ResponseBytesMax: messageBytesMax,
		ConcurrentMax:    16,
		PerPeerPerSecond: queriesPerSecond,
		PerPeerBurst:     queriesBurst,
	}

	handle := func(ctx context.Context, _ peer.ID, req *request) (*response, error) {
		res, err := s.handleRequest(ctx, req)
		if err != nil {
			return nil, &p2p.RemoteError{Code: "unknown", Detail: "this node's ledgers do not contain the " +
				"requested data"}
		}
		return res, nil
	}
	return p2p.Serve(s.Host, access, p2p.ProtocolMirror, limits, handle)
}

// handleRequest responds to another voter. If req has a checkpoint, it returns a voucher. Otherwise, it returns a
// consistency proof between two tree heads, from this node's copy of the ledger of the region req.Origin.
func (s *Service) handleRequest(ctx context.Context, req *request) (*response, error) {
	if len(req.Checkpoint) > 0 {
		return s.signVoucher(ctx, req)
	}

	res := &response{}
	err := s.Read(req.Origin, func(v *fsm.View) (err error) {
		res.Proof, err = v.ProveConsistent(req.Heads[0], req.Heads[1])
		return err
	})
	return res, err
}

// Proof queries all other voters of the federation for a consistency proof between two tree heads of the ledger of the
// region origin, and returns the first valid one. found is false if none arrives within the timeout. It is for a node
// whose own copy of that ledger cannot supply the proof.
func (s *Service) Proof(
	ctx context.Context, origin string, a, b checkpoint.TreeHead,
) (proof tlog.TreeProof, found bool) {
	s.queryAllVoters(ctx, &request{Origin: origin, Heads: [2]checkpoint.TreeHead{a, b}},
		func(_ []string, res *response) bool {
			if !found && checkpoint.Consistent(a, b, res.Proof) {
				proof = res.Proof
				found = true
			}
			return found
		})
	return proof, found
}

// queryAllVoters sends req to all other voters concurrently, so that unresponsive ones share one timeout. It passes
// each response to handle, one at a time, with the regions that list its sender. If handle returns true, the remaining
// calls are canceled, but responses that have already arrived may still follow.
func (s *Service) queryAllVoters(ctx context.Context, req *request, handle func(regions []string, res *response) bool) {
	// Bypass libp2p's dial backoff, which would skip a voter for minutes after an outage.
	ctx, cancel := progress.WithTimeout(network.WithForceDirectDial(ctx, "no backoff"), queryTimeout)
	defer cancel()

	var calls sync.WaitGroup
	var mu sync.Mutex
	for voter, regions := range s.Voters() {
		calls.Go(func() {
			var res response
			if p2p.CallLimit(ctx, s.Host, voter, p2p.ProtocolMirror, messageBytesMax, req, &res) != nil {
				return
			}

			mu.Lock()
			defer mu.Unlock()
			if handle(regions, &res) {
				cancel()
			}
		})
	}
	calls.Wait()
}
