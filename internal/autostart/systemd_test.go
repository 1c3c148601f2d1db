//go:build systemd

package autostart

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/program"
)

// TestSystemd runs the service under a separate `systemd --user`. `make check-systemd` runs the test. It needs systemd
// and dbus-daemon.
func TestSystemd(t *testing.T) {
	program.Watch(t)

	runtime, config := t.TempDir(), t.TempDir()
	bus := "unix:path=" + filepath.Join(runtime, "bus")
	for name, value := range map[string]string{
		"XDG_RUNTIME_DIR":          runtime,
		"DBUS_SESSION_BUS_ADDRESS": bus,
		"XDG_CONFIG_HOME":          config,
	} {
		t.Setenv(name, value)
	}
	start := func(name string, args ...string) {
		t.Helper()
		c := exec.Command(name, args...)
		c.Stderr = os.Stderr
		if err := c.Start(); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() {
			_ = c.Process.Signal(syscall.SIGTERM)
			_ = c.Wait()
		})
	}
	start("dbus-daemon", "--session", "--nofork", "--address="+bus)
	check.Eventually(t, 20*time.Second, "the bus listens", func() bool {
		_, err := os.Stat(filepath.Join(runtime, "bus"))
		return err == nil
	})
	systemd := []string{"systemd", "--user", "--log-target=console", "--log-level=warning"}
	if _, err := os.Stat("/run/systemd/system"); err != nil {
		// systemd checks that it booted the machine. In a container, a mount namespace makes it believe so. This needs
		// root.
		systemd = append([]string{"unshare", "--mount", "sh", "-c", `mount -t tmpfs none /run/systemd && mkdir /run/systemd/system && exec "$@"`, "sh"}, systemd...)
	}
	start(systemd[0], systemd[1:]...)
	check.Eventually(t, 20*time.Second, "systemd listens", func() bool {
		_, err := os.Stat(filepath.Join(runtime, "systemd", "private"))
		return err == nil
	})
	check.Eventually(t, 20*time.Second, "systemd answers", func() bool { return systemdRuns(t.Context()) })

	s := newTestService(t)
	found, err := Find(t.Context(), s)
	m, ok := found.(*systemdManager)
	if err != nil || !ok {
		t.Fatalf("the manager is %T (%v), want systemd", found, err)
	}
	t.Cleanup(func() {
		if err := m.Remove(context.Background()); err != nil {
			t.Error(err)
		}
	})
	if changed, err := m.Install(t.Context()); err != nil || !changed {
		t.Fatalf("Install: changed %v, %v", changed, err)
	}
	if changed, err := m.Install(t.Context()); err != nil || changed {
		t.Errorf("Install again: changed %v, %v", changed, err)
	}
	if out, err := command(t.Context(), "systemd-analyze", "--user", "verify", m.file); err != nil || out != "" {
		t.Errorf("systemd-analyze has remarks: %v %s", err, out)
	}
	// Start returns when the service has reported that it is ready.
	if err := m.Start(t.Context(), false); err != nil {
		t.Fatal(err)
	}
	first := Running(s.LockFile)
	if first == 0 {
		t.Fatal("Start returned before the service ran")
	}
	if args, err := os.ReadFile(filepath.Join("/proc", strconv.Itoa(first), "cmdline")); err != nil || !strings.Contains(string(args), s.Args[0]) {
		t.Errorf("it was started as %q (%v), want the argument %q", args, err, s.Args[0])
	}
	if err := syscall.Kill(first, syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	second := awaitNewPID(t, s, first)
	// If the disk is full for a minute, the service ends a dozen times. Afterward, it must start again by itself.
	quick := m.file + ".d"
	if err := errors.Join(os.Mkdir(quick, 0o700), os.WriteFile(filepath.Join(quick, "quick.conf"), []byte("[Service]\nRestartSec=10ms\n"), 0o600)); err != nil {
		t.Fatal(err)
	}
	if _, err := command(t.Context(), "systemctl", "--user", "daemon-reload"); err != nil {
		t.Fatal(err)
	}
	for range 12 {
		if err := syscall.Kill(second, syscall.SIGKILL); err != nil {
			t.Fatal(err)
		}
		second = awaitNewPID(t, s, second)
	}
	if err := m.Start(t.Context(), true); err != nil {
		t.Fatal(err)
	}
	if third := Running(s.LockFile); third == 0 || third == second {
		t.Errorf("restarted, the service is process %d, before it was %d", third, second)
	}
	if err := m.Remove(t.Context()); err != nil {
		t.Fatal(err)
	}
	if pid := Running(s.LockFile); pid != 0 {
		t.Errorf("process %d runs after Remove", pid)
	}
	if _, err := os.Stat(m.file); err == nil {
		t.Errorf("after Remove there is still %s", m.file)
	}
}
