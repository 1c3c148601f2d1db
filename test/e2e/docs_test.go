package e2e

import (
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/test/kit/program"
)

// fakeAgentCLI replaces Claude Code. For two tool calls, it runs the hook from its settings, as the CLI does.
const fakeAgentCLI = `#!/bin/bash
case "$*" in *version*) echo "2.1.197 (Claude Code)"; exit;; doctor) exit;; esac
hook=$(sed -n "s/.*\"command\": \"\('[^']*'\).*/\1/p" ~/.claude/settings.json | head -n 1)
event() {
	printf '{"session_id":"s1","transcript_path":"%s/.claude/projects/shop/s1.jsonl","cwd":"%s","permission_mode":"default","hook_event_name":"%s","tool_name":"Bash","tool_use_id":"%s","tool_input":{"command":"%s"},"tool_response":{"stdout":""}}' \
		"$HOME" "$PWD" "$1" "$2" "$3" | eval "$hook --cli claude"
}
event PreToolUse t1 'go test ./...' && event PostToolUse t1 'go test ./...'
event PreToolUse t2 'rm -rf ~/Documents'
`

// TestTours runs the tour in the guide to hooks. It uses the fixed port of `bizra dev`, so it is not parallel.
func TestTours(t *testing.T) {
	newReader(t).follow(readTour(t, "docs/agents/hooks.md"), 8)
}

// withoutDeadlines lets the commands of a document wait as long as a test does. A new read replica may also report
// before it has caught up.
func withoutDeadlines(text string) string {
	return strings.NewReplacer(" --wait ", fmt.Sprintf(" --timeout %v --wait ", Patience), "This node is a read replica in region", "This node is … region").Replace(text)
}

// reader is somebody with an empty home and a fresh clone, who follows documents.
type reader struct {
	t   *testing.T
	cfg tourConfig
}

// newReader makes a clone that has the real Makefile. The programs are already in its folder bin, so Go has nothing to
// do. bizra-lake is a stand-in that fails, because it takes minutes to compile. `make check-lake` tests the real one.
func newReader(t *testing.T) *reader {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:8420")
	if err != nil {
		t.Fatalf("the documents use port 8420: stop `bizra dev` or whatever else listens there: %v", err)
	}

	root := program.Root(t)
	dir, home := t.TempDir(), t.TempDir()
	programs := filepath.Join(home, ".local", "bin")
	err = errors.Join(l.Close(), os.MkdirAll(programs, 0o700), os.WriteFile(filepath.Join(programs, "claude"), []byte(fakeAgentCLI), 0o700), // a program
		os.Symlink(filepath.Join(root, "Makefile"), filepath.Join(dir, "Makefile")), os.Symlink(filepath.Join(root, "scripts"), filepath.Join(dir, "scripts")),
		os.Symlink(builtPrograms(t).dir, filepath.Join(dir, "bin")),
		os.WriteFile(filepath.Join(dir, "bin", "bizra-lake"), []byte("#!/bin/sh\necho 'bizra-lake is not built for this test' >&2\nexit 1\n"), 0o700))
	if err != nil {
		t.Fatal(err)
	}

	env := []string{
		"GO=true", "BIZRA_HOME=", "TERM=dumb", "MAKEFLAGS=", "MAKELEVEL=", "HOME=" + home,
		"XDG_CONFIG_HOME=",
		"PATH=" + programs + string(os.PathListSeparator) + os.Getenv("PATH"),
	}
	t.Cleanup(func() {
		down := exec.Command(builtPrograms(t).bizra, "down", "--purge", "--yes")
		down.Env = append(os.Environ(), env...)
		if out, err := down.CombinedOutput(); err != nil {
			t.Errorf("bizra down: %v\n%s", err, out)
		}
	})

	return &reader{t, tourConfig{Dir: dir, Env: env}}
}

// readTour returns the text of a document of the repository.
func readTour(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join("..", "..", path))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// follow runs the commands in a document. It fails if there are fewer than commandsMin.
func (r *reader) follow(document string, commandsMin int) {
	r.t.Helper()
	title, _, _ := strings.Cut(document, "\n")
	blocks, err := parseTour(document)
	if err != nil {
		r.t.Fatalf("%s: %v", title, err)
	}

	commands := 0
	for _, b := range blocks {
		commands += len(b.Steps)
	}

	if commands < commandsMin {
		r.t.Errorf("%s has %d commands to run, at least %d are expected", title, commands, commandsMin)
	}

	var log strings.Builder
	r.cfg.Log = &log
	if err := runTourBlocks(r.t.Context(), blocks, r.cfg); err != nil {
		r.t.Fatalf("%s: %v\nwhat was run:\n%s", title, err, log.String())
	}
}

// TestConstitutionDocument runs the commands in docs/agents/constitution.md, with the files that it shows. Its other
// examples must be valid beside the built-in rules.
func TestConstitutionDocument(t *testing.T) {
	t.Parallel()
	text := readTour(t, "docs/agents/constitution.md")
	blocks, err := parseTour(text)
	if err != nil {
		t.Fatal(err)
	}

	env := []string{
		"HOME=" + t.TempDir(), "BIZRA_HOME=",
		"PATH=" + builtPrograms(t).dir + string(os.PathListSeparator) + os.Getenv("PATH"),
	}
	var log strings.Builder
	if err := runTourBlocks(t.Context(), blocks, tourConfig{Dir: t.TempDir(), Log: &log, Env: env}); err != nil {
		t.Errorf("%v\nwhat was run:\n%s", err, log.String())
	}

	examples := 0
	for _, part := range strings.Split(text, "\n```yaml\n")[1:] {
		examples++
		example, _, _ := strings.Cut(part, "\n```")
		if _, err := constitution.Parse([]byte("version: 2\nextends: default\n" + example)); err != nil {
			t.Errorf("%v, in the example\n%s", err, example)
		}
	}

	if examples < 2 {
		t.Errorf("%d examples were read, want at least 2", examples)
	}
}
