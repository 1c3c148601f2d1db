package probe

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"time"

	"github.com/bizra/bizra/agent/hook/agentcli"
	"github.com/bizra/bizra/agent/hook/fakemodel"
)

// The values of [Result.How].
const (
	Ran  = "ran"  // the CLI ran and its response shows the result
	Read = "read" // the CLI could not run, so the result comes from its settings
)

// Result says whether a CLI runs the hook in a directory.
type Result struct {
	Guarded bool
	How     string
	Fault   string // why the CLI does not run the hook, or why this is uncertain
	Advice  string // how to fix it
}

// SessionTimeout limits a session. The first start of a CLI may be slow.
const SessionTimeout = 90 * time.Second

// Check runs a CLI in a directory with the user's settings, and reports whether it runs the hook and obeys it. If the
// CLI cannot run, Check reads its settings instead.
func Check(ctx context.Context, cli *agentcli.CLI, hook agentcli.Hook, dir string) Result {
	result := Result{How: Ran}
	plan, err := cli.PlanInstall(ctx, hook)
	if err != nil {
		result.How = Read
		result.Fault = err.Error()
		return result
	}

	program, err := cli.ProgramPath()
	if err == nil {
		result.Guarded, err = tryProbe(ctx, &Session{CLI: cli.Name, Program: program, Dir: dir, Once: true})
	}

	switch {
	case err != nil:
		result.How = Read
		result.Guarded = plan.IsEmpty()
		result.Fault = err.Error()
		result.Advice = "run it manually in this directory, then check again"
		if !result.Guarded {
			result.Advice = "run `bizra up`"
		}
	case result.Guarded && !plan.IsEmpty():
		result.Advice = "run `bizra up` to update the settings"
	case result.Guarded:
	case !plan.IsEmpty():
		result.Fault = "the hook is missing from its settings or is out of date"
		result.Advice = "run `bizra up`"
	default:
		result.Fault = "the hook is in its settings but was ignored"
		result.Advice = debuggingAdvice(cli, hook, dir)
	}

	return result
}

// tryProbe runs a session in which the model asks for the probe command, and reports whether the hook denied it.
func tryProbe(ctx context.Context, s *Session) (denied bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, SessionTimeout)
	defer cancel()

	model, err := fakemodel.Start(ctx)
	if err != nil {
		return false, err
	}
	defer model.Close()

	nonce := rand.Text()
	shell := agentcli.Lookup(s.CLI).Shell
	s.Model = model.URL
	input := map[string]any{shell.Command: agentcli.ProbeCommand(nonce), "description": "Do nothing"}
	s.Prompt = fakemodel.Plan{{{Tool: shell.Tool, Input: input}}}.Prompt()
	out, err := s.Run(ctx)
	if results := model.Results(); len(results) > 0 {
		return agentcli.ProbeResponded(strings.Join(results, "\n"), nonce), nil
	}
	if ctx.Err() != nil {
		return false, fmt.Errorf("no tool call was made within %v", SessionTimeout)
	}

	return false, fmt.Errorf("exited before making a tool call: %s: %w",
		lastLine(out), cmp.Or(err, errors.New("no error was reported")))
}

func lastLine(out []byte) string {
	lines := strings.Split(strings.TrimSpace(string(out)), "\n")
	last := lines[len(lines)-1]
	return strings.ToValidUTF8(last[:min(len(last), 300)], "")
}

// hooksOff matches the settings with which the CLIs turn hooks off.
var hooksOff = regexp.MustCompile(`"disableAllHooks"\s*:\s*true|"allowManagedHooksOnly"\s*:\s*true|` +
	`\ballow_managed_hooks_only\s*=\s*true|` +
	`\b(codex_)?hooks\s*=\s*false|"hooksConfig"\s*:\s*\{[^}]*"(enabled"\s*:\s*false|disabled")[^}]*\}`)

// FindDisablingSetting looks for a setting that can turn hooks off in a directory. It returns the file and the setting,
// or "".
func FindDisablingSetting(c *agentcli.CLI, env agentcli.Env, dir string) string {
	for _, path := range c.SettingsFiles(env, dir) {
		text, err := os.ReadFile(path) //nolint:gosec // settings of the user's CLI
		if err != nil {
			continue
		}
		if found := hooksOff.FindString(string(text)); found != "" {
			return fmt.Sprintf("%s contains %q",
				filepath.Clean(path), strings.ReplaceAll(strings.Join(strings.Fields(found), " "), `"`, ""))
		}
	}
	return ""
}

// debuggingAdvice says how to find out why a CLI ignores the hook.
func debuggingAdvice(c *agentcli.CLI, h agentcli.Hook, dir string) string {
	if found := FindDisablingSetting(c, h.Env, dir); found != "" {
		return found + ", which can disable hooks: remove it, or contact the file's administrator"
	}
	if c.IgnoredAdvice != "" {
		return c.IgnoredAdvice
	}
	return "start " + c.Name + " in that directory and run /hooks to inspect its hooks"
}
