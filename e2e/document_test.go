package e2e

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm/constitution"
)

// standIn replaces the Makefile in the tours, because the programs are already built. The tour's shell has no terminal, so
// bizra cannot ask questions.
const standIn = `build:
	@mkdir -p bin && { ln $(PROGRAMS_BUILT) bin/ 2>/dev/null || cp $(PROGRAMS_BUILT) bin/; }
up: build
	@bin/bizra up --yes
`

// agentStandIn replaces Claude Code. For two tool calls, it runs the hook from its settings, as the CLI does.
const agentStandIn = `#!/bin/bash
case "$*" in *version*) echo "2.1.197 (Claude Code)"; exit;; doctor) exit;; esac
hook=$(sed -n "s/.*\"command\": \"\('[^']*'\).*/\1/p" ~/.claude/settings.json | head -n 1)
event() {
	printf '{"session_id":"s1","transcript_path":"%s/.claude/projects/shop/s1.jsonl","cwd":"%s","permission_mode":"default","hook_event_name":"%s","tool_name":"Bash","tool_use_id":"%s","tool_input":{"command":"%s"},"tool_response":{"stdout":""}}' \
		"$HOME" "$PWD" "$1" "$2" "$3" | eval "$hook --cli claude"
}
event PreToolUse t1 'go test ./...' && event PostToolUse t1 'go test ./...'
event PreToolUse t2 'rm -rf ~/Documents'
`

// TestTours runs the tours in the documents one after the other, because some use the fixed port of `bizra dev`.
func TestTours(t *testing.T) {
	root, err := Root()
	if err != nil {
		t.Fatal(err)
	}
	runTour(t, filepath.Join(root, "README.md"), 5)
	runTour(t, filepath.Join(root, "docs", "tour.md"), 12)
	runTour(t, filepath.Join(root, "docs", "hooks.md"), 8)
	runTour(t, filepath.Join(root, "docs", "log.md"), 10)
}

// runTour runs the commands in a document as a user with an empty home. It fails if there are fewer than commandsMin.
func runTour(t *testing.T, path string, commandsMin int) {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	blocks, err := parseTour(string(text))
	if err != nil {
		t.Fatalf("%s: %v", path, err)
	}
	commands := 0
	for _, b := range blocks {
		commands += len(b.Steps)
	}
	if commands < commandsMin {
		t.Errorf("%s has %d commands to run, at least %d are expected", path, commands, commandsMin)
	}
	dir, home, programs := t.TempDir(), t.TempDir(), t.TempDir()
	for file, content := range map[string]string{filepath.Join(dir, "Makefile"): standIn, filepath.Join(programs, "claude"): agentStandIn} {
		if err := os.WriteFile(file, []byte(content), 0o700); err != nil { // one of them is a program
			t.Fatal(err)
		}
	}
	env := []string{"PROGRAMS_BUILT=" + strings.Join([]string{built.bizra, built.hook, built.judge}, " "), "BIZRA_NODE=", "BIZRA_HOME=", "TERM=dumb", "MAKEFLAGS=",
		"HOME=" + home, "XDG_CONFIG_HOME=", "PATH=" + programs + string(os.PathListSeparator) + os.Getenv("PATH")}
	t.Cleanup(func() {
		down := exec.Command(built.bizra, "down", "--purge", "--yes")
		down.Env = append(os.Environ(), env...)
		if out, err := down.CombinedOutput(); err != nil {
			t.Errorf("bizra down: %v\n%s", err, out)
		}
	})
	var log strings.Builder
	if err := runTourBlocks(t.Context(), blocks, tourConfig{Dir: dir, Log: &log, Env: env}); err != nil {
		t.Errorf("%s: %v\nwhat was run:\n%s", path, err, log.String())
	}
}

// TestConstitutionDocument runs the commands in docs/constitution.md, with the files that it shows. Its other examples must be valid beside the
// built-in rules.
func TestConstitutionDocument(t *testing.T) {
	t.Parallel()
	text, err := os.ReadFile("../docs/constitution.md")
	if err != nil {
		t.Fatal(err)
	}
	blocks, err := parseTour(string(text))
	if err != nil {
		t.Fatal(err)
	}
	env := []string{"HOME=" + t.TempDir(), "BIZRA_HOME=", "PATH=" + filepath.Dir(built.bizra) + string(os.PathListSeparator) + os.Getenv("PATH")}
	var log strings.Builder
	if err := runTourBlocks(t.Context(), blocks, tourConfig{Dir: t.TempDir(), Log: &log, Env: env}); err != nil {
		t.Errorf("%v\nwhat was run:\n%s", err, log.String())
	}
	examples := 0
	for _, part := range strings.Split(string(text), "\n```yaml\n")[1:] {
		examples++
		example, _, _ := strings.Cut(part, "\n```")
		if _, err := constitution.Parse([]byte("version: 3\nextends: default\n" + example)); err != nil {
			t.Errorf("%v, in the example\n%s", err, example)
		}
	}
	if examples < 2 {
		t.Errorf("%d examples were read, want at least 2", examples)
	}
}
