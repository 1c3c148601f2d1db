package agentcli

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard"
	"github.com/bizra/bizra/guard/agents"
)

// uncheckedInCodex also addresses the model, because `codex exec` shows no warnings of hooks.
const uncheckedInCodex = "bizra: this call ran without being checked, so the guard seems to be off. " +
	"Codex stops trusting a hook if an edit moves it in hooks.json. " +
	"Tell the user to run `bizra up` in a terminal, and then to restart Codex."

func codex() *CLI {
	return &CLI{
		CLI:              *agents.Lookup(Codex),
		Shell:            Shell{Tool: "exec_command", Command: "cmd"},
		Launch:           launchCodex,
		UncheckedWarning: uncheckedInCodex,
		events: []string{
			"PreToolUse", "PostToolUse", "SessionStart", "UserPromptSubmit", "Stop", "SessionEnd",
		},
		onFailure:      true,
		endSeconds:     3, // Codex warns about a longer timeout
		onlyFields:     []string{"hooks", "description"},
		afterInstall:   (*Plan).planTrust,
		afterUninstall: (*Plan).planDistrust,
		listServers:    codexServers,
		memoryServer:   codexMemoryServer,
		sandbox:        codexSandbox,
		sent:           func(e eventSigns) bool { return e.has("turn_id") },
		isUncertain:    isUncertainInCodex,
		adjustResponse: omitAllow,
		replayable:     true,
	}
}

// isUncertainInCodex reports whether a result has no status. Codex sends only the output of a command, whatever its
// exit code. The results of an MCP tool and of a patch do have one.
func isUncertainInCodex(e *Event) bool {
	if e.Tool == "apply_patch" {
		return !strings.HasPrefix(textOf(e.Response), "Exit code: 0\n")
	}
	return !isObject(e.Response)
}

// omitAllow removes the verdict "allow". Codex treats it as a failure of the hook, and blocks the call.
func omitAllow(o *output) {
	if o.Specific.Decision == effect.Allow {
		o.Specific.Decision = ""
		o.Specific.Reason = ""
	}
}

func codexMemoryServer(c *CLI, env Env, program, args string) serverEntry {
	return serverEntry{
		path:  filepath.Join(c.settingsDir(env), "config.toml"),
		field: "mcp_servers",
		text:  "\n[mcp_servers." + guard.MemoryServer + "]\ncommand = " + program + "\nargs = [" + args + "]\n",
	}
}

func codexSandbox(c *CLI, env Env, dir string) Sandbox {
	machine := filepath.Dir(c.managedSettingsPath())
	s := settings{}
	s.read(filepath.Join(machine, "config.toml"), filepath.Join(c.settingsDir(env), "config.toml"))

	// Codex reads the settings of a project only if the user trusts it. The nearest directory with a level decides.
	var projectFiles []string
	for at := dir; at != filepath.Dir(at); at = filepath.Dir(at) {
		projectFiles = slices.Insert(projectFiles, 0, filepath.Join(at, ".codex", "config.toml"))
		if trust, ok := s["projects."+at+".trust_level"]; ok {
			if trust.value == "trusted" {
				s.read(projectFiles...)
			}
			break
		}
	}
	s.read(filepath.Join(machine, "managed_config.toml"))

	const advice = `change that setting; the usual value is sandbox_mode = "workspace-write"`
	found := s.sandbox(advice, "profiles."+s["profile"].value+".sandbox_mode", "sandbox_mode", "default_permissions")
	if found.Text == offByDefault {
		return Sandbox{On: true, Text: "on by default"}
	}
	return found
}

func codexServers(c *CLI, env Env, dir string) []string {
	return readServerNames("mcp_servers", c.SettingsFiles(env, dir))
}

func launchCodex(t Trial) (args, env []string) {
	args = []string{"exec"}
	if t.Resume {
		args = append(args, "resume", "--last")
	}

	provider := fmt.Sprintf(`model_providers.bizra={name="bizra",base_url="%s/v1",wire_api="responses"}`, t.Model)
	args = append(args, "--skip-git-repo-check", "-c", `model_provider="bizra"`, "-c", `model="stand-in"`,
		"-c", provider, "--dangerously-bypass-approvals-and-sandbox")
	if t.Once {
		args = append(args, "--ephemeral")
	}
	return append(args, t.Prompt), nil
}

// Codex runs a hook only after the user has trusted exactly this version of it. Codex stores this in a format of its
// own. So after the user has agreed to the plan, we ask Codex itself to store it.

const codexTimeout = 20 * time.Second

type codexHook struct {
	Key     string `json:"key"`
	Command string `json:"command"`
	Hash    string `json:"currentHash"`
	Trust   string `json:"trustStatus"` // untrusted, modified, trusted or managed
	Enabled bool   `json:"enabled"`
	Path    string `json:"sourcePath"`
}

func (h *codexHook) runs() bool { return h.Enabled && (h.Trust == "trusted" || h.Trust == "managed") }

// codexServer is a running `codex app-server`. It speaks JSON-RPC on standard input and output, one message a line.
type codexServer struct {
	in  io.WriteCloser
	out *bufio.Reader
	id  int
}

// errNoCodex indicates that Codex is not on the PATH. It may be used in an editor, and then asks the user there.
var errNoCodex = errors.New("codex executable not found")

// withCodex starts the app server, and calls do with the hook's entries as Codex lists them.
func (p *Plan) withCodex(ctx context.Context, do func(*codexServer, []codexHook) error) error {
	program, err := p.CLI.ProgramPath()
	if err != nil {
		return errNoCodex
	}

	ctx, cancel := context.WithTimeout(ctx, codexTimeout)
	defer cancel()

	cmd := exec.CommandContext(ctx, program, "app-server") //nolint:gosec // the user's own Codex
	cmd.Dir = p.projectDir()
	cmd.Env = append(os.Environ(), "HOME="+p.hook.Env.Home, p.CLI.DirVariable+"="+p.CLI.settingsDir(p.hook.Env))
	in, errIn := cmd.StdinPipe()
	out, errOut := cmd.StdoutPipe()
	cmd.WaitDelay = time.Second
	if err := errors.Join(errIn, errOut); err != nil {
		return err
	}
	if err := cmd.Start(); err != nil {
		return fmt.Errorf("failed to start Codex: %w", err)
	}

	// These run from the last to the first, so that Wait finds a process that has been killed.
	defer cmd.Wait() //nolint:errcheck // cancel kills it
	defer in.Close()
	defer cancel()

	s := &codexServer{in: in, out: bufio.NewReader(out)}
	client := map[string]string{"name": "bizra", "title": "bizra", "version": "1"}
	if err := s.call("initialize", map[string]any{"clientInfo": client}, nil); err != nil {
		return err
	}

	_, _ = io.WriteString(in, `{"method":"initialized"}`+"\n") // after an error, the next call fails too
	hooks, err := s.hooksIn(p.Changes[0].Path, p.projectDir(), p.hookCommands())
	if err != nil {
		return err
	}
	return do(s, hooks)
}

// call sends a request and waits for its response. result may be nil.
func (s *codexServer) call(method string, params, result any) error {
	s.id++
	if err := json.NewEncoder(s.in).Encode(map[string]any{"id": s.id, "method": method, "params": params}); err != nil {
		return fmt.Errorf("request %s to Codex failed: %w", method, err)
	}

	for {
		line, err := s.out.ReadBytes('\n')
		if err != nil {
			return fmt.Errorf("request %s to Codex failed: %w", method, err)
		}

		var m struct {
			ID     *int                      `json:"id"`
			Result json.RawMessage           `json:"result"`
			Error  *struct{ Message string } `json:"error"`
		}

		if json.Unmarshal(line, &m) != nil || m.ID == nil || *m.ID != s.id {
			continue // a notification
		}
		if m.Error != nil {
			return fmt.Errorf("request %s to Codex failed: %s", method, m.Error.Message)
		}
		if result == nil {
			return nil
		}
		return json.Unmarshal(m.Result, result)
	}
}

// hooksIn returns the hooks in a settings file that have one of the given commands.
func (s *codexServer) hooksIn(path, dir string, commands []string) ([]codexHook, error) {
	var r struct {
		Data []struct {
			Hooks []codexHook `json:"hooks"`
		} `json:"data"`
	}

	if err := s.call("hooks/list", map[string]any{"cwds": []string{dir}}, &r); err != nil {
		return nil, err
	}

	var found []codexHook
	for _, d := range r.Data {
		for _, h := range d.Hooks {
			if h.Path == path && slices.Contains(commands, h.Command) {
				found = append(found, h)
			}
		}
	}

	return found, nil
}

func (p *Plan) hookCommands() (all []string) {
	for _, event := range p.CLI.events {
		all = append(all, p.hook.command(p.CLI, event))
	}
	return all
}

// projectDir returns a directory where the planned settings apply.
func (p *Plan) projectDir() string { return cmp.Or(p.hook.Project, p.hook.Env.Home) }

// isTrustedByCodex reports whether Codex runs all of the hook's entries. If it cannot find out, it returns true,
// because it could not change anything then.
func (p *Plan) isTrustedByCodex(ctx context.Context) bool {
	runs := true
	_ = p.withCodex(ctx, func(_ *codexServer, hooks []codexHook) error {
		isOff := func(h codexHook) bool { return !h.runs() }
		runs = len(hooks) == len(p.CLI.events) && !slices.ContainsFunc(hooks, isOff)
		return nil
	})
	return runs
}

// markTrusted tells Codex that the user trusts the entries of this plan, and no others.
func (p *Plan) markTrusted(ctx context.Context) error {
	err := p.withCodex(ctx, func(s *codexServer, hooks []codexHook) error {
		if len(hooks) != len(p.CLI.events) {
			return fmt.Errorf("only %d of %d hook entries are listed", len(hooks), len(p.CLI.events))
		}
		state := map[string]any{}
		for _, h := range hooks {
			state[h.Key] = map[string]any{"trusted_hash": h.Hash, "enabled": true}
		}
		upsert := map[string]any{"keyPath": "hooks.state", "mergeStrategy": "upsert", "value": state}
		return s.call("config/batchWrite", map[string]any{"edits": []any{upsert}}, nil)
	})
	if err == nil && !p.isTrustedByCodex(ctx) {
		err = errors.New("the hook still requires review")
	}
	if err != nil && !errors.Is(err, errNoCodex) {
		return fmt.Errorf("the hook is installed in %s, but Codex did not mark it as trusted: %w: "+
			"start codex and run /hooks", p.Changes[0].Path, err)
	}
	return nil
}

// planTrust plans to tell Codex that the user trusts the hook. A managed hook needs no trust.
func (p *Plan) planTrust(ctx context.Context) error {
	if !p.hook.Managed {
		p.Trust = !p.Changes[0].isEmpty() || !p.isTrustedByCodex(ctx)
	}
	return nil
}

// planDistrust plans to remove Codex's records of trust from config.toml. It does not ask Codex, which may be
// uninstalled by now.
func (p *Plan) planDistrust() error {
	path := filepath.Join(p.CLI.settingsDir(p.hook.Env), "config.toml")
	before, err := readSettingsFile(path)
	if err != nil {
		return fmt.Errorf("failed to read Codex settings: %w", err)
	}

	// Go from the last entry to the first, because each removal renumbers the entries behind it.
	after := before
	for _, own := range slices.Backward(findTrustPositions(&p.Changes[0])) {
		after = withoutTrustRecord(after, own)
	}

	if after != before && !strings.Contains(after, "[hooks.state.") {
		after = withoutTable(after, "[hooks.state]")
	}

	p.Changes = append(p.Changes, Change{Path: path, Before: before, After: after})
	return nil
}

// trustPosition is the place of an entry in the hook list of an event. Codex trusts a hook under the key
// FILE:EVENT:ENTRY:COMMAND, such as /home/ada/.codex/hooks.json:pre_tool_use:0:0.
type trustPosition struct {
	list  string // FILE:EVENT
	entry int
}

// findTrustPositions returns the positions of the hook's own entries, in order.
func findTrustPositions(settings *Change) (positions []trustPosition) {
	root, err := readJSON(settings.Before)
	if err != nil {
		return nil
	}

	hooks := root.field("hooks")
	for i, j := range findOwnEntries(settings.Before, hooks) {
		event := strings.ToLower(capital.ReplaceAllString(hooks.names[i], "${1}_$2"))
		positions = append(positions, trustPosition{list: settings.Path + ":" + event, entry: j})
	}
	return positions
}

// withoutTrustRecord removes the record of an entry from the text of config.toml. It renumbers the records of the later
// entries, which move up in the list. Otherwise Codex would stop running the user's own hooks.
func withoutTrustRecord(config string, removed trustPosition) string {
	prefix := fmt.Sprintf("%s:%d:", removed.list, removed.entry)
	headerPattern := regexp.MustCompile(`\[hooks\.state\.["']` + regexp.QuoteMeta(prefix) + `\d+["']\]`)
	for _, header := range headerPattern.FindAllString(config, -1) {
		config = withoutTable(config, header, "enabled", "trusted_hash")
	}

	// A record with more than Codex writes is kept. Giving its key to another one would make the file invalid.
	if strings.Contains(config, prefix) {
		return config
	}

	keyPattern := regexp.MustCompile(regexp.QuoteMeta(removed.list) + `:\d+:`)
	return keyPattern.ReplaceAllStringFunc(config, func(key string) string {
		entry, _ := strconv.Atoi(strings.Trim(key[len(removed.list):], ":")) // the pattern matches only digits
		if entry < removed.entry {
			return key
		}
		return fmt.Sprintf("%s:%d:", removed.list, entry-1)
	})
}

var capital = regexp.MustCompile(`([a-z])([A-Z])`)

// withoutTable removes a table from a TOML text, unless the table has other keys than the given ones.
func withoutTable(text, header string, keys ...string) string {
	from := strings.Index("\n"+text, "\n"+header+"\n")
	if from < 0 {
		return text
	}

	to := from + len(header) + 1
	for to < len(text) && text[to] != '[' {
		line, _, _ := strings.Cut(text[to:], "\n")
		key, _, _ := strings.Cut(line, " = ")
		if line != "" && !slices.Contains(keys, key) {
			return text
		}
		to = min(to+len(line)+1, len(text))
	}

	if to == len(text) && strings.HasSuffix(text[:from], "\n\n") {
		from-- // also remove the empty line before the table
	}
	return text[:from] + text[to:]
}
