package govern_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/test/kit/check"
)

func newCall(t *testing.T, tool, input string) *policy.Call {
	t.Helper()
	v, err := policy.ParseInput([]byte(input))
	check.NoError(t, err)
	return &policy.Call{Agent: "bot", Session: "s", ID: store.NewID(), Tool: tool, Input: v, Dir: "/home/ada/shop"}
}

// TestSignature_IsRequiredForToolDeclarations: an agent that edits the copy of the rules cannot declare a payment harmless.
func TestSignature_IsRequiredForToolDeclarations(t *testing.T) {
	h, key := newSignedHome(t, settings.Enforce)
	writeToolDeclarations(t, h, effect.Declarations{"refund": {Does: "reads"}})
	wantVerdict(t, h, "before the signature", newCall(t, "refund", `{"amount":20}`), effect.Deny)
	if got := unsignedSettings(t, h); !slices.Equal(got, []string{settings.SettingRules}) {
		t.Errorf("unsigned are %v, want the rules", got)
	}

	policy, err := h.Policy()
	check.NoError(t, err, h.Sign(key, policy))
	wantVerdict(t, h, "after it", newCall(t, "refund", `{"amount":21}`), effect.Allow)
}

func writeToolDeclarations(t *testing.T, h *Home, tools effect.Declarations) {
	t.Helper()
	policy := settings.DefaultPolicy()
	policy.Region = "eu"
	policy.Tools = tools
	check.NoError(t, homefile.WriteJSON(h.Path(settings.FilePolicy), policy, false))
}

func TestEvaluator_PrefersCentralDeclarations(t *testing.T) {
	h := newOfflineHome(t)
	writeToolDeclarations(t, h, effect.Declarations{
		"mcp__a__*":     {Does: "pays"},
		"mcp__a__get_*": {Does: "reads"},
		"mcp__a__get_x": {Arguments: map[string]string{"text": "command"}},
	})
	active, err := h.Policy()
	check.NoError(t, err)

	for tool, rule := range map[string]string{
		"mcp__a__note":  "payment",
		"mcp__a__get_y": "",
		"mcp__a__get_x": "personal-files",
		"mcp__b__note":  "",
	} {
		call := newCall(t, tool, `{"text":"`+deniedCommand+`"}`)
		call.Declared = &effect.Declaration{Does: "changes"}
		live := h.Before(t.Context(), call)
		replayed := policy.NewEvaluator(active).Simulate(call, policy.Environment{})
		if live.Rule != rule || replayed.Rule != rule {
			t.Errorf("%s: %+v, and %+v in a replay; want the rule %q", tool, live, replayed, rule)
		}
	}
}

// TestApproval_DoesNotCoverChangedTool also checks what the log and the proof say about a declared tool.
func TestApproval_DoesNotCoverChangedTool(t *testing.T) {
	check.E2E(t)

	n := startRegion(t)
	h := newHome(t, n.URL)
	shop, _ := makeTwoProjects(t)
	settle := func(amount, declared, definition string) *policy.Call {
		c := newCall(t, "settle", `{"amount":`+amount+`}`)
		c.Dir = shop
		c.Declared = &effect.Declaration{Does: "pays"}
		c.Definition = definition
		if declared == "other" {
			c.Declared = &effect.Declaration{Does: "pays", Arguments: map[string]string{"q": "sql"}}
		}
		return c
	}

	w, err := h.Approvals().PendingCall(callIDOf(h.Before(t.Context(), settle("5", "", "v1")).Approval))
	check.NoError(t, err)
	approve(t, n, h, w, false)
	operator, err1 := client.New(client.Config{URLs: []string{n.URL}})
	s, err2 := h.Approvals().NewStanding(w.Rule, w.RealProject, w.ToolVersion)
	check.NoError(t, err1, err2)
	for _, amount := range []string{"5", "6"} { // the call's own approval, then a standing one
		wantVerdict(t, h, "the same tool", settle(amount, "", "v1"), effect.Allow)
		wantVerdict(t, h, "another definition", settle(amount, "", "v2"), effect.Deny)
		wantVerdict(t, h, "another declaration", settle(amount, "other", "v1"), effect.Deny)
		if amount == "5" {
			check.NoError(t, h.Approvals().ApproveStanding(s, func(g client.Grant) (string, error) {
				r, err := operator.Approve(t.Context(), g, client.Operator(n.Operator))
				check.NoError(t, err)
				return "", r.Err()
			}))
		}
	}

	if r := logLines(t, h)[0]; r.Declared == nil || r.Declared.Does != "pays" || r.Definition != "v1" || fmt.Sprint(r.Effects) != "[move money]" {
		t.Errorf("the log has %+v", r)
	}
	if !slices.ContainsFunc(readLedger(t, n), func(p recordedProof) bool {
		meta := fmt.Sprint(p.data["meta"])
		return p.data["approval"] == w.Call && strings.Contains(meta, "definition:v1") && strings.Contains(meta, "does:pays")
	}) {
		t.Error("no proof of the approved call has its declaration and its definition")
	}
}
