package e2e

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/test/kit/check"
)

const refundsRequireApproval = `version: 1
extends: default
tools:
  refund: {does: changes}
disclose:
  - {tool: refund}
rules:
  - {name: refunds, ask: {tool: refund}}
`

// TestErase_RemovesArgumentsFromEveryNode searches the bytes of all files of three voters and a read replica.
func TestErase_RemovesArgumentsFromEveryNode(t *testing.T) {
	t.Parallel()
	const order = "zqxjkvwpmhgf" // one word, which would be whole in a full-text index too

	r := Bootstrap(t, Options{})
	first := r.Voters[0].Ready.HTTP
	nodes := append([]*Node{addReadReplica(t, r, r.Voters[0], "replica")}, r.Voters...)
	asOperator := func(args ...string) { r.MustBizra(append(args, "--operator-key", r.Operator, "--node", first)...) }

	policy := filepath.Join(r.Dir, "policy.yaml")
	check.NoError(t, os.WriteFile(policy, []byte(refundsRequireApproval), 0o600))
	asOperator("constitution", "apply", policy, "--yes")
	key, _ := r.Key("bot")
	asOperator("access", "register", "--owner", "shop", "bot="+key)

	// The request and the call are in different sessions.
	refund := func(session string) (stdout, stderr string, code int) {
		return r.Bizra("session", "step", session, "--key", key, "--agent-id", "bot", "--node", first,
			"--tool", "refund", "--args", `{"order":"`+order+`"}`, "--ask", "--json")
	}
	_, stderr, _ := refund("asked")
	region := r.Voters[0].Client()
	inbox, err := region.Inbox(t.Context(), client.InboxQuery{})
	if err != nil || len(inbox) != 1 {
		t.Fatalf("the inbox has %d requests (%v), want the refund: %s", len(inbox), err, stderr)
	}

	operator := client.Operator(check.Must(pci.LoadKey(r.Operator)))
	granted, err := region.Approve(t.Context(), client.GrantFor(&inbox[0], time.Now().Add(time.Hour)), operator)
	check.NoError(t, err)
	check.NoError(t, granted.Err())

	stdout, stderr, code := refund("ran")
	var ran struct{ Index int64 }
	if err := json.Unmarshal([]byte(stdout), &ran); err != nil || code != 0 {
		t.Fatalf("the approved refund has exit code %d (%v): %s", code, err, stderr)
	}

	awaitRow := func(node *Node, want string) {
		t.Helper()
		check.Eventually(t, check.Patience, node.Name+" to show "+want, func() bool {
			row, _, _ := r.Bizra("log", "show", strconv.FormatInt(ran.Index, 10), "--node", node.Ready.HTTP)
			return strings.Contains(row, want)
		})
	}

	// Each node builds its call index before the erasure.
	awaitRow(nodes[0], "arguments not on this node")
	for _, voter := range r.Voters {
		awaitRow(voter, "order="+order)

		// A running node deletes files, which can end the search early.
		check.Eventually(t, check.Patience, "a file of "+voter.Name+" with the arguments", func() bool {
			files, _ := filesWithWords(voter.DataDir, order)
			return len(files) > 0
		})
	}

	asOperator("ledger", "erase", "--session", "ran", "--yes")
	for _, node := range nodes {
		awaitRow(node, "(arguments erased)")
		check.Eventually(t, check.Patience, "the arguments to leave all files of "+node.Name, func() bool {
			files, err := filesWithWords(node.DataDir, order)
			return err == nil && len(files) == 0
		})
	}
}
