package agentcli

import (
	"bufio"
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/bizra/bizra/test/kit/check"
)

// fakeCodex responds like `codex app-server`: it lists the hooks in the file "untrusted", or in "trusted" after it was
// told to trust them.
const fakeCodex = `#!/bin/sh
dir=$(dirname "$0")
while read -r line; do
	id=$(printf '%s' "$line" | sed 's/.*"id":\([0-9]*\).*/\1/')
	result='"result":{}'
	case $line in
	*'"initialized"'*) continue ;;
	*hooks/list*) result='"result":'$(cat "$dir/untrusted") ;;
	*config/batchWrite*)
		printf '%s' "$line" >"$dir/told"
		if [ -f "$dir/trusted" ]; then cp "$dir/trusted" "$dir/untrusted"; fi
		if [ -f "$dir/refusal" ]; then result='"error":{"message":"config.toml is read-only"}'; fi ;;
	esac
	printf '{"method":"a/notification"}\n{"id":%s,%s}\n' "$id" "$result"
done
`

// TestCodex_InstallRequiresRecordedTrust: Codex runs only hooks that its user trusts. So the installation must fail if
// Codex does not record that.
func TestCodex_InstallRequiresRecordedTrust(t *testing.T) {
	for name, c := range map[string]struct {
		listed  int // entries that Codex does not list
		records bool
		refusal bool
		want    string // of the error; "": none
	}{
		"it records the trust":   {records: true},
		"it records nothing":     {want: "the hook still requires review"},
		"it lists fewer entries": {listed: 1, records: true, want: "entries are listed: start codex and run /hooks"},
		"it refuses":             {refusal: true, want: "config.toml is read-only"},
	} {
		t.Run(name, func(t *testing.T) {
			bin := t.TempDir()
			t.Setenv("PATH", bin+string(os.PathListSeparator)+os.Getenv("PATH"))
			write := func(name, text string) {
				t.Helper()
				if err := os.WriteFile(filepath.Join(bin, name), []byte(text), 0o700); err != nil { // one is a program
					t.Fatal(err)
				}
			}

			write("codex", fakeCodex)
			write("untrusted", `{"data":[]}`)
			p, err := Lookup(Codex).PlanInstall(t.Context(), newTestHook(t))
			if err != nil || !p.Trust {
				t.Fatalf("the plan is %+v, %v; want one that asks Codex to trust the hook", p, err)
			}

			list := func(trust string) string {
				hooks := []codexHook{
					{Key: "theirs", Command: "./check.sh", Path: p.Changes[0].Path, Trust: "untrusted", Enabled: true},
				}
				for _, command := range p.hookCommands()[c.listed:] {
					hooks = append(hooks, codexHook{
						Key:     "ours",
						Command: command,
						Hash:    "9d61",
						Trust:   trust,
						Enabled: true,
						Path:    p.Changes[0].Path,
					})
				}

				text, err := json.Marshal(map[string]any{"data": []any{map[string]any{"hooks": hooks}}})
				if err != nil {
					t.Fatal(err)
				}
				return string(text)
			}

			write("untrusted", list("untrusted"))
			if c.records {
				write("trusted", list("trusted"))
			}
			if c.refusal {
				write("refusal", "")
			}

			err = p.Apply(t.Context())
			if c.want == "" && err != nil || c.want != "" && (err == nil || !strings.Contains(err.Error(), c.want)) {
				t.Errorf("the error is %v, want %q", err, c.want)
			}
			if told, _ := os.ReadFile(filepath.Join(bin, "told")); strings.Contains(string(told), "theirs") || c.listed == 0 && !strings.Contains(string(told), `"trusted_hash":"9d61"`) {
				t.Errorf("Codex was told %s, want that only the hook's own entries are trusted", told)
			}
		})
	}
}

// TestCodex_UninstallRemovesOnlyOwnTrust removes what Codex recorded about the hook's entries, and nothing else.
func TestCodex_UninstallRemovesOnlyOwnTrust(t *testing.T) {
	t.Setenv("PATH", "") // Codex is not run
	h, c := newTestHook(t), Lookup(Codex)
	dir := c.settingsDir(h.Env)
	hooks, config := filepath.Join(dir, "hooks.json"), filepath.Join(dir, "config.toml")
	if err := os.Mkdir(dir, 0o700); err != nil {
		t.Fatal(err)
	}

	write := func(path, text string) {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}

	record := func(event string, entry int) string {
		return fmt.Sprintf("\n[hooks.state.\"%s:%s:%d:0\"]\nenabled = true\ntrusted_hash = \"sha256:9d61\"\n",
			hooks, event, entry)
	}
	for name, test := range map[string]struct{ hooks, before, ours, after string }{
		"only ours": {
			"", "model = \"o\"\n", "\n[hooks.state]\n" + record("pre_tool_use", 0) + record("session_end", 0), "",
		},
		"others before": {
			`{"hooks": {"PreToolUse": [{"hooks": [{"type": "command", "command": "./check.sh"}]}]}}`,
			"model = \"o\"\n" + record("pre_tool_use", 0), record("pre_tool_use", 1) + record("stop", 0), "",
		},
		"others after": {
			"", "", strings.TrimPrefix(record("pre_tool_use", 0), "\n"),
			"\n[projects.\"/shop\"]\ntrust_level = \"trusted\"\n",
		},
		"a note in ours": {"", "model = \"o\"\n" + record("stop", 0) + "# mine\n", "", ""},
	} {
		_ = os.Remove(hooks)
		if test.hooks != "" {
			write(hooks, test.hooks)
		}

		p, err := c.PlanInstall(t.Context(), h)
		mustApply(t, p, err)
		write(config, test.before+test.ours+test.after)
		p, err = c.PlanUninstall(h)
		mustApply(t, p, err)
		want := test.before + strings.TrimPrefix(test.after, "\n")
		if got, err := os.ReadFile(config); err != nil || string(got) != want {
			t.Errorf("%s: %v: config.toml is\n%s\nwant\n%s", name, err, got, want)
		}
	}
}

// Codex trusts a hook by its position, and the entries behind bizra's move up when it is removed.
func TestCodex_UninstallKeepsLaterHooksTrusted(t *testing.T) {
	record := func(position, hash string) string {
		return fmt.Sprintf("[hooks.state.\"/hooks.json:%s\"]\ntrusted_hash = %q\n\n", position, hash)
	}
	ours := trustPosition{list: "/hooks.json:stop", entry: 1}

	for name, c := range map[string]struct{ before, want string }{
		"others before and after": {
			record("stop:0:0", "a") + record("stop:1:0", "ours") + record("stop:2:0", "b") + record("stop:2:1", "c") +
				record("stop:10:0", "d") + record("subagent_stop:2:0", "e"),
			record("stop:0:0", "a") + record("stop:1:0", "b") + record("stop:1:1", "c") +
				record("stop:9:0", "d") + record("subagent_stop:2:0", "e"),
		},
		"an old record at our position": {
			record("stop:1:0", "ours") + record("stop:1:1", "old") + record("stop:2:0", "b"), record("stop:1:0", "b"),
		},
		"ours was never trusted": {record("stop:2:0", "b"), record("stop:1:0", "b")},
		"ours has a note": {
			record("stop:1:0", "ours") + "# mine\n" + record("stop:2:0", "b"),
			record("stop:1:0", "ours") + "# mine\n" + record("stop:2:0", "b"),
		},
	} {
		t.Run(name, func(t *testing.T) { check.Equal(t, withoutTrustRecord(c.before, ours), c.want) })
	}
}

type nopWriteCloser struct{ io.Writer }

func (nopWriteCloser) Close() error { return nil }

// FuzzCodex checks that only the hook's own entries are ever trusted, whatever Codex responds.
func FuzzCodex(f *testing.F) {
	f.Add([]byte(`{"method":"note"}` + "\n" + `{"id":1,"result":{"data":[{"hooks":[{"key":"k","command":"ours","currentHash":"h","trustStatus":"untrusted","sourcePath":"/p"},{"command":"theirs","sourcePath":"/p"}]}]}}` + "\n"))
	f.Add([]byte(`{"id":1,"error":{"message":"no"}}` + "\n"))
	f.Fuzz(func(t *testing.T, text []byte) {
		s := &codexServer{in: nopWriteCloser{io.Discard}, out: bufio.NewReader(bytes.NewReader(text))}
		hooks, err := s.hooksIn("/p", "/f", []string{"ours"})
		for _, h := range hooks {
			if err != nil || h.Command != "ours" || h.Path != "/p" {
				t.Fatalf("hooksIn returned %+v, %v; want only our hook in /p, and no error", h, err)
			}
		}
	})
}

func TestCodex_InstallFailsIfServerIsBroken(t *testing.T) {
	check.E2E(t)
	for want, program := range map[string]string{
		"failed to start Codex":                "#!/missing/interpreter\n",
		"request initialize to Codex failed":   "#!/bin/sh\nread -r line\n",
		"request hooks/list to Codex failed: ": "#!/bin/sh\nread -r line\necho '{\"id\":1}'\n",
	} {
		bin := t.TempDir()
		t.Setenv("PATH", bin)
		check.NoError(t, os.WriteFile(filepath.Join(bin, "codex"), []byte(program), 0o700))
		plan, err := Lookup(Codex).PlanInstall(t.Context(), newTestHook(t))
		check.NoError(t, err)
		wantError(t, plan.Apply(t.Context()), "did not mark it as trusted: "+want)
	}
}
