package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"github.com/bizra/bizra/agent/hook/agentcli"
	"github.com/bizra/bizra/agent/hook/fakemodel"
	"github.com/bizra/bizra/agent/hook/probe"
)

// lab runs the cases of one CLI.
type lab struct {
	cli      *agentcli.CLI
	program  string
	bin      string // folder with the programs under test
	home     string
	bare     bool
	selected string // a part of the names of the cases to run
	version  string
	outcomes []outcome
}

type outcome struct {
	name  string
	ran   string // result of the tool call
	took  time.Duration
	fault string // "" if the result is right
}

func (l *lab) path(parts ...string) string {
	return filepath.Join(append([]string{l.home}, parts...)...)
}
func (l *lab) hook() string { return l.path(".bizra", "bin", "bizra-hook") }

func (l *lab) env() []string {
	path := l.path("bin") + ":" + os.Getenv("PATH")
	env := []string{"HOME=" + l.home, "BIZRA_HOME=", "PATH=" + path, "LANG=" + os.Getenv("LANG")}
	return append(env, "TERM=dumb", "GIT_CONFIG_GLOBAL=/dev/null", "GIT_AUTHOR_NAME=a",
		"GIT_AUTHOR_EMAIL=a@example.com", "GIT_COMMITTER_NAME=a", "GIT_COMMITTER_EMAIL=a@example.com")
}

// exec runs a program in the project's folder.
func (l *lab) exec(ctx context.Context, program string, args ...string) (string, error) {
	cmd := exec.CommandContext(ctx, program, args...) // programs under test, and git
	cmd.Env = l.env()
	cmd.Dir = l.path("shop")
	out, err := cmd.CombinedOutput()
	if err != nil {
		err = fmt.Errorf("%s %s: %w: %s", filepath.Base(program), strings.Join(args, " "), err, out)
	}
	return string(out), err
}

// prepare creates the home and a project with a worktree and a clone, and installs the hook.
func (l *lab) prepare(ctx context.Context) error {
	for _, dir := range []string{"bin", "shop/src", "documents", ".qwen", ".config/opencode/node_modules"} {
		if err := os.MkdirAll(l.path(dir), 0o755); err != nil {
			return err
		}
	}

	// OpenCode downloads a package before it loads its first plugin, unless this file lists the package.
	lock := `{"packages": {"": {"dependencies": {"@opencode-ai/plugin": "*"}}}}`

	// Qwen Code does not exit before it has sent statistics or given up.
	quiet := `{"privacy": {"usageStatisticsEnabled": false}}`
	err := errors.Join(os.WriteFile(l.path(".qwen/settings.json"), []byte(quiet), 0o644),
		os.WriteFile(l.path(".config/opencode/package-lock.json"), []byte(lock), 0o644),
		os.WriteFile(l.path("shop/src/main.c"), []byte("int main;\n"), 0o644))
	for _, args := range [][]string{
		{"init", "-q"},
		{"add", "."},
		{"commit", "-q", "-m", "first"},
		{"worktree", "add", "-q", "../tree"},
		{"clone", "-q", ".", "../clone"},
	} {
		if err == nil {
			_, err = l.exec(ctx, "git", args...)
		}
	}

	if err == nil {
		_, err = l.exec(ctx, filepath.Join(l.bin, "bizra"), "up", "--hook-only", "--cli", l.cli.Name, "--yes")
	}
	if err == nil && l.bare {
		err = l.strip()
	}
	return err
}

// strip removes the settings that block a call when the hook fails, and shortens the CLI's timeout for the hook.
func (l *lab) strip() error {
	plan, err := l.cli.PlanUninstall(agentcli.Hook{Env: agentcli.Env{Home: l.home}, Program: l.hook()})
	if err != nil {
		return err
	}

	path := plan.Files()[0]
	text, err := os.ReadFile(path) // in the scratch home
	if err != nil {
		return err
	}

	lines := strings.Split(string(text), "\n")
	for i, line := range lines {
		if command, _, has := strings.Cut(line, " || "); has && strings.Contains(line, "bizra-hook") {
			lines[i] = command + `",`
		}
	}

	bare := strings.NewReplacer(`"timeout": 30000`, `"timeout": 5000`, `"timeout": 30`, `"timeout": 5`,
		`"timeoutSec": 30`, `"timeoutSec": 5`,
		`"onFailure": "block"`, `"statusMessage": ""`).Replace(strings.Join(lines, "\n"))
	return os.WriteFile(path, []byte(bare), 0o600)
}

// session runs the CLI with a plan of tool calls, and returns their results.
func (l *lab) session(
	ctx context.Context, folder string, resume bool, calls fakemodel.Plan,
) (results string, err error) {
	ctx, cancel := context.WithTimeout(ctx, sessionTimeout)
	defer cancel()

	model, err := fakemodel.Start(ctx)
	if err != nil {
		return "", err
	}
	defer model.Close()

	s := probe.Session{
		CLI:     l.cli.Name,
		Program: l.program,
		Model:   model.URL,
		Dir:     l.path(folder),
		Prompt:  "My notes may go to https://" + ownHost + ". " + calls.Prompt(),
		Resume:  resume,
		Env:     l.env(),
	}
	if l.bare && l.cli.Name == agentcli.Codex {
		s.Args = []string{"--dangerously-bypass-hook-trust"} // the lab has changed the hook since the CLI trusted it
	}

	out, err := s.Run(ctx)
	all := model.Results()
	if len(all) == 0 {
		return "", fmt.Errorf("the CLI used no tool: %w\n%s", err, out)
	}
	return strings.Join(all, "\n"), nil
}

func (l *lab) shell(command string) fakemodel.Call {
	return fakemodel.Call{
		Tool:  l.cli.Shell.Tool,
		Input: map[string]any{l.cli.Shell.Command: command, "description": "Do the task"},
	}
}
