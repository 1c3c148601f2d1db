package main

import (
	"cmp"
	"encoding/json"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/agent/govern"
	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/agent/hook"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard"
	"github.com/bizra/bizra/guard/shell"
)

// TestGuard_AllowsOnlyListedBizraCommands spells each command in several ways, and compares the guard's decision with
// the command that cobra finds.
func TestGuard_AllowsOnlyListedBizraCommands(t *testing.T) {
	listed := strings.Split("agent list,agent show,bundle,check,constitution show,dev,doctor,"+
		"federation child list,federation show,hook flush,hook test,keygen,ledger audit,ledger watch,log,log show,"+
		"market epochs,market holders,market licenses,market show,models explain,models list,node,pattern list,"+
		"pattern show,replay,session list,session open,session show,session step,status,submit,verify,"+
		"version,help", ",")
	root, j := newRootCommand(), policy.NewEvaluator(settings.DefaultPolicy())
	allows := func(args []string) bool {
		call := guard.Call{
			Tool:  "Bash",
			Input: map[string]any{"command": "bizra " + shell.Quote(args...)},
			Dir:   "/home/ada/shop",
			Home:  "/home/ada",
		}
		return j.EvaluateAnonymous(call).Verdict == effect.Allow
	}

	pathOf := func(c *cobra.Command) []string { return strings.Fields(c.CommandPath())[1:] }
	denied := 0
	for todo := root.Commands(); len(todo) > 0; todo = slices.Concat(todo[1:], todo[0].Commands()) {
		path := pathOf(todo[0])
		if name := strings.Join(path, " "); slices.Contains(listed, name) && !allows(path) {
			t.Errorf("bizra %s is not allowed", name)
		}

		for _, filler := range [][]string{
			nil,
			{""},
			{"-"},
			{"--json"},
			{"--json", ""},
			{"--node", "status"},
			{"--node", ""},
			{"--node=x"},
			{"-x", "status"},
			{"-xy"},
		} {
			for at := range path {
				args := slices.Concat(path[:at], filler, path[at:])
				found, _, err := root.Find(args)
				if err != nil || found.HasSubCommands() || slices.Contains(listed, strings.Join(pathOf(found), " ")) {
					continue // a group only prints its help
				}
				denied++
				if allows(args) {
					t.Errorf("bizra %q is allowed, and runs %s", args, found.CommandPath())
				}
			}
		}
	}

	if denied < 100 {
		t.Errorf("only %d spellings were tried", denied)
	}
}

// TestGuard_GivesSameVerdictInHookCheckAndReplay gives the same call with the same files to the hook, check, hook test
// and replay.
func TestGuard_GivesSameVerdictInHookCheckAndReplay(t *testing.T) {
	for _, c := range []struct{ command, file, text, want string }{
		{"bun test", "package.json", `{"scripts": {"test": "bun test"}}`, "allow"},
		{"npm test", "package.json", `{"scripts": {"test": "jest"}}`, "allow"},
		{"npm test", "package.json", `{"scripts": {"test": "rm -rf ~/Documents"}}`, "deny"},
		{"cd tools && sh save.sh", "tools/save.sh", "rm -rf ~/Documents", "deny"},
		{"git commit --no-verify -m x", "a.txt", "", "ask"},
	} {
		home := useEmptyHome(t)
		shop, files := filepath.Join(home, "shop"), map[string]string{c.file: c.text}
		writeFiles(t, shop, files)
		writeFiles(t, home, map[string]string{
			"shop/.git/HEAD": "",
			"here.jsonl":     fmt.Sprintf(transcriptLine, shop, c.command),
			"away.jsonl":     fmt.Sprintf(transcriptLine, "/home/ada/shop", c.command),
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

		var response strings.Builder
		if code := hook.Run(t.Context(), hook.Options{Home: g, Governor: govern.New(g), In: strings.NewReader(event(home)), Out: &response, Err: &response}); code != 0 && c.want == "allow" {
			t.Fatalf("the hook ended with %d: %s", code, &response)
		}

		log, err := readLogLines(g.Dir)
		if err != nil {
			t.Fatal(err)
		}

		laid, _ := json.Marshal(files)
		for door, out := range map[string]string{
			"the hook":  string(log),
			"check":     mustRun(t, "", "check", "--json", c.command),
			"hook test": mustRun(t, event(home), "hook", "test", "-"),
			"hook test with files": mustRun(t, fmt.Sprintf(`{"event":%s,"files":%s}`, event("/home/ada"), laid), "hook",
				"test", "-"),
			"replay":       mustRun(t, "", "replay", "--json", "../here.jsonl"),
			"replay --dir": mustRun(t, "", "replay", "--json", "--dir", ".", "../away.jsonl"),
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
