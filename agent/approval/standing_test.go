package approval_test

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/bizra/bizra/agent/approval"
	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/sdk/go/client"

	"github.com/bizra/bizra/agent/internal/governtest"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/test/kit/check"
)

func TestStandingApproval_CoversOnlyItsProject(t *testing.T) {
	h := governtest.NewHome(t)
	shop, _ := governtest.MakeTwoProjects(t)
	evaluator := policy.NewEvaluator(settings.DefaultPolicy())
	for _, c := range []struct {
		rule, command string
		covered       bool
	}{
		{"check-skipped", governtest.SkipsCheck, true},
		{"check-skipped", "cd src && git add . && git commit -n -m \"$(date)\" 2>/dev/null | tail -3", true},
		{"check-skipped", "git -C " + shop + " push --no-verify", true},
		{"check-skipped", "cd ../other && " + governtest.SkipsCheck, false},
		{"check-skipped", "cd link && " + governtest.SkipsCheck, false},
		{"check-skipped", "cd nested && " + governtest.SkipsCheck, false},
		{"check-skipped", "cd \"$(cat where)\" && " + governtest.SkipsCheck, false},
		{"check-skipped", "ln -s ../other new && cd new && " + governtest.SkipsCheck, false},
		{"check-skipped", "env -C ../other " + governtest.SkipsCheck, false},
		{"check-skipped", "ssh localhost 'cd other; " + governtest.SkipsCheck + "'", false},
		{"check-skipped", "git -C .. -C other commit -n", false},
		{"check-skipped", "git -C \"$(cat where)\" commit -n", false},
		{"check-skipped", "GIT_DIR=../other/.git " + governtest.SkipsCheck, false},
		{"check-skipped", governtest.SkipsCheck + " && npm publish", false},
		{"check-skipped", governtest.SkipsCheck + " && " + governtest.DeniedCommand, false},
		{"check-skipped", governtest.SkipsCheck + strings.Repeat(" a/b/c/d/e/f/g/h", policy.ScopeLookupsMax/8), false},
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
		call := governtest.CommandIn(t, "a", shop, c.command)
		if evaluator.Covers(scope, call, governtest.FactsOf(h, call)) != c.covered {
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

func TestStandingApproval_IsSuggestedIfItWouldCoverCall(t *testing.T) {
	h, _ := governtest.NewSignedHome(t, settings.Enforce)
	governtest.MarkAttended(t, h, "a")
	shop, _ := governtest.MakeTwoProjects(t)
	for command, want := range map[string]bool{governtest.SkipsCheck: true, governtest.SkipsCheck + "; npm publish": false} {
		if d := h.Before(t.Context(), governtest.CommandIn(t, "a", shop, command)); d.Verdict != effect.Ask || strings.Contains(d.Message(), "`bizra approve --always ") != want {
			t.Errorf("%s: %+v, want a question, with a hint: %t", command, d, want)
		}
	}
}

func TestNewStanding_RequiresProject(t *testing.T) {
	if _, err := governtest.NewHome(t).Approvals().NewStanding("payment", "", ""); err == nil || !strings.Contains(err.Error(), "without --always") {
		t.Errorf("the error is %v, want one that says what to do", err)
	}
}

func TestApproveStanding_StoresOnlySignedGrants(t *testing.T) {
	h := governtest.NewHome(t)
	standing := &approval.StandingApproval{ID: "ab", Rule: "publish-package"}
	refused := errors.New("refused")
	sign := func(grant client.Grant) (string, error) {
		if grant.AgentID == h.AgentID("first") {
			return "", refused
		}
		return "ada", nil
	}
	if err := h.Approvals().ApproveStanding(standing, sign); err == nil || !strings.Contains(err.Error(), "after the first call") {
		t.Errorf("without agents: %v, want the advice to wait for a call", err)
	}

	check.NoError(t, h.AddAgent("first"), h.AddAgent("second"))
	check.ErrorIs(t, h.Approvals().ApproveStanding(standing, sign), refused)
	for agent, want := range map[string]bool{"first": false, "second": true} {
		if got := h.Approvals().HasStanding(standing.ID, h.AgentID(agent)); got != want {
			t.Errorf("agent %s has the approval: %v, want %v", agent, got, want)
		}
	}
}

func TestEndStanding_StopsLocalUseIfRegionDoesNotRespond(t *testing.T) {
	m := governtest.NewHome(t).Approvals()
	id := strings.Repeat("ab", 32)
	check.NoError(t, homefile.WriteDurably(m.StandingPath(id, "bot"), nil))
	ended, cancel := context.WithCancel(t.Context())
	cancel()

	for _, c := range []struct{ id, want string }{{"ab", "not found"}, {"ababababab**", "not found"}, {id, "may still be active"}} {
		err := m.EndStanding(ended, c.id)
		if kept := m.HasStanding(id, "bot"); err == nil || !strings.Contains(err.Error(), c.want) || kept != (c.id != id) {
			t.Errorf("ending %s: %v, and the file is kept: %v; want %q", c.id, err, kept, c.want)
		}
	}
}
