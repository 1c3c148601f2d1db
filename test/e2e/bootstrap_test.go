package e2e

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/workload"
)

// deadAddress returns the multiaddr of a node that does not run.
func deadAddress(t *testing.T) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close() // nothing listens there from now on

	key, err := pci.GenerateKey()
	if err != nil {
		t.Fatal(err)
	}

	id := p2p.PeerID(federation.Key(key.Public()))
	return fmt.Sprintf("/ip4/127.0.0.1/tcp/%d/p2p/%s", l.Addr().(*net.TCPAddr).Port, id)
}

func TestBootstrap_WhileFirstPeerIsDown(t *testing.T) {
	t.Parallel()
	r := New(t, Options{})
	a := r.Voters[0]
	b := r.Voters[1]
	c := r.Voters[2]
	dead := deadAddress(t)
	a.Start()
	b.Start("--join", dead, "--join", a.Ready.Address)
	// The region is bootstrapped only when its third voter has been up once. Until then, a node says so and serves
	// nothing.
	Await(t, "wait until "+b.Name+" says what it waits for", func(ctx context.Context) error {
		s, err := b.Status(ctx)
		if err == nil && (s.Ready || !strings.Contains(s.Reason, "bootstrap voters")) {
			err = fmt.Errorf("ready %v, %s", s.Ready, s.Reason)
		}
		return err
	})
	checkRefusesBeforeBootstrap(t, a)
	c.Start("--join", dead, "--join", b.Ready.Address) // c gets a's address from b
	for _, v := range r.Voters {
		v.AwaitReady()
	}
	var record workload.Record
	agent := r.Agent("agent", &record, c)
	mustAck(t, agent, workload.OpenStep(r.Name, "first"))

	// Later, a is down, and c has lost the addresses of the others.
	a.Kill()
	c.Stop()
	if err := os.Remove(filepath.Join(c.DataDir, "peers.json")); err != nil {
		t.Fatal(err)
	}
	if _, err := net.Dial("tcp", strings.TrimPrefix(a.Ready.HTTP, "http://")); err == nil {
		t.Fatal("the first peer is not down")
	}
	c.Start("--join", a.Ready.Address, "--join", b.Ready.Address)
	c.AwaitReady()
	mustAck(t, agent, workload.OpenStep(r.Name, "second"))
	a.Start() // without --join, because a remembers the addresses
	a.AwaitReady()
	mustAck(t, agent, workload.OpenStep(r.Name, "third"))
	checkVoters(t, r.Voters, record.Acked())
	checkConnectedToVoters(t, a, r)
}

func checkRefusesBeforeBootstrap(t *testing.T, n *Node) {
	t.Helper()
	once := n.Client(func(c *client.Config) { c.RetriesMax = -1 })
	key, err := pci.GenerateKey()
	if err != nil {
		t.Fatal(err)
	}

	early := &workload.Agent{Signer: client.Sender{Key: key}, Known: client.Context{Region: "a"}}
	env, err := early.Sign(workload.OpenStep("a", "early"))
	if err != nil {
		t.Fatal(err)
	}

	var p *wire.Problem
	if _, err = once.Submit(t.Context(), env.Canonical()); !errors.As(err, &p) || p.Status != 503 {
		t.Errorf("a region that is not bootstrapped answers a proof with %v", err)
	}
	if _, err = once.Policy(t.Context()); !errors.As(err, &p) || p.Status != 503 {
		t.Errorf("a region that is not bootstrapped answers a read with %v", err)
	}
}

// checkConnectedToVoters checks that a node is connected to both other voters.
func checkConnectedToVoters(t *testing.T, n *Node, r *Region) {
	t.Helper()
	Await(t, "wait until "+n.Name+" knows its peers", func(ctx context.Context) error {
		peers, err := n.Stale().Peers(ctx)
		if err != nil {
			return err
		}

		for _, v := range r.Voters {
			connected := slices.ContainsFunc(peers.Peers, func(p wire.Peer) bool {
				return p.Name == v.Name && p.Connected && p.Role == wire.RoleVoter
			})
			if v != n && !connected {
				return fmt.Errorf("not connected to %s: %+v", v.Name, peers)
			}
		}

		return nil
	})
}
