package governtest

import (
	"fmt"
	"testing"

	"github.com/bizra/bizra/agent/govern"
	"github.com/bizra/bizra/agent/policy"
)

// CallAtTwoIntegrations returns a call as a hook sees it, and as a second integration does: "adapter", "named adapter"
// or "proxy".
func CallAtTwoIntegrations(t *testing.T, integration, tool string) (hook, second *policy.Call) {
	t.Helper()
	hook = NewCall(t, "mcp__shop__"+tool, `{"amount":500}`)
	hook.Agent, hook.Event = "claude-code", "PreToolUse"
	second = new(*hook)
	switch second.Event = "begin"; integration {
	case "named adapter":
		second.Agent = "support-bot"
	case "proxy":
		second.Agent = "mcp"
		second.Session = "p"
		second.Tool = "mcp__server__" + tool
		second.Dir = "/"
		second.Event = policy.EventMCP
		second.Definition = "v1"
	}

	return hook, second
}

// CallAtGatewayAndHook returns a call as a model wrote it, and as the hook of a CLI sees it.
func CallAtGatewayAndHook(t *testing.T, cli, command string) (gateway, hook *policy.Call) {
	t.Helper()
	hook = NewCall(t, "Bash", fmt.Sprintf(`{"command":%q}`, command))
	hook.Agent, hook.Event = cli, "PreToolUse"
	gateway = new(*hook)
	gateway.Event = policy.EventGateway
	if cli == "codex" {
		gateway.Tool = "exec_command"
		gateway.Input = NewCall(t, "x", fmt.Sprintf(`{"cmd":%q,"yield_time_ms":9}`, command)).Input
	}
	return gateway, hook
}

// ReportFailureAtGateway reports to the gateway that a call has failed. Like the gateway, it knows only the call's IDs.
func ReportFailureAtGateway(t *testing.T, h *Home, c *policy.Call) {
	t.Helper()
	passed := policy.Call{Agent: c.Agent, Session: c.Session, ID: c.ID, Event: policy.EventGateway}
	noError(t, h.AfterGatewayCall(t.Context(), passed, govern.Result{Failed: true}))
}
