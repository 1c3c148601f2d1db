package auth

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
	"golang.org/x/time/rate"

	"github.com/bizra/bizra/consensus/submit"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/documents"
	"github.com/bizra/bizra/fsm/registry"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/protocol/outcome"
)

// OpenReadReplicasMax is the most nodes that a node with open membership admits while it runs.
const OpenReadReplicasMax = 64

// Limits of requests that this node's own state refuses, for all callers together. Each costs a read at the leader.
const (
	doubtsPerSec = 4
	doubtsBurst  = 16
)

// AdmissionNode is the part of a running node that an [AdmissionServer] needs.
type AdmissionNode interface {
	Document() *federation.Document
	Read(fn func(*fsm.View) error) error
	ReadCurrent(ctx context.Context, fn func(*fsm.View) error) error
	Submit(ctx context.Context, raw [][]byte) ([]submit.Result, error)
}

// AdmissionConfig configures an [AdmissionServer].
type AdmissionConfig struct {
	Node   AdmissionNode
	Region string
	Wall   func() time.Time
	Votes  func() bool                // whether this node is a voter
	LogKey func() (pci.Signer, error) // the region's; it fails on a node that is no voter

	// Open is an operator's key that accepts the requests of this machine's nodes at once; nil if membership is closed.
	Open pci.Signer
}

// AdmissionServer responds to peers that join, wait for acceptance, or renew a lease. It is safe for concurrent use.
//
// Anybody may ask, and learns only about its own key. A proof reaches Raft's log only if the ledger knows its signer,
// and if it is about the caller. The ledger decides, so every node responds alike, however often it is asked. A node
// without an invitation only becomes a pending request, unless membership is open and it runs on this machine. The
// server never makes a voter.
type AdmissionServer struct {
	Pending PendingRequests

	cfg    AdmissionConfig
	doubts *rate.Limiter

	mu     sync.Mutex
	openly map[federation.Key]bool // admitted by Open
}

// NewAdmissionServer returns a server.
func NewAdmissionServer(cfg AdmissionConfig) *AdmissionServer {
	return &AdmissionServer{
		cfg:    cfg,
		doubts: rate.NewLimiter(doubtsPerSec, doubtsBurst),
		openly: map[federation.Key]bool{},
	}
}

// refusal is a final decision. After other errors, the caller may ask again.
type refusal struct{ reason, sentence string }

func (r *refusal) Error() string { return r.sentence }

func newRefusal(reason string) error { return &refusal{reason, grant.Explain(reason)} }

func refusef(format string, args ...any) error {
	return &refusal{sentence: fmt.Sprintf(format, args...)}
}

// errInvitationBusy is no refusal, so that the invitee tries again.
func errInvitationBusy() error {
	return &p2p.RemoteError{Code: "busy", Detail: fsm.ErrInvitationBusy.Error()}
}

func (s *AdmissionServer) nowMillis() int64 { return s.cfg.Wall().UnixMilli() }

// ReadReplica implements [p2p.AccessConfig.ReadReplica].
func (s *AdmissionServer) ReadReplica(id peer.ID) (until time.Time, err error) {
	key, err := p2p.NodeKey(id)
	if err != nil {
		return until, p2p.ErrUnauthorized
	}

	var held *grant.Grant
	var recovered documents.RecoveryState
	err = s.cfg.Node.Read(func(v *fsm.View) (err error) {
		if recovered, err = v.Documents().Recovery(); err != nil {
			return err
		}
		held, err = v.Registry().GrantByKey(key)
		return err
	})
	if err != nil || (held.Role != grant.ReadReplica && held.Role != grant.Voter) {
		return until, p2p.ErrUnauthorized
	}

	now := s.nowMillis()
	if held.RoleAt(now) == "" {
		return until, newRefusal(held.DenialReason(now))
	}

	// A read replica gets every entry, and the recovery may have lost its revocation.
	if recovered.OperatorsOnly {
		return until, p2p.ErrOperatorsOnly
	}
	if held.ExpiresMillis != 0 {
		until = time.Now().Add(time.UnixMilli(held.ExpiresMillis).Sub(s.cfg.Wall()))
	}
	return until, nil
}

// Respond implements [p2p.PeerManagerConfig.AccessRequests].
func (s *AdmissionServer) Respond(ctx context.Context, from p2p.AccessRequester) (p2p.AccessResponse, error) {
	status, err := s.decide(ctx, from)
	response := p2p.AccessResponse{Status: status}
	if from.Introduced || status.Accepted {
		response.Region = s.cfg.Region
		response.Open = s.cfg.Open != nil && from.Loopback
		if from.Document {
			response.Document = s.cfg.Node.Document().Canonical()
		}
	}

	if refused, ok := errors.AsType[*refusal](err); ok {
		response.Status = p2p.AccessStatus{Reason: refused.reason}
		response.Refusal = refused.sentence
		return response, nil
	}

	if err == nil && from.CallKey && status.Role == grant.Agent && status.State == grant.Active {
		response.Status.CallKey, err = s.callKey(from.ID)
	}
	return response, err
}

// callKey returns the secret with which an agent and all its instances compute the IDs of their calls. It does not
// depend on the invitation's secret, so a call keeps its ID and its approval when the invitation is rotated.
func (s *AdmissionServer) callKey(id peer.ID) ([]byte, error) {
	key, err := p2p.NodeKey(id)
	if err != nil {
		return nil, err
	}

	var agent *registry.Agent
	err = s.cfg.Node.Read(func(v *fsm.View) (err error) {
		agent, err = v.Registry().AgentByKey(key)
		return err
	})
	if err != nil {
		return nil, err
	}

	// The log key may be in an SSH agent, so its seed is not available. But Ed25519 is deterministic, so all voters get
	// the same signature. Only its hash leaves the node.
	logKey, err := s.cfg.LogKey()
	if err != nil {
		return nil, err
	}
	signature, err := logKey.Sign(fmt.Appendf(nil, "bizra-call-key/v1\n%x\n", agent.Account()))
	if err != nil {
		return nil, err
	}

	sum := sha256.Sum256(signature[:])
	return sum[:], nil
}

// decide submits what an application needs, and returns the caller's access status after that.
func (s *AdmissionServer) decide(ctx context.Context, from p2p.AccessRequester) (status p2p.AccessStatus, err error) {
	caller, err := p2p.NodeKey(from.ID)
	if err != nil {
		return status, refusef("%v", err)
	}

	if from.Uninvited {
		return s.decideUninvited(ctx, caller, from)
	}

	if len(from.Proof) > 0 {
		proof, err := s.checkProof(ctx, caller, from.Proof)
		if err != nil {
			return status, err
		}
		if proof != nil {
			return s.submitAndReadStatus(ctx, caller, proof)
		}
	}

	err = s.checkState(ctx, s.accessStatusReader(caller, &status))
	return status, err
}

// decideUninvited lists a node that the ledger does not know as a pending request. It reads only this node's state, so
// a flood of requests does not reach the leader. If that state is behind, a later request finds the acceptance.
func (s *AdmissionServer) decideUninvited(
	ctx context.Context, caller federation.Key, from p2p.AccessRequester,
) (status p2p.AccessStatus, err error) {
	if from.Pin != nil && *from.Pin != p2p.TagOf(from.ID, s.cfg.Node.Document().Digest()) {
		return status, refusef("%v: this is a different federation, or its federation document has changed",
			p2p.ErrPin)
	}

	err = s.cfg.Node.Read(s.accessStatusReader(caller, &status))
	if _, unknown := errors.AsType[*refusal](err); !unknown {
		return status, err
	}
	if !s.cfg.Votes() {
		return status, refusef("this node is not a voter, and only voters accept join requests: " +
			"use a voter's multiaddr from `bizra status`")
	}

	if from.Loopback && s.takeOpenSlot(caller) {
		proof, err := s.signOpenGrant(caller)
		if err != nil {
			return status, err
		}
		return s.submitAndReadStatus(ctx, caller, proof)
	}

	s.Pending.Add(PendingRequest{Key: caller, Role: grant.ReadReplica, Address: from.Address})
	return p2p.AccessStatus{Role: grant.ReadReplica, State: grant.Pending, Reason: grant.ReasonPending}, nil
}

// submitAndReadStatus submits a proof, and returns the caller's access status after it.
func (s *AdmissionServer) submitAndReadStatus(
	ctx context.Context, caller federation.Key, proof *pci.Envelope,
) (status p2p.AccessStatus, err error) {
	if err := s.submit(ctx, proof); err != nil {
		return status, err
	}
	err = s.cfg.Node.ReadCurrent(ctx, s.accessStatusReader(caller, &status))
	return status, err
}

func (s *AdmissionServer) accessStatusReader(key federation.Key, into *p2p.AccessStatus) func(*fsm.View) error {
	return func(v *fsm.View) (err error) {
		*into, err = s.accessStatus(v, key)
		return err
	}
}

// checkState calls fn with this node's state, which needs no quorum. That state may be behind, so a refusal counts only
// if the region's current state confirms it.
func (s *AdmissionServer) checkState(ctx context.Context, fn func(*fsm.View) error) error {
	if s.cfg.Node.Read(fn) == nil {
		return nil
	}
	if !s.doubts.Allow() {
		return &p2p.RemoteError{Code: "busy", Detail: "too many join requests from unknown peers"}
	}
	return s.cfg.Node.ReadCurrent(ctx, fn)
}

func (s *AdmissionServer) accessStatus(v *fsm.View, key federation.Key) (p2p.AccessStatus, error) {
	held, err := v.Registry().GrantByKey(key)
	if errors.Is(err, fsm.ErrNotFound) {
		err = newRefusal(grant.ReasonUnknown)
	}
	if err != nil {
		return p2p.AccessStatus{}, err
	}

	now := s.nowMillis()
	return p2p.AccessStatus{
		Name:          held.Name,
		Role:          held.Role,
		State:         held.StateAt(now),
		Reason:        held.DenialReason(now),
		Owner:         held.Owner,
		ExpiresMillis: held.ExpiresMillis,
		Leased:        held.Leased,
		Accepted:      held.StateAt(now) == grant.Active || held.RoleAt(now) != "",
	}, nil
}

// checkProof returns the proof to submit, or nil if the ledger has its effect already.
func (s *AdmissionServer) checkProof(ctx context.Context, caller federation.Key, raw []byte) (*pci.Envelope, error) {
	proof, err := pci.Decode(raw)
	if err != nil || proof.Verify() != nil {
		return nil, refusef("the request has no valid proof")
	}

	var isDone func(*fsm.View, federation.Key, *pci.Envelope) (bool, error)
	switch proof.Payload.Action {
	case action.AccessJoin:
		isDone = s.checkJoin
	case action.AccessRenew, action.AccessRelease:
		isDone = s.checkLease
	default:
		return nil, refusef("this protocol accepts only proofs that join a region or renew or release a lease")
	}

	done := false
	err = s.checkState(ctx, func(v *fsm.View) (err error) {
		done, err = isDone(v, caller, proof)
		return err
	})
	if done {
		proof = nil
	}
	return proof, err
}

func (s *AdmissionServer) checkJoin(v *fsm.View, caller federation.Key, proof *pci.Envelope) (done bool, err error) {
	newcomer, joined, err := v.CheckJoin(proof, s.nowMillis())
	if errors.Is(err, fsm.ErrInvitationBusy) {
		return false, errInvitationBusy()
	}
	if denied, ok := errors.AsType[*pci.Reject](err); ok {
		return false, refusef("%s", denied.Detail)
	}
	if err != nil {
		return false, err
	}
	if newcomer != caller {
		return false, refusef("the proof's key does not match the connection's key")
	}

	// A holder that restarts has just released its lease, and this node may not know that yet.
	status, _ := s.accessStatus(v, caller) // a newcomer has none
	return joined && !status.Leased, nil
}

func (s *AdmissionServer) checkLease(v *fsm.View, caller federation.Key, proof *pci.Envelope) (done bool, err error) {
	if proof.Sender.PublicKey != caller {
		return false, refusef("the proof's key does not match the connection's key")
	}

	status, err := s.accessStatus(v, caller)
	switch {
	case err != nil:
		return false, err
	case status.State == grant.Active:
		return !status.Leased, nil
	case proof.Payload.Action == action.AccessRelease:
		return true, nil
	default:
		return false, newRefusal(status.Reason)
	}
}

// takeOpenSlot reports whether membership is open, and has room for a node.
func (s *AdmissionServer) takeOpenSlot(node federation.Key) bool {
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.cfg.Open == nil || (!s.openly[node] && len(s.openly) >= OpenReadReplicasMax) {
		return false
	}
	s.openly[node] = true
	return true
}

// signOpenGrant returns the proof that `bizra access accept` would sign for a node's request.
func (s *AdmissionServer) signOpenGrant(node federation.Key) (*pci.Envelope, error) {
	doc := s.cfg.Node.Document()
	batch := grant.Batch{Add: []grant.Item{{Role: grant.ReadReplica, Key: node}}}
	data, err := pci.FromGo(batch.Data(doc, s.cfg.Region))
	if err != nil {
		return nil, err
	}
	return pci.Sign(pci.Draft{
		AgentType: pci.AgentSAT, AgentID: outcome.OperatorID(s.cfg.Open.Public()), Timestamp: s.cfg.Wall(),
		Action: action.AccessGrant, Data: data, PolicyHash: doc.PolicyHash(), IhsanScore: 1, SNRScore: 1,
	}, s.cfg.Open)
}

func (s *AdmissionServer) submit(ctx context.Context, proof *pci.Envelope) error {
	// The signer pays for a refusal. It chooses the id in the proof, and could name another's address there.
	source := "access " + federation.Key(proof.Sender.PublicKey).String()
	decided, err := s.cfg.Node.Submit(submit.WithSource(ctx, source), [][]byte{proof.Canonical()})
	if err != nil {
		return err
	}

	switch receipt := &decided[0].Receipt; {
	case decided[0].Reject != nil:
		return refusef("%v", decided[0].Reject)
	case receipt.Accepted() || receipt.Reason == grant.ReasonUnchanged:
		return nil
	case receipt.Code == pci.RejectTimestampStale || receipt.Code == pci.RejectTimestampFuture:
		return refusef("this machine's clock differs from the region's: fix the incorrect clock and try again (%s)",
			receipt.Reason)
	case receipt.Reason == grant.ReasonInvitationBusy:
		return errInvitationBusy()
	case receipt.Reason == documents.ReasonRecovered:
		return &p2p.RemoteError{Code: "busy", Detail: p2p.ErrOperatorsOnly.Error()}
	case receipt.Code == pci.RejectPolicyMismatch:
		return &p2p.RemoteError{Code: "document", Detail: "the federation document has just changed"}
	default:
		return &refusal{receipt.Reason, cmp.Or(grant.Explain(receipt.Reason), receipt.Message())}
	}
}
