package approval_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/bizra/bizra/agent/approval"
	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/internal/governtest"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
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
		t.Run(command, func(t *testing.T) {
			decision := h.Before(t.Context(), governtest.CommandIn(t, "a", shop, command))
			check.Equal(t, decision.Verdict, effect.Ask)
			check.Equal(t, strings.Contains(decision.Message(), "`bizra approve --always "), want)
		})
	}
}

func TestStandingApproval_CoversNoPayment(t *testing.T) {
	h, _ := governtest.NewSignedHome(t, settings.Enforce)
	governtest.MarkAttended(t, h, "a")
	shop, _ := governtest.MakeTwoProjects(t)

	decision := h.Before(t.Context(), governtest.CommandIn(t, "a", shop, "bitcoin-cli sendtoaddress a 1"))
	wantContains(t, errors.New(decision.Message()), "payment")
	check.Equal(t, strings.Contains(decision.Message(), "--always"), false)

	_, err := h.Approvals().NewStanding("payment", shop, "")
	wantContains(t, err, "payments of any amount")
}

func TestNewStanding_RequiresProject(t *testing.T) {
	_, err := governtest.NewHome(t).Approvals().NewStanding("payment", "", "")
	wantContains(t, err, "without --always")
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
	wantContains(t, h.Approvals().ApproveStanding(standing, sign), "after the first call")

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
		t.Run(c.id, func(t *testing.T) {
			wantContains(t, m.EndStanding(ended, c.id), c.want)
			check.Equal(t, m.HasStanding(id, "bot"), c.id != id)
		})
	}
}

func TestNewStanding_RejectsRulesThatNeedApprovalEachTime(t *testing.T) {
	h, _ := newHomeWithRegion(t,
		effect.Rule{Name: "plain", Decision: effect.Ask},
		effect.Rule{Name: "by-team", Decision: effect.Ask, By: "team:finance"})
	shop, _ := governtest.MakeTwoProjects(t)

	_, err := h.Approvals().NewStanding("plain", shop, "")
	check.NoError(t, err)
	_, err = h.Approvals().NewStanding("by-team", shop, "")
	wantContains(t, err, "team finance")

	rules := settings.DefaultPolicy().Rules
	untrusted := slices.IndexFunc(rules, func(r effect.Rule) bool {
		return r.Decision == effect.Ask && r.NeedsApprovalEachTime()
	})
	_, err = h.Approvals().NewStanding(rules[untrusted].Name, shop, "")
	wantContains(t, err, "untrusted input")
}

func TestStandingApprovals_ListsOnlyActiveOnesOfThisMachine(t *testing.T) {
	h, region := newHomeWithRegion(t)
	shop, other := governtest.MakeTwoProjects(t)
	standing := grantStanding(t, h, "check-skipped", shop)
	bot := h.AgentID(governtest.Bot)
	region.update(func(s *regionState) {
		s.agents = []wire.Agent{{AgentID: bot}, {AgentID: bot + "-revoked", Revoked: 1}, {AgentID: "zoe.bot"}}
		s.approvals = []wire.Approval{
			{Call: standing.ID, AgentID: bot, Rule: standing.Rule},
			{Call: "ended", AgentID: bot, Rule: standing.Rule, Spent: new(int64(1))},
			{Call: "of one call", AgentID: bot},
		}
	})

	want := []approval.StandingApproval{{ID: standing.ID, Rule: standing.Rule, Project: shop, AgentID: bot}}
	check.Equal(t, check.Must(h.Approvals().StandingApprovals(t.Context())), want)

	// An agent writes another project into the file.
	standing.Project = other
	check.NoError(t, homefile.WriteJSON(h.Approvals().StandingPath(standing.ID, bot), standing, false))
	want[0].Project = ""
	check.Equal(t, check.Must(h.Approvals().StandingApprovals(t.Context())), want)

	wantContains(t, h.Approvals().EndStanding(t.Context(), "0123456789ab"), "not found")
	check.Equal(t, region.read().ends, 0)
}
