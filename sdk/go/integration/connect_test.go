package integration_test

import (
	"errors"
	"os"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/node/nodetest"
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
	if got := must(agent.Receipt(ctx, call.Digest)); got.Session != opened.Session || got.State != "computing" {
		t.Errorf("the call left session %q in state %q, want %q in computing", got.Session, got.State, opened.Session)
	}
	if bundle := must(certificate.ParseBundle(must(agent.Bundle(ctx, call)))); bundle.Entry.Index != *call.Index {
		t.Errorf("got the bundle of entry %d, want %d", bundle.Entry.Index, *call.Index)
	}

	if _, err := agent.Step(ctx, call, "finished", ""); err == nil || !strings.Contains(err.Error(), "unknown session state") {
		t.Errorf("a step to an unknown state returned %v", err)
	}
	if _, err := agent.Call(ctx, nil, bashAction("ls")); err == nil || !strings.Contains(err.Error(), "requires the receipt") {
		t.Errorf("a call without a parent returned %v", err)
	}

	ended := must(agent.Step(ctx, call, "terminated", "done"))
	denied, err := agent.Call(ctx, ended, bashAction("ls"))
	if _, isDenial := errors.AsType[*pci.Reject](err); !isDenial || denied == nil || denied.Accepted() {
		t.Errorf("a call in a terminated session returned %+v and %v, want a receipt and its denial", denied, err)
	}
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

func TestLogin_PinRejectsUnknownOrEarlierDocument(t *testing.T) {
	ctx := t.Context()
	node := startConnectNode(t)
	inv := must(node.Invite(ctx, grant.Invite{Name: "ada", Role: grant.Reader}))
	mine := must(login.Store(t.TempDir()).Begin(login.Request{
		Federation: inv.Federation, Region: inv.Region, Role: string(grant.Reader), Invitation: inv.String(),
	}))
	profile := must(connect.Join(ctx, inv, connect.JoinOptions{Key: must(mine.LoginKey())}))
	check.NoError(t, mine.Finish(profile))

	if err := mine.Pin(ctx, [32]byte{1}, "test"); err == nil || !strings.Contains(err.Error(), "no such document") {
		t.Errorf("pinning an unknown digest returned %v", err)
	}

	region := must(client.New(client.Config{URLs: []string{node.URL}}))
	defer region.Close()
	next := node.Document.Next()
	fsmtest.Stricter(next)
	must((&operate.Operator{Client: region, Key: node.Operator}).Propose(ctx, node.Document, next))
	check.NoError(t, mine.Pin(ctx, next.Digest(), "test"))

	if err := mine.Pin(ctx, node.Document.Digest(), "test"); err == nil || !strings.Contains(err.Error(), "already trusts version 2") {
		t.Errorf("pinning the earlier document returned %v", err)
	}
	if got := must(mine.Document()); got.Digest() != next.Digest() {
		t.Errorf("version %d is pinned, want 2", got.Version)
	}
}
