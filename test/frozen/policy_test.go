package frozen_test

import (
	"encoding/json"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/internal/keyfile"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/corpus"
)

// ownPolicy has none of the default rules.
const ownPolicy = "version: 1\nrules:\n  - {name: no-refunds, deny: {tool: refund}}\n"

func TestConstitution_UpgradeEqualsApplyingItsFileAgain(t *testing.T) {
	adopted := check.Must(federation.Parse(corpus.Read(t, "federation.json"))).Constitution
	upgraded := check.Must(adopted.WithUndeclaredRule())

	applied := check.Must(constitution.Parse(corpus.Read(t, "policy.yaml")))
	applied.Finders = adopted.Finders // `bizra dev` has set these two
	applied.Limits.OpenRegistration = true

	check.Equal(t, string(upgraded.Canonical()), string(applied.Canonical()))
	check.Equal(t, check.Must(upgraded.WithUndeclaredRule()).PolicyHash(), upgraded.PolicyHash())
	check.Equal(t, adopted.HasUndeclaredLabel(), false)
}

func TestHome_AddsUndeclaredRuleOnlyToFirstDefault(t *testing.T) {
	dir := corpus.Home(t, "workstation.tar.gz")
	t.Setenv("HOME", dir)
	home := check.Must(homedir.Open(filepath.Join(dir, ".bizra")))
	defer home.Close()

	policy := check.Must(home.Policy())
	if policy.Floor == nil || len(policy.Floor.Rules) != 1 {
		t.Fatalf("the floor is %+v, want one with one rule", policy.Floor)
	}
	check.Equal(t, policy.Floor.Rules[0].Name, constitution.UndeclaredRule)

	policy.Hash = strings.Repeat("0", len(policy.Hash))
	check.NoError(t, homefile.WriteJSON(home.Path(settings.FilePolicy), policy, false))
	check.Equal(t, check.Must(home.Policy()).Floor, nil)
}

func TestWorkstation_GetsUndeclaredRule(t *testing.T) {
	m := newMachine(t)
	if m == nil {
		return
	}

	ada := m.newUser(corpus.Home(t, "workstation.tar.gz"))
	ada.up()
	check.Equal(t, ada.ruleForUndeclared(), constitution.UndeclaredRule)
	check.Equal(t, ada.outdatedAdvice("--node", "unix://"+filepath.Join(ada.home, ".bizra", "node.sock")), "")

	// The call is held by this machine's rule, and still gets a request in the region.
	const begin = `{"id":1,"op":"begin","agent":"support-bot","session":"new","call":"c1","tool":"frobnicate"}`
	var response struct{ Decision, Rule string }
	check.NoError(t, json.Unmarshal(ada.runProgram(begin+"\n", "bizra-guard"), &response))
	check.Equal(t, response.Decision+" "+response.Rule, "wait "+constitution.UndeclaredRule)
}

func TestWorkstation_UpgradeKeepsSignedRulesThatRegionLacks(t *testing.T) {
	m := newMachine(t)
	if m == nil {
		return
	}

	ada := m.newUser(corpus.Home(t, "workstation.tar.gz"))
	home := check.Must(homedir.Open(filepath.Join(ada.home, ".bizra")))
	defer home.Close()
	passphrase := func() ([]byte, error) { return []byte(corpus.Passphrase), nil }
	approver := check.Must(keyfile.OpenProtected(home.ApproverPath(), passphrase))
	check.NoError(t, home.SignLayer(approver, settings.PolicyOf(check.Must(constitution.Parse([]byte(ownPolicy)))),
		effect.FederationLayer))
	ada.up()

	out, err := ada.command(t.Context(), "bizra", "constitution", "upgrade").CombinedOutput()
	if err == nil || !strings.Contains(string(out), "lacks rules that you have signed") {
		t.Errorf("the upgrade says %q (%v), want that it refuses", out, err)
	}
}

func TestTeam_ReportsOutdatedPolicyUntilUpgrade(t *testing.T) {
	m := newMachine(t)
	if m == nil {
		return
	}

	m.startTeam()
	operator := m.newOperator()
	operator.awaitLog()
	before := check.Must(constitution.Parse(operator.run("constitution", "show")))

	ada := m.newUser(corpus.Home(t, "team-workstation.tar.gz"))
	ada.up()
	check.Eventually(t, check.Patience, "the workstation reports the outdated policy", func() bool {
		return strings.Contains(string(ada.run("status")), "`bizra constitution upgrade`")
	})

	command := regexp.MustCompile("`bizra (.*?)`").FindStringSubmatch(operator.outdatedAdvice())
	if command == nil {
		t.Fatal("the status has no finding policy-outdated with a command")
	}
	operator.run(strings.Fields(command[1])...)

	after := check.Must(constitution.Parse(operator.run("constitution", "show")))
	check.Equal(t, after.PolicyHash(), check.Must(before.WithUndeclaredRule()).PolicyHash())
	check.Equal(t, operator.outdatedAdvice(), "")
	check.Equal(t, operator.ruleForUndeclared(), constitution.UndeclaredRule)
}

func TestTeam_EndsOutdatedPolicyWithPolicyThatOmitsRule(t *testing.T) {
	m := newMachine(t)
	if m == nil {
		return
	}

	m.startTeam()
	operator := m.newOperator()
	operator.awaitLog()
	if operator.outdatedAdvice() == "" {
		t.Fatal("the status has no finding policy-outdated")
	}

	// The first policy is the active one. Only that needs the label, so the second keeps its hash.
	for _, text := range []string{string(operator.run("constitution", "show")), ownPolicy} {
		check.NoError(t, os.WriteFile(filepath.Join(operator.home, "policy.yaml"), []byte(text), 0o600))
		operator.run("constitution", "apply", "policy.yaml", "--yes")
		check.Equal(t, operator.outdatedAdvice(), "")
		check.Equal(t, operator.ruleForUndeclared(), "")
	}

	active := check.Must(constitution.Parse(operator.run("constitution", "show")))
	check.Equal(t, active.PolicyHash(), check.Must(constitution.Parse([]byte(ownPolicy))).PolicyHash())
}

// outdatedAdvice returns the advice of the finding policy-outdated, or "".
func (u *user) outdatedAdvice(flags ...string) string {
	u.t.Helper()
	var status wire.Status
	check.NoError(u.t, json.Unmarshal(u.run(append([]string{"status", "--json"}, flags...)...), &status))

	i := slices.IndexFunc(status.Findings, func(f wire.Finding) bool { return f.Code == "policy-outdated" })
	if i < 0 {
		return ""
	}
	return status.Findings[i].Advice
}

// ruleForUndeclared returns the rule that decides about an undeclared tool, or "" if it is allowed.
func (u *user) ruleForUndeclared() string {
	u.t.Helper()
	// The exit code is that of the verdict.
	out, _ := u.command(u.t.Context(), "bizra", "check", "--json", "--tool", "frobnicate").Output()

	var checked struct{ Rule string }
	check.NoError(u.t, json.Unmarshal(out, &checked))
	return checked.Rule
}
