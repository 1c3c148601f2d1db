package integration_test

import (
	"slices"
	"testing"

	"github.com/bizra/bizra/agent/internal/governtest"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/record"
	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/operate"
	"github.com/bizra/bizra/test/kit/check"
)

func TestWriteAhead_AppliesToContainerCallsThatMayChange(t *testing.T) {
	region := startRegionWithRules(t, asksLarge)
	home := region.newContainer()

	declared := func(input, does string, arguments map[string]string) *policy.Call {
		call := governtest.NewCall(t, "order", input)
		call.Declared = &effect.Declaration{Does: does, Arguments: arguments}
		return call
	}
	tests := []struct {
		name    string
		call    *policy.Call
		entries int
	}{
		{"a payment", refundOf(t, 20), 1},
		{"an undeclared tool", governtest.NewCall(t, "frobnicate", `{}`), 1},
		{"a name that sounds like a read", governtest.NewCall(t, "get_order", `{"id":"7"}`), 1},
		{"a harmless change", governtest.NewCall(t, "Bash", `{"command":"touch notes"}`), 1},
		{"a dry run", declared(`{"dry":true}`, "changes", map[string]string{"dry": "dry_run"}), 1},
		{"a reader that runs a command", declared(`{"c":"touch x"}`, "reads", map[string]string{"c": "command"}), 1},
		{"a reader that writes SQL", declared(`{"q":"UPDATE t SET a=1 WHERE id=1"}`, "reads", map[string]string{"q": "sql"}), 1},
		{"a declared read", declared(`{"id":"7"}`, "reads", nil), 0},
		{"a listed command", governtest.NewCall(t, "Bash", `{"command":"ls"}`), 0},
	}
	for _, test := range tests {
		before := region.countSteps()
		governtest.WantVerdict(t, home, test.name, test.call, effect.Allow)
		governtest.WantVerdict(t, home, test.name+", repeated", test.call, effect.Allow)
		if added := region.countSteps() - before; added != test.entries {
			t.Errorf("before %s runs, the ledger has %d entries of it, want %d", test.name, added, test.entries)
		}
	}
}

func TestWriteAhead_AppliesIfRuleReadsTime(t *testing.T) {
	region := startRegionWithRules(t, `{name: closed, deny: {tool: refund}, when: "now.getFullYear() < 2000"}`)
	home := region.newWorkstation()

	if got := home.Before(t.Context(), governtest.CallWithID(t, "1", "refund", `{"amount":5}`)); got.Verdict != effect.Allow {
		t.Fatalf("the decision is %+v, want that the call runs", got)
	}
	if got := region.countSteps(); got != 1 {
		t.Errorf("before the call runs, the ledger has %d steps about it, want 1", got)
	}
}

func wantSteps(t *testing.T, region *testRegion, want string) {
	t.Helper()
	steps := slices.DeleteFunc(readLedger(t, region.node), func(proof recordedProof) bool { return proof.to == "" })
	if got := summarize(steps); got != want {
		t.Fatalf("the ledger has %q, want %q", got, want)
	}
}

func TestWriteAhead_MakesTwoEntries(t *testing.T) {
	region := startRegionWithRules(t, asksLarge)
	home := region.newContainer()

	call := refundOf(t, 20)
	governtest.RunCall(t, home, call)
	check.NoError(t, home.End(t.Context(), record.Session{Agent: call.Agent, ID: call.Session}))
	governtest.Flush(t, home)
	wantSteps(t, region, "computing terminated=done")

	if got := readLedger(t, region.node)[0].meta("cli_session"); got != call.Session {
		t.Errorf("the call's entry names the session %v, want %s", got, call.Session)
	}
}

func TestWriteAhead_SendsArgumentsBeforeCallRuns(t *testing.T) {
	region := startRegionWithRules(t, asksLarge)
	home := region.newContainer()
	region.approve(home, wantHeld(t, home, refundOf(t, 900), ""))

	for _, call := range []*policy.Call{refundOf(t, 20), refundOf(t, 900)} {
		governtest.WantVerdict(t, home, "a payment", call, effect.Allow)
		proofs, _ := readLedgerFrom(t, region.node, 0)
		attachments, err := region.client.Attachments(t.Context(), proofs[len(proofs)-1].digest, "")

		isInput := func(text attachment.Attachment) bool { return text.Text == call.Input.Canonical() }
		if !slices.ContainsFunc(attachments, isInput) {
			t.Errorf("the region has the attachments %+v (%v), want %s", attachments, err, call.Input.Canonical())
		}
	}
}

func TestWriteAhead_DeniesContainerChangesOffline(t *testing.T) {
	region := startRegionWithRules(t, asksLarge, `{name: many, ask: {tool: mail}, above: {limit: 9, per: day}}`)
	container, workstation := region.newContainer(), region.newWorkstation()
	check.NoError(t, region.node.Down())

	const silent = "The region is not responding. Try again later."
	wantRetryable(t, container, refundOf(t, 20), silent)
	wantRetryable(t, container, refundOf(t, 900), silent)
	wantRetryable(t, container, governtest.NewCall(t, "mail", `{}`), silent)
	governtest.RunCall(t, container, governtest.NewCall(t, "Read", `{"file_path":"README.md"}`))
	governtest.RunCall(t, workstation, refundOf(t, 20))

	check.NoError(t, region.node.Up(t.Context()))
	governtest.RunCall(t, container, refundOf(t, 20))
	governtest.Flush(t, container)
	if inbox, err := region.client.Inbox(t.Context(), client.InboxQuery{}); err != nil || len(inbox) > 0 {
		t.Errorf("after the outage, the inbox has %+v (%v), want no request", inbox, err)
	}
}

func TestWriteAhead_RecordsCallWithoutReceiptAsNotRun(t *testing.T) {
	region := startRegionWithRules(t, asksLarge)
	network := &lossyNetwork{}
	home := region.newContainerThrough(network)

	network.losesProofs.Store(true)
	wantRetryable(t, home, refundOf(t, 20), "did not run")
	network.losesProofs.Store(false)
	governtest.Flush(t, home)
	wantSteps(t, region, "suspended")

	network.losesReceipts.Store(true)
	wantRetryable(t, home, refundOf(t, 20), "did not run")
	network.losesReceipts.Store(false)
	governtest.Flush(t, home)
	wantSteps(t, region, "suspended computing terminated=blocked")
	region.wantLogAgrees(home)
}

func TestWriteAhead_WarnsThatLostReceiptMayConsumeApproval(t *testing.T) {
	region := startRegionWithRules(t, asksLarge)
	network := &lossyNetwork{}
	home := region.newContainerThrough(network)
	id := wantHeld(t, home, refundOf(t, 900), "")
	region.approve(home, id)

	network.losesReceipts.Store(true)
	wantRetryable(t, home, refundOf(t, 900), "If the region has already consumed it, the call requires a new approval.")
	network.losesReceipts.Store(false)
	governtest.Flush(t, home)

	wantSteps(t, region, "computing!FATE_VIOLATION computing terminated=blocked")
	wantHeld(t, home, refundOf(t, 900), governtest.CallIDOf(id))
}

func TestWriteAhead_DeniesRevokedContainerAtOnce(t *testing.T) {
	region := startRegionWithRules(t, asksLarge)
	home := region.newContainer()
	governtest.RunCall(t, home, refundOf(t, 20))
	governtest.Flush(t, home)

	revoke := operate.RevokeAgent("bot", "it is retired")
	region.mustAccept(revoke.Submit(t.Context(), region.client, client.Operator(region.node.Operator)))
	if got := home.Before(t.Context(), refundOf(t, 20)); got.Verdict != effect.Deny || got.Retryable {
		t.Errorf("the first call after the revocation gets %+v, want a final denial", got)
	}
}

// A container reads the rules about once a minute, so the region may have one that it lacks.
func TestWriteAhead_AppliesNewRegionRuleAtOnce(t *testing.T) {
	region := startRegionWithRules(t, asksLarge)
	home := region.newContainer()
	governtest.RunCall(t, home, refundOfOrder(t, 20, "first"))

	current, err := region.client.Policy(t.Context())
	check.NoError(t, err)
	asks := effect.Rule{Name: "region/all", Decision: effect.Ask, Match: effect.Match{Tool: []string{"refund"}}}
	replace, err := operate.ReplaceRegionRules(current, &constitution.Layer{Rules: []effect.Rule{asks}})
	check.NoError(t, err)
	region.mustAccept(replace.Submit(t.Context(), region.client, client.Operator(region.node.Operator)))

	region.approve(home, wantHeld(t, home, refundOf(t, 20), "region/all"))
	governtest.RunCall(t, home, refundOf(t, 20))
}
