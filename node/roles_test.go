package node

import (
	"context"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/node/access"
	"github.com/bizra/bizra/node/home"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/test/kit/check"
)

// clientOverLibp2p returns a client that connects to a node with a key.
func clientOverLibp2p(t *testing.T, n *Node, key *pci.PrivateKey) *client.Client {
	t.Helper()
	h, err := p2p.NewHost(p2p.Config{Key: key})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = h.Close() })
	to, err := p2p.ParseAddress(n.Addresses()[0])
	if err == nil {
		err = h.Connect(t.Context(), to)
	}
	if err != nil {
		t.Fatal(err)
	}

	dial := func(ctx context.Context, _, _ string) (net.Conn, error) {
		return p2p.DialConn(ctx, h, to.ID, p2p.ProtocolHTTP)
	}
	c, err := client.New(client.Config{
		URLs:       []string{"http://node"},
		HTTPClient: &http.Client{Transport: &http.Transport{DialContext: dial}},
	})
	if err != nil {
		t.Fatal(err)
	}
	return c
}

// TestRolesOverLibp2p: a thief has an operator's key. He connects with it, and uses it to invite a member that checks
// no tokens.
func TestRolesOverLibp2p(t *testing.T) {
	check.E2E(t)

	secret, line, err := access.NewToken("ada", access.Operator)
	if err != nil {
		t.Fatal(err)
	}
	tokens, err := access.ParseTokens([]byte(line))
	if err != nil {
		t.Fatal(err)
	}
	start := func(cfg Config) *Node {
		cfg.Listen, cfg.HTTP = []string{"/ip4/127.0.0.1/tcp/0"}, "127.0.0.1:0"
		n, err := Start(t.Context(), cfg)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { closeNode(t, n) })
		awaitReady(t, n)
		return n
	}
	dir, fed := newHome(t)
	cfg := Config{Home: dir}
	if cfg.API.Access, err = access.New(tokens, nil); err != nil {
		t.Fatal(err)
	}
	voter := start(cfg)
	bare := memberHome(t, fed)
	if err := os.Remove(filepath.Join(bare, home.FileDocument)); err != nil { // the member gets it from the voter
		t.Fatal(err)
	}
	member, err := client.New(client.Config{
		URLs: []string{start(Config{Home: bare, Join: voter.Addresses()}).HTTPAddress()},
	})
	if err != nil {
		t.Fatal(err)
	}
	defer member.Close()
	operator := fed.Operator("a", 0)
	for name, c := range map[string]*client.Client{
		"direct": clientOverLibp2p(t, voter, operator.Key),
		"member": member,
	} {
		operator.NowMillis = time.Now().UnixMilli()
		proof := operator.Register("a", fed.Agent(name, 0)).Canonical()
		if r, err := c.Submit(t.Context(), proof); err == nil || !strings.Contains(err.Error(), "no operator token") {
			t.Errorf("%s, without a token: %+v, %v", name, r, err)
		}
		if r, err := c.WithToken(secret).Submit(t.Context(), proof); err != nil || !r.Accepted() {
			t.Fatalf("%s, with the token: %+v, %v", name, r, err)
		}
	}

	// A member's other proofs pass, also in one batch with a refused one.
	agent := fed.Agent("member", time.Now().UnixMilli())
	opens := agent.Sign("session.open", map[string]any{"region": "a", "session": "s"}, "")
	results, err := member.SubmitAll(t.Context(), [][]byte{
		operator.Register("a", fed.Agent("backdoor", 0)).Canonical(), opens.Canonical(),
	})
	if err != nil || results[0].Receipt != nil || results[1].Receipt == nil || !results[1].Receipt.Accepted() {
		t.Fatalf("a batch: %+v, %v", results, err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), check.Patience)
	defer cancel()
	if _, err := clientOverLibp2p(t, voter, agent.Key).Bundle(ctx, results[1].Receipt.Digest, true); err != nil {
		t.Errorf("the signer's bundle: %v", err)
	}
	if _, err := clientOverLibp2p(t, voter, fed.Agent("direct", 0).Key).Bundle(ctx, results[1].Receipt.Digest, true); err == nil {
		t.Error("another agent gets the bundle")
	}
}
