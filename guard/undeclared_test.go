package guard_test

import (
	"encoding/json"
	"testing"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard"
)

func TestExamine_MarksUndeclaredTools(t *testing.T) {
	marking := guard.New(guard.Config{Labels: map[string][]string{"undeclared": nil}})
	for _, test := range []struct {
		call         guard.Call
		input        string
		marked, pays bool
	}{
		{guard.Call{Tool: "frobnicate"}, `{}`, true, false},
		{guard.Call{Tool: "frobnicate"}, `{"command":"touch x"}`, true, false},
		{guard.Call{Tool: "deposit_check"}, `{}`, true, false},
		{guard.Call{Tool: "redeem_code"}, `{"code":"A"}`, true, false},
		{guard.Call{Tool: "mcp__jira__offboard_user"}, `{}`, true, false},
		{guard.Call{Tool: "workflow", FromSDK: true}, `{}`, true, false},
		{guard.Call{Tool: "mcp__slack__slack_list_channels"}, `{}`, false, false},
		{guard.Call{Tool: "update_status"}, `{}`, true, false},
		{guard.Call{Tool: "remit"}, `{"lines":[{"amount_cents":5}]}`, true, false},
		{guard.Call{Tool: "remit", Described: true}, `{"amount":5}`, false, false},
		{guard.Call{Tool: "remit", Declared: &effect.Declaration{Does: "changes"}}, `{"amount":5}`, false, false},
		{guard.Call{Tool: "get_rate"}, `{"amount":5}`, false, false},
		{guard.Call{Tool: "mcp__a__get_rate", Writes: true}, `{}`, true, false},
		{guard.Call{Tool: "mcp__a__weather", Reads: true}, `{}`, false, false},
		{guard.Call{Tool: "NewTool", NamesServers: true}, `{}`, false, false},
		{guard.Call{Tool: "mcp__a__frobnicate", NamesServers: true}, `{}`, true, false},
		{guard.Call{Tool: "report_intent"}, `{}`, false, false},
		{guard.Call{Tool: "Bash"}, `{"command":"frobnicate"}`, false, false},
	} {
		call := test.call
		call.Dir, call.Home = "/home/ada/shop", "/home/ada"
		if err := json.Unmarshal([]byte(test.input), &call.Input); err != nil {
			t.Fatal(err)
		}

		effects := guard.Effects(marking.Examine(call))
		if effect.LabelsOf(effects).Has("undeclared") != test.marked || effect.MovesMoney(effects) != test.pays {
			t.Errorf("%s %s has the effects %v", call.Tool, test.input, effects)
		}
		if old := guard.Effects(guard.New(guard.Config{}).Examine(call)); effect.LabelsOf(old).Has("undeclared") {
			t.Errorf("%s has the label under a constitution without it", call.Tool)
		}
	}
}
