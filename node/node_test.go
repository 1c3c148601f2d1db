package node

import (
	"context"
	"testing"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/test/kit/check"
)

// newHome makes the home of the only bootstrap voter of a federation.
func newHome(t *testing.T) (string, *fsmtest.Federation) {
	t.Helper()
	fed := fsmtest.New(1, 1)
	dir := fed.DataDir(t, "a", 0)
	return dir, fed
}

func awaitReady(t *testing.T, n *Node) {
	t.Helper()
	check.Within(check.Patience, func() bool { return n.NotReady() == "" || n.Failure() != nil })
	if reason := n.NotReady(); reason != "" {
		t.Fatalf("not ready: %s", reason)
	}
}

// A node that is stopped while it starts must leave nothing running and its home intact.
func TestCloseWhileStarting(t *testing.T) {
	check.E2E(t)

	dir, _ := newHome(t)
	for round := range 12 {
		n, err := Start(t.Context(), Config{DataDir: dir, Listen: []string{"/ip4/127.0.0.1/tcp/0"}})
		if err != nil {
			t.Fatalf("round %d: %v", round, err)
		}
		if round%3 > 0 { // stop it a little later each time
			ctx, cancel := context.WithTimeout(t.Context(), time.Duration(round)*3*time.Millisecond)
			select {
			case <-ctx.Done():
			case <-n.Failed():
			}
			cancel()
		}

		if err := n.Close(); err != nil {
			t.Fatalf("round %d: close: %v", round, err)
		}
		if err := n.Failure(); err != nil {
			t.Fatalf("round %d: %v", round, err)
		}
	}

	n, err := Start(t.Context(), Config{DataDir: dir, Listen: []string{"/ip4/127.0.0.1/tcp/0"}})
	if err != nil {
		t.Fatal(err)
	}

	awaitReady(t, n)
	is, err := n.reads.CatchUp(t.Context())
	if err != nil || is.Total < 1 || n.ledgerSize() < is.Total {
		t.Errorf("a read as of now sees %d entries, the ledger has %d: %v", is.Total, n.ledgerSize(), err)
	}
	if err := n.Close(); err != nil {
		t.Fatal(err)
	}
}

func (n *Node) ledgerSize() int64 {
	size, _ := fsm.Query(n.state, func(v *fsm.View) (int64, error) { return v.Ledger().Size() })
	return size
}
