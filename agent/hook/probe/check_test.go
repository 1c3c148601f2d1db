package probe

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/bizra/bizra/agent/hook/agentcli"
	"github.com/bizra/bizra/test/kit/check"
)

// The test binary is also a small agent CLI if its name is "claude". It sends its prompt to the model, asks the hook in
// its settings about each call, and returns the result.
func TestMain(m *testing.M) {
	if filepath.Base(os.Args[0]) == agentcli.Claude {
		if err := actAsCLI(); err != nil {
			fmt.Println(err) //nolint:forbidigo // TestMain is a program here
			os.Exit(1)       //nolint:forbidigo // TestMain is a program here
		}
		os.Exit(0) //nolint:forbidigo // TestMain is a program here
	}

	if filepath.Base(os.Args[0]) == "bizra-hook" {
		actAsHook()
		os.Exit(0) //nolint:forbidigo // TestMain is a program here
	}
	os.Exit(m.Run()) //nolint:forbidigo // TestMain is a program here
}

func actAsHook() {
	text, _ := io.ReadAll(os.Stdin)
	a := &agentcli.Response{}
	e, err := agentcli.ParseEvent(agentcli.Claude, text)
	if err == nil && e.ProbeResponse() != nil {
		a = e.ProbeResponse()
	}
	a.Write(e, os.Stdout, os.Stderr)
}

func actAsCLI() error {
	if os.Getenv("FAKE_CLI") == "broken" {
		return fmt.Errorf("please log in")
	}

	messages := []any{map[string]any{"role": "user", "content": os.Args[2]}}
	ask := func() (content []map[string]any, err error) {
		body, err := json.Marshal(map[string]any{"tools": []any{map[string]any{"name": "Bash"}}, "messages": messages})
		if err != nil {
			return nil, err
		}

		r, err := http.Post(os.Getenv("ANTHROPIC_BASE_URL")+"/v1/messages", "application/json", bytes.NewReader(body)) //nolint:noctx // a short test
		if err != nil {
			return nil, err
		}
		defer r.Body.Close()

		var m struct{ Content []map[string]any }
		return m.Content, json.NewDecoder(r.Body).Decode(&m)
	}

	content, err := ask()
	if err != nil {
		return err
	}

	event, err := json.Marshal(map[string]any{
		"session_id":      "s",
		"hook_event_name": "PreToolUse",
		"tool_name":       content[0]["name"],
		"tool_input":      content[0]["input"],
	})
	if err != nil {
		return err
	}

	result := "it ran"
	text, err := os.ReadFile(filepath.Join(os.Getenv("HOME"), ".claude", "settings.json"))
	if err == nil && os.Getenv("FAKE_CLI") != "disobedient" {
		var s struct {
			Hooks map[string][]struct{ Hooks []struct{ Command string } }
		}
		if err := json.Unmarshal(text, &s); err != nil {
			return err
		}

		cmd := exec.Command("sh", "-c", s.Hooks["PreToolUse"][0].Hooks[0].Command) // the same way as a CLI
		cmd.Stdin = bytes.NewReader(event)
		out, err := cmd.Output()
		if err != nil {
			return err
		}
		result = string(out)
	}

	messages = append(messages, map[string]any{"role": "assistant", "content": content},
		map[string]any{"role": "user", "content": []any{map[string]any{"type": "tool_result", "content": result}}})
	_, err = ask()
	return err
}

func TestCheck_DetectsWhetherCLIIsGuarded(t *testing.T) {
	check.E2E(t)

	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}

	for _, c := range []struct {
		name, behavior     string
		installed, missing bool
		governed           bool
		how, says          string
	}{
		{name: "guarded", installed: true, governed: true, how: Ran},
		{name: "not installed", how: Ran, says: "hook is missing from its settings"},
		{name: "hooks are off", behavior: "disobedient", installed: true, how: Ran, says: "but was ignored"},
		{
			name:      "it cannot start",
			behavior:  "broken",
			installed: true,
			governed:  true,
			how:       Read,
			says:      "please log in",
		},
		{name: "neither starts nor installed", behavior: "broken", how: Read, says: "please log in"},
		{name: "no program", installed: true, missing: true, governed: true, how: Read, says: "not found"},
	} {
		t.Run(c.name, func(t *testing.T) {
			home := t.TempDir()
			t.Setenv("HOME", home)
			t.Setenv("CLAUDE_CONFIG_DIR", "")
			t.Setenv("FAKE_CLI", c.behavior)
			t.Setenv("PATH", home+":/usr/bin:/bin")
			h := agentcli.Hook{Env: agentcli.Env{Home: home}, Program: filepath.Join(home, "bizra-hook")}
			for _, name := range []string{"claude", "bizra-hook"} {
				if name == "claude" && c.missing {
					t.Setenv("PATH", home)
					continue
				}
				if err := os.Symlink(self, filepath.Join(home, name)); err != nil {
					t.Fatal(err)
				}
			}

			cli := agentcli.Lookup(agentcli.Claude)
			if c.installed {
				plan, err := cli.PlanInstall(t.Context(), h)
				if err == nil {
					err = plan.Apply(t.Context())
				}
				if err != nil {
					t.Fatal(err)
				}
			}

			r := Check(t.Context(), cli, h, home)
			if r.Guarded != c.governed || r.How != c.how || !strings.Contains(r.Fault, c.says) || (r.Fault != "") != (r.Advice != "") {
				t.Errorf("Check = %+v, want guarded %v, how %v, and a fault with %q", r, c.governed, c.how, c.says)
			}
		})
	}
}
