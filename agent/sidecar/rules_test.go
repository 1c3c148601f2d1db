package sidecar

import (
	"testing"

	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/sdk/go/operate"
)

func (tm *team) do(action operate.Action) {
	tm.t.Helper()
	receipt, err := tm.operator.Do(tm.t.Context(), action)
	noError(tm.t, err)
	noError(tm.t, receipt.Err())
}

func (tm *team) adopt(rules string) {
	tm.t.Helper()
	was, _, err := operate.ActiveDocument(tm.t.Context(), tm.operator.Client)
	noError(tm.t, err)
	next := was.Next()
	next.Constitution.Rules = fsmtest.Constitution("version: 4\n" + rules).Rules
	_, err = tm.operator.Propose(tm.t.Context(), was, next)
	noError(tm.t, err)
}

func (tm *team) applyLayer(rules string) {
	tm.t.Helper()
	layer, err := constitution.ParseLayer([]byte(rules), effect.RegionLayer, nil)
	noError(tm.t, err)
	active, err := tm.operator.Client.Policy(tm.t.Context())
	noError(tm.t, err)
	action, err := operate.ReplaceRegionRules(active, layer)
	noError(tm.t, err)
	tm.do(action)
}

// TestContainer_FollowsRuleChanges keeps one line and one directory, while the rules get looser and stricter.
func TestContainer_FollowsRuleChanges(t *testing.T) {
	region := startTeam(t)
	region.adopt("rules: [{name: off, deny: {tool: refund}}]")
	line := region.invite("pods")

	input, err := policy.ParseInput([]byte(`{"order":7}`))
	noError(t, err)

	wantRule := func(when, want string) {
		t.Helper()
		process := openWithInvitation(t, line)
		run(t, process, when)
		decision := process.Before(t.Context(), &policy.Call{Agent: "bot", Session: when, Tool: "refund", Input: input})
		if decision.Rule != want || (decision.Verdict == effect.Allow) != (want == "") {
			t.Errorf("%s, a refund gets %+v, want the rule %q", when, decision, want)
		}
		noError(t, process.Close(t.Context()))
	}
	wantRule("at first", "off")

	region.adopt("rules: [{name: off, deny: {tool: other}}]")
	wantRule("after a looser document", "")

	region.applyLayer(`rules: [{name: support, deny: {tool: refund, unless_who: "team:support"}, when: 1 < 2}]`)
	wantRule("after a layer", "region/support")

	region.do(operate.SetTeams("pods", []string{"support"}))
	wantRule("in the team", "")
}
