package main

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/bizra/bizra/agent/govern"
	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/agent/hook"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/cmd/bizra/internal/root"
)

func plantFiles(t *testing.T, dir string, files map[string]string) {
	t.Helper()
	for name, text := range files {
		name = filepath.Join(dir, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(name), 0o700), os.WriteFile(name, []byte(text), 0o600)); err != nil {
			t.Fatal(err)
		}
	}
}

// newUser gives the test a home folder without bizra, and returns it.
func newUser(t *testing.T) string {
	t.Helper()
	home := t.TempDir()
	t.Setenv("HOME", home)
	for _, name := range []string{"BIZRA_HOME", "CLAUDE_CONFIG_DIR", "CODEX_HOME", "XDG_STATE_HOME"} {
		t.Setenv(name, "")
	}
	return home
}

// outputOf returns what bizra prints.
func outputOf(t *testing.T, in string, args ...string) string {
	t.Helper()
	var out strings.Builder
	if code := run(t.Context(), args, strings.NewReader(in), &out, &out); code != root.ExitOK && code != root.ExitDenied {
		t.Fatalf("bizra %q ended with %d: %s", args, code, &out)
	}
	return out.String()
}

const pastCall = `{"cwd":%q,"message":{"content":[{"type":"tool_use","id":"toolu_1","name":"Bash","input":{"command":%q}}]}}`

// TestOneGuard gives the same call with the same files to the hook, check, hook test and replay.
func TestOneGuard(t *testing.T) {
	for _, c := range []struct{ command, file, text, want string }{
		{"bun test", "package.json", `{"scripts": {"test": "bun test"}}`, "allow"},
		{"npm test", "package.json", `{"scripts": {"test": "jest"}}`, "allow"},
		{"npm test", "package.json", `{"scripts": {"test": "rm -rf ~/Documents"}}`, "deny"},
		{"cd tools && sh save.sh", "tools/save.sh", "rm -rf ~/Documents", "deny"},
		{"git commit --no-verify -m x", "a.txt", "", "ask"},
	} {
		home := newUser(t)
		shop, files := filepath.Join(home, "shop"), map[string]string{c.file: c.text}
		plantFiles(t, shop, files)
		plantFiles(t, home, map[string]string{
			"shop/.git/HEAD": "",
			"here.jsonl":     fmt.Sprintf(pastCall, shop, c.command),
			"away.jsonl":     fmt.Sprintf(pastCall, "/home/ada/shop", c.command),
		})

		t.Chdir(shop)
		event := func(home string) string {
			return fmt.Sprintf(`{"session_id":"s","hook_event_name":"PreToolUse","transcript_path":%q,"cwd":%q,"permission_mode":"default","tool_name":"Bash","tool_input":{"command":%q}}`,
				home+"/.claude/s.jsonl", home+"/shop", c.command)
		}
		g, err := homedir.Open(filepath.Join(home, "governor"))
		if err != nil {
			t.Fatal(err)
		}
		if err := g.Configure(func(c *settings.Config) { c.Nodes = []string{"unix://" + home + "/none"} }); err != nil {
			t.Fatal(err)
		}

		var answer strings.Builder
		if code := hook.Run(t.Context(), hook.Options{Home: g, Governor: govern.New(g), In: strings.NewReader(event(home)), Out: &answer, Err: &answer}); code != 0 && c.want == "allow" {
			t.Fatalf("the hook ended with %d: %s", code, &answer)
		}

		log, err := linesOfLog(g.Dir)
		if err != nil {
			t.Fatal(err)
		}

		laid, _ := json.Marshal(files)
		for door, out := range map[string]string{
			"the hook":  string(log),
			"check":     outputOf(t, "", "check", "--json", c.command),
			"hook test": outputOf(t, event(home), "hook", "test", "-"),
			"hook test with files": outputOf(t, fmt.Sprintf(`{"event":%s,"files":%s}`, event("/home/ada"), laid), "hook",
				"test", "-"),
			"replay":       outputOf(t, "", "replay", "--json", "../here.jsonl"),
			"replay --dir": outputOf(t, "", "replay", "--json", "--dir", ".", "../away.jsonl"),
		} {
			var got struct {
				Decision, Verdict    string
				Calls, Asked, Denied int
			}
			err := json.NewDecoder(strings.NewReader(out)).Decode(&got)
			if got.Calls == 1 {
				got.Verdict = []string{"allowed", "held", "denied"}[got.Asked+2*got.Denied]
			}
			verdicts := map[string]string{"allow": "allowed", "ask": "held", "deny": "denied"}
			if err != nil || cmp.Or(got.Verdict, verdicts[got.Decision]) != verdicts[c.want] {
				t.Errorf("%s with %s: %s answers %s, want %s (%v)", c.command, c.text, door, out, c.want, err)
			}
		}
	}
}

func TestReplayFindsTranscripts(t *testing.T) {
	home := newUser(t)
	if out := outputOf(t, "", "replay"); !strings.Contains(out, "No tool calls found") {
		t.Errorf("without transcripts, replay prints:\n%s", out)
	}

	t.Setenv("CODEX_HOME", filepath.Join(home, "codex"))
	plantFiles(t, home, map[string]string{
		".claude/projects/shop/s.jsonl":             fmt.Sprintf(pastCall, home, "ls") + "\nbroken",
		".claude/projects/shop/s/subagents/a.jsonl": fmt.Sprintf(pastCall, home+"/gone\nasked 0", "rm -rf ~/Documents"),
		"codex/sessions/2026/01/02/rollout.jsonl":   `{"payload":{"type":"function_call","name":"write_stdin","arguments":"{}"}}`,
	})

	out := outputOf(t, "", "replay", "--list")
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

func TestReplayKnowsAgentTimeAndEarlierCalls(t *testing.T) {
	home := newUser(t)
	t.Chdir(home)
	line := func(command, year string) string {
		return `{"timestamp":"` + year + `-01-01T10:00:00Z",` + fmt.Sprintf(pastCall, home, command)[1:] + "\n"
	}
	plantFiles(t, home, map[string]string{
		"past.jsonl": line("ls a", "2020") + line("ls b", "2020") + line("ls c", "2021"),
		"mine.yaml":  `rules: [{name: r, deny: {who: "team:a"}, when: "size(earlier) > 0 && now.getFullYear() == 2020"}]`,
	})

	for team, want := range map[string]string{"a": `"calls":3,"asked":0,"denied":1`, "b": `"denied":0`} {
		got := outputOf(t, "", "replay", "--json", "--layer=person", "--constitution", "mine.yaml", "--teams", team, "past.jsonl")
		if !strings.Contains(got, want) {
			t.Errorf("replayed as team %s: got %s, want %s", team, got, want)
		}
	}
}
