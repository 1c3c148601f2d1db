package autostart

import (
	"encoding/xml"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/bizra/bizra/test/kit/check"
)

// TestLaunchd runs the manager with a fake launchctl that records its arguments, because only macOS has the real one.
func TestLaunchd(t *testing.T) {
	check.E2E(t)

	bin := t.TempDir()
	calls := filepath.Join(bin, "calls")
	script := "#!/bin/sh\necho \"$1\" >> '" + calls + "'\n[ \"$1\" != print ] || [ -e '" + bin + "/loaded' ]\n"
	if err := os.WriteFile(filepath.Join(bin, "launchctl"), []byte(script), 0o755); err != nil { // must be executable
		t.Fatal(err)
	}
	t.Setenv("PATH", bin+string(filepath.ListSeparator)+os.Getenv("PATH"))
	s := newTestService(t)
	m := &launchdManager{s, filepath.Join(bin, "LaunchAgents", "x.plist")}
	expect := func(what, want string, err error) {
		t.Helper()
		text, rerr := os.ReadFile(calls)
		if errors.Is(rerr, os.ErrNotExist) {
			rerr = nil
		}
		if got := strings.Join(strings.Fields(string(text)), " "); err != nil || rerr != nil || got != want {
			t.Errorf("%s called launchctl %q (%v, %v), want %q", what, got, err, rerr, want)
		}
		if err := os.RemoveAll(calls); err != nil {
			t.Fatal(err)
		}
	}
	changed, err := m.Install(t.Context())
	if !changed {
		t.Error("the first Install says that nothing was changed")
	}
	expect("Install", "bootout", err)
	changed, err = m.Install(t.Context())
	if changed {
		t.Error("the second Install says that something was changed")
	}
	expect("Install again", "", err)
	expect("Start", "print bootstrap", m.Start(t.Context(), false))
	if err := os.WriteFile(filepath.Join(bin, "loaded"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	expect("Start when it is loaded", "print kickstart", m.Start(t.Context(), true))

	text, err := os.ReadFile(m.file)
	if err != nil {
		t.Fatal(err)
	}
	var values []string
	for dec := xml.NewDecoder(strings.NewReader(string(text))); ; {
		token, err := dec.Token()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			t.Fatalf("the property list is not XML: %v\n%s", err, text)
		}
		if data, ok := token.(xml.CharData); ok && strings.TrimSpace(string(data)) != "" {
			values = append(values, string(data))
		}
	}
	got := strings.Join(values, "\n")
	for _, want := range []string{s.Program, s.Args[0], s.LockFile, s.LogFile} {
		if !strings.Contains(got, want) {
			t.Errorf("the property list lacks %q:\n%s", want, got)
		}
	}
	expect("Remove", "print bootout", m.Remove(t.Context()))
	if _, err := os.Stat(m.file); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("after Remove there is still %s", m.file)
	}
}
