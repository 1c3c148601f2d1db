// Package mirrorquery lets a voter ask other voters about a ledger that its own mirror lacks. It has two queries: a
// consistency proof, for a readmission, and a signature for a state, for a snapshot whose signers have since
// changed their keys.
//
// No peer is trusted: a proof verifies itself, and the light client counts the signatures. The package transfers no
// entries, and changes no mirror.
package mirrorquery

import (
	"context"
	"crypto/ed25519"
	"errors"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"
	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/certificate"
	"github.com/bizra/bizra/fsm/checkpoint"
	"github.com/bizra/bizra/fsm/federation"
	"github.com/bizra/bizra/internal/progress"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/pci"
)

const (
	// messageBytesMax has room for a checkpoint, and for the longest proof.
	messageBytesMax = 8 << 10
	queryTimeout    = 5 * time.Second

	// A voter that starts asks about each region once.
	queriesPerSecond = 2
	queriesBurst     = federation.RegionsMax
)

// request has either a checkpoint's body, or an origin with two tree heads.
type request struct {
	Checkpoint []byte          `cbor:"1,keyasint,omitempty"`
	Origin     string          `cbor:"2,keyasint,omitempty"`
	Heads      [2]fsm.TreeHead `cbor:"3,keyasint"`
}

type response struct {
	Signature []byte         `cbor:"1,keyasint,omitempty"` // of [certificate.VoucherText]
	Proof     tlog.TreeProof `cbor:"2,keyasint,omitempty"`
}

// Service answers the queries of other voters, and sends those of this one. It is safe for concurrent use.
type Service struct {
	Host   host.Host
	Region string // of this voter
	// Voters returns the other voters of the federation, with the regions that list them.
	Voters func() map[peer.ID][]string
	// Read calls read with this node's state or its mirror of a region.
	Read      func(region string, read func(*fsm.View) error) error
	CosignKey func() (pci.Signer, error)
}

// Serve answers queries until the server is closed.
func (s *Service) Serve(access *p2p.Access) *p2p.Server {
	limits := p2p.Limits{
		RequestBytesMax:  messageBytesMax,
		ResponseBytesMax: messageBytesMax,
		ConcurrentMax:    16,
		PerPeerPerSecond: queriesPerSecond,
		PerPeerBurst:     queriesBurst,
	}

	handle := func(_ context.Context, _ peer.ID, req *request) (*response, error) {
		res, err := s.answer(req)
		if err != nil {
			return nil, &p2p.Fault{Code: "unknown", Detail: "this node cannot answer the query from its ledgers"}
		}
		return res, nil
	}
	return p2p.Serve(s.Host, access, p2p.ProtocolMirror, limits, handle)
}

func (s *Service) answer(req *request) (*response, error) {
	if len(req.Checkpoint) > 0 {
		signature, err := s.vouch(req.Checkpoint)
		return &response{Signature: signature}, err
	}

	res := &response{}
	err := s.Read(req.Origin, func(v *fsm.View) (err error) {
		res.Proof, err = v.ProveConsistent(req.Heads[0], req.Heads[1])
		return err
	})
	return res, err
}

var errUnknownState = errors.New("this node cannot tell that the checkpoint has the correct state")

// vouch signs a checkpoint whose state this region stands behind.
func (s *Service) vouch(body []byte) ([]byte, error) {
	point, err := checkpoint.ParseBody(body)
	if err != nil {
		return nil, err
	}
	if err := s.checkState(point); err != nil {
		return nil, err
	}

	key, err := s.CosignKey()
	if err != nil {
		return nil, err
	}
	signature, err := key.Sign(certificate.VoucherText(point))
	return signature[:], err
}

// checkState returns nil if this region has sealed a checkpoint or voted for it, or if this voter's mirror has it.
func (s *Service) checkState(point *checkpoint.Checkpoint) error {
	origin := point.Region()
	if origin == s.Region {
		return s.Read(origin, func(own *fsm.View) error { return checkSeal(own, point) })
	}

	var lock *fsm.Lock
	err := s.Read(s.Region, func(own *fsm.View) (err error) {
		lock, err = own.Lock(origin)
		return err
	})
	if err != nil {
		return err
	}

	// The votes are in Raft, so they outlive a mirror.
	for _, signed := range lock.Votes {
		if vote, err := fsm.UnverifiedCheckpoint(signed); err == nil && *vote == *point {
			return nil
		}
	}

	lastVote, err := lock.LastVote()
	if err != nil {
		return err
	}

	// A mirror belongs to one voter, which may have been shown another ledger than its region. It speaks for the
	// region only if it has computed what the region voted for.
	return s.Read(origin, func(mirror *fsm.View) error {
		return errors.Join(checkSeal(mirror, point), checkSeal(mirror, lastVote))
	})
}

// checkSeal returns nil if a ledger has a seal with this checkpoint.
func checkSeal(v *fsm.View, point *checkpoint.Checkpoint) error {
	number, err := v.SealCovering(point.Size)
	if err != nil || number == v.Seals() {
		return errors.Join(errUnknownState, err)
	}

	seal, err := v.SealAt(number)
	if err != nil || *seal.Checkpoint() != *point {
		return errors.Join(errUnknownState, err)
	}
	return nil
}

// Proof returns a verified consistency proof between two tree heads of an origin, from any voter that has both.
func (s *Service) Proof(ctx context.Context, origin string, a, b fsm.TreeHead) (proof tlog.TreeProof, found bool) {
	s.askAll(ctx, &request{Origin: origin, Heads: [2]fsm.TreeHead{a, b}}, func(_ []string, res *response) bool {
		if !found && fsm.Consistent(a, b, res.Proof) {
			proof = res.Proof
			found = true
		}
		return found
	})
	return proof, found
}

// Vouchers returns the signatures that voters offer for a checkpoint, including this one. They are not verified.
func (s *Service) Vouchers(ctx context.Context, point *checkpoint.Checkpoint) (vouchers []federation.Endorsement) {
	take := func(regions []string, res *response) bool {
		if len(res.Signature) != ed25519.SignatureSize {
			return false
		}

		signature := [ed25519.SignatureSize]byte(res.Signature)
		for _, region := range regions {
			vouchers = append(vouchers, federation.Endorsement{Region: region, Signature: signature})
		}
		return false
	}

	req := &request{Checkpoint: point.Body()}
	if own, err := s.answer(req); err == nil {
		take([]string{s.Region}, own)
	}

	s.askAll(ctx, req, take)
	return vouchers
}

// askAll asks all other voters at once, so that silent ones cost only one timeout. It passes one response at a time to
// take, which returns true if it needs no more.
func (s *Service) askAll(ctx context.Context, req *request, take func(regions []string, res *response) bool) {
	ctx, cancel := progress.WithTimeout(ctx, queryTimeout)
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
			if take(regions, &res) {
				cancel()
			}
		})
	}
	calls.Wait()
}
