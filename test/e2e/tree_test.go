package e2e

import (
	"encoding/json"
	"fmt"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
)

// TestTree builds two levels with the commands of docs/cluster/tree.md. While the parent is dead, the child goes on. One
// later anchor covers the gap.
func TestTree(t *testing.T) {
	t.Parallel()
	parent := BootstrapFederation(t, Options{Name: "acme", Voters: 1}, "eu", "ap")
	child := newFederation(t, Options{Name: "shop", Voters: 1, Federation: []string{"--open-registration"}}, "us", "af")
	eu := parent[0]
	us := child[0]
	above := parent[0].Voters[0]

	out := eu.MustBizra("federation", "child", "add", us.Document, "--name", "shop-1", "--operator-key", eu.Operator, "--node", above.Ready.HTTP)
	for _, r := range child {
		r.flags = append(strings.Fields(regexp.MustCompile(`(?m)^ +--parent .*`).FindString(out)), "--anchor-interval", "1s")
	}
	startAll(child...)
	key, _ := us.Key("agent")
	open := func(session, wait string) (r outcome.Receipt) {
		t.Helper()
		out := us.MustBizra("session", "open", session, "--key", key, "--wait", wait, "--timeout", Patience.String(), "--node", us.Voters[0].Ready.HTTP, "--json")
		if err := json.Unmarshal([]byte(out), &r); err != nil || r.Finality != wait {
			t.Fatalf("open session %s: %s (%v), want the finality %s", session, out, err, wait)
		}
		return r
	}
	verify := func(r outcome.Receipt) {
		t.Helper()
		file := filepath.Join(t.TempDir(), "bundle.json")
		us.MustBizra("bundle", r.Digest, "--key", key, "--wait", "root", "--out", file, "--node", us.Voters[0].Ready.HTTP)
		if out := eu.MustBizra("verify", file, "--federation", eu.Document, "--ledger", "acme/eu > shop-1 > shop/us"); !strings.Contains(out, "valid as an entry of acme/eu > shop-1 > shop/us under") {
			t.Fatalf("verify entry %d with the parent's document:\n%s", *r.Index, out)
		}
	}
	verify(open("before", wire.FinalityRoot))
	before := anchorsOf(t, above, "shop-1", "us")

	for _, r := range parent {
		r.Voters[0].Kill()
	}
	var gap []outcome.Receipt
	for i := range 3 { // each gets a certificate of its own
		gap = append(gap, open(fmt.Sprint("gap-", i), outcome.FinalityAttested))
	}
	if _, stderr, code := us.Bizra("bundle", gap[0].Digest, "--key", key, "--wait", "root", "--timeout", "1s", "--node", us.Voters[0].Ready.HTTP); code != 1 {
		t.Fatalf("a bundle through a dead parent: exit code %d, want 1: %s", code, stderr)
	}

	startAll(parent...)
	for _, r := range gap {
		verify(r)
	}
	if after := anchorsOf(t, above, "shop-1", "us"); before == 0 || after != before+1 {
		t.Errorf("the parent had %d anchors of region us before it was killed, and has %d now, want one more",
			before, after)
	}

	eu.MustBizra("federation", "child", "remove", "shop-1", "--yes", "--operator-key", eu.Operator, "--node", above.Ready.HTTP)
	if out := eu.MustBizra("federation", "child", "list", "--node", above.Ready.HTTP); !regexp.MustCompile(`shop-1 +shop +1, .* removed`).MatchString(out) {
		t.Errorf("after the removal, the children are\n%s", out)
	}
	open("alone", outcome.FinalityAttested)
}

// anchorsOf counts the accepted anchors of a child's region in the ledger of a node.
func anchorsOf(t *testing.T, n *Node, child, region string) (count int) {
	t.Helper()
	c := n.Client()
	s, err := c.Status(t.Context())
	if err != nil {
		t.Fatal(err)
	}

	for i := range s.Ledger.Size {
		e, err := c.Entry(t.Context(), fmt.Sprint(i), "")
		if err != nil {
			t.Fatal(err)
		}
		if e.Action == action.ChildAnchor && e.AgentID == entry.ChildAgent(child, region) && e.Receipt.Accepted() {
			count++
		}
	}

	return count
}
