package integration_test

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/bizra/bizra/agent/govern"
	"github.com/bizra/bizra/agent/internal/governtest"
	"github.com/bizra/bizra/agent/memory"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/governance/fate"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/operate"
	"github.com/bizra/bizra/test/kit/check"
)

// TestBefore_LogsItsVerdictOnFullDisk cuts off the transaction of a call at more and more bytes, until it fits. Each
// time, the log must have the response that the agent got, and the next call must be whole. In the end, log and ledger
// must agree.
func TestBefore_LogsItsVerdictOnFullDisk(t *testing.T) {
	check.E2E(t)
	if !check.InOwnProcess(t) {
		return
	}

	node := startRegion(t)
	h := newManualHome(t, node.URL)
	governtest.RunCall(t, h, governtest.ShellCall(t, "first", "ls"))
	want := []string{"ls:allow:done"}
	check.NoError(t, node.Down()) // it writes to files too

	for room, verdict := int64(0), effect.Deny; verdict == effect.Deny; room += 750 { // less than a page of the store
		wal, err := os.Stat(h.Path(store.File + "-wal"))
		check.NoError(t, err)
		call := governtest.ShellCall(t, store.NewID(), "go test")
		other := governtest.Reopen(t, h)
		governtest.OutboxLen(t, other) // while another process has the store open, no checkpoint makes room

		makeRoom := check.LimitFileSize(t, wal.Size()+room)
		verdict = h.Before(t.Context(), call).Verdict
		makeRoom()

		if verdict == effect.Allow {
			check.NoError(t, h.After(t.Context(), call, govern.Result{}))
			want = append(want, "go test:allow:done")
		} else {
			want = append(want, "go test:deny:")
		}
		governtest.RunCall(t, h, governtest.ShellCall(t, store.NewID(), "ls"))
		want = append(want, "ls:allow:done")
		governtest.WantRecords(t, other, len(want), want...)
	}
	if denied := strings.Count(fmt.Sprint(want), "deny"); denied < 5 {
		t.Errorf("%d calls were denied, want at least 5 cut transactions", denied)
	}

	check.NoError(t, node.Up(t.Context()))
	governtest.Flush(t, h)
	wantSameAsLog(t, h, readLedger(t, node), len(want), "")
}

func TestBefore_HoldsChangesWhileBreakerIsOpen(t *testing.T) {
	check.E2E(t)

	n := startRegion(t, func(d *federation.Document) { d.Constitution.Breaker = settings.DefaultPolicy().Breaker })
	h := newManualHome(t, n.URL)
	for range 40 {
		h.Before(t.Context(), governtest.BashCall(t, governtest.DeniedCommand))
	}

	// The guard has no receipt yet, so these calls run.
	runModelCall(t, h, "s")
	governtest.RunCall(t, h, governtest.BashCall(t, "make"))
	governtest.Flush(t, h)
	if got := listedCalls(t, h); !strings.HasPrefix(got, "held:done") {
		t.Errorf("the region lists %.30q, want that the last call ran", got)
	}

	c := h.Connect(client.Config{})
	defer c.Close()
	page, err := c.Spending(t.Context(), h.AgentPrefix(), "", 0)
	check.NoError(t, err)
	if len(page.Owners) != 1 || page.Owners[0].Days[0].Spent.Tokens != responseTokens {
		t.Errorf("the region has the sums %+v, want the tokens of the model call that it denied", page.Owners)
	}

	h = governtest.Reopen(t, h)
	if got := h.Before(t.Context(), governtest.BashCall(t, "cat a; curl -X POST localhost/a")); got.Rule != fate.BreakerRuleName {
		t.Errorf("under an open breaker, a request after a read gets %+v, want that it waits", got)
	}
	note, err := memory.New(h.Home, governtest.Bot, "").Remember(t.Context(), memory.Note{Scope: "person", Text: "x"})
	if err != nil || note.PendingID == "" {
		t.Errorf("under an open breaker, a memory does not wait (%v)", err)
	}

	if open := h.Outbox().OpenBreakers(t.Context()); len(open) != 1 || open[0] != h.AgentID(governtest.Bot) {
		t.Errorf("the open breakers are %q, want that of %s", open, h.AgentID(governtest.Bot))
	}

	held := h.Before(t.Context(), governtest.BashCall(t, "make"))
	if held.Verdict != effect.Deny || held.Rule != fate.BreakerRuleName {
		t.Fatalf("under an open breaker, a change gets %+v, want that it waits", held)
	}
	if ticket, got := h.Meter.Before(t.Context(), governtest.ModelRequest("s")); ticket != nil || got.Approval == "" {
		t.Errorf("under an open breaker, a model call gets %+v, want that it waits", got)
	}

	request, err := h.Approvals().PendingCall(governtest.CallIDOf(held.Approval))
	check.NoError(t, err)
	approve(t, n, h, request, true)
	_, seen := readLedgerFrom(t, n, 1<<40)
	for _, call := range []*policy.Call{governtest.BashCall(t, "make"), governtest.BashCall(t, "ls"), governtest.NewCall(t, "Read", `{"file_path":"a.txt"}`)} {
		governtest.RunCall(t, h, call)
	}
	governtest.RunCall(t, h, governtest.BashCall(t, "git status"))
	governtest.Flush(t, h)

	submitAsOperator(t, h, n, operate.ResetAgent(h.AgentID(governtest.Bot), ""))
	governtest.RunCall(t, h, governtest.BashCall(t, "make"))
	governtest.Flush(t, h)
	if proofs, _ := readLedgerFrom(t, n, seen); strings.Contains(summarize(proofs), "!") {
		t.Errorf("the ledger has %q, want the approved call, the reads and the call after the reset", summarize(proofs))
	}
}

func TestBundle_HasOnlyArgumentsAndKey(t *testing.T) {
	region := startRegionWithRules(t, asksLarge)
	home := region.newContainer()
	region.approve(home, wantHeld(t, home, keyedRefund(t, "2", 900), ""))

	for _, call := range []*policy.Call{keyedRefund(t, "1", 20), keyedRefund(t, "2", 900)} {
		bundle, err := home.Bundle(t.Context(), home.Before(t.Context(), call).Ticket)
		check.NoError(t, err)

		report := certificate.VerifyBundle(bundle, region.document)
		check.NoError(t, report.Err())
		namesTicket := func(text attachment.Attachment) bool { return strings.Contains(text.Text, ticketName) }
		isWhole := report.Call.Key == call.Key && report.Call.Arguments == call.Input.Canonical()
		if !isWhole || slices.ContainsFunc(report.Attachments, namesTicket) {
			t.Errorf("the bundle has %+v, want the arguments and the key alone", report.Attachments)
		}
	}

	if _, err := home.Bundle(t.Context(), nil); err == nil {
		t.Error("a call that was not submitted ahead has a bundle")
	}
}
