package daemon

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/bizra/bizra/test/kit/check"
)

// TestOptions_AcceptComposeFile checks that the containers of deploy/compose.yaml start nodes with valid options. make
// check-chart checks the file's form.
func TestOptions_AcceptComposeFile(t *testing.T) {
	text, err := os.ReadFile("../../deploy/compose.yaml")
	if err != nil {
		t.Fatal(err)
	}

	var file struct {
		Services map[string]struct{ Command []string }
	}
	if err := yaml.Unmarshal(text, &file); err != nil || len(file.Services) != 3 {
		t.Fatalf("%d services: %v", len(file.Services), err)
	}

	for name, s := range file.Services {
		c := NewOptions()
		if len(s.Command) == 0 || s.Command[0] != "node" {
			t.Fatalf("%s runs %q", name, s.Command)
		}
		if err := c.Flags().Parse(s.Command[1:]); err != nil {
			t.Errorf("%s: %v", name, err)
		}
		if err := c.Check(); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// FuzzSettings checks that every configuration file is either refused, or gives options that `bizra node` can use.
func FuzzSettings(f *testing.F) {
	for _, text := range []string{
		Example(), "listen: [/ip4/10.0.0.7/tcp/4420]\nmin-free: 100\n", "reader:\n  - a\n", "a: &a [*a]", "? [x]\n: y",
		"pin: !!binary AA==", "---\n--- x",
	} {
		f.Add([]byte(text))
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		list, err := parseSettings("node.yaml", text)
		if err != nil {
			return
		}

		c := NewOptions()
		for _, s := range list {
			if s.check() != nil {
				return
			}
			if err := s.applyTo(c.Flags()); err != nil {
				t.Fatalf("%s passed its check, but: %v", s.name, err)
			}
		}
	})
}

// TestOptions_SourcePrecedenceAndSuggestions checks the order of the sources, and what is suggested for an unknown
// option.
func TestOptions_SourcePrecedenceAndSuggestions(t *testing.T) {
	path := filepath.Join(t.TempDir(), "node.yaml")
	given := NewOptions()
	t.Setenv("BIZRA_NODE_MIN_FREE", "2")
	t.Setenv("BIZRA_NODE_LOG_LEVEL", "warn")
	if err := errors.Join(os.WriteFile(path, []byte("data-dir: h\nmin-free: 3\nlog-level: error\n"), 0o600), given.Flags().Parse([]string{"--config", path, "--log-level", "debug"})); err != nil {
		t.Fatal(err)
	}
	if o, err := given.Resolve(); err != nil || o.dataDir != "h" || o.minFree != 2 || o.log != "debug" {
		t.Errorf("got %+v and %v, want the data directory of the file, min-free of the environment and the log of the command line",
			o, err)
	}

	for name, want := range map[string]string{
		"lsiten":  "listen",
		"MinFree": "min-free",
		"tls":     "tls-cert or tls-key",
		"lxxxen":  "",
	} {
		if got := suggestOptions(given.flags, name); !strings.HasSuffix(got, "mean "+want+"?") && got+want != "" {
			t.Errorf("for %q: %q, want %q", name, got, want)
		}
	}
}

func TestOptions_ReportOnlyFirstErrors(t *testing.T) {
	for _, line := range []string{"key%d: 1\n", "key%d: {}\n", "min-free: %d\n"} {
		for _, lines := range []int{faultsMax, 60_000} {
			text := []byte("min-free: 1\n")
			for i := range lines {
				text = fmt.Appendf(text, line, i)
			}
			path, given := filepath.Join(t.TempDir(), "node.yaml"), NewOptions()
			check.NoError(t, os.WriteFile(path, text, 0o600), given.Flags().Set("config", path))

			_, err := given.Resolve()
			check.Equal(t, strings.Count(fmt.Sprint(err), path), faultsMax)
			check.Equal(t, strings.Contains(fmt.Sprint(err), "not shown"), lines > faultsMax)
		}
	}
}

func TestOptions_CleanPathsAndAddresses(t *testing.T) {
	home := t.TempDir()
	t.Setenv("HOME", home)
	t.Setenv("BIZRA_NODE_ARCHIVE", "~/archive")
	t.Chdir(t.TempDir())

	const file = "data-dir: ~/data\nlisten: [\" /ip4/127.0.0.1/tcp/0\\r\\n\"]\n"
	given := NewOptions()
	if err := errors.Join(os.WriteFile("node.yaml", []byte(file), 0o600), given.flags.Set("config", "node.yaml")); err != nil {
		t.Fatal(err)
	}

	resolved := check.Must(given.Resolve())
	check.Equal(t, resolved.dataDir, home+"/data")
	check.Equal(t, resolved.archive, home+"/archive")
	check.Equal(t, resolved.listen, []string{"/ip4/127.0.0.1/tcp/0"})

	// With this file, release 0.1.0 created its region in a directory named ~.
	if err := errors.Join(os.MkdirAll("~/data", 0o700), os.WriteFile("~/data/node.json", nil, 0o600)); err != nil {
		t.Fatal(err)
	}
	check.Equal(t, check.Must(check.Must(given.Resolve()).Config()).DataDir, "./~/data")
}
