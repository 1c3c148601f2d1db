package integration_test

import (
	"strings"
	"testing"

	"github.com/bizra/bizra/agent/hook/agentcli"
	"github.com/bizra/bizra/agent/internal/governtest"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/test/kit/check"
)

func TestHook_RegionCountsAndApprovesMCPToolsByPolicyNames(t *testing.T) {
	check.E2E(t)

	n := startRegion(t, func(d *federation.Document) {
		d.Constitution.Rules = fsmtest.Constitution(`
version: 1
rules:
  - {name: standard, deny: {tool: mcp__shop__get_a}, above: {limit: 1, per: month}}
  - {name: own, deny: {tool: shop_get_b}, above: {limit: 1, per: month}}
  - {name: bare, deny: {tool: get_c}, above: {limit: 1, per: month}}`).Rules
	})
	h := governtest.NewHome(t, n.URL)
	_, err := h.Refresh(t.Context())
	check.NoError(t, err)
	send := func(event, tool, id string) *governtest.HookResponse {
		text := governtest.ToolEvent(event, "s", tool, id, `"mcp_servers":["shop"]`)
		return governtest.RunHookAs(t, h, agentcli.OpenCode, text)
	}

	for _, tool := range []string{"shop_get_a", "shop_get_b"} {
		check.Equal(t, send("PreToolUse", tool, tool+"1").Decision(), "")
		send("PostToolUse", tool, tool+"1")
		check.Equal(t, send("PreToolUse", tool, tool+"2").Decision(), "deny")
	}

	reason := send("PreToolUse", "shop_get_c", "c1").Reason()
	held := h.Approvals().PendingCalls()
	if len(held) != 1 || !strings.Contains(reason, "write `mcp__shop__get_c`") {
		t.Fatalf("%d calls are held with %q, want one that says which name to write", len(held), reason)
	}
	check.Equal(t, held[0].Rule, "bare")

	approve(t, n, h, held[0], true)
	check.Equal(t, send("PreToolUse", "shop_get_c", "c2").Decision(), "")
}
