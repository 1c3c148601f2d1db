package autostart

import (
	"os"
	"path/filepath"
	"testing"
)

func TestFind_RequiresHomeDirectory(t *testing.T) {
	t.Setenv("HOME", "")
	t.Setenv("XDG_CONFIG_HOME", "")
	_, err := Find(t.Context(), Service{})
	wantError(t, err, "find the service definition directory")
}

func TestManager_InstallsAndRemovesNothingWithoutDirectory(t *testing.T) {
	t.Setenv("PATH", "") // any command would fail
	file := filepath.Join(os.DevNull, "definition")
	for _, m := range []Manager{&systemdManager{file: file}, &launchdManager{file: file}} {
		changed, err := m.Install(t.Context())
		wantError(t, err, "create the service definition directory")
		if err := m.Remove(t.Context()); err != nil || changed {
			t.Errorf("%s: changed is %v, and Remove returns %v; want nothing to undo", m.Name(), changed, err)
		}
	}
}
