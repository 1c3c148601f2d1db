package autostart

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/bizra/bizra/test/kit/check"
)

// TestSystemctl_InstallsStartsAndRemovesUnit runs the manager with a fake systemctl that records its arguments, because
// not every machine has systemd. `make check-systemd` uses a real one.
func TestSystemctl_InstallsStartsAndRemovesUnit(t *testing.T) {
	check.E2E(t)

	bin := t.TempDir()
	calls := filepath.Join(bin, "calls")
	script := "#!/bin/sh\necho \"$2\" >> '" + calls + "'\ncase $2 in is-*|start) [ -e '" + bin + "'/$2 ] ;; esac\n"
	if err := os.WriteFile(filepath.Join(bin, "systemctl"), []byte(script), 0o755); err != nil { // must be executable
		t.Fatal(err)
	}
	t.Setenv("PATH", bin+string(filepath.ListSeparator)+os.Getenv("PATH"))
	s := newTestService(t)
	m := &systemdManager{s, filepath.Join(bin, "systemd", "user", "bizra-test.service")}
	expect := func(what, want string, err error) {
		t.Helper()
		text, rerr := os.ReadFile(calls)
		if got := strings.Join(strings.Fields(string(text)), " "); err != nil || rerr != nil || got != want {
			t.Errorf("%s called systemctl %q (%v, %v), want %q", what, got, err, rerr, want)
		}
		if err := os.RemoveAll(calls); err != nil {
			t.Fatal(err)
		}
	}
	answers := func(verb string) {
		t.Helper()
		if err := os.WriteFile(filepath.Join(bin, verb), nil, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	changed, err := m.Install(t.Context())
	if !changed {
		t.Error("the first Install says that nothing was changed")
	}
	expect("Install", "daemon-reload is-enabled enable", err)
	answers("is-enabled")
	changed, err = m.Install(t.Context())
	if changed {
		t.Error("the second Install says that something was changed")
	}
	expect("Install again", "is-enabled", err)
	if err := m.Start(t.Context(), false); err == nil || !strings.Contains(err.Error(), "`journalctl --user -u bizra-test` for details") {
		t.Errorf("a service that does not start: %v, want the command that says why", err)
	}
	expect("Start", "is-active reset-failed start", nil)
	answers("is-active")
	expect("Start when it runs", "is-active", m.Start(t.Context(), false))
	expect("a restart", "reset-failed restart", m.Start(t.Context(), true))

	unit, err := os.ReadFile(m.file)
	if err != nil {
		t.Fatal(err)
	}
	for _, line := range []string{
		`"-test.run=$$HOME %%h"`, `a \"lock\" at 100%%"`, "Restart=on-failure", "StartLimitIntervalSec=0",
	} {
		if !strings.Contains(string(unit), line) {
			t.Errorf("the unit has no %s:\n%s", line, unit)
		}
	}
	expect("Remove", "disable daemon-reload", m.Remove(t.Context()))
	if _, err := os.Stat(m.file); err == nil {
		t.Errorf("after Remove there is still %s", m.file)
	}
}

func TestSystemctl_ReportsOutputOfFailedCommand(t *testing.T) {
	check.E2E(t)
	fakePrograms(t, map[string]string{"systemctl": "echo Access denied; exit 1"})
	m := &systemdManager{newTestService(t), filepath.Join(t.TempDir(), "bizra-test.service")}

	_, err := m.Install(t.Context())
	wantError(t, err, "daemon-reload: exit status 1: Access denied")
	wantError(t, m.Stop(t.Context()), "stop bizra-test: exit status 1: Access denied")
}

func TestSystemctl_AdvisesLingeringUnlessEnabled(t *testing.T) {
	check.E2E(t)
	for script, advises := range map[string]bool{"echo Linger=yes": false, "echo Linger=no": true, "exit 1": true} {
		fakePrograms(t, map[string]string{"loginctl": script})
		when, advice := new(systemdManager).Restarts(t.Context())
		if strings.Contains(when, "log in") != advises || strings.Contains(advice, "enable-linger") != advises {
			t.Errorf("with %q, the service %s, and the advice is %q", script, when, advice)
		}
	}
}
