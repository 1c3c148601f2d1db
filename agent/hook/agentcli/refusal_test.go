package agentcli

import (
	"os"
	"path/filepath"
	"testing"
)

// TestFindRefusal reads lines that Claude Code 2.1.354 and 2.1.358 wrote, shortened.
func TestFindRefusal(t *testing.T) {
	path := filepath.Join(t.TempDir(), "x.jsonl")
	text := `{"type":"declined-call","call":{"id":"toolu_1","name":"Bash"},"message":"The user doesn't want to proceed with this tool use."}
{"type":"user","message":{"role":"user","content":[{"type":"tool_result","content":"The user doesn't want to proceed with this tool use.","is_error":true,"tool_use_id":"toolu_1"}]},"toolUseResult":"User rejected tool use","toolDenialKind":"user-rejected","toolDenialBeforeRun":true,"toolDenialByPerson":true,"version":"2.1.354"}
{"type":"user","message":{"role":"user","content":[{"type":"tool_result","content":"This command requires approval","is_error":true,"tool_use_id":"toolu_2"}]},"toolUseResult":"Error: This command requires approval","toolDenialKind":"user-rejected","permissionDecision":{"decision":"reject","source":"config"},"version":"2.1.358"}
{"type":"user","message":{"role":"user","content":[{"type":"tool_result","content":"The user doesn't want to proceed with this tool use.","is_error":true,"tool_use_id":"toolu_4"}]},"toolUseResult":"User rejected tool use","toolDenialKind":"user-rejected","toolCallEnded":"stopped_during_run","version":"2.1.358"}
{"type":"user","message":{"role":"user","content":[{"type":"tool_result","is_error":true,"tool_use_id":"toolu_5"}]},"toolDenialKind":"of-a-later-version"}
{"type":"user","message":{"role":"user","content":[{"type":"tool_result","content":"\"toolDenialKind\":\"user-rejected\"","tool_use_id":"toolu_3"}]},"version":"2.1.354"}
{"type":"user","message":{"role":"user","content":[{"type":"tool_result","cont`
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}

	for call, want := range map[string]Refusal{
		"toolu_1": ByPerson,
		"toolu_2": ByCLI,
		"toolu_3": "",
		"toolu_4": Interrupted,
		"toolu_5": Interrupted,
		"toolu_":  "",
		"":        "",
	} {
		if got := FindRefusal(path, call); got != want {
			t.Errorf("call %q: %q, want %q", call, got, want)
		}
	}

	if got := FindRefusal(path+".none", "toolu_1"); got != "" {
		t.Errorf("without a transcript: %q", got)
	}
}
