package guard_test

import (
	"encoding/json"
	"testing"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard"
)

func TestToolNameIsOnlyAGuess(t *testing.T) {
	g, _ := defaultGuard(t)
	denyAll := []effect.Rule{{Decision: effect.Deny, Match: effect.Match{Does: effect.Verbs()}}}

	for _, test := range []struct {
		tool, input string
		want        effect.Verdict
	}{
		{"destroy_enemy_cluster", `{}`, effect.Ask},
		{"drop_table", `{"name":"users"}`, effect.Ask},
		{"refund", `{"amount":5}`, effect.Ask},
		{"send_email", `{"to":"a@example.com"}`, effect.Ask},
		{"unlock_door", `{}`, effect.Ask},
		{"mcp__vault__get_secret", `{}`, effect.Ask},
		{"mcp__jira__create_issue", `{}`, effect.Ask},

		// Arguments are evidence.
		{"manage", `{"action":"delete_cluster"}`, effect.Deny},
		{"drop_table", `{"x":"DROP TABLE users"}`, effect.Deny},
		{"apply", `{"entity":"lock.front","state":"unlocked"}`, effect.Deny},
		{"get_secret", `{"reveal":true}`, effect.Deny},
	} {
		call := guard.Call{Tool: test.tool, Dir: "/home/ada/shop", Home: "/home/ada"}
		if err := json.Unmarshal([]byte(test.input), &call.Input); err != nil {
			t.Fatal(err)
		}

		effects := guard.Effects(g.Examine(call))
		if got := effect.Decide(denyAll, effect.Call{Effects: effects}).Verdict; got != test.want {
			t.Errorf("%s %s has the effects %v: %s, want %s", test.tool, test.input, effects, got, test.want)
		}
	}
}
