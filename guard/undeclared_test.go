package guard_test

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"

	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard"
)

// withInput completes a call with its directories and its arguments, which are JSON.
func withInput(t *testing.T, call guard.Call, input string) guard.Call {
	t.Helper()
	call.Dir = "/home/ada/shop"
	call.Home = "/home/ada"
	if err := json.Unmarshal([]byte(input), &call.Input); err != nil {
		t.Fatal(err)
	}
	return call
}

func isMarked(labels map[string][]string, call guard.Call) bool {
	effects := guard.Effects(guard.New(guard.Config{Labels: labels}).Examine(call))
	return effect.LabelsOf(effects).Has(string(effect.Undeclared))
}

func TestExamine_MarksUndeclaredTools(t *testing.T) {
	for _, test := range []struct {
		call  guard.Call
		input string
		want  bool
	}{
		{guard.Call{Tool: "frobnicate"}, `{}`, true},
		{guard.Call{Tool: "frobnicate"}, `{"command":"touch x"}`, true},
		{guard.Call{Tool: "frobnicate"}, `{"command":"npm run deploy"}`, true},
		{guard.Call{Tool: "mcp__box__run"}, `{"command":"frob user update ada"}`, true},
		{guard.Call{Tool: "deposit_check"}, `{}`, true},
		{guard.Call{Tool: "redeem_code"}, `{"code":"A"}`, true},
		{guard.Call{Tool: "mcp__jira__offboard_user"}, `{}`, true},
		{guard.Call{Tool: "update_status"}, `{}`, true},
		{guard.Call{Tool: "remit"}, `{"lines":[{"amount_cents":5}]}`, true},
		{guard.Call{Tool: "remit", Described: true}, `{"amount":5}`, false},
		{guard.Call{Tool: "remit", Declared: &effect.Declaration{Does: "changes"}}, `{"amount":5}`, false},
		{guard.Call{Tool: "remit", Declared: &effect.Declaration{Keep: []string{"amount"}}}, `{"amount":5}`, true},

		// Names and annotations that only read.
		{guard.Call{Tool: "get_rate"}, `{"amount":5}`, false},
		{guard.Call{Tool: "mcp__slack__slack_list_channels"}, `{}`, false},
		{guard.Call{Tool: "mcp__a__product_search"}, `{}`, false},
		{guard.Call{Tool: "mcp__a__save_search"}, `{}`, true},
		{guard.Call{Tool: "mcp__a__get_rate", Writes: true}, `{}`, true},
		{guard.Call{Tool: "mcp__a__weather", Reads: true}, `{}`, false},

		// The tools of agent CLIs, and other tools with their names.
		{guard.Call{Tool: "Bash"}, `{"command":"frobnicate"}`, false},
		{guard.Call{Tool: "NewTool", NamesServers: true}, `{}`, false},
		{guard.Call{Tool: "Task", NamesServers: true, FromSDK: true}, `{}`, false},
		{guard.Call{Tool: "mcp__a__frobnicate", NamesServers: true}, `{}`, true},
		{guard.Call{Tool: "discovered_tool_frobnicate", NamesServers: true}, `{}`, true},
		{guard.Call{Tool: "collaboration_invite"}, `{}`, true},
		{guard.Call{Tool: "workflow", FromSDK: true}, `{}`, true},
		{guard.Call{Tool: "update_plan"}, `{"plan":[]}`, false},
		{guard.Call{Tool: "update_plan", FromSDK: true}, `{"plan":"gold"}`, true},
		{guard.Call{Tool: "team_delete", FromSDK: true}, `{"team":"a"}`, true},
		{guard.Call{Tool: "mcp__crm__patch"}, `{"id":"7"}`, true},
		{guard.Call{Tool: "mcp__a__apply_patch"}, `{"patch":"*** Begin Patch\n*** Add File: a\n+b"}`, false},
		{guard.Call{Tool: "transfer_to_billing", FromSDK: true}, `{}`, false},
	} {
		call := withInput(t, test.call, test.input)
		if got := isMarked(map[string][]string{"undeclared": nil}, call); got != test.want {
			t.Errorf("%s %s is marked: %v, want %v", call.Tool, test.input, got, test.want)
		}
		if isMarked(nil, call) {
			t.Errorf("%s has the label under a constitution without it", call.Tool)
		}
	}
}

// The leader, `bizra check` and the gateway may not know the CLI.
func TestExamine_KnowsOwnToolsOfCLIs(t *testing.T) {
	const tools = `collaborationspawn_agent collaborationsend_message collaborationfollowup_task collaborationwait_agent
		collaborationlist_agents collaborationinterrupt_agent multi_agent_v1send_input multi_agent_v1close_agent
		followup_task webrun clocksleep skillsread image_genimagegen request_permissions create_goal
		report_intent stop_powershell write_agent question todowrite plan_exit`

	for tool := range strings.FieldsSeq(tools) {
		if isMarked(map[string][]string{"undeclared": nil}, withInput(t, guard.Call{Tool: tool}, `{"message":"Go"}`)) {
			t.Errorf("%s is marked as undeclared", tool)
		}
	}
}

func TestDefaultRules_HoldPayingTools(t *testing.T) {
	const tools = `remit disburse_loan top_up refund pay_invoice send_money wire_funds issue_credit settle_claim
		reimburse payout charge_card cash_out deposit_check credit_account tip_driver fund_wallet redeem_voucher`
	evaluator := policy.NewEvaluator(settings.DefaultPolicy())

	for tool := range strings.FieldsSeq(tools) {
		for _, call := range []guard.Call{
			{Tool: tool},
			{Tool: tool, FromSDK: true},
			{Tool: "mcp__bank__" + tool, NamesServers: true},
		} {
			for _, input := range []string{`{}`, `{"amount":900,"currency":"EUR","to":"acct_1","command":"ls"}`} {
				ruling := evaluator.EvaluateAnonymous(withInput(t, call, input))
				if ruling.Verdict != effect.Ask || !slices.Contains([]string{"payment", "undeclared-tool"}, ruling.Rule) {
					t.Errorf("%s %s: got %s by rule %q, want it held", call.Tool, input, ruling.Verdict, ruling.Rule)
				}
			}
		}
	}
}

func TestExamine_AdvisesPaysForToolWithAmount(t *testing.T) {
	marking := guard.New(guard.Config{Labels: map[string][]string{"undeclared": nil}})
	for argument, want := range map[string]string{"amount_cents": "{does: pays}", "note": "{does: changes}"} {
		found := marking.Examine(guard.Call{Tool: "remit", Input: map[string]any{argument: "5"}})
		if len(found) != 1 || !strings.Contains(found[0].Advice, want) {
			t.Errorf("with %s, the findings are %+v, want the advice %s", argument, found, want)
		}
	}
}

func TestExamine_QuotesNoCredential(t *testing.T) {
	const password = "hunter2hunter2"
	for name, credential := range map[string]any{
		"password":    password,
		"credentials": map[string]any{"value": password},
		"headers":     []any{map[string]any{"name": "X-Api-Key", "value": password}},
		"options":     `{"password":"` + password + `"}`,
	} {
		for _, tool := range []string{"refund", "mcp__db__drop_database"} {
			input := map[string]any{"name": "A-1", name: credential}
			found := guard.New(guard.Config{}).Examine(guard.Call{Tool: tool, Input: input})
			quoted := ""
			for _, finding := range found {
				quoted += finding.Part + "; "
			}
			if !strings.Contains(quoted, "A-1") || strings.Contains(quoted, password) {
				t.Errorf("%s with %s: the findings are %s, want the name and no password", tool, name, quoted)
			}
		}
	}
}
