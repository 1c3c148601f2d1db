package governtest

import (
	"bytes"
	"encoding/json"
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/bizra/bizra/agent/approval"
	"github.com/bizra/bizra/agent/hook"
	"github.com/bizra/bizra/agent/hook/agentcli"
	"github.com/bizra/bizra/agent/hook/relay"
	"github.com/bizra/bizra/agent/policy"
)

// HookResponse is the hook's response to an event.
type HookResponse struct {
	Code           int
	Stdout, Stderr string
	Output         struct {
		Message  string `json:"systemMessage"`
		Specific struct {
			Decision string `json:"permissionDecision"`
			Reason   string `json:"permissionDecisionReason"`
			Context  string `json:"additionalContext"`
		} `json:"hookSpecificOutput"`
	}
}

// Decision returns "allow", "ask" or "deny", or "" if the hook leaves the decision to the CLI.
func (r *HookResponse) Decision() string {
	if r.Code == agentcli.ExitBlocked {
		return "deny"
	}
	return r.Output.Specific.Decision
}

// Reason returns what the hook tells the agent about its decision.
func (r *HookResponse) Reason() string { return r.Output.Specific.Reason + r.Stderr }

// RunHook runs the hook with an event of Claude Code. Each run opens the home anew, as a new process does.
func RunHook(t testing.TB, h *Home, event string) *HookResponse {
	t.Helper()
	return RunHookAs(t, h, agentcli.Claude, event)
}

// RunHookAs is [RunHook] for any agent CLI.
func RunHookAs(t testing.TB, h *Home, cli, event string) *HookResponse {
	t.Helper()
	var out, errOut bytes.Buffer
	s := &HookResponse{}
	s.Code = hook.Run(t.Context(), hook.Options{
		Dir:    h.Dir,
		Caller: relay.ThisProcess(cli),
		In:     strings.NewReader(event),
		Out:    &out,
		Err:    &errOut,
	})

	s.Stdout, s.Stderr = out.String(), errOut.String()
	if s.Code == agentcli.ExitDone {
		if err := json.Unmarshal(out.Bytes(), &s.Output); err != nil {
			t.Fatalf("the response %q: %v", s.Stdout, err)
		}
	}

	return s
}

// MustHold sends the event of a call that requires approval, and returns its pending request.
func MustHold(t *testing.T, h *Home, event string) *approval.Request {
	t.Helper()
	s := RunHook(t, h, event)
	id := regexp.MustCompile("(?:`bizra approve|will begin with) ([0-9a-f]{12})").FindStringSubmatch(s.Reason())
	if s.Decision() != "deny" || id == nil {
		t.Fatalf("%+v, want a denial with an id", s)
	}

	w, err := h.Approvals().PendingCall(CallIDOf(id[1]))
	if err != nil {
		t.Fatal(err)
	}
	return w
}

// UnattendedMode is the permission mode of a CLI without a user.
const UnattendedMode = "bypassPermissions"

// SuccessOutput is Claude Code's response for a shell command that has succeeded.
const SuccessOutput = `{"stdout":"ok","stderr":"","interrupted":false,"isImage":false}`

// ToolEvent returns a hook event about a tool call. Each further field is JSON of the form `"name":value`.
func ToolEvent(name, session, tool, call string, fields ...string) string {
	const format = `{"session_id":%q,"transcript_path":"/t.jsonl","cwd":"/home/ada/shop","permission_mode":%q,` +
		`"hook_event_name":%q,"tool_name":%q,"tool_use_id":%q`
	text := fmt.Sprintf(format, session, UnattendedMode, name, tool, call)
	for _, field := range fields {
		text += "," + field
	}
	return text + "}"
}

// BashBefore returns the event that a CLI sends before it runs a shell command.
func BashBefore(session, call, command string) string {
	return ToolEvent("PreToolUse", session, "Bash", call, fmt.Sprintf(`"tool_input":{"command":%q}`, command))
}

// BashAfter returns the event that a CLI sends after a shell command. response is JSON.
func BashAfter(session, call, command, response string) string {
	return ToolEvent("PostToolUse",
		session, "Bash", call, fmt.Sprintf(`"tool_input":{"command":%q}`, command), `"tool_response":`+response)
}

// StopEvent returns the event that ends a turn.
func StopEvent(session string) string {
	return fmt.Sprintf(`{"session_id":%q,"cwd":"/home/ada/shop","hook_event_name":"Stop"}`, session)
}

// CallFromEvent returns the call that the hook derives from an event of Claude Code.
func CallFromEvent(t testing.TB, text string) *policy.Call {
	t.Helper()
	e, err := agentcli.ParseEvent(agentcli.Claude, []byte(text))
	if err != nil {
		t.Fatal(err)
	}
	return hook.CallOf(e)
}
