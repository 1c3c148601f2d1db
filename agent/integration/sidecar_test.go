package integration_test

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/bizra/bizra/agent/govern"
	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/internal/governtest"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/agent/sidecar"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/governance/constitution"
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

// sidecarRegion is a region without open registration, as its operator sees it.
type sidecarRegion struct {
	t        *testing.T
	node     *nodetest.Node
	operator *operate.Operator
}

// startSidecarRegion starts a region. The test then runs in a container without a volume.
func startSidecarRegion(t *testing.T) *sidecarRegion {
	t.Helper()
	check.E2E(t)

	closed := func(d *federation.Document) { d.Constitution.Limits.OpenRegistration = false }
	node, err := nodetest.Start(t.Context(), closed)
	check.NoError(t, err)
	t.Cleanup(func() { check.NoError(t, node.Stop()) })
	region, err := client.New(client.Config{URLs: []string{node.URL}})
	check.NoError(t, err)
	t.Cleanup(region.Close)

	t.Setenv("HOME", filepath.Join(t.TempDir(), "user"))
	t.Setenv("BIZRA_HOME", "")
	t.Setenv(connect.OutboxEnv, "")
	t.Setenv("TMPDIR", t.TempDir())
	return &sidecarRegion{t: t, node: node, operator: &operate.Operator{Client: region, Key: node.Operator}}
}

// invite returns a reusable invitation code.
func (r *sidecarRegion) invite(name string) string {
	r.t.Helper()
	line, err := r.node.Invite(r.t.Context(), grant.Invite{Name: name, Role: grant.Agent, Reusable: true})
	check.NoError(r.t, err)
	return line.String()
}

func (r *sidecarRegion) wantState(when, name string, want grant.State) {
	r.t.Helper()
	got, err := r.operator.Client.Grant(r.t.Context(), name)
	if err != nil || got.State != string(want) {
		r.t.Fatalf("%s, the access of %s is %+v (%v), want %s", when, name, got, err, want)
	}
}

func (r *sidecarRegion) awaitCalls(agentID string, want int) {
	r.t.Helper()
	check.Eventually(r.t, check.Patience, fmt.Sprintf("the ledger has %d calls of %s", want, agentID), func() bool {
		query := wire.CallQuery{Agent: agentID, Verdict: string(outcome.Allowed)}
		list, err := r.operator.Client.Calls("").List(r.t.Context(), query)
		return err == nil && len(list.Calls) == want
	})
}

// callOffline runs a process with one call while the region is down.
func (r *sidecarRegion) callOffline(line string) {
	r.t.Helper()
	check.NoError(r.t, r.node.Down())

	offline := openSidecar(r.t, line)
	offline.mustRunCall("offline")
	if err := offline.Close(r.t.Context()); err == nil || strings.Contains(err.Error(), ".invalid") {
		r.t.Fatalf("Close without a region returns %v, want that records wait, and no made-up URL", err)
	}
	check.NoError(r.t, r.node.Up(r.t.Context()))
}

// sidecarProcess is the sidecar of one process in a container.
type sidecarProcess struct {
	*sidecar.Sidecar

	t   *testing.T
	dir homedir.Dir
}

// openSidecar starts a process with a value of $BIZRA_INVITATION.
func openSidecar(t *testing.T, invitation string) *sidecarProcess {
	t.Helper()
	t.Setenv(connect.InvitationEnv, invitation)
	opened := sidecar.Open(t.Context(), t.Output(), sidecar.Options{})

	dir, err := connect.NewInstanceDir(invitation)
	check.NoError(t, err)
	return &sidecarProcess{Sidecar: opened, t: t, dir: homedir.Dir(dir.Path)}
}

// agentName returns the name under which the process's directory has last joined the region.
func (p *sidecarProcess) agentName() string {
	p.t.Helper()
	var config settings.Config
	_, err := homefile.ReadJSON(p.dir.Path(settings.FileConfig), &config)
	check.NoError(p.t, err)
	return config.Name
}

// mustRunCall makes a call that must be allowed, and records its result.
func (p *sidecarProcess) mustRunCall(id string) {
	t := p.t
	t.Helper()
	call := &policy.Call{Agent: "bot", Session: id, ID: id, Tool: "lookup", Declared: &effect.Declaration{Does: "reads"}}
	call.Input, _ = policy.ParseInput([]byte("{}"))

	// On a busy machine, joining can take longer than a call waits.
	check.Eventually(t, check.Patience, "the call "+id+" is allowed", func() bool {
		decision := p.Before(t.Context(), call)
		isLate := strings.Contains(decision.Message(), "deadline") || strings.Contains(decision.Message(), "the region is not responding")
		if decision.Verdict != effect.Allow && !isLate {
			t.Fatalf("the call %s: %+v, want allow", id, decision)
		}
		return decision.Verdict == effect.Allow
	})
	check.NoError(t, p.After(t.Context(), call, govern.Result{}))
}

func TestContainer_ProcessesShareOneLease(t *testing.T) {
	const workers = 12
	region := startSidecarRegion(t)
	line := region.invite("pods")

	var all []*sidecarProcess
	for range workers {
		all = append(all, openSidecar(t, line))
	}
	for i, worker := range all {
		worker.mustRunCall(fmt.Sprint("worker", i))
	}

	inherited := os.Getenv(connect.InvitationEnv)
	if connect.IsInvitation(inherited) {
		t.Fatal("a child process would inherit the line")
	}
	child := openSidecar(t, inherited)
	child.mustRunCall("child")

	for _, worker := range all {
		check.NoError(t, worker.Close(t.Context()))
	}
	region.wantState("while one process runs", child.agentName(), grant.Active)

	check.NoError(t, child.Close(t.Context()))
	region.wantState("after the last process", child.agentName(), grant.Lapsed)
	region.awaitCalls(child.agentName(), workers+1)

	top, nested := check.Must(filepath.Glob(child.dir.Path("*"))), check.Must(filepath.Glob(child.dir.Path("*/*")))
	for _, path := range append(top, nested...) {
		if text, _ := homefile.ReadBounded(path); bytes.Contains(text, []byte(line)) {
			t.Errorf("%s has the line", path)
		}
	}
}

func TestContainer_RejoinsAndSubmitsOutbox(t *testing.T) {
	region := startSidecarRegion(t)
	line := region.invite("pods")
	first := openSidecar(t, line)
	first.mustRunCall("first")
	check.NoError(t, first.Close(t.Context()))

	region.callOffline(line)
	region.wantState("while records wait", first.agentName(), grant.Lapsed)

	check.NoError(t, openSidecar(t, line).Close(t.Context()))
	region.awaitCalls(first.agentName(), 2)
}

func TestContainer_NeedsNewInvitationAfterRevocation(t *testing.T) {
	region := startSidecarRegion(t)
	t.Setenv(connect.OutboxEnv, t.TempDir())
	line := region.invite("pods")
	first := openSidecar(t, line)
	first.mustRunCall("first")
	check.NoError(t, first.Close(t.Context()))
	region.callOffline(line)

	pods, err := region.operator.Client.Grant(t.Context(), "pods")
	check.NoError(t, err)
	_, err = region.operator.Revoke(t.Context(), "", *pods)
	check.NoError(t, err)
	if err := openSidecar(t, line).Close(t.Context()); err == nil || !strings.Contains(err.Error(), "revoked") {
		t.Errorf("sending the outbox after the revocation: %v, want that it is refused", err)
	}

	revoked := openSidecar(t, line)
	input, _ := policy.ParseInput([]byte("{}"))
	read := &policy.Call{Agent: "bot", Session: "s", ID: "bot", Tool: "Read", Input: input}
	if got := revoked.Before(t.Context(), read); got.Verdict != effect.Deny || !strings.Contains(got.Message(), "revoked") {
		t.Errorf("after the revocation: %+v, want a denial that says so", got)
	}
	_ = revoked.Close(t.Context()) // its records wait

	next := openSidecar(t, region.invite("next"))
	next.mustRunCall("next")
	check.NoError(t, next.Close(t.Context()))
	region.awaitCalls(next.agentName(), 2)
}

func TestContainer_ApprovalSurvivesRestartAndRotation(t *testing.T) {
	region := startSidecarRegion(t)
	line := region.invite("pods")
	input, err := policy.ParseInput([]byte(`{"amount":900}`))
	check.NoError(t, err)

	// Each attempt is made by a new container, with its own key and directories.
	attempt := func(line string) govern.Decision {
		t.Setenv(connect.OutboxEnv, t.TempDir())
		container := openSidecar(t, line)
		defer func() { check.NoError(t, container.Close(t.Context())) }()
		container.mustRunCall("first")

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
	check.NoError(t, err)
	check.NoError(t, receipt.Err())

	if got := attempt(region.invite("others")); got.Approval == "" || governtest.IsSameRequest(got.Approval, id) {
		t.Errorf("with another invitation: %+v, want that it waits under another id", got)
	}

	// The invitation is rotated before the call is repeated.
	line = region.invite("pods")
	previous, err := region.operator.Client.Grant(t.Context(), grant.PreviousName("pods"))
	check.NoError(t, err)
	_, err = region.operator.Revoke(t.Context(), "", *previous)
	check.NoError(t, err)

	if got := attempt(line); got.Verdict != effect.Allow {
		t.Errorf("in an instance with the next line: %+v, want that it runs", got)
	}
	if got := attempt(line); !strings.HasPrefix(got.Approval, id) {
		t.Errorf("in a third: %+v, want that it waits again as %s", got, id)
	}
}

func (r *sidecarRegion) mustDo(action operate.Action) {
	r.t.Helper()
	receipt, err := r.operator.Do(r.t.Context(), action)
	check.NoError(r.t, err)
	check.NoError(r.t, receipt.Err())
}

func (r *sidecarRegion) adoptRules(rules string) {
	r.t.Helper()
	was, _, err := operate.ActiveDocument(r.t.Context(), r.operator.Client)
	check.NoError(r.t, err)
	next := was.Next()
	next.Constitution.Rules = fsmtest.Constitution("version: 1\n" + rules).Rules
	_, err = r.operator.Propose(r.t.Context(), was, next)
	check.NoError(r.t, err)
}

func (r *sidecarRegion) applyLayer(rules string) {
	r.t.Helper()
	layer, err := constitution.ParseLayer([]byte(rules), effect.RegionLayer, nil)
	check.NoError(r.t, err)
	active, err := r.operator.Client.Policy(r.t.Context())
	check.NoError(r.t, err)
	action, err := operate.ReplaceRegionRules(active, layer)
	check.NoError(r.t, err)
	r.mustDo(action)
}

// TestContainer_FollowsRuleChanges keeps one invitation and one directory, while the rules get looser and stricter.
func TestContainer_FollowsRuleChanges(t *testing.T) {
	region := startSidecarRegion(t)
	region.adoptRules("rules: [{name: off, deny: {tool: refund}}]")
	line := region.invite("pods")

	input, err := policy.ParseInput([]byte(`{"order":7}`))
	check.NoError(t, err)

	wantRule := func(when, want string) {
		t.Helper()
		process := openSidecar(t, line)
		process.mustRunCall(when)
		decision := process.Before(t.Context(), &policy.Call{Agent: "bot", Session: when, Conversation: when, Tool: "refund", Input: input})
		if decision.Rule != want || (decision.Verdict == effect.Allow) != (want == "") {
			t.Errorf("%s, a refund gets %+v, want the rule %q", when, decision, want)
		}
		check.NoError(t, process.Close(t.Context()))
	}
	wantRule("at first", "off")

	region.adoptRules("rules: [{name: off, deny: {tool: other}}]")
	wantRule("after a looser document", "")

	region.applyLayer(`rules: [{name: support, deny: {tool: refund, unless_who: "team:support"}, when: 1 < 2}]`)
	wantRule("after a layer", "region/support")

	region.mustDo(operate.SetTeams("pods", []string{"support"}))
	wantRule("in the team", "")
}

func TestContainer_DirectoryIsPrivate(t *testing.T) {
	line := startSidecarRegion(t).invite("pods")
	defer syscall.Umask(syscall.Umask(0))

	g := openSidecar(t, line)
	g.mustRunCall("first") // waits until it has joined
	check.NoError(t, filepath.Walk(string(g.dir), func(path string, info os.FileInfo, err error) error {
		if err == nil && info.Mode().Perm()&0o077 != 0 {
			t.Errorf("%s has the mode %v, want that only its owner can open it", path, info.Mode())
		}
		if errors.Is(err, fs.ErrNotExist) { // a temporary file of the submitter
			return nil
		}
		return err
	}))

	check.NoError(t, g.Close(t.Context()))
}
