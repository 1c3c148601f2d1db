package e2e

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/libp2p/go-libp2p/core/network"

	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/p2p"
)

const acceptLine = `bizra access accept (\w{4}-\w{4}-\w{4}-\w{4})\n`

// pasteJoin runs `bizra node --join`. Its only further flag lets the test read the node's status.
func pasteJoin(t *testing.T, dir string, args ...string) *pasted {
	t.Helper()
	return paste(t, dir, append([]string{"node", "--open-http", "--join"}, args...)...)
}

// TestJoinByMultiaddr joins a closed region whose bootstrap voter is gone. The node knows one voter, and the operator
// uses the other.
func TestJoinByMultiaddr(t *testing.T) {
	t.Parallel()
	r := Bootstrap(t, Options{Voters: 1})
	known := replaceVoter(t, r, r.Voters[0], r.Voters[0], r.Operator, "a-2")
	r.Voters[0].Kill()
	other := addVoter(t, r, known, "a-3")
	operate := func(args ...string) string {
		return r.MustBizra(append(args, "--node", other.Ready.HTTP)...)
	}

	dir := t.TempDir()
	byName := strings.Replace(known.Ready.Address, "/ip4/127.0.0.1/", "/dns4/localhost/", 1)
	before := ledgerSize(t, known)
	node := pasteJoin(t, dir, byName)
	fingerprint := node.await(acceptLine)
	node.stop()

	node = pasteJoin(t, dir, byName)
	if again := node.await(acceptLine); again != fingerprint {
		t.Fatalf("after a restart, the fingerprint is %s, want %s", again, fingerprint)
	}
	if listed := operate("access", "list"); !strings.Contains(listed, fingerprint) {
		t.Errorf("another voter does not list the request of %s:\n%s", fingerprint, listed)
	}
	document := filepath.Join(dir, "nodes", "local-1", "federation.json")
	if now := ledgerSize(t, known); now != before || exists(document) {
		t.Errorf("a pending node has the document, or the ledger grew from %d to %d entries", before, now)
	}

	accept := []string{"access", "accept", strings.ToLower(fingerprint), "--yes", "--operator-key", r.Operator}
	operate(append(accept, "--name", "reports")...)
	_, first := node.member()
	node.await("name +reports")
	if says := operate(accept...); !strings.Contains(says, "reports has already been accepted") {
		t.Errorf("accepting it again prints %q", says)
	}

	// A read replica's address is of no use to a new node.
	pasteJoin(t, t.TempDir(), first.Addresses[0]).await("use a voter's multiaddr")

	// Both voters move, and the node is told of one that it has never been given.
	node.stop()
	known.Stop()
	other.Stop()
	for _, voter := range []*Node{known, other} {
		if err := os.Remove(filepath.Join(voter.Home, "peers.json")); err != nil {
			t.Fatal(err)
		}
	}
	known.listen, other.listen = "/ip4/127.0.0.1/tcp/0", "/ip4/127.0.0.1/tcp/0"
	known.Start()
	other.Start("--join", known.Ready.Address)
	other.AwaitReady()

	node = pasteJoin(t, dir, other.Ready.Address)
	if _, moved := node.member(); moved.PeerID != first.PeerID {
		t.Errorf("with a new address, node %s came back as %s", first.PeerID, moved.PeerID)
	}

	node.stop()
	operate("access", "revoke", "reports", "--yes", "--operator-key", r.Operator)
	pasteJoin(t, dir, other.Ready.Address).await("the region rejected this .*was revoked")
}

func ledgerSize(t *testing.T, n *Node) int64 {
	t.Helper()
	s, err := n.Status(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return s.Ledger.Size
}

// TestJoinDuringAFlood has more requests to join than a voter has places and connections, from the same address as the
// honest nodes.
func TestJoinDuringAFlood(t *testing.T) {
	t.Parallel()
	r := Bootstrap(t, Options{Voters: 1})
	voter := r.Voters[0]
	target, err := p2p.ParseAddress(voter.Ready.Address)
	if err != nil {
		t.Fatal(err)
	}

	const flooders = 100
	ctx, stop := context.WithCancel(network.WithForceDirectDial(t.Context(), "no backoff"))
	var flooding sync.WaitGroup
	defer flooding.Wait()
	defer stop()

	for range flooders {
		h, err := p2p.NewHost(p2p.Config{Key: newKey(t)})
		if err != nil {
			t.Fatal(err)
		}

		flooding.Go(func() {
			defer h.Close()
			for periodic.Sleep(ctx, periodic.Vary(time.Second)) == nil {
				if h.Connect(ctx, target) == nil {
					_, _ = p2p.RequestAccess(ctx, h, target.ID, p2p.AccessRequest{Uninvited: true})
				}
			}
		})
	}

	const placesOfOneAddress = 16
	Await(t, "wait until the flood has filled its places", func(ctx context.Context) error {
		listed, err := voter.Client().AccessRequests(ctx, "")
		if err == nil && len(listed.Requests) != placesOfOneAddress {
			err = fmt.Errorf("%d requests are listed, want %d", len(listed.Requests), placesOfOneAddress)
		}
		return err
	})

	before := ledgerSize(t, voter)
	line := r.InviteMember(voter, r.Operator)
	pasteJoin(t, t.TempDir(), line, "--listen", "/ip4/127.0.0.1/tcp/0", "--http", "127.0.0.1:0").member()

	node := pasteJoin(t, t.TempDir(), voter.Ready.Address)
	r.MustBizra("access", "accept", node.await(acceptLine), "--yes", "--timeout", Patience.String(),
		"--operator-key", r.Operator, "--node", voter.Ready.HTTP)
	node.member()

	if added := ledgerSize(t, voter) - before; added != 3 {
		t.Errorf("the ledger has %d new entries, want an invitation, its use and one acceptance", added)
	}
}
