package autostart

import (
	"context"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/bizra/bizra/test/kit/check"
)

const envLock = "USERSERVICE_TEST_LOCK"

// TestMain also runs as the service: a process that holds its lock until it is stopped.
func TestMain(m *testing.M) {
	if path := os.Getenv(envLock); path != "" {
		os.Exit(serviceMain(path)) //nolint:forbidigo // TestMain has nobody to return an error to
	}
	os.Exit(m.Run()) //nolint:forbidigo // as above
}

func serviceMain(path string) int {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()

	release, err := Lock(path)
	if err == nil {
		err = Ready()
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}

	<-ctx.Done()
	if err := release(); err != nil {
		return 1
	}
	return 0
}

// TestAdviceWithoutManager runs the commands that the user is told to run, as cron and a shell would.
func TestAdviceWithoutManager(t *testing.T) {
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
	_, line, _ := strings.Cut(advice, "@reboot ")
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

func testService(t *testing.T) Service {
	t.Helper()
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}

	dir := t.TempDir()
	lock := filepath.Join(dir, `a "lock" at 100%`)
	return Service{
		Name: "bizra-test", Description: "a test", Program: self, Args: []string{"-test.run=$HOME %h"},
		Env: []string{envLock + "=" + lock}, LockFile: lock, LogFile: filepath.Join(dir, "log"),
	}
}

// await waits until the service runs with a new process ID, and returns the ID.
func await(t *testing.T, s Service, before int) int {
	t.Helper()
	tick := time.NewTicker(10 * time.Millisecond)
	defer tick.Stop()

	for deadline := time.Now().Add(check.Patience); time.Now().Before(deadline); <-tick.C {
		if pid := Running(s.LockFile); pid != 0 && pid != before {
			return pid
		}
	}

	log, _ := os.ReadFile(s.LogFile)
	t.Fatalf("the service does not run; it said %q", log)
	return 0
}

func TestBackground(t *testing.T) {
	check.E2E(t)

	s := testService(t)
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
	first := await(t, s, 0)

	must(m.Start(t.Context(), false))
	if pid := Running(s.LockFile); pid != first {
		t.Errorf("started again, it is process %d, not %d as before", pid, first)
	}
	if _, err := Lock(s.LockFile); !errors.Is(err, ErrRuns) || !strings.Contains(err.Error(), fmt.Sprint(first)) {
		t.Errorf("a second service: %v, want %v and the process %d", err, ErrRuns, first)
	}
	must(m.Start(t.Context(), true))
	second := await(t, s, first)

	must(syscall.Kill(second, syscall.SIGKILL))
	must(m.Stop(t.Context())) // waits until the killed process has ended
	must(m.Start(t.Context(), false))
	await(t, s, second)
	must(m.Stop(t.Context()))
	if pid := Running(s.LockFile); pid != 0 {
		t.Errorf("process %d runs after it was stopped", pid)
	}
}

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
	s := testService(t)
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
