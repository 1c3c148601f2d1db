package autostart

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"time"

	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/internal/periodic"
)

const (
	stopTimeout = 30 * time.Second
	stopPoll    = 20 * time.Millisecond
)

// backgroundManager runs the service as a process that survives the end of the terminal session.
type backgroundManager struct{ service Service }

func (m *backgroundManager) Name() string { return "a background process" }
func (m *backgroundManager) Log() string  { return "tail " + format.Shell(m.service.LogFile) }

func (m *backgroundManager) Install(context.Context) (bool, error) { return false, nil }

func (m *backgroundManager) Start(ctx context.Context, restart bool) error {
	if Running(m.service.LockFile) != 0 {
		if !restart {
			return nil
		}
		if err := m.Stop(ctx); err != nil {
			return err
		}
	}

	log, err := os.OpenFile(m.service.LogFile, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return fmt.Errorf("open the service log: %w", err)
	}
	defer log.Close()

	c := exec.Command(m.service.Program, m.service.Args...) //nolint:gosec,noctx // the service must outlive this command
	c.Env = append(os.Environ(), m.service.Env...)
	c.Stdout = log
	c.Stderr = log
	c.Dir = "/"
	c.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	if err := c.Start(); err != nil {
		return fmt.Errorf("start the service: %w", err)
	}
	return c.Process.Release()
}

func (m *backgroundManager) Stop(ctx context.Context) error {
	pid := Running(m.service.LockFile)
	if pid == 0 {
		return nil
	}
	if err := syscall.Kill(pid, syscall.SIGTERM); err != nil && !errors.Is(err, syscall.ESRCH) {
		return fmt.Errorf("stop the service (process %d): %w", pid, err)
	}

	ctx, cancel := context.WithTimeout(ctx, stopTimeout)
	defer cancel()

	for Running(m.service.LockFile) != 0 {
		if periodic.Sleep(ctx, stopPoll) != nil {
			return fmt.Errorf("the service (process %d) did not stop within %v: run `kill -9 %d`; no data will be lost",
				pid, stopTimeout, pid)
		}
	}

	return nil
}

func (m *backgroundManager) Remove(ctx context.Context) error { return m.Stop(ctx) }

func (m *backgroundManager) Restarts(context.Context) (when, advice string) {
	when = "does not restart after a reboot"
	if _, err := exec.LookPath("crontab"); err != nil {
		return when, "no service manager is running for this login session, so run `bizra up` after each reboot"
	}

	var parts []string
	for _, e := range m.service.Env {
		name, value, _ := strings.Cut(e, "=")
		parts = append(parts, name+"="+format.Shell(value))
	}

	for _, w := range append([]string{m.service.Program}, m.service.Args...) {
		parts = append(parts, format.Shell(w))
	}

	line := strings.ReplaceAll(strings.Join(parts, " "), "%", `\%`) // cron reads % as the end of the command
	return when, "no service manager is running for this login session, so run `crontab -e` and add this line to " +
		"start it at boot: `@reboot " + line + "`"
}
