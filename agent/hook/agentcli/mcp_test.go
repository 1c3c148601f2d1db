package agentcli

import (
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

const (
	mcpHome    = `/home/ada "a"/.bizra`
	mcpProgram = mcpHome + "/bin/bizra"
)

// mcpServers are the entries of a server "db" that runs `npx`, with the arguments that it must get.
var mcpServers = map[string][]string{
	`{"command": "npx", "args": ["-y", "--", "pg"], "env": {"A": "1"}, "other": 1e5}`:       {"-y", "--", "pg"},
	"{\r\n\t\"args\": [ // mine\r\n\t\t\"pg\", /* no */\r\n\t],\r\n\t\"command\":\"npx\",}": {"pg"},
	`{"command": "npx"}`:                   {},
	`{"command": "n\u0070x" /* a */, }`:    {},
	`{"command": "npx", "args": []}`:       {},
	`{"args": [ ], "command": "npx"}`:      {},
	`{"command": "old", "command": "npx"}`: {},
}

// findCursorClient returns the only client of a user, after it has written the settings if there are any.
func findCursorClient(t *testing.T, home, settings string) *MCPClient {
	t.Helper()
	if path := filepath.Join(home, ".cursor", "mcp.json"); settings != "" {
		if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(settings), 0o600); err != nil {
			t.Fatal(err)
		}
	}

	found := FindMCPClients(Env{Home: home}, mcpProgram, mcpHome)
	if len(found) != 1 || found[0].Title != "Cursor" {
		t.Fatalf("found %v, want Cursor", found)
	}
	return found[0]
}

func TestMCPClient_WrapAndUnwrap(t *testing.T) {
	for server, args := range mcpServers {
		home, before := t.TempDir(), "// mine\n{\"z\": 1, \"mcpServers\": {\"a\": "+server+",\n\"db\": "+server+"}}"
		if err := findCursorClient(t, home, before).Wrap(); err != nil {
			t.Fatal(err)
		}

		c := findCursorClient(t, home, "")
		var got struct {
			Servers map[string]struct {
				Command string   `json:"command"`
				Args    []string `json:"args"`
			} `json:"mcpServers"`
		}

		err := json.Unmarshal([]byte(toStrictJSON(c.text)), &got)
		want := append([]string{"mcp", "--name", "db", "--data-dir", mcpHome, "--", "npx"}, args...)
		if db := got.Servers["db"]; err != nil || db.Command != mcpProgram || !slices.Equal(db.Args, want) {
			t.Errorf("%s became %s (%v), want the arguments %q", before, c.text, err, want)
		}
		if len(c.wrap) > 0 || !slices.Equal(c.Wrapped, []string{"a", "db"}) {
			t.Errorf("in %s, %q are wrapped and %q would be wrapped again", c.text, c.Wrapped, c.Unwrapped)
		}
		if err := c.Unwrap(mcpProgram); err != nil || findCursorClient(t, home, "").text != before {
			t.Errorf("%s became %s (%v)", before, findCursorClient(t, home, "").text, err)
		}
	}
}

func TestMCPClient_UnwrapKeepsLaterChanges(t *testing.T) {
	home := t.TempDir()
	if err := findCursorClient(t, home, `{"mcpServers": {"a": {"command": "npx", "args": ["pg"]}, "b": {"command": "uvx"}}}`).Wrap(); err != nil {
		t.Fatal(err)
	}

	// The user changes arguments, renames a server and adds one. Then the client writes the file in its own style.
	changed := strings.NewReplacer(`"pg"`, `"pg@2"`, `"--name", "a"`, `"--more", "--name", "a"`, `"b": {`, `"c": {"command": "new"}, "d": {`).Replace(findCursorClient(t, home, "").text)
	var parsed any
	if err := json.Unmarshal([]byte(changed), &parsed); err != nil {
		t.Fatal(err)
	}

	const want = `{"mcpServers": {"a": {"command": "npx", "args": ["pg@2"]}, "c": {"command": "new"}, "d": {"command": "uvx", "args": []}}}`
	if err := findCursorClient(t, home, encode(parsed)).Unwrap(mcpProgram); err != nil || !isSameJSON(findCursorClient(t, home, "").text, want) {
		t.Errorf("got %s (%v), want %s", findCursorClient(t, home, "").text, err, want)
	}
	if err := findCursorClient(t, home, changed+"}").Unwrap(mcpProgram); err == nil || !strings.Contains(err.Error(), "fix the file") {
		t.Errorf("a broken file with wrapped servers: got %v, want an error", err)
	}
	if c := findCursorClient(t, home, want+"}"); c.Fault == "" || c.Wrap() != nil || c.Unwrap(mcpProgram) != nil {
		t.Errorf("a broken file without wrapped servers has the fault %q, and must not stop `bizra up` or `bizra down`",
			c.Fault)
	}
}

func TestMCPClient_SkipsUnwrappableServers(t *testing.T) {
	c := findCursorClient(t, t.TempDir(), `{"mcpServers": {"web": {"url": "https://example.test"}, "line": {"command": "npx -y pg"}, "odd": {"command": "x", "args": "y"},
		"none": 1, "by hand": {"command": "bizra", "args": ["mcp", "--", "x"]}, "proxy": {"command": `+encode(mcpProgram)+`, "args": ["mcp", "--url", "u"]}}}`)
	if len(c.wrap)+len(c.unwrap) > 0 || len(c.Left) != 4 || !strings.HasPrefix(c.Left[0], "web (uses a URL") || !slices.Equal(c.Wrapped, []string{"by hand", "proxy"}) {
		t.Errorf("got %+v, want no edits, four servers left and two wrapped", c)
	}
}

// FuzzMCPSettings checks that wrapping leaves valid settings with nothing more to wrap, and that unwrapping reverses
// it.
func FuzzMCPSettings(f *testing.F) {
	for server := range mcpServers {
		f.Add(`{"servers": {"db": ` + server + `}}`)
	}

	f.Add(`{"servers": {"db": {"command": "npx", "args": [,]}}}`)
	f.Fuzz(func(t *testing.T, text string) {
		before := MCPClient{field: "servers", text: text}
		if before.readServers(mcpProgram, mcpHome) != nil {
			return
		}

		after := MCPClient{field: "servers", text: applyEdits(text, before.wrap)}
		if err := after.readServers(mcpProgram, mcpHome); err != nil || len(after.wrap) > 0 {
			t.Fatalf("%s became %s: %v", text, after.text, err)
		}
		if got, want := applyEdits(after.text, after.unwrap), applyEdits(text, before.unwrap); got != want {
			t.Fatalf("got %s, want %s", got, want)
		}
	})
}
