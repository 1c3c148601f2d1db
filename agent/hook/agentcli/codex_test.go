package agentcli

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// fakeCodex answers like `codex app-server`: it lists the hooks in the file "untrusted", or in "trusted" after it was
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

// TestCodexTrustsTheHook: Codex runs only hooks that its user trusts. So the installation must fail if Codex does not
// record that.
func TestCodexTrustsTheHook(t *testing.T) {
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
			p, err := Lookup(Codex).PlanInstall(t.Context(), testHook(t))
			if err != nil || !p.Trust {
				t.Fatalf("the plan is %+v, %v; want one that asks Codex to trust the hook", p, err)
			}

			list := func(trust string) string {
				hooks := []codexHook{
					{Key: "theirs", Command: "./check.sh", Path: p.Changes[0].Path, Trust: "untrusted", Enabled: true},
				}
				for _, command := range p.commands()[c.listed:] {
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
