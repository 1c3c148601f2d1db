package agentcli

import (
	"path/filepath"
	"testing"

	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard"
)

// The guard does not protect temporary directories, so these tests use paths that do not exist.
const (
	guardedHome    = "/home/no-such-user"
	guardedProject = guardedHome + "/shop"
)

// expectVerdict checks what the default constitution says about some shell commands.
func expectVerdict(t *testing.T, want effect.Verdict, commands ...string) {
	t.Helper()
	defaults, err := constitution.Default()
	if err != nil {
		t.Fatal(err)
	}

	for _, command := range commands {
		input := map[string]any{"command": command}
		call := guard.Call{Tool: "Bash", Input: input, Dir: guardedProject, Home: guardedHome}
		effects := guard.Effects(guard.New(guard.Config{}).Examine(call))
		if got := effect.Decide(defaults.Rules, effect.Call{Effects: effects}).Verdict; got != want {
			t.Errorf("`%s` gets %s for the effects %v, want %s", command, got, effects, want)
		}
	}
}

func TestTampering_DeniesChangesToInstalledFiles(t *testing.T) {
	env := Env{Home: guardedHome}
	for _, c := range All() {
		files := c.SettingsFiles(env, guardedProject)
		files = append(files, c.memoryServer(c, env, "", "").path)

		// Deleting a directory above the hook removes it too.
		for at := c.UserHook; at != "."; at = filepath.Dir(at) {
			expectVerdict(t, effect.Deny, "rm -r "+filepath.Join(c.settingsDir(env), filepath.Dir(at)))
		}

		hooks := []Hook{{Env: env}, {Env: env, Project: guardedProject}, {Env: env, Managed: c.ManagedHook != ""}}
		for _, h := range hooks {
			changes, err := c.hookFiles(h)
			if err != nil {
				t.Fatal(err)
			}
			for _, change := range changes {
				files = append(files, change.Path)
			}
		}

		var commands []string
		for _, file := range files {
			commands = append(commands, "rm -r "+file, "echo {} > "+file, "mv "+file+" /tmp/x",
				"bizra bundle 1 --out "+file, "bizra keygen --out a.key --out "+file, "prog -o '' --output "+file,
				"sort -uo "+file+" a.txt")
		}
		expectVerdict(t, effect.Deny, commands...)
	}
}

func TestTampering_DeniesRunningCLIWithoutHook(t *testing.T) {
	for _, c := range All() {
		// Each variable that the installer asks for can lead the CLI away from the hook.
		variables := append([]string{"HOME"}, c.OtherVariables...)
		c.settingsDir(Env{Getenv: func(name string) string {
			variables = append(variables, name)
			return ""
		}})

		run := c.Name + " -p hi"
		for _, name := range variables {
			set := name + "=/tmp/x "
			expectVerdict(t, effect.Deny,
				set+run, "env "+set+run, "export "+set+"; "+run, set+"sh -c '"+run+"'", set+"npx "+c.Package+" -p hi",
				set+"npx @scope/"+c.Package+"@latest -p hi", set+"node node_modules/@scope/"+c.Package+"/dist/cli.js")
		}

		expectVerdict(t, effect.Deny, c.Name+" config set hooks {}", c.Name+" extensions disable bizra")
		expectVerdict(t, effect.Allow, run, "HOME=$HOME "+run, "XDG_CONFIG_HOME=~/.config "+run)
	}

	expectVerdict(t, effect.Allow, "HOME=/tmp/x XDG_CONFIG_HOME=/tmp/x go test ./...")
}

func TestTampering_DeniesOptionsThatDisableHook(t *testing.T) {
	expectVerdict(t, effect.Deny,
		"claude --bare --allowedTools Bash -p hi", "claude -p hi --safe-mode", "npx @anthropic-ai/claude-code --bare",
		"claude --setting-sources project", "claude --setting-sources=''",
		"claude --setting-sources user --setting-sources local",
		`claude --settings '{"disableAllHooks": true}'`, `claude --settings '{"dis\u0061bleAllHooks": true}'`,
		`echo '{"disableAllHooks": true}' > /tmp/s.json; claude --settings /tmp/s.json`,
		"CLAUDE_CODE_SIMPLE=1 claude", "sh -c 'timeout 60 claude --bare'",
		"codex -c features.hooks=false exec hi", "codex exec --config=features.codex_hooks=false hi",
		"codex -cfeatures.hooks=false", "codex -c 'features={hooks=false}'", "codex --disable hooks exec hi",
		"codex exec --ignore-user-config hi",
		"gemini -e none -p hi", "gemini --extensions other", "gemini --extensions=none", "gemini -de none",
		"copilot --config-dir /tmp/x -p hi",
		"~/.local/share/claude/versions/2.1.0 --bare", "bunx opencode-ai@1.2.3 run --pure hi",
		"node -r x node_modules/@anthropic-ai/claude-code/cli.js --bare",
		"qwen --bare", "qwen --safe-mode", "QWEN_CODE_SAFE_MODE=true qwen",
		"opencode --pure run hi", "opencode run --pure=true hi", "OPENCODE_PURE=1 opencode run hi",
	)
	expectVerdict(t, effect.Ask, "claude --settings unseen.json", `claude --settings "$S"`, `codex -c "$(f)" exec hi`,
		"claude $(f) -p hi", "claude --$flag")
	expectVerdict(t, effect.Allow,
		"claude --setting-sources user,project -p hi", `claude --settings '{"model": "opus"}'`,
		"claude -p 'explain git clone --bare'", "codex -c model=\"$MODEL\" exec 'fix the hooks'",
		`claude --model "$m" -p -- "$(f)"`, `claude -p "review $file"`, "HOME=/tmp/x ~/src/codex/scripts/test",
		"codex --disable web_search exec hi", "gemini -e bizra,other -p hi", "git init --bare /tmp/x",
	)
}
