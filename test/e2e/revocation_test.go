package e2e

import (
	"errors"
	"io"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/pci"
)

// eventsOverLibp2p asks a node for its events, and returns the connection and how the answer begins.
func eventsOverLibp2p(t *testing.T, n *Node, key *pci.PrivateKey) (*p2p.Conn, string, error) {
	t.Helper()
	h, err1 := p2p.NewHost(p2p.Config{Key: key})
	to, err2 := p2p.ParseAddress(n.Ready.Address)
	if err := errors.Join(err1, err2); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = h.Close() })
	if err := h.Connect(t.Context(), to); err != nil {
		t.Fatal(err)
	}

	c, err := p2p.DialConn(t.Context(), h, to.ID, p2p.ProtocolHTTP)
	if err != nil {
		return nil, "", err
	}

	_ = c.SetDeadline(time.Now().Add(Patience))
	_, _ = io.WriteString(c, "GET /v1/events HTTP/1.1\r\nHost: node\r\n\r\n") // the read reports a refusal
	begin := make([]byte, len("HTTP/1.1 200"))
	_, err = io.ReadFull(c, begin)
	return c, string(begin), err
}

func TestRevocation_ResetsAgentStreams(t *testing.T) {
	t.Parallel()
	r := Bootstrap(t, Options{Voters: 1})
	n := r.Voters[0]
	path, key := r.Key("thief")
	r.MustBizra("access", "register", "--operator-key", r.Operator, "--owner", "acme", "thief="+path, "--node", n.Ready.HTTP)
	c, begin, err := eventsOverLibp2p(t, n, key)
	if err != nil || !strings.HasSuffix(begin, "200") {
		t.Fatalf("a registered agent gets %q and %v", begin, err)
	}

	r.MustBizra("access", "revoke", "thief", "--yes", "--operator-key", r.Operator, "--node", n.Ready.HTTP)
	if _, err := io.Copy(io.Discard, c); err == nil || errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("the stream of a revoked agent ends with %v, want a reset", err)
	}
	if _, begin, err := eventsOverLibp2p(t, n, key); !errors.Is(err, p2p.ErrCallRefused) {
		t.Errorf("a revoked agent gets %q and %v", begin, err)
	}
}

// TestRevocation_IsNotAssumedByLaggingNode: a voter without a ledger cannot know who is registered.
func TestRevocation_IsNotAssumedByLaggingNode(t *testing.T) {
	t.Parallel()
	r := New(t, Options{})
	r.Voters[0].Start()
	_, key := r.Key("agent")
	if _, begin, err := eventsOverLibp2p(t, r.Voters[0], key); !errors.Is(err, p2p.ErrBusy) {
		t.Errorf("an agent gets %q and %v, want %v", begin, err, p2p.ErrBusy)
	}
}
