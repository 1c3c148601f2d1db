package sidecar

import (
	"bytes"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/agent/govern"
	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/node/nodetest"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/connect"
	"github.com/bizra/bizra/sdk/go/operate"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

// team is a region without open registration, as its operator sees it.
type team struct {
	t        *testing.T
	node     *nodetest.Node
	operator *operate.Operator
}

// startTeam starts a region. The test then runs in a container without a volume.
func startTeam(t *testing.T) *team {
	t.Helper()
	check.E2E(t)

	closed := func(d *federation.Document) { d.Constitution.Limits.OpenRegistration = false }
	node, err := nodetest.Start(t.Context(), closed)
	noError(t, err)
	t.Cleanup(func() { noError(t, node.Stop()) })
	region, err := client.New(client.Config{URLs: []string{node.URL}})
	noError(t, err)
	t.Cleanup(region.Close)

	setContainerEnv(t)
	t.Setenv(envOutbox, "")
	t.Setenv("TMPDIR", t.TempDir())
	return &team{t: t, node: node, operator: &operate.Operator{Client: region, Key: node.Operator}}
}

// invite returns a reusable line.
func (tm *team) invite(name string) string {
	tm.t.Helper()
	line, err := tm.node.Invite(tm.t.Context(), grant.Invite{Name: name, Role: grant.Agent, Reusable: true})
	noError(tm.t, err)
	return line.String()
}

func (tm *team) wantState(when, name string, want grant.State) {
	tm.t.Helper()
	got, err := tm.operator.Client.Grant(tm.t.Context(), name)
	if err != nil || got.State != string(want) {
		tm.t.Fatalf("%s, the access of %s is %+v (%v), want %s", when, name, got, err, want)
	}
}

func (tm *team) awaitCalls(agentID string, want int) {
	tm.t.Helper()
	check.Eventually(tm.t, check.Patience, fmt.Sprintf("the ledger has %d calls of %s", want, agentID), func() bool {
		query := wire.CallQuery{Agent: agentID, Verdict: string(outcome.Allowed)}
		list, err := tm.operator.Client.Calls("").List(tm.t.Context(), query)
		return err == nil && len(list.Calls) == want
	})
}

// callOffline runs a process with one call while the region is down.
func (tm *team) callOffline(line string) {
	tm.t.Helper()
	noError(tm.t, tm.node.Down())

	offline := openWithInvitation(tm.t, line)
	run(tm.t, offline, "offline")
	if err := offline.Close(tm.t.Context()); err == nil || strings.Contains(err.Error(), ".invalid") {
		tm.t.Fatalf("Close without a region returns %v, want that records wait, and no made-up URL", err)
	}
	noError(tm.t, tm.node.Up(tm.t.Context()))
}

// run makes a call that must be allowed.
func run(t *testing.T, g *Sidecar, id string) {
	t.Helper()
	call := &policy.Call{Agent: "bot", Session: id, ID: id, Tool: "lookup", Declared: &effect.Declaration{Does: "reads"}}
	call.Input, _ = policy.ParseInput([]byte("{}"))

	// On a busy machine, joining can take longer than a call waits.
	check.Eventually(t, check.Patience, "the call "+id+" is allowed", func() bool {
		decision := g.Before(t.Context(), call)
		isLate := strings.Contains(decision.Message(), "deadline") || strings.Contains(decision.Message(), errNoAnswer.Error())
		if decision.Verdict != effect.Allow && !isLate {
			t.Fatalf("the call %s: %+v, want allow", id, decision)
		}
		return decision.Verdict == effect.Allow
	})
	noError(t, g.After(t.Context(), call, govern.Result{}))
}

func TestContainer_ProcessesShareOneLease(t *testing.T) {
	const workers = 12
	region := startTeam(t)
	line := region.invite("pods")

	var all []*Sidecar
	for range workers {
		all = append(all, openWithInvitation(t, line))
	}
	for i, worker := range all {
		run(t, worker, fmt.Sprint("worker", i))
	}

	inherited := os.Getenv(connect.InvitationEnv)
	if connect.IsInvitation(inherited) {
		t.Fatal("a child process would inherit the line")
	}
	child := openWithInvitation(t, inherited)
	run(t, child, "child")

	for _, worker := range all {
		noError(t, worker.Close(t.Context()))
	}
	region.wantState("while one process runs", child.agent.Name, grant.Active)

	noError(t, child.Close(t.Context()))
	region.wantState("after the last process", child.agent.Name, grant.Lapsed)
	region.awaitCalls(child.agent.Name, workers+1)

	for _, path := range append(child.home.Glob("*"), child.home.Glob("*", "*")...) {
		if text, _ := homefile.ReadBounded(path); bytes.Contains(text, []byte(line)) {
			t.Errorf("%s has the line", path)
		}
	}
}

func TestContainer_RejoinsAndSubmitsOutbox(t *testing.T) {
	region := startTeam(t)
	line := region.invite("pods")
	first := openWithInvitation(t, line)
	run(t, first, "first")
	noError(t, first.Close(t.Context()))

	region.callOffline(line)
	region.wantState("while records wait", first.agent.Name, grant.Lapsed)

	noError(t, openWithInvitation(t, line).Close(t.Context()))
	region.awaitCalls(first.agent.Name, 2)
}

func TestContainer_NeedsNewInvitationAfterRevocation(t *testing.T) {
	region := startTeam(t)
	t.Setenv(envOutbox, t.TempDir())
	line := region.invite("pods")
	first := openWithInvitation(t, line)
	run(t, first, "first")
	noError(t, first.Close(t.Context()))
	region.callOffline(line)

	pods, err := region.operator.Client.Grant(t.Context(), "pods")
	noError(t, err)
	_, err = region.operator.Revoke(t.Context(), "", *pods)
	noError(t, err)
	if err := openWithInvitation(t, line).Close(t.Context()); err == nil || !strings.Contains(err.Error(), "revoked") {
		t.Errorf("sending the outbox after the revocation: %v, want that it is refused", err)
	}

	revoked := openWithInvitation(t, line)
	if got := revoked.Before(t.Context(), newReadCall("bot")); got.Verdict != effect.Deny || !strings.Contains(got.Message(), "revoked") {
		t.Errorf("after the revocation: %+v, want a denial that says so", got)
	}
	_ = revoked.Close(t.Context()) // its records wait

	next := openWithInvitation(t, region.invite("next"))
	run(t, next, "next")
	noError(t, next.Close(t.Context()))
	region.awaitCalls(next.agent.Name, 2)
}

func TestTakeInvitation_UsesPlaceholderOfSDKs(t *testing.T) {
	t.Setenv(connect.InvitationEnv, "bz1secret\n")
	takeInvitation()
	if got, want := os.Getenv(connect.InvitationEnv), "withheld-c8370b2233a529c9"; got != want {
		t.Errorf("child processes get %q, want %q", got, want)
	}
}

func TestContainer_ApprovalSurvivesRestartAndRotation(t *testing.T) {
	region := startTeam(t)
	line := region.invite("pods")
	input, err := policy.ParseInput([]byte(`{"amount":900}`))
	noError(t, err)

	// Each attempt is made by a new container, with its own key and directories.
	attempt := func(line string) govern.Decision {
		t.Setenv(envOutbox, t.TempDir())
		container := openWithInvitation(t, line)
		defer func() { noError(t, container.Close(t.Context())) }()
		run(t, container, "first")

		pays := &effect.Declaration{Does: "pays"}
		refund := &policy.Call{Session: "s", Tool: "refund", Input: input, Declared: pays, Dir: t.TempDir()}
		return container.Before(t.Context(), refund)
	}

	id, _, _ := strings.Cut(attempt(line).Approval, "-")
	inbox, err := region.operator.Client.Inbox(t.Context(), client.InboxQuery{Call: id})
	if err != nil || len(inbox) != 1 || !strings.Contains(inbox[0].Text, `"amount":900`) {
		t.Fatalf("the inbox has %+v (%v), want the refund with its amount", inbox, err)
	}
	signed := client.GrantFor(&inbox[0], time.Now().Add(time.Hour))
	receipt, err := region.operator.Client.Approve(t.Context(), signed, client.Operator(region.node.Operator))
	noError(t, err)
	noError(t, receipt.Err())

	if got := attempt(region.invite("others")); got.Approval == "" || got.Approval == id {
		t.Errorf("with another invitation: %+v, want that it waits under another id", got)
	}

	// The invitation is rotated before the call is repeated.
	line = region.invite("pods")
	previous, err := region.operator.Client.Grant(t.Context(), grant.PreviousName("pods"))
	noError(t, err)
	_, err = region.operator.Revoke(t.Context(), "", *previous)
	noError(t, err)

	if got := attempt(line); got.Verdict != effect.Allow {
		t.Errorf("in an instance with the next line: %+v, want that it runs", got)
	}
	if got := attempt(line); !strings.HasPrefix(got.Approval, id) {
		t.Errorf("in a third: %+v, want that it waits again as %s", got, id)
	}
}
