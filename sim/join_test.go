package sim

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/fxamacker/cbor/v2"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/node/setup"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/sdk/go/connect"
	"github.com/bizra/bizra/sim/internal/world"
)

func oneRegionWithReadReplica(c *world.Config) { c.Regions, c.ReadReplicas = 1, 1 }

// inviteNode records an invitation in region a, and returns the options that redeem it.
func (w *testbed) inviteNode(t *testing.T, invite grant.Invite) setup.JoinConfig {
	t.Helper()
	doc := w.Fed.Document
	invitation := &connect.Invitation{
		Role: invite.Role, Federation: doc.Name, Region: "a", Document: doc.Digest(),
		Secret: fsmtest.Key("invitation " + invite.Name).Seed(),
	}
	for _, n := range w.Voters("a") {
		invitation.Addresses = append(invitation.Addresses, n.Running().Addresses()...)
	}

	invite.Key = invitation.Key().Public()
	w.submitAsOperator(t, action.AccessInvite, invite.Data(doc, "a"))
	return setup.JoinConfig{
		Invitation: invitation, Addresses: invitation.Addresses, Log: slog.New(slog.DiscardHandler),
		NewHost: func(cfg p2p.Config) (host.Host, error) { return w.Net.NewHost(p2p.HostKey(cfg.Key)) },
	}
}

// withAddresses returns the options with an invitation that has other addresses.
func withAddresses(addresses []string, cfg setup.JoinConfig) setup.JoinConfig {
	cfg.Invitation = new(*cfg.Invitation)
	cfg.Invitation.Addresses = addresses
	cfg.Addresses = addresses
	return cfg
}

// wantReadReplica checks that every node of region a accepts the node of a data directory as a read replica.
func (w *testbed) wantReadReplica(t *testing.T, dir string) {
	t.Helper()
	made, err := datadir.Open(dir)
	if err != nil {
		t.Fatal(err)
	}

	h, err := w.Net.NewHost(p2p.HostKey(made.NodeKey))
	if err != nil {
		t.Fatal(err)
	}
	defer h.Close()

	for _, n := range w.Nodes("a") {
		w.waitFor(t, time.Minute, n.Name()+" to accept the new read replica", func() bool {
			joined, err := p2p.Join(t.Context(), h, p2p.JoinConfig{Addresses: n.Running().Addresses(), Once: true})
			return err == nil && joined.Role == p2p.ReadReplica.String()
		})
	}
}

// wantJoinRefused checks that a new node is refused for a reason, and that it leaves no data directory.
func wantJoinRefused(t *testing.T, cfg setup.JoinConfig, reason string) {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "new")
	err := setup.Join(t.Context(), dir, cfg)
	if !errors.Is(err, connect.ErrRefused) || !strings.Contains(err.Error(), grant.Explain(reason)) {
		t.Errorf("a new node got %v, want the refusal %s", err, reason)
	}
	if _, err := os.Stat(dir); err == nil {
		t.Errorf("after the refusal %s, the node's data directory remains", reason)
	}
}

func TestJoin_OnlyOneNodeRedeemsInvitation(t *testing.T) {
	t.Parallel()
	withTestbed(t, oneRegionWithReadReplica, func(t *testing.T, w *testbed) {
		cfg := w.inviteNode(t, grant.Invite{Name: "one", Role: grant.ReadReplica})
		nodes := w.Nodes("a")
		winners := make(chan string, len(nodes))
		var racing sync.WaitGroup
		for _, n := range nodes {
			dir := t.TempDir()
			racing.Go(func() {
				if err := setup.Join(t.Context(), dir, withAddresses(n.Running().Addresses(), cfg)); err == nil {
					winners <- dir
				} else if !strings.Contains(err.Error(), "already been used") {
					t.Errorf("through %s: %v, want success or a used invitation", n.Name(), err)
				}
			})
		}

		racing.Wait()
		if len(winners) != 1 {
			t.Fatalf("%d nodes have joined, want one", len(winners))
		}

		for _, n := range nodes {
			if err := n.Stop(); err != nil {
				t.Fatal(err)
			}
		}
		winner := <-winners
		if err := setup.Join(t.Context(), winner, cfg); err != nil {
			t.Errorf("the same command while the region is down: %v", err)
		}

		if err := world.StartStopped(nodes); err != nil {
			t.Fatal(err)
		}
		w.wantReadReplica(t, winner)
		wantJoinRefused(t, cfg, grant.ReasonInvitationUsed) // as the winner is after its disk was wiped
	})
}

func TestJoin_InvalidInvitationLeavesNoDataDirectory(t *testing.T) {
	t.Parallel()
	withTestbed(t, oneRegionWithReadReplica, func(t *testing.T, w *testbed) {
		cfg := w.inviteNode(t, grant.Invite{Name: "short", Role: grant.ReadReplica, ValidMillis: 60_000})
		cfg.Invitation.Role = grant.Voter
		wantJoinRefused(t, cfg, grant.ReasonInvitationRole)

		cfg.Invitation.Role = grant.ReadReplica
		<-time.After(time.Minute)
		wantJoinRefused(t, cfg, grant.ReasonInvitationExpired)

		cfg.Invitation.Secret[0]++
		wantJoinRefused(t, cfg, grant.ReasonInvitationUnknown)
	})
}

// lossyHost loses the response to the request that uses an invitation, and then calls lost.
type lossyHost struct {
	host.Host
	lost func()
}

func (h *lossyHost) NewStream(ctx context.Context, p peer.ID, protocols ...protocol.ID) (network.Stream, error) {
	s, err := h.Host.NewStream(ctx, p, protocols...)
	return &lossyStream{Stream: s, lost: h.lost}, err
}

type lossyStream struct {
	network.Stream
	lost  func()
	joins bool
}

func (s *lossyStream) Write(data []byte) (int, error) {
	s.joins = s.joins || strings.Contains(string(data), action.AccessJoin)
	return s.Stream.Write(data)
}

func (s *lossyStream) Read(data []byte) (int, error) {
	if !s.joins {
		return s.Stream.Read(data)
	}
	_, _ = io.Copy(io.Discard, s.Stream)
	s.lost()
	return 0, io.ErrUnexpectedEOF
}

// The new node is stopped before it learns that it has redeemed its invitation. Then the invitation's first voter
// crashes, and the invitation expires.
func TestJoin_SurvivesLostResponse(t *testing.T) {
	t.Parallel()
	withTestbed(t, oneRegionWithReadReplica, func(t *testing.T, w *testbed) {
		cfg := w.inviteNode(t, grant.Invite{Name: "one", Role: grant.ReadReplica, ValidMillis: 60_000})
		dir := t.TempDir()
		ctx, stop := context.WithCancel(t.Context())
		defer stop()

		deaf := cfg
		deaf.NewHost = func(c p2p.Config) (host.Host, error) {
			h, err := cfg.NewHost(c)
			return &lossyHost{Host: h, lost: stop}, err
		}
		if err := setup.Join(ctx, dir, deaf); !errors.Is(err, connect.ErrUndecided) {
			t.Fatalf("without a response: %v, want it undecided", err)
		}

		first := w.Voters("a")[0]
		if err := first.Crash(); err != nil {
			t.Fatal(err)
		}
		wantJoinRefused(t, cfg, grant.ReasonInvitationUsed)

		<-time.After(time.Minute)
		if err := errors.Join(setup.Join(t.Context(), dir, cfg), first.Start(t.Context())); err != nil {
			t.Fatal(err)
		}
		w.wantReadReplica(t, dir)
	})
}

// The invitation leads to an attacker, who has the region's document and its whole history.
func TestJoin_SendsNoProofToImpostor(t *testing.T) {
	t.Parallel()
	withTestbed(t, oneRegionWithReadReplica, func(t *testing.T, w *testbed) {
		cfg := w.inviteNode(t, grant.Invite{Name: "one", Role: grant.ReadReplica})
		attacker, err := cfg.NewHost(p2p.Config{Key: fsmtest.Key("attacker")})
		access := p2p.NewAccess(p2p.AccessConfig{Region: "a", Logger: cfg.Log})
		if err := errors.Join(err, access.SetDocument(w.Fed.Document)); err != nil {
			t.Fatal(err)
		}
		defer attacker.Close()

		voter := w.Voters("a")[0]
		peers, err := p2p.NewPeerManager(attacker, access, p2p.PeerManagerConfig{
			Logger:    cfg.Log,
			Bootstrap: voter.Running().Addresses(),
			Voters: func(from int64, _ func(peer.ID) []string) ([]byte, error) {
				var genuine cbor.RawMessage
				err := p2p.FetchVoters(t.Context(), attacker, voter.ID, p2p.KnownFrom(w.Fed.Document, "a"), from, &genuine)
				return genuine, err
			},
			AccessRequests: func(context.Context, p2p.AccessRequester) (p2p.AccessResponse, error) {
				t.Error("the new node has sent its proof to the attacker")
				return p2p.AccessResponse{Status: p2p.AccessStatus{Accepted: true}}, nil
			},
		})
		if err != nil {
			t.Fatal(err)
		}
		defer peers.Close()
		<-time.After(time.Second)

		dir := t.TempDir()
		if err := setup.Join(t.Context(), dir, withAddresses(p2p.FullAddresses(attacker), cfg)); err != nil {
			t.Fatal(err)
		}
		w.wantReadReplica(t, dir)

		cfg.Invitation.Document[0]++
		if err := setup.Join(t.Context(), t.TempDir(), cfg); !errors.Is(err, connect.ErrUnreachable) {
			t.Errorf("with the invitation of another federation: %v, want no voter to be believed", err)
		}
	})
}

func TestJoin_PendingVoterWaitsAcrossRestarts(t *testing.T) {
	t.Parallel()
	withTestbed(t, oneRegionWithReadReplica, func(t *testing.T, w *testbed) {
		cfg := w.inviteNode(t, grant.Invite{Name: "fourth", Role: grant.Voter})
		dir := t.TempDir()
		shown := ""
		cfg.OnWait = func(fingerprint string) { shown = fingerprint }

		ctx, stop := context.WithTimeout(t.Context(), 10*time.Second)
		defer stop()
		if err := setup.Join(ctx, dir, cfg); !errors.Is(err, context.DeadlineExceeded) {
			t.Fatalf("without an operator: %v, want it to wait", err)
		}

		var request *grant.Grant
		err := w.Voters("a")[0].Read(func(v *fsm.View) (err error) {
			request, err = v.Registry().Grant("fourth")
			return err
		})
		if err != nil || connect.FingerprintOf(request) != shown || len(request.Addresses) == 0 {
			t.Fatalf("the ledger has %+v, %v; want the fingerprint %s, and addresses", request, err, shown)
		}

		for _, n := range w.Voters("a") {
			err = errors.Join(err, n.Stop())
		}
		joined := make(chan error, 1)
		go func() { joined <- setup.Join(t.Context(), dir, cfg) }()
		<-time.After(20 * time.Second)
		if err := errors.Join(err, world.StartStopped(w.Voters("a")), w.Within(t.Context(), world.BootstrapTime, "the region", w.AllReady())); err != nil {
			t.Fatal(err)
		}

		accept := grant.Batch{Accept: []grant.Ref{{Name: request.Name, Key: request.Key}}}
		w.submitAsOperator(t, action.AccessGrant, accept.Data(w.Fed.Document, "a"))
		if err := <-joined; err != nil {
			t.Fatalf("restarted while the region was down: %v", err)
		}
		w.wantReadReplica(t, dir)
	})
}
