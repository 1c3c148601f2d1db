package integration_test

import (
	"context"
	"errors"
	"os"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/node/nodetest"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/connect"
	"github.com/bizra/bizra/sdk/go/connect/login"
	"github.com/bizra/bizra/sdk/go/operate"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

// startConnectNode starts a node, and clears the variables that select a region.
func startConnectNode(t *testing.T) *nodetest.Node {
	t.Helper()
	check.E2E(t)
	for _, name := range []string{connect.InvitationEnv, "BIZRA_NODE", "BIZRA_TOKEN"} {
		t.Setenv(name, "")
		check.NoError(t, os.Unsetenv(name))
	}
	t.Setenv(connect.OutboxEnv, t.TempDir())

	node := must(nodetest.Start(t.Context()))
	t.Cleanup(func() { _ = node.Stop() })
	return node
}

func TestNewClient_RecordsSessionAtConfiguredNode(t *testing.T) {
	ctx := t.Context()
	node := startConnectNode(t)
	t.Setenv("BIZRA_NODE", node.URL)
	agent := must(connect.NewClient(ctx, connect.ClientOptions{}))
	defer agent.Close()

	opened := must(agent.Open(ctx, ""))
	call := must(agent.Call(ctx, opened, bashAction("make test")))
	got := must(agent.Receipt(ctx, call.Digest))
	check.Equal(t, got.Session, opened.Session)
	check.Equal(t, got.State, "computing")
	if bundle := must(certificate.ParseBundle(must(agent.Bundle(ctx, call)))); bundle.Entry.Index != *call.Index {
		t.Errorf("got the bundle of entry %d, want %d", bundle.Entry.Index, *call.Index)
	}

	checkErrorContains(t, errorOf(agent.Step(ctx, call, "finished", "")), "unknown session state")
	checkErrorContains(t, errorOf(agent.Call(ctx, nil, bashAction("ls"))), "requires the receipt")

	ended := must(agent.Step(ctx, call, "terminated", "done"))
	denied, err := agent.Call(ctx, ended, bashAction("ls"))
	if _, isDenial := errors.AsType[*pci.Reject](err); !isDenial {
		t.Errorf("a call in a terminated session returned %v, want a denial", err)
	}
	if denied == nil {
		t.Fatal("the denial has no receipt")
	}
	check.Equal(t, denied.Accepted(), false)
}

func TestNewClient_JoinsOncePerInvitation(t *testing.T) {
	ctx := t.Context()
	node := startConnectNode(t)
	t.Setenv(connect.InvitationEnv, must(node.Invite(ctx, grant.Invite{Name: "builder", Role: grant.Agent})).String())

	for range 2 { // the second process finds the key of the first
		agent := must(connect.NewClient(ctx, connect.ClientOptions{}))
		if got := must(agent.Open(ctx, "")).AgentID; got != "builder" {
			t.Errorf("agent %q opened the session, want builder", got)
		}
		check.NoError(t, agent.Close())
	}

	t.Setenv(connect.OutboxEnv, t.TempDir())
	_, err := connect.NewClient(ctx, connect.ClientOptions{})
	check.ErrorIs(t, err, wire.ErrAccessEnded)
}

// evictingHost evicts the connection on which it has opened every other HTTP stream, as a crowded voter would.
type evictingHost struct {
	host.Host
	streams atomic.Int64
}

func (h *evictingHost) NewStream(ctx context.Context, p peer.ID, ids ...protocol.ID) (network.Stream, error) {
	s, err := h.Host.NewStream(ctx, p, ids...)
	if err == nil && ids[0] == p2p.ProtocolHTTP && h.streams.Add(1)%2 == 1 {
		_ = s.Conn().CloseWithError(network.ConnRateLimited)
	}
	return s, err
}

func TestConn_ResendsRequestAfterEviction(t *testing.T) {
	ctx := t.Context()
	node := startConnectNode(t)
	invitation := must(node.Invite(ctx, grant.Invite{Name: "builder", Role: grant.Agent}))
	profile := must(connect.Join(ctx, invitation, connect.JoinOptions{}))

	evicting := &evictingHost{Host: must(p2p.NewHost(p2p.Config{Key: profile.Key}))}
	defer evicting.Close()
	conn := must(profile.Connect(connect.Options{Host: evicting}))
	defer conn.Close()

	agent := connect.Client{Region: must(conn.Client(client.Config{RetriesMax: -1})), Sender: profile.Sender()}
	must(agent.Open(ctx, ""))
	if streams := evicting.streams.Load(); streams < 2 {
		t.Errorf("the client has opened %d streams, so none was evicted", streams)
	}
}

func TestLogin_PinRejectsUnknownOrEarlierDocument(t *testing.T) {
	ctx := t.Context()
	node := startConnectNode(t)
	inv := must(node.Invite(ctx, grant.Invite{Name: "ada", Role: grant.Reader}))
	mine := must(login.Store(t.TempDir()).Begin(login.Request{
		Federation: inv.Federation, Region: inv.Region, Role: string(grant.Reader), Invitation: inv.String(),
	}))
	profile := must(connect.Join(ctx, inv, connect.JoinOptions{Key: must(mine.LoginKey())}))
	check.NoError(t, mine.Finish(profile))

	checkErrorContains(t, mine.Pin(ctx, [32]byte{1}, "test"), "no such document")

	region := must(client.New(client.Config{URLs: []string{node.URL}}))
	defer region.Close()
	next := node.Document.Next()
	fsmtest.Stricter(next)
	must((&operate.Operator{Client: region, Key: node.Operator}).Propose(ctx, node.Document, next))
	check.NoError(t, mine.Pin(ctx, next.Digest(), "test"))

	checkErrorContains(t, mine.Pin(ctx, node.Document.Digest(), "test"), "already trusts version 2")
	if got := must(mine.Document()); got.Digest() != next.Digest() {
		t.Errorf("version %d is pinned, want 2", got.Version)
	}
}

// checkErrorContains fails the test unless err has the given text in its message.
func checkErrorContains(t *testing.T, err error, text string) {
	t.Helper()
	if err == nil {
		t.Fatalf("got no error, want one with %q", text)
	}
	if !strings.Contains(err.Error(), text) {
		t.Fatalf("got %v, want an error with %q", err, text)
	}
}

// errorOf returns the error of a call with two results.
func errorOf[T any](_ T, err error) error { return err }
