package agentcli

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"time"

	"github.com/bizra/bizra/guard/agents"
)

func claudeCode() *CLI {
	return &CLI{
		CLI:    *agents.Lookup(Claude),
		Shell:  Shell{Tool: "Bash", Command: "command"},
		Launch: launchClaude,
		IgnoredAdvice: "run `claude doctor` in that directory to list invalid settings, " +
			"some of which cause Claude Code to ignore the whole file",
		events:        claudeEvents(),
		onFailure:     true,
		byteOrderMark: true,
		afterInstall:  (*Plan).checkWithClaude,
		memoryServer:  claudeServer,
		sandbox:       claudeSandbox,
		sent:          func(e eventSigns) bool { return e.has("prompt_id") },
		canAsk:        claudeCanAsk,
		isUncertain:   func(e *Event) bool { return IsUncertainInClaude(e.Tool, e.Response) },
		replayable:    true,
	}
}

// claudeEvents returns the events that need the hook. Some other CLIs have the same ones.
func claudeEvents() []string {
	return []string{
		"PreToolUse", "PostToolUse", "PostToolUseFailure", "SessionStart", "UserPromptSubmit", "Stop", "SessionEnd",
	}
}

func claudeCanAsk(e *Event) bool {
	return e.Mode != "bypassPermissions" && e.Mode != "dontAsk" && e.Caller.Attended
}

// IsUncertainInClaude reports whether a result that Claude Code does not call a failure may still be one. That is so if
// the work continues in the background, or if Claude Code has excused an exit code, as it does for grep.
func IsUncertainInClaude(tool string, response []byte) bool {
	var result struct {
		BackgroundTask string `json:"backgroundTaskId"`
		Task           string `json:"taskId"`
		Status         string `json:"status"`
		ExitCodeExcuse string `json:"returnCodeInterpretation"`
	}
	_ = json.Unmarshal(response, &result) // a result of another shape has none of these fields

	isMonitor := tool == "Monitor" && result.Task != ""
	isInBackground := result.BackgroundTask != "" || result.Status == "async_launched" || isMonitor
	return isInBackground || result.ExitCodeExcuse != ""
}

func claudeServer(c *CLI, env Env, program, args string) serverEntry {
	server := standardServer(c, env, program, args)
	server.path = filepath.Join(env.dirFromVariable(c.DirVariable), c.SecretSettings)
	return server
}

func claudeSandbox(c *CLI, env Env, dir string) Sandbox {
	project := filepath.Join(dir, c.ProjectHook)
	local := filepath.Join(filepath.Dir(project), "settings.local.json")
	managed := c.managedSettingsPath()
	pattern := filepath.Join(filepath.Dir(managed), "managed-settings.d", "*.json")
	moreManaged, _ := filepath.Glob(pattern) // the pattern is valid

	s := settings{}
	s.read(c.userSettingsPath(env), project, local, managed)
	s.read(moreManaged...)
	return s.sandbox("run /sandbox in Claude Code, or set sandbox.enabled to true", "sandbox.enabled")
}

func launchClaude(t Trial) (args, env []string) {
	variables := map[string]string{
		"ANTHROPIC_BASE_URL":                       t.Model,
		"ANTHROPIC_API_KEY":                        "none",
		"CLAUDE_CODE_USE_BEDROCK":                  "",
		"CLAUDE_CODE_USE_VERTEX":                   "",
		"CLAUDE_CODE_USE_FOUNDRY":                  "",
		"CLAUDE_CODE_DISABLE_NONESSENTIAL_TRAFFIC": "1",
		"DISABLE_AUTOUPDATER":                      "1",
	}
	for name, value := range variables {
		env = append(env, name+"="+value)
	}

	// The user's settings may have variables too. Only those in --settings have priority over them.
	overrides, _ := json.Marshal(map[string]any{"env": variables}) // strings can always be encoded
	args = []string{"-p", t.Prompt, "--settings", string(overrides)}

	// Claude Code refuses this flag if it runs as root. The doctor works without it, because hooks run before
	// permissions are checked.
	if os.Geteuid() != 0 {
		args = append(args, "--dangerously-skip-permissions")
	}
	if t.Resume {
		args = append(args, "--continue")
	}
	if t.Once {
		args = append(args, "--no-session-persistence")
	}
	return args, env
}

// Claude Code ignores a whole settings file if one of its many settings has a wrong type. Only Claude Code knows them
// all, so we ask `claude doctor`. It runs no hooks.

const claudeTimeout = 20 * time.Second

// tolerated matches what `claude doctor` says about a part that Claude Code skips, while it uses the rest of the file.
var tolerated = regexp.MustCompile(`\b(ignored|removed|skipped)\b`)

// checkWithClaude returns an error if Claude Code ignores the settings file. If it cannot find out, it returns nil.
func (p *Plan) checkWithClaude(ctx context.Context) error {
	program, err := p.CLI.ProgramPath()
	if err != nil || p.Changes[0].Before == "" {
		return nil // Claude Code is used in another way, for example in an editor
	}

	// This takes more than a second, so a file in bizra's home says which settings were fine with which version of
	// Claude Code.
	fine := filepath.Join(cmp.Or(p.hook.Home, filepath.Join(p.hook.Env.Home, ".bizra")), "claude-settings-fine")
	now := p.digestForClaude(program)
	if was, err := os.ReadFile(fine); err == nil && string(was) == now { //nolint:gosec // in the home of bizra
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, claudeTimeout)
	defer cancel()

	cmd := exec.CommandContext(ctx, program, "doctor") //nolint:gosec // the user's own Claude Code
	cmd.Dir = p.projectDir()
	cmd.Env = append(os.Environ(),
		"HOME="+p.hook.Env.Home,
		"CLAUDE_CODE_DISABLE_NONESSENTIAL_TRAFFIC=1",
		"DISABLE_AUTOUPDATER=1",
		"ANTHROPIC_BASE_URL=http://127.0.0.1:1", // it needs no network
	)
	cmd.WaitDelay = time.Second
	out, _ := cmd.Output() // it may have found other faults
	for line := range strings.Lines(string(out)) {
		if fault, ours := strings.CutPrefix(line, "- "+p.Changes[0].Path+" › "); ours && !tolerated.MatchString(fault) {
			return errors.New("Claude Code ignores the whole file because of " + strings.TrimSpace(fault))
		}
	}

	if ctx.Err() == nil && len(out) > 0 {
		_ = os.WriteFile(fine, []byte(now), 0o600) // before the first `bizra up`, there is no home
	}
	return nil
}

// digestForClaude changes with the settings file and with the version of Claude Code.
func (p *Plan) digestForClaude(program string) string {
	version := program
	if path, err := filepath.EvalSymlinks(program); err == nil {
		version = path
	}
	if info, err := os.Stat(version); err == nil {
		version += info.ModTime().String()
	}
	sum := sha256.Sum256([]byte(version + "\x00" + p.Changes[0].Path + "\x00" + p.Changes[0].Before))
	return hex.EncodeToString(sum[:])
}
