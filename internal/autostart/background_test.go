package autostart

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/bizra/bizra/test/kit/check"
)

// TestBackground_SuggestedCommandsWork runs the commands that the user is told to run, as cron and a shell would.
func TestBackground_SuggestedCommandsWork(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "ada's 100% $HOME")
	program, log := filepath.Join(dir, "program"), filepath.Join(dir, "log")
	if err := errors.Join(os.Mkdir(dir, 0o700), os.WriteFile(program, []byte("#!/bin/sh\necho \"$1 $PLACE\" > \"$PLACE/log\"\n"), 0o700)); err != nil {
		t.Fatal(err)
	}

	m := &backgroundManager{
		Service{Program: program, Args: []string{"two words"}, Env: []string{"PLACE=" + dir}, LogFile: log},
	}
	path := os.Getenv("PATH")
	t.Setenv("PATH", dir)
	if _, advice := m.Restarts(t.Context()); strings.Contains(advice, "crontab") {
		t.Errorf("without crontab: %s", advice)
	}
	if err := os.WriteFile(filepath.Join(dir, "crontab"), nil, 0o700); err != nil {
		t.Fatal(err)
	}

	_, advice := m.Restarts(t.Context())
	t.Setenv("PATH", path)
	_, line, _ := strings.Cut(strings.TrimSuffix(advice, "`"), "@reboot ")
	if strings.Contains(strings.ReplaceAll(line, `\%`, ""), "%") {
		t.Errorf("cron ends the command at a %% in %s", line)
	}
	if out, err := exec.Command("sh", "-c", strings.ReplaceAll(line, `\%`, "%")).CombinedOutput(); err != nil {
		t.Errorf("run the advised line %s: %v: %s", line, err, out)
	}
	if out, err := exec.Command("sh", "-c", m.Log()).CombinedOutput(); err != nil || string(out) != "two words "+dir+"\n" {
		t.Errorf("%s prints %q (%v)", m.Log(), out, err)
	}
}

func TestBackground_StartsAndStopsService(t *testing.T) {
	check.E2E(t)

	s := newTestService(t)
	m := &backgroundManager{s}
	if pid := Running(s.LockFile); pid != 0 {
		t.Fatalf("process %d runs before it was started", pid)
	}
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	t.Cleanup(func() { must(m.Remove(context.Background())) })
	must(m.Start(t.Context(), false))
	first := awaitNewPID(t, s, 0)

	must(m.Start(t.Context(), false))
	if pid := Running(s.LockFile); pid != first {
		t.Errorf("started again, it is process %d, not %d as before", pid, first)
	}
	if _, err := Lock(s.LockFile); !errors.Is(err, ErrRuns) || !strings.Contains(err.Error(), fmt.Sprint(first)) {
		t.Errorf("a second service: %v, want %v and the process %d", err, ErrRuns, first)
	}
	must(m.Start(t.Context(), true))
	second := awaitNewPID(t, s, first)

	must(syscall.Kill(second, syscall.SIGKILL))
	must(m.Stop(t.Context())) // waits until the killed process has ended
	must(m.Start(t.Context(), false))
	awaitNewPID(t, s, second)
	must(m.Stop(t.Context()))
	if pid := Running(s.LockFile); pid != 0 {
		t.Errorf("process %d runs after it was stopped", pid)
	}
}

func TestBackground_ReportsWhyServiceCannotStart(t *testing.T) {
	check.E2E(t)
	m := &backgroundManager{newTestService(t)}
	m.service.Program = filepath.Join(t.TempDir(), "missing")
	wantError(t, m.Start(t.Context(), false), "start the service")

	m.service.LogFile = t.TempDir()
	wantError(t, m.Start(t.Context(), false), "open the service log")
}
