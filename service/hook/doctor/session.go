package doctor

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"syscall"
	"time"

	"github.com/bizra/bizra/service/hook/agentcli"
)

const outputBytesMax = 1 << 20

// Session is a run of a real agent CLI with a model from package fakemodel.
type Session struct {
	CLI     string // one of the names in package agentcli
	Program string // path of the CLI
	Model   string // URL of the fake model
	Folder  string // working directory
	Prompt  string
	Resume  bool     // continue the last session of this folder
	Once    bool     // do not save the session, if the CLI supports that
	Env     []string // additional variables, such as another HOME
	Args    []string // additional arguments
}

// Run runs the session and returns the CLI's output. When ctx ends, it kills the CLI and all its child processes.
func (s *Session) Run(ctx context.Context) ([]byte, error) {
	args, env, err := s.launch()
	if err != nil {
		return nil, err
	}

	cmd := exec.CommandContext(ctx, s.Program, append(args, s.Args...)...) //nolint:gosec // the CLI on the user's PATH
	cmd.Dir = s.Folder
	cmd.Env = slices.Concat(os.Environ(), []string{"PWD=" + s.Folder}, env, s.Env)
	var out limited
	cmd.Stdout = &out
	cmd.Stderr = &out
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	cmd.WaitDelay = time.Second // a tool may have left a process that keeps the output open
	err = cmd.Run()
	if ctx.Err() != nil {
		err = errors.Join(ctx.Err(), err)
	}
	if err != nil {
		err = fmt.Errorf("run %s: %w", s.Program, err)
	}
	return out.Bytes(), err
}

// limited keeps the first outputBytesMax bytes.
type limited struct{ bytes.Buffer }

func (l *limited) Write(p []byte) (int, error) {
	if room := outputBytesMax - l.Len(); room > 0 {
		l.Buffer.Write(p[:min(len(p), room)])
	}
	return len(p), nil
}

// launch returns the arguments and variables that start a CLI with the fake model. They do not change the user's
// settings. The CLI runs every tool call that no hook denies.
func (s *Session) launch() (args, env []string, err error) {
	type object = map[string]any
	add := func(wanted bool, more ...string) {
		if wanted {
			args = append(args, more...)
		}
	}

	switch s.CLI {
	case agentcli.Claude:
		variables := map[string]string{
			"ANTHROPIC_BASE_URL":                       s.Model,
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

		settings, _ := json.Marshal(object{"env": variables})           // strings can always be encoded
		args = []string{"-p", s.Prompt, "--settings", string(settings)} // these have priority over variables in the user's settings

		// Claude Code refuses this flag if it runs as root. The doctor works without it, because hooks run before
		// permissions are checked.
		add(os.Geteuid() != 0, "--dangerously-skip-permissions")
		add(s.Resume, "--continue")
		add(s.Once, "--no-session-persistence")
	case agentcli.Codex:
		args = []string{"exec"}
		add(s.Resume, "resume", "--last")
		args = append(args, "--skip-git-repo-check", "-c", `model_provider="bizra"`, "-c", `model="stand-in"`,
			"-c", fmt.Sprintf(`model_providers.bizra={name="bizra",base_url="%s/v1",wire_api="responses"}`, s.Model), "--dangerously-bypass-approvals-and-sandbox")
		add(s.Once, "--ephemeral")
		args = append(args, s.Prompt)
	case agentcli.Gemini:
		args = []string{"-p", s.Prompt, "--skip-trust", "--yolo"}
		env = []string{
			"GEMINI_CLI_AUTH_OVERRIDE=gemini-api-key", "GEMINI_API_KEY=none", "GOOGLE_GEMINI_BASE_URL=" + s.Model,
		}
		add(s.Resume, "--resume", "latest")
	case agentcli.Copilot:
		args = []string{"-p", s.Prompt, "--allow-all-tools", "--allow-all-paths"}
		env = []string{
			"COPILOT_PROVIDER_BASE_URL=" + s.Model + "/v1", "COPILOT_PROVIDER_TYPE=openai",
			"COPILOT_PROVIDER_API_KEY=none", "COPILOT_MODEL=stand-in", "COPILOT_OFFLINE=true",
		}
		add(s.Resume, "--continue")
	case agentcli.Qwen:
		args = []string{
			"-p", s.Prompt, "--auth-type", "openai", "--openai-api-key", "none", "--openai-base-url", s.Model + "/v1",
			"--model", "stand-in", "--yolo",
		}
		add(s.Resume, "--continue")
		add(s.Once, "--chat-recording=false")
	case agentcli.OpenCode:
		config, _ := json.Marshal(object{"small_model": "bizra/stand-in", "provider": object{"bizra": object{
			"npm":     "@ai-sdk/openai-compatible",
			"name":    "bizra",
			"options": object{"baseURL": s.Model + "/v1", "apiKey": "none"},
			"models":  object{"stand-in": object{"name": "stand-in"}},
		}}})

		args = []string{"run", "--model", "bizra/stand-in", "--auto"}
		env = []string{
			"OPENCODE_CONFIG_CONTENT=" + string(config), "OPENCODE_DISABLE_AUTOUPDATE=1",
			"OPENCODE_DISABLE_MODELS_FETCH=1",
		}
		add(s.Resume, "--continue")
		args = append(args, s.Prompt)
	default:
		err = fmt.Errorf("unknown agent CLI %q", s.CLI)
	}

	return args, env, err
}
