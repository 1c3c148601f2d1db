package govern_test

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/bizra/bizra/agent/approval"
	"github.com/bizra/bizra/agent/govern"
	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/node/nodetest"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/test/kit/check"
)

const skipsCheck = "git commit --no-verify -m x"

// makeTwoProjects returns two repositories side by side. The first has a folder, a link to the second, and a repository of
// its own.
func makeTwoProjects(t *testing.T) (shop, other string) {
	t.Helper()
	root, err := filepath.EvalSymlinks(t.TempDir())
	t.Setenv("HOME", root) // the guard does not ask about a repository in a temporary folder
	shop, other = root+"/shop", root+"/other"
	check.NoError(t, err, os.MkdirAll(shop+"/.git", homefile.DirMode), os.MkdirAll(shop+"/src", homefile.DirMode), os.MkdirAll(shop+"/nested/.git", homefile.DirMode),
		os.MkdirAll(other+"/.git", homefile.DirMode), os.Symlink(other, shop+"/link"))
	return shop, other
}

func commandIn(t *testing.T, agent, folder, command string) *policy.Call {
	t.Helper()
	input, err := pci.FromGo(map[string]any{"command": command})
	check.NoError(t, err)
	return &policy.Call{Agent: agent, Session: "s", ID: store.NewID(), Tool: "Bash", Input: input, Dir: folder, CanAsk: true}
}

// approveAlways signs a standing approval of the rule check-skipped for the agents "a" and "b".
func approveAlways(t *testing.T, n *nodetest.Node, h *Home, project string) *approval.StandingApproval {
	t.Helper()
	c, err1 := client.New(client.Config{URLs: []string{n.URL}})
	s, err2 := h.Approvals().NewStanding("check-skipped", project, "")
	check.NoError(t, err1, err2, h.Outbox().EnsureRegistered(t.Context(), h.AgentID("a")), h.Outbox().EnsureRegistered(t.Context(), h.AgentID("b")))
	check.NoError(t, h.Approvals().ApproveStanding(s, func(g client.Grant) (string, error) {
		r, err := c.Approve(t.Context(), g, client.Operator(n.Operator))
		check.NoError(t, err)
		return "", r.Err()
	}))
	return s
}

func wantVerdict(t *testing.T, h *Home, when string, c *policy.Call, want effect.Verdict) {
	t.Helper()
	if got := h.Before(t.Context(), c); got.Verdict != want {
		t.Errorf("%s: %+v, want %s", when, got, want)
	}
}

func TestStandingApproval_CoversOnlyItsProject(t *testing.T) {
	h := newHome(t)
	shop, _ := makeTwoProjects(t)
	evaluator := policy.NewEvaluator(settings.DefaultPolicy())
	for _, c := range []struct {
		rule, command string
		covered       bool
	}{
		{"check-skipped", skipsCheck, true},
		{"check-skipped", "cd src && git add . && git commit -n -m \"$(date)\" 2>/dev/null | tail -3", true},
		{"check-skipped", "git -C " + shop + " push --no-verify", true},
		{"check-skipped", "cd ../other && " + skipsCheck, false},
		{"check-skipped", "cd link && " + skipsCheck, false},
		{"check-skipped", "cd nested && " + skipsCheck, false},
		{"check-skipped", "cd \"$(cat where)\" && " + skipsCheck, false},
		{"check-skipped", "ln -s ../other new && cd new && " + skipsCheck, false},
		{"check-skipped", "env -C ../other " + skipsCheck, false},
		{"check-skipped", "ssh localhost 'cd other; " + skipsCheck + "'", false},
		{"check-skipped", "git -C .. -C other commit -n", false},
		{"check-skipped", "git -C \"$(cat where)\" commit -n", false},
		{"check-skipped", "GIT_DIR=../other/.git " + skipsCheck, false},
		{"check-skipped", skipsCheck + " && npm publish", false},
		{"check-skipped", skipsCheck + " && " + deniedCommand, false},
		{"check-skipped", skipsCheck + strings.Repeat(" a/b/c/d/e/f/g/h", policy.ScopeLookupsMax/8), false},
		{"publish-package", "npm publish", true},
		{"publish-package", "npm publish ../other", false},
		{"publish-package", "npm publish --prefix=link", false},
		{"uncommitted-work", `git reset --hard`, true},
		{"uncommitted-work", `sh -c 'timeout 5 git reset --hard'`, true},
		{"uncommitted-work", `ssh build uptime; git reset --hard "$(git rev-parse HEAD)"`, true},
		{"uncommitted-work", `find .. -name .git -execdir git reset --hard \;`, false},
		{"uncommitted-work", `find . -name .git -execdir git reset --hard \;`, false},
		{"uncommitted-work", `ssh build git reset --hard`, false},
		{"uncommitted-work", `ssh localhost git reset --hard`, false},
		{"uncommitted-work", `docker exec app git reset --hard`, false},
		{"uncommitted-work", `tmux send-keys 'git reset --hard' Enter`, false},
		{"uncommitted-work", `git submodule foreach git reset --hard`, false},
		{"uncommitted-work", `sudo -i git reset --hard`, false},
		{"uncommitted-work", `python3 -c "import os; os.chdir('..'); os.system('git reset --hard')"`, false},
		{"uncommitted-work", `git config core.worktree ../../other; git reset --hard`, false},
		{"uncommitted-work", `cd ~- && git reset --hard`, false},
		{"uncommitted-work", `source ./go.sh; git reset --hard`, false},
		{"uncommitted-work", `eval "$(cat where)"; git reset --hard`, false},
		{"uncommitted-work", `export $(cat vars); git reset --hard`, false},
		{"uncommitted-work", `git --config-env=core.worktree=X reset --hard`, false},
		{"uncommitted-work", `git for-each-repo --config=a.b reset --hard`, false},
		{"publish-package", `npm_config_prefix=$X npm publish`, false},
		{"publish-package", `NPM_TOKEN=$X npm publish`, true},
		{"publish-package", `npm publish github:ada/other`, false},
		{"uncommitted-work", `cd -; git reset --hard`, false},
		{"uncommitted-work", `git reset --hard; ssh build git reset --hard`, false},
		{"publish-package", `npm publish src/../src --registry https://registry.example.com`, true},
		{"publish-package", `twine upload src/*`, true},
		{"publish-package", `npm publish ../oth*`, false},
		{"publish-package", `npm publish li*`, false},
		{"publish-package", `npm publish nest*`, false},
		{"publish-package", `npm publish link/../notes`, false},
		{"publish-package", `npm publish file:../other`, false},
		{"publish-package", `npm publish ../notes`, false},
		{"publish-package", `npm publish "$(cat where)"`, false},
		{"publish-package", `npm_config_prefix=../other npm publish`, false},
		{"publish-package", `twine upload ../oth*/dist/*`, false},
	} {
		s, err := h.Approvals().NewStanding(c.rule, shop, "")
		check.NoError(t, err)
		scope := policy.Scope{Rule: s.Rule, Match: s.Match, Project: s.Project}
		call := commandIn(t, "a", shop, c.command)
		if evaluator.Covers(scope, call, factsOf(h, call)) != c.covered {
			t.Errorf("%s covers %.80s: %t, want %t", c.rule, c.command, !c.covered, c.covered)
		}
	}

	for _, c := range [][2]string{
		{"home-or-system", shop},
		{"none", shop},
		{"check-skipped", shop + "/link"},
		{"check-skipped", ""},
	} {
		if s, err := h.Approvals().NewStanding(c[0], c[1], ""); err == nil {
			t.Errorf("%q can be approved always: %+v", c, s)
		}
	}
}

func TestStandingApproval_CoversRuleInItsProject(t *testing.T) {
	check.E2E(t)

	n := startRegion(t)
	h := newHome(t, n.URL)
	registerAttended(t, h, n, "a")
	registerAttended(t, h, n, "b")
	shop, other := makeTwoProjects(t)
	s := approveAlways(t, n, h, shop)
	c := commandIn(t, "a", shop+"/src", skipsCheck)
	wantVerdict(t, h, "in the project", c, effect.Allow)
	wantVerdict(t, h, "a repeat", c, effect.Allow)
	check.NoError(t, h.After(t.Context(), c, govern.Result{Output: []byte("{}")}))
	if r := logLines(t, h); len(r) != 1 || !r[0].Standing || r[0].Approval != s.ID || r[0].Approver == "" || r[0].Result != store.ResultDone {
		t.Errorf("the log has %+v, want one call with a standing approval and its signer", r)
	}

	unattended := commandIn(t, "b", shop, "git push --no-verify")
	unattended.CanAsk = false
	wantVerdict(t, h, "another agent", unattended, effect.Allow)
	wantVerdict(t, h, "another project", commandIn(t, "a", other, skipsCheck), effect.Ask)
	wantVerdict(t, h, "through a link", commandIn(t, "a", shop+"/link", skipsCheck), effect.Ask)
	wantVerdict(t, h, "after cd", commandIn(t, "a", shop, "cd ../other; "+skipsCheck), effect.Ask)
	flush(t, h)
	if text := fmt.Sprint(readLedger(t, n)); !strings.Contains(text, s.ID) || strings.Contains(text, shop) {
		t.Errorf("the ledger must have the approval's id, and not its project: %s", text)
	}
	if all, err := h.Approvals().StandingApprovals(t.Context()); err != nil || len(all) != 2 || all[1].Project != shop || all[1].Rule != s.Rule {
		t.Errorf("the list is %+v (%v), want the approval for two agents", all, err)
	}

	check.NoError(t, n.Down())
	wantVerdict(t, h, "without the region", commandIn(t, "a", shop, skipsCheck), effect.Ask)
}

// TestStandingApproval_CannotBeForged changes files as an agent might.
func TestStandingApproval_CannotBeForged(t *testing.T) {
	check.E2E(t)

	n := startRegion(t)
	h := newHome(t, n.URL)
	registerAttended(t, h, n, "a")
	registerAttended(t, h, n, "b")
	shop, other := makeTwoProjects(t)
	s := approveAlways(t, n, h, shop)
	asks := func(when, agent, rule, project, command string) {
		t.Helper()
		forged, err := h.Approvals().NewStanding(rule, project, "")
		check.NoError(t, err)
		check.NoError(t, homefile.WriteJSON(h.Approvals().StandingPath(forged.ID, h.AgentID(agent)), s, false))
		wantVerdict(t, h, when, commandIn(t, agent, project, command), effect.Ask)
	}
	asks("copied to another project", "a", s.Rule, other, skipsCheck)
	asks("copied to another rule", "a", "publish-package", shop, "npm publish")
	check.NoError(t, os.Rename(shop, shop+".old"), os.Rename(other, shop))
	asks("another project at the same path", "a", s.Rule, shop, skipsCheck)
	check.NoError(t, os.Rename(shop, other), os.Rename(shop+".old", shop))

	changed := settings.DefaultPolicy()
	changed.Region = "a"
	changed.Rules[slices.IndexFunc(changed.Rules, func(r effect.Rule) bool { return r.Name == s.Rule })].Match.Does = []effect.Verb{
		"write", "run",
	}
	check.NoError(t, homefile.WriteJSON(h.Path(settings.FilePolicy), changed, false))
	asks("a changed rule", "a", s.Rule, shop, skipsCheck)
	check.NoError(t, os.RemoveAll(h.Path(settings.FilePolicy)))
	wantVerdict(t, h, "as it was signed", commandIn(t, "a", shop, skipsCheck), effect.Allow)

	check.NoError(t, os.Remove(h.Approvals().StandingPath(s.ID, h.AgentID("b"))), h.Approvals().EndStanding(t.Context(), s.ID[:approval.StandingIDDigits]))
	asks("put back after its end", "a", s.Rule, shop, skipsCheck)
	asks("hidden during its end", "b", s.Rule, shop, skipsCheck)
	if err := h.Approvals().EndStanding(t.Context(), s.ID); err == nil {
		t.Error("an approval was ended twice")
	}
}

func TestStandingApproval_IsSuggestedIfItWouldCoverCall(t *testing.T) {
	h, _ := newSignedHome(t, settings.Enforce)
	markAttended(t, h, "a")
	shop, _ := makeTwoProjects(t)
	for command, want := range map[string]bool{skipsCheck: true, skipsCheck + "; npm publish": false} {
		if d := h.Before(t.Context(), commandIn(t, "a", shop, command)); d.Verdict != effect.Ask || strings.Contains(d.Message(), "`bizra approve --always ") != want {
			t.Errorf("%s: %+v, want a question, with a hint: %t", command, d, want)
		}
	}
}

func TestNewStanding_RequiresProject(t *testing.T) {
	if _, err := newHome(t).Approvals().NewStanding("payment", "", ""); err == nil || !strings.Contains(err.Error(), "without --always") {
		t.Errorf("the error is %v, want one that says what to do", err)
	}
}
