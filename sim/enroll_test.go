package sim

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"

	"github.com/bizra/bizra/fsm/action"
	"github.com/bizra/bizra/fsm/federation"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/node/admit"
	"github.com/bizra/bizra/node/home"
	"github.com/bizra/bizra/node/join"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/pci"
)

func oneRegionWithAMember(c *Config) { c.Regions, c.Members = 1, 1 }

// token announces a join token in region a, and returns the options that use it.
func (w *World) token(t *testing.T) join.Config {
	t.Helper()
	token, digest := fsmtest.Key("token"), w.Fed.Document.Digest()
	var proof *pci.Envelope
	w.byOperator("a", func(operator *fsmtest.Sender) {
		proof = operator.Sign(action.MemberInvite, map[string]any{
			"region": "a", "token": fmt.Sprintf("%x", token.Public()),
			"digest": fmt.Sprintf("%x", digest), "until": time.Now().Add(admit.MembershipDefault).UnixMilli(),
		}, "")
	})

	if err := w.submitOwn(t.Context(), "a", proof); err != nil {
		t.Fatal(err)
	}

	return join.Config{
		Token: token, Pin: &digest, Log: slog.New(slog.DiscardHandler),
		NewHost: func(cfg p2p.Config) (host.Host, error) { return w.net.NewHost(p2p.HostKey(cfg.Key)) },
	}
}

func through(n *Node, cfg join.Config) join.Config {
	cfg.Addresses = n.Running().Addresses()
	return cfg
}

// wantMember checks that every running node of region a accepts the node of a home as a member.
func (w *World) wantMember(t *testing.T, dir string) {
	t.Helper()
	made, err := home.Open(dir)
	if err != nil {
		t.Fatal(err)
	}

	h, err := w.net.NewHost(p2p.HostKey(made.NodeKey))
	if err != nil {
		t.Fatal(err)
	}
	defer h.Close()

	for _, n := range w.Nodes("a") {
		w.within(t, time.Minute, n.Name()+" to accept the new member", func() bool {
			joined, err := p2p.Join(t.Context(), h, p2p.JoinConfig{
				Addresses:  n.Running().Addresses(),
				Region:     "a",
				Invitation: made.Invitation,
				Once:       true,
			})
			return err == nil && joined.Role == p2p.Member.String()
		})
	}
}

func wantUsed(t *testing.T, err error) {
	t.Helper()
	if !errors.Is(err, p2p.ErrInvitation) || !strings.Contains(err.Error(), "used this token already") {
		t.Errorf("got %v, want a refusal of a used token", err)
	}
}

// TestNodesRaceForAToken: one new node asks at each voter and at a member, all at once.
func TestNodesRaceForAToken(t *testing.T) {
	t.Parallel()
	bubble(t, oneRegionWithAMember, func(t *testing.T, w *World) {
		cfg := w.token(t)
		nodes := w.Nodes("a")
		dir := t.TempDir()
		errs := make([]error, len(nodes))
		var racing sync.WaitGroup
		for i, n := range nodes {
			racing.Go(func() { errs[i] = join.Run(t.Context(), filepath.Join(dir, n.Name()), through(n, cfg)) })
		}

		racing.Wait()
		var winners []string
		for i, err := range errs {
			if err == nil {
				winners = append(winners, nodes[i].Name())
			} else {
				wantUsed(t, err)
			}
		}

		if len(winners) != 1 {
			t.Fatalf("nodes have joined through %v, want one", winners)
		}

		for _, n := range nodes {
			if err := n.Stop(); err != nil {
				t.Fatal(err)
			}
		}

		if err := start(nodes); err != nil {
			t.Fatal(err)
		}

		for _, n := range nodes { // the region has no leader yet
			wantUsed(t, join.Run(t.Context(), filepath.Join(dir, "late"), through(n, cfg)))
		}
		w.wantMember(t, filepath.Join(dir, winners[0]))
	})
}

// deafHost loses the answer to its second request, which is the one that uses the token, and then calls lost.
type deafHost struct {
	host.Host
	streams int
	lost    func()
}

func (h *deafHost) NewStream(ctx context.Context, p peer.ID, protocols ...protocol.ID) (network.Stream, error) {
	s, err := h.Host.NewStream(ctx, p, protocols...)
	h.streams++
	if err == nil && h.streams == 2 {
		s = deafStream{s, h.lost}
	}
	return s, err
}

type deafStream struct {
	network.Stream
	lost func()
}

func (s deafStream) Read([]byte) (int, error) {
	_, _ = io.Copy(io.Discard, s.Stream)
	s.lost()
	return 0, io.ErrUnexpectedEOF
}

// TestAJoinSurvivesALostAnswer: the new node is stopped before it learns that it has used the token, and the leader
// crashes.
func TestAJoinSurvivesALostAnswer(t *testing.T) {
	t.Parallel()
	bubble(t, oneRegionWithAMember, func(t *testing.T, w *World) {
		cfg := w.token(t)
		dir := t.TempDir()
		leader := w.Leader("a")
		ctx, stop := context.WithCancel(t.Context())
		defer stop()

		deaf := through(leader, cfg)
		deaf.NewHost = func(c p2p.Config) (host.Host, error) {
			h, err := cfg.NewHost(c)
			return &deafHost{Host: h, lost: stop}, err
		}
		if err := join.Run(ctx, dir, deaf); err == nil {
			t.Fatal("the node has joined without an answer")
		}
		if err := leader.Crash(); err != nil {
			t.Fatal(err)
		}

		other := w.Voters("a")[(leader.Index+1)%3]
		wantUsed(t, join.Run(t.Context(), t.TempDir(), through(other, cfg)))
		if err := errors.Join(join.Run(t.Context(), dir, through(other, cfg)), leader.Start(t.Context())); err != nil {
			t.Fatal(err)
		}
		w.wantMember(t, dir)
	})
}

// TestAFalsePeerGainsNothing: the new node is given the address of an attacker, who keeps what it receives and invents
// an invitation.
func TestAFalsePeerGainsNothing(t *testing.T) {
	t.Parallel()
	bubble(t, oneRegionWithAMember, func(t *testing.T, w *World) {
		cfg := w.token(t)
		dir := t.TempDir()
		voter := w.Voters("a")[0]
		attacker, err := cfg.NewHost(p2p.Config{Key: fsmtest.Key("attacker")})
		if err != nil {
			t.Fatal(err)
		}
		defer attacker.Close()

		var stolen []byte
		access := p2p.NewAccess(p2p.AccessConfig{Region: "a", Logger: cfg.Log})
		peers, err := p2p.NewPeerManager(attacker, access, p2p.PeerManagerConfig{
			Logger: cfg.Log,
			Inviter: func(_ context.Context, from p2p.Applicant) (p2p.Invitation, error) {
				stolen = from.Proof
				key, err := p2p.NodeKey(from.ID)
				return p2p.Invitation{
					Federation:    w.Fed.Document.Name,
					Region:        "a",
					Node:          key,
					Role:          p2p.RoleMember,
					ExpiresMillis: 1 << 45,
					Operator:      w.Fed.Operators["a"].Public(),
					Token:         cfg.Token.Public(),
				}, err
			},
		})
		if err != nil {
			t.Fatal(err)
		}
		defer peers.Close()

		tricked := cfg
		tricked.Addresses = p2p.FullAddresses(attacker)
		serve := func(d *federation.Document) error {
			return errors.Join(access.SetDocument(d), join.Run(t.Context(), dir, tricked))
		}
		if err := serve(fsmtest.NewDrawn("false", 1, 1).Document); !errors.Is(err, p2p.ErrPin) || stolen != nil {
			t.Fatalf("with another document: %v, and the attacker got %q", err, stolen)
		}
		if err := serve(w.Fed.Document); err != nil || stolen == nil || strings.Contains(string(stolen), fmt.Sprintf("%x", cfg.Token.Seed())) {
			t.Fatalf("with the region's document: %v, and the attacker got %q", err, stolen)
		}

		joined, err := p2p.Join(t.Context(), attacker, p2p.JoinConfig{
			Addresses: voter.Running().Addresses(),
			Once:      true,
		})
		if err != nil {
			t.Fatal(err)
		}
		if inv, err := p2p.ApplyForInvitation(t.Context(), attacker, joined, stolen); err == nil || !strings.Contains(err.Error(), "names another node") {
			t.Fatalf("the attacker uses the proof: %+v, %v", inv, err)
		}
		if err := join.Run(t.Context(), dir, through(voter, cfg)); err != nil {
			t.Fatal(err)
		}
		w.wantMember(t, dir)
	})
}
