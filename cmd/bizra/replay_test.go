package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

const transcriptLine = `{"cwd":%q,"message":{"content":[{"type":"tool_use","id":"toolu_1","name":"Bash","input":{"command":%q}}]}}`

func TestReplay_FindsTranscripts(t *testing.T) {
	home := useEmptyHome(t)
	if out := mustRun(t, "", "replay"); !strings.Contains(out, "No tool calls found") {
		t.Errorf("without transcripts, replay prints:\n%s", out)
	}

	t.Setenv("CODEX_HOME", filepath.Join(home, "codex"))
	writeFiles(t, home, map[string]string{
		".claude/projects/shop/s.jsonl":             fmt.Sprintf(transcriptLine, home, "ls") + "\nbroken",
		".claude/projects/shop/s/subagents/a.jsonl": fmt.Sprintf(transcriptLine, home+"/gone\nasked 0", "rm -rf ~/Documents"),
		"codex/sessions/2026/01/02/rollout.jsonl":   `{"payload":{"type":"function_call","name":"write_stdin","arguments":"{}"}}`,
	})

	out := mustRun(t, "", "replay", "--list")
	for _, want := range []string{
		"calls    3 in 3 transcripts\n", "denied   1 (333.3 per 1,000)\n", "unseen   1 call", "skipped  1 line",
		`missing  1 directory, such as ~/gone\nasked 0;`, "personal-files: denied 1", "  Bash     rm -rf ~/Documents\n",
	} {
		if !strings.Contains(out, want) {
			t.Errorf("the report lacks %q:\n%s", want, out)
		}
	}

	if left, err := os.ReadDir(home); err != nil || len(left) != 2 {
		t.Errorf("the home has %v, want only the transcripts (%v)", left, err)
	}
}

func TestReplay_GivesConditionsTeamTimeAndEarlierCalls(t *testing.T) {
	home := useEmptyHome(t)
	t.Chdir(home)
	line := func(command, year string) string {
		return `{"timestamp":"` + year + `-01-01T10:00:00Z",` + fmt.Sprintf(transcriptLine, home, command)[1:] + "\n"
	}
	writeFiles(t, home, map[string]string{
		"past.jsonl": line("ls a", "2020") + line("ls b", "2020") + line("ls c", "2021"),
		"mine.yaml":  `rules: [{name: r, deny: {who: "team:a"}, when: "size(earlier) > 0 && now.getFullYear() == 2020"}]`,
	})

	for team, want := range map[string]string{"a": `"calls":3,"asked":0,"denied":1`, "b": `"denied":0`} {
		got := mustRun(t, "", "replay", "--json", "--layer=person", "--constitution", "mine.yaml", "--teams", team, "past.jsonl")
		if !strings.Contains(got, want) {
			t.Errorf("replayed as team %s: got %s, want %s", team, got, want)
		}
	}
}
