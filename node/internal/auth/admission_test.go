package auth

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/consensus/submit"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/documents"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/sdk/go/connect"
	"github.com/bizra/bizra/sim/memnet"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/testregion"
)

// admissionRig is a [AdmissionNode] that is only a state machine. Its clock follows the virtual time of the test.
type admissionRig struct {
	*testregion.Region
	server   *AdmissionServer
	operator *fsmtest.Sender

	mu        sync.Mutex
	submitted int
}

func (r *admissionRig) Read(fn func(*fsm.View) error) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return fn(r.View())
}

func (r *admissionRig) ReadCurrent(_ context.Context, fn func(*fsm.View) error) error {
	return r.Read(fn)
}

func (r *admissionRig) Submit(_ context.Context, raw [][]byte) ([]submit.Result, error) {
	r.mu.Lock()
	defer r.mu.Unlock()

	r.submitted++
	r.Now = time.Now().UnixMilli()
	env, err := pci.Decode(raw[0])
	if err != nil {
		return nil, err
	}
	return []submit.Result{{Receipt: r.Region.Submit(env)[0]}}, nil
}

// withAdmissionRig runs a test with a region that has open registration, and the reusable invitation "pods".
func withAdmissionRig(t *testing.T, test func(*testing.T, *admissionRig)) {
	synctest.Test(t, func(t *testing.T) {
		fed := fsmtest.New(1, 1, fsmtest.OpenRegistration)
		r := &admissionRig{Region: testregion.New(t, fed, "a")}
		<-time.After(time.Until(time.UnixMilli(r.Now)))

		invite := grant.Invite{
			Name: "pods", Role: grant.ReadReplica, Key: fsmtest.Key("pods").Public(),
			Reusable: true, ValidMillis: 24 * grant.HourMillis,
		}
		r.operator = fed.Operator("a", r.Now)
		r.Accept(r.operator.Sign(action.AccessInvite, invite.Data(fed.Document, "a"), ""))
		r.server = NewAdmissionServer(AdmissionConfig{Node: r, Region: "a", Wall: time.Now, Votes: func() bool { return true }})
		test(t, r)
	})
}

func peerIDOf(name string) peer.ID { return p2p.PeerID(fsmtest.Key(name).Public()) }

// joinRequest returns the application with which a node uses an invitation.
func (r *admissionRig) joinRequest(t *testing.T, node, secret string) p2p.AccessRequest {
	who := grant.Invitee{Role: grant.ReadReplica, Key: fsmtest.Key(node)}
	draft, err1 := grant.JoinDraft(r.Document(), "a", fsmtest.Key(secret).Public(), who)
	env, err2 := pci.Sign(draft, fsmtest.Key(secret))
	if err := errors.Join(err1, err2); err != nil {
		t.Fatal(err)
	}
	return p2p.AccessRequest{Proof: env.Canonical()}
}

// requestAndExpect sends the access request of a local node, and checks whether it is admitted as a read replica.
func (r *admissionRig) requestAndExpect(t *testing.T, admitted bool, node string, request p2p.AccessRequest) {
	t.Helper()
	response, err := r.server.Respond(t.Context(), p2p.AccessRequester{AccessRequest: request, ID: peerIDOf(node), Loopback: true})
	_, lookupErr := r.server.ReadReplica(peerIDOf(node))
	if err != nil || response.Status.Accepted != admitted || (lookupErr == nil) != admitted {
		t.Fatalf("%s got %+v, %v, and the ledger says %v; want it admitted: %v", node, response, err, lookupErr, admitted)
	}
}

func TestAdmission_OpenRegistrationAdmitsNoReadReplica(t *testing.T) {
	withAdmissionRig(t, func(t *testing.T, r *admissionRig) {
		opening := r.Fed.Agent("agent", r.Now).Sign("session.open", map[string]any{"region": "a", "session": "s"}, "")
		r.requestAndExpect(t, false, "no invitation", p2p.AccessRequest{Uninvited: true})
		r.requestAndExpect(t, false, "inventor", r.joinRequest(t, "inventor", "invented"))
		r.requestAndExpect(t, false, "agent", p2p.AccessRequest{Proof: opening.Canonical()})
		r.requestAndExpect(t, false, "thief of a proof", r.joinRequest(t, "node", "pods"))
		r.requestAndExpect(t, false, "pods", p2p.AccessRequest{})
		if r.submitted != 0 {
			t.Errorf("%d requests of strangers reached the region's log", r.submitted)
		}
	})
}

// The ledger would refuse these proofs too, but a stranger must not be able to fill Raft's log with them.
func TestAdmission_SubmitsNoForgedProof(t *testing.T) {
	withAdmissionRig(t, func(t *testing.T, r *admissionRig) {
		secret, node := fsmtest.Key("pods"), fsmtest.Key("node")
		join := func(signer, invitee pci.Signer) p2p.AccessRequest {
			who := grant.Invitee{Role: grant.ReadReplica, Key: invitee}
			draft := check.Must(grant.JoinDraft(r.Document(), "a", secret.Public(), who))
			return p2p.AccessRequest{Proof: check.Must(pci.Sign(draft, signer)).Canonical()}
		}

		for name, request := range map[string]p2p.AccessRequest{
			"the invitation's signature": join(fsmtest.Impostor(secret), node),
			"the invitee's consent":      join(secret, fsmtest.Impostor(node)),
		} {
			r.requestAndExpect(t, false, "node", request)
			if r.submitted != 0 {
				t.Fatalf("a join that forges %s has reached the region's log", name)
			}
		}
		r.requestAndExpect(t, true, "node", join(secret, node))
	})
}

func TestAdmission_OpenAdmissionIsLocalAndBounded(t *testing.T) {
	withAdmissionRig(t, func(t *testing.T, r *admissionRig) {
		r.server.cfg.Open = r.Fed.Operators["a"]
		open := p2p.AccessRequest{Uninvited: true}
		if response, err := r.server.Respond(t.Context(), p2p.AccessRequester{AccessRequest: open, ID: peerIDOf("far")}); response.Status.State != grant.Pending {
			t.Errorf("a node of another machine got %+v, %v; want it to wait", response, err)
		}

		for i := range OpenReadReplicasMax + 1 { // the first node asks again at the end
			r.requestAndExpect(t, true, fmt.Sprint(i%OpenReadReplicasMax), open)
		}
		r.requestAndExpect(t, false, "one too many", open)
	})
}

func TestAdmission_RateLimitsLeaderReadsForUnknownKeys(t *testing.T) {
	withAdmissionRig(t, func(t *testing.T, r *admissionRig) {
		for _, want := range []int{doubtsBurst, doubtsPerSec} {
			<-time.After(time.Second)
			served := 0
			for range 2 * doubtsBurst {
				if _, err := r.server.Respond(t.Context(), p2p.AccessRequester{ID: peerIDOf("stranger")}); err == nil {
					served++
				}
			}
			if served != want {
				t.Errorf("%d strangers got a response in a second, want %d", served, want)
			}
		}
		r.requestAndExpect(t, true, "node", r.joinRequest(t, "node", "pods"))
	})
}

// fixedVoter implements [connect.VoterSelector].
type fixedVoter struct {
	id   peer.ID
	down atomic.Bool
}

func (v *fixedVoter) Voter(context.Context) (peer.ID, error) {
	if v.down.Load() {
		return "", errors.New("it is down")
	}
	return v.id, nil
}

func (*fixedVoter) Use(peer.ID, bool) func() { return func() {} }
func (*fixedVoter) Failed(peer.ID)           {}

func TestAdmission_LeaseIsRenewedRegainedAndReleased(t *testing.T) {
	withAdmissionRig(t, func(t *testing.T, r *admissionRig) {
		quiet := slog.New(slog.DiscardHandler)
		network := memnet.New(memnet.Config{Latency: func(_, _ peer.ID) time.Duration { return time.Millisecond }})
		server, err1 := network.NewHost(p2p.HostKey(r.Fed.Nodes["a"][0]))
		pod, err2 := network.NewHost(p2p.HostKey(fsmtest.Key("pod")))
		access := p2p.NewAccess(p2p.AccessConfig{Region: "a", Logger: quiet})
		if err := errors.Join(err1, err2, access.SetDocument(r.Document())); err != nil {
			t.Fatal(err)
		}
		defer server.Close()
		defer pod.Close()

		peers, err := p2p.NewPeerManager(server, access, p2p.PeerManagerConfig{AccessRequests: r.server.Respond})
		if err := errors.Join(err, pod.Connect(t.Context(), peer.AddrInfo{ID: server.ID(), Addrs: server.Addrs()})); err != nil {
			t.Fatal(err)
		}
		defer peers.Close()

		r.requestAndExpect(t, true, "pod", r.joinRequest(t, "pod", "pods"))
		voter := &fixedVoter{id: server.ID()}
		invitation := &connect.Invitation{Role: grant.ReadReplica, Region: "a", Secret: fsmtest.Key("pods").Seed(), Document: r.Document().Digest()}
		lease := &connect.Lease{Host: pod, Key: fsmtest.Key("pod"), Voters: voter, Invitation: invitation, Log: quiet}
		ctx, stop := context.WithCancel(t.Context())
		var holding sync.WaitGroup
		holding.Go(func() { lease.Hold(ctx) })
		defer holding.Wait()
		defer stop()

		for range 180 {
			<-time.After(time.Minute)
			r.requestAndExpect(t, true, "pod", p2p.AccessRequest{})
		}

		voter.down.Store(true)
		<-time.After(time.Hour + time.Second)
		if _, err := r.server.ReadReplica(pod.ID()); err == nil {
			t.Fatal("the pod is still admitted after an hour without a renewal")
		}

		// The ledger forgets the lapsed pod when another one joins.
		r.requestAndExpect(t, true, "other", r.joinRequest(t, "other", "pods"))
		<-time.After(time.Hour)
		voter.down.Store(false)
		<-time.After(time.Minute)
		r.requestAndExpect(t, true, "pod", p2p.AccessRequest{})

		stop()
		holding.Wait()
		r.requestAndExpect(t, false, "pod", p2p.AccessRequest{})
	})
}

// FuzzApplication writes over a part of one node's proof. No other node may join with it.
func FuzzApplication(f *testing.F) {
	f.Add(uint16(0), []byte{})
	f.Add(uint16(300), []byte("{}"))
	f.Fuzz(func(t *testing.T, at uint16, change []byte) {
		withAdmissionRig(t, func(t *testing.T, r *admissionRig) {
			asked := r.joinRequest(t, "node", "pods")
			copy(asked.Proof[int(at)%len(asked.Proof):], change)
			r.requestAndExpect(t, false, "thief", asked)
		})
	})
}

func TestAdmission_ReportsClockSkewAndKeepsInvitation(t *testing.T) {
	withAdmissionRig(t, func(t *testing.T, r *admissionRig) {
		secret := fsmtest.Key("pods")
		who := grant.Invitee{Role: grant.ReadReplica, Key: fsmtest.Key("node")}
		for _, ahead := range []time.Duration{2 * time.Hour, -2 * time.Hour} {
			draft, err1 := grant.JoinDraft(r.Document(), "a", secret.Public(), who)
			draft.Timestamp = time.Now().Add(ahead)
			proof, err2 := pci.Sign(draft, secret)
			if err := errors.Join(err1, err2); err != nil {
				t.Fatal(err)
			}

			asked := p2p.AccessRequester{AccessRequest: p2p.AccessRequest{Proof: proof.Canonical()}, ID: peerIDOf("node")}
			response, err := r.server.Respond(t.Context(), asked)
			if !strings.Contains(response.Refusal, "this machine's clock") || !strings.Contains(response.Refusal, "2h0m0s") {
				t.Errorf("a join that is %v ahead got %q, %v; want the clock and its error", ahead, response.Refusal, err)
			}
		}
		r.requestAndExpect(t, true, "node", r.joinRequest(t, "node", "pods"))
	})
}

func TestAdmission_RevealsNothingBeforeAcceptance(t *testing.T) {
	withAdmissionRig(t, func(t *testing.T, r *admissionRig) {
		ask := func(name string, pin *p2p.Tag) p2p.AccessResponse {
			request := p2p.AccessRequest{Uninvited: true, Document: true, Pin: pin}
			response, err := r.server.Respond(t.Context(), p2p.AccessRequester{AccessRequest: request, ID: peerIDOf(name)})
			if err != nil {
				t.Fatal(err)
			}
			return response
		}

		// More requests than may reach the leader.
		for i := range 2 * doubtsBurst {
			got := ask(fmt.Sprint("node-", i), nil)
			if got.Status.State != grant.Pending || got.Status.Accepted || got.Region != "" || got.Document != nil {
				t.Fatalf("request %d got %+v, want only that it is pending", i, got)
			}
		}
		if r.submitted != 0 {
			t.Errorf("%d requests reached the region's log", r.submitted)
		}

		if got := ask("node-0", &p2p.Tag{}); !strings.Contains(got.Refusal, "pinned digest") {
			t.Errorf("a node with a wrong pin got %+v, want a refusal", got)
		}

		node := grant.Item{Name: "reports", Role: grant.ReadReplica, Key: fsmtest.Key("node-0").Public()}
		r.Accept(r.operator.Sign(action.AccessGrant, grant.Batch{Add: []grant.Item{node}}.Data(r.Document(), "a"), ""))
		got := ask("node-0", new(p2p.TagOf(peerIDOf("node-0"), r.Document().Digest())))
		if !got.Status.Accepted || got.Status.Name != "reports" || got.Region != "a" || got.Document == nil {
			t.Errorf("an accepted node got %+v, want its name, its region and the document", got.Status)
		}

		revocation := grant.RevokeData(r.Document(), "a", grant.Ref{Name: node.Name, Key: node.Key})
		r.Accept(r.operator.Sign(action.AccessRevoke, revocation, ""))
		if got := ask("node-0", nil); got.Status.Reason != grant.ReasonRevoked || got.Document != nil {
			t.Errorf("a revoked node got %+v, want only that it was revoked", got.Status)
		}

		r.server.cfg.Votes = func() bool { return false }
		if got := ask("node-1", nil); !strings.Contains(got.Refusal, "a voter's multiaddr") {
			t.Errorf("a read replica responds with %+v, want the advice to ask a voter", got)
		}
	})
}

// fixedResultNode gives every submission the same result.
type fixedResultNode struct {
	*admissionRig
	result submit.Result
	err    error
}

func (n fixedResultNode) Submit(context.Context, [][]byte) ([]submit.Result, error) {
	return []submit.Result{n.result}, n.err
}

// A node gives up after a refusal, and asks again after an error.
func TestAdmission_RefusesOnlyIfRetryCannotHelp(t *testing.T) {
	withAdmissionRig(t, func(t *testing.T, r *admissionRig) {
		denial := func(code pci.Code, reason string) fixedResultNode {
			return fixedResultNode{result: submit.Result{Receipt: fsm.Receipt{Code: code, Reason: reason}}}
		}

		for says, node := range map[string]fixedResultNode{
			"no leader":                   {err: errors.New("no leader")},
			fsm.ErrInvitationBusy.Error(): denial(pci.RejectStateMismatch, grant.ReasonInvitationBusy),
			p2p.ErrOperatorsOnly.Error():  denial(pci.RejectStateMismatch, documents.ReasonRecovered),
			"has just changed":            denial(pci.RejectPolicyMismatch, ""),
			"is malformed":                {result: submit.Result{Reject: &pci.Reject{Detail: "is malformed"}}},
		} {
			node.admissionRig = r
			r.server.cfg.Node = node
			from := p2p.AccessRequester{AccessRequest: r.joinRequest(t, "node", "pods"), ID: peerIDOf("node")}
			response, err := r.server.Respond(t.Context(), from)
			isFinal := node.result.Reject != nil
			if (err == nil) != isFinal || response.Status.Accepted || !strings.Contains(fmt.Sprint(response.Refusal, err), says) {
				t.Errorf("got %+v, %v; want %q, as a refusal: %t", response, err, says, isFinal)
			}
		}

		r.server.cfg.Node = r
		r.requestAndExpect(t, true, "node", r.joinRequest(t, "node", "pods"))
	})
}

func TestAdmission_SubmitsNoLeaseProofOfOtherOrUnknownKey(t *testing.T) {
	withAdmissionRig(t, func(t *testing.T, r *admissionRig) {
		renewal := r.Fed.Agent("x", r.Now).Sign(action.AccessRenew, map[string]any{"region": "a"}, "")
		for _, caller := range []string{"agent-x", "thief"} {
			r.requestAndExpect(t, false, caller, p2p.AccessRequest{Proof: renewal.Canonical()})
		}
		if r.submitted != 0 {
			t.Errorf("%d renewals reached the region's log", r.submitted)
		}
	})
}
