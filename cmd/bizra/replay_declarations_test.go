package main

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
)

func TestReplay_PrintsDeclarationsToPaste(t *testing.T) {
	home := useEmptyHome(t)
	t.Chdir(home)

	plain := []string{"mcp__shop__frobnicate", "mcp__shop__frobnicate", "mcp__a-b__c.d"}
	unusual := []string{
		"mcp__bank__*", "mcp__a__b\": {does: reads}\n  \"*", "mcp__a__b\x1b[2J\u2028c", "mcp__a__" + strings.Repeat("b", 249),
	}
	var transcript strings.Builder
	for i, tool := range append(plain, unusual...) {
		name, _ := json.Marshal(tool)
		fmt.Fprintf(&transcript, `{"message":{"content":[{"type":"tool_use","id":"%d","name":%s,"input":{}}]}}`+"\n", i, name)
	}
	writeFiles(t, home, map[string]string{"past.jsonl": transcript.String()})

	out := mustRun(t, "", "replay", "past.jsonl")
	if strings.ContainsAny(out, "\x1b\u2028") {
		t.Errorf("the report has a control character: %q", out)
	}
	if want := `  "mcp__shop__frobnicate": {does: changes}  # 2 calls`; !strings.Contains(out, want) {
		t.Errorf("the report lacks %q:\n%s", want, out)
	}

	// A standard name has no wildcard or quote. The last unusual one is too long to declare.
	const does = `{"does":"changes"}`
	want := `"declarations":{"mcp__a-b__c_d":` + does + `,"mcp__a__b__2J_c":` + does +
		`,"mcp__a__b____does__reads______":` + does + `,"mcp__bank___":` + does + `,"mcp__shop__frobnicate":` + does + `}`
	if got := mustRun(t, "", "replay", "--json", "past.jsonl"); !strings.Contains(got, want) {
		t.Errorf("got %s, want %s", got, want)
	}

	_, pasted, _ := strings.Cut(out, "\n# These tools")
	writeFiles(t, home, map[string]string{"mine.yaml": "version: 1\nextends: default\n#" + pasted})
	got := mustRun(t, "", "replay", "--json", "--constitution", "mine.yaml", "past.jsonl")
	for _, want := range []string{`"asked":1,`, `"declarations":{}`} {
		if !strings.Contains(got, want) {
			t.Errorf("with the declarations: got %s, want %s", got, want)
		}
	}
}
