package agentcli

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/bizra/bizra/agent/hook/relay"
)

func TestVersions_ReadFromInstallation(t *testing.T) {
	root := t.TempDir()
	for path, text := range map[string]string{
		"node_modules/@openai/codex/package.json": `{"name": "@openai/codex", "version": "0.177.3"}`,
		"node_modules/@openai/codex/bin/codex.js": "",
		"node_modules/other/package.json":         `{"name": "other", "version": "1.0.0"}`,
		"node_modules/other/codex":                "",
		".local/share/claude/versions/2.1.353":    "",
		"node_modules/@openai/bad/package.json":   `{"name": "codex", "version": "rm -rf ~"}`,
		"node_modules/@openai/bad/codex":          "",
	} {
		path = filepath.Join(root, path)
		if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}

	link := filepath.Join(root, "codex")
	if err := os.Symlink(root+"/node_modules/@openai/codex/bin/codex.js", link); err != nil {
		t.Fatal(err)
	}

	for _, c := range []struct{ cli, path, want string }{
		{Codex, link, "0.177.3"},
		{Codex, root + "/node_modules/other/codex", ""},
		{Codex, root + "/node_modules/@openai/bad/codex", ""},
		{Claude, root + "/.local/share/claude/versions/2.1.353", "2.1.353"},
		{Codex, "codex", ""},
		{Codex, "", ""},
	} {
		if got := versionOf(c.cli, c.path); got != c.want {
			t.Errorf("%s at %s has version %q, want %q", c.cli, c.path, got, c.want)
		}
	}

	e := Event{CLI: Codex, Caller: relay.Caller{Parent: os.Getpid()}} // no CLI started the test
	if v := new(Versions).Of(&e); v != "" {
		t.Errorf("the test has started a hook as version %q", v)
	}
}

func TestVersions_CacheIsBoundedAndExpires(t *testing.T) {
	e := &Event{CLI: Codex, Caller: relay.Caller{Parent: os.Getpid()}}
	for _, c := range []struct {
		since time.Time
		known int
		want  string
	}{
		{time.Now().Add(time.Hour), 1, "1.0"},
		{time.Now().Add(-2 * versionsKeptFor), 1, ""},
		{time.Now().Add(time.Hour), versionsMax, ""},
	} {
		v := Versions{since: c.since, known: map[process]string{}}
		for i := range c.known {
			v.known[process{Codex, os.Getpid() + i}] = "1.0"
		}
		if got := v.Of(e); got != c.want {
			t.Errorf("with %d versions known since %v: %q, want %q", c.known, c.since, got, c.want)
		}
	}
}

func FuzzVersion(f *testing.F) {
	f.Add([]byte(`{"name": "@openai/codex", "version": "0.177.3"}`))
	f.Fuzz(func(t *testing.T, text []byte) {
		if v := versionIn(text, Codex); v != "" && !versionForm.MatchString(v) {
			t.Errorf("%q is taken for a version", v)
		}
	})
}
