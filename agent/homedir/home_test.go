package homedir_test

import (
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/agent/hook/agentcli"
	"github.com/bizra/bizra/agent/internal/governtest"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/internal/userhome"
	"github.com/bizra/bizra/test/kit/check"
)

// TestOpen_ConcurrentFirstUseSharesKeys opens a new home in many goroutines at once, as CLIs do. All must find the same
// secret and keys.
func TestOpen_ConcurrentFirstUseSharesKeys(t *testing.T) {
	dir := t.TempDir() + "/home"
	var wg sync.WaitGroup
	got := make([]string, 8)
	for i := range got {
		wg.Go(func() {
			h, err := governtest.Open(dir)
			if err != nil {
				t.Error(err)
				return
			}

			key, err := h.Key(h.AgentID(agentcli.Codex))
			if err != nil {
				t.Error(err)
				return
			}

			public := key.Public()
			got[i] = h.ID() + string(public[:])
		})
	}

	wg.Wait()
	for _, g := range got {
		if g != got[0] || g == "" {
			t.Errorf("%x and %x", g, got[0])
		}
	}

	h, err := governtest.Open(dir)
	if err != nil {
		t.Fatal(err)
	}

	claude, err := h.Key(h.AgentID(agentcli.Claude))
	if public := claude.Public(); err != nil || strings.HasSuffix(got[0], string(public[:])) {
		t.Errorf("two CLIs have one key, %v", err)
	}

	err = filepath.WalkDir(dir, func(path string, _ os.DirEntry, err error) error {
		if info, serr := os.Stat(path); err == nil && serr == nil && info.Mode().Perm()&0o077 != 0 {
			t.Errorf("%s has mode %v", path, info.Mode())
		}
		if len(filepath.Ext(path)) > 10 { // a temporary name
			t.Errorf("%s was left behind", path)
		}
		return err
	})
	if err != nil {
		t.Error(err)
	}
}

func TestDefaultHome_VariableCannotBypassSignedSettings(t *testing.T) {
	governtest.NewSignedHome(t, settings.Enforce)
	other := governtest.NewHome(t)
	check.NoError(t, other.Configure(func(c *settings.Config) { c.Mode = settings.Observe }))
	t.Setenv(userhome.Env, other.Dir)
	if !governtest.DeniesHarmfulCall(t, governtest.HomeAt("")) { // a hook without --data-dir
		t.Error("the variable chooses a home that only observes")
	}
}

func TestRepair(t *testing.T) {
	fresh := governtest.HomeAt(t.TempDir())
	check.NoError(t, governtest.WriteFile(fresh, settings.FileConfig, `{"nodes":["http://127.0.0.1:1"]}`))
	if s := governtest.RunHook(t, fresh, governtest.BashBefore("s", "t", "make test")); s.Stdout != "{}\n" {
		t.Errorf("a folder with only a configuration: %+v", s)
	}

	for name, spoil := range map[string]func(path string) error{
		"missing": os.RemoveAll,
		"empty":   func(path string) error { return os.Truncate(path, 0) },
		"cut off": func(path string) error { return os.Truncate(path, 9) },
	} {
		for _, file := range []string{
			settings.FileConfig, settings.FileSecret, store.File, settings.FileBuiltIn, settings.DirKeys + "/ada-workstation.claude-code.key",
		} {
			h := governtest.NewHome(t)
			governtest.RunHook(t, h, governtest.BashBefore("s", "t", governtest.DeniedCommand))
			_, err := h.Key("ada-workstation.claude-code")
			check.NoError(t, err)

			check.NoError(t, spoil(h.Path(file)))
			losses, err := homedir.Repair(h.Dir)
			check.NoError(t, err)
			h, err = governtest.Open(h.Dir)
			check.NoError(t, err)
			_, err = h.Key("ada-workstation.claude-code")
			check.NoError(t, err, h.Configure(func(c *settings.Config) { c.Nodes = []string{"http://127.0.0.1:1"} }))
			if s := governtest.RunHook(t, h, governtest.BashBefore("s", "t2", "make test")); s.Stdout != "{}\n" || file == settings.FileSecret && len(losses) != 1 {
				t.Errorf("%s is %s: the losses are %q, and the answer is %+v", file, name, losses, s)
			}
		}
	}
}

func TestHome_ReportsUnreadableConfiguration(t *testing.T) {
	h := governtest.NewHome(t)
	check.NoError(t, governtest.WriteFile(h, settings.FileConfig, `{"mdoe":"observe"}`))

	_, currentErr := h.Home.Current()
	_, openErr := homedir.OpenStandalone(t.Context(), h.Dir, settings.Standalone{})
	for _, err := range []error{currentErr, openErr} {
		if err == nil || !strings.Contains(err.Error(), `unknown field "mdoe"`) {
			t.Errorf("got %v, want an error that names the field", err)
		}
	}
}

func TestMove_KeepsConfigurationIfKeysCannotChange(t *testing.T) {
	h := governtest.NewHome(t)
	_, err := h.Move(t.Context(), "eu", "../us", func(c *settings.Config) { c.Name = "other" })
	if name := governtest.Reopen(t, h).Config.Name; err == nil || !strings.Contains(err.Error(), "invalid region name") || name == "other" {
		t.Errorf("got %v and the name %s, want an error and the old name", err, name)
	}
}
