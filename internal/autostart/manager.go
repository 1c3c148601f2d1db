package autostart

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"

	"github.com/bizra/bizra/internal/durable"
)

// Service is a program to keep running.
type Service struct {
	Name        string // of the unit, such as "bizra"
	Description string
	Program     string // absolute path
	Args        []string
	Env         []string // NAME=VALUE, in addition to the manager's environment
	LockFile    string   // locked by the program with [Lock]
	LogFile     string   // for the output, if the manager keeps no log
}

// Manager keeps a service running.
type Manager interface {
	// Name returns the manager's name for display, such as "systemd".
	Name() string
	// Install defines the service, so that it also starts after a reboot or login. It reports whether this changed
	// anything.
	Install(ctx context.Context) (changed bool, err error)
	// Start starts the service if it is not running. With restart, it stops a running one first.
	Start(ctx context.Context, restart bool) error
	// Stop stops the service.
	Stop(ctx context.Context) error
	// Remove stops the service and undoes Install.
	Remove(ctx context.Context) error
	// Restarts says when the service starts again, and how the user can make it start earlier. advice may be "".
	Restarts(ctx context.Context) (when, advice string)
	// Log returns a command that shows the service's log.
	Log() string
}

// Find returns the manager for this login: launchd, systemd, or a background process if there is neither.
func Find(ctx context.Context, s Service) (Manager, error) {
	config, err := os.UserConfigDir()
	switch {
	case err != nil:
		return nil, fmt.Errorf("find the service definition directory: %w", err)
	case runtime.GOOS == "darwin": // config is ~/Library/Application Support
		return &launchdManager{s, filepath.Join(filepath.Dir(config), "LaunchAgents", label(s.Name)+".plist")}, nil
	case systemdRuns(ctx):
		return &systemdManager{s, filepath.Join(config, "systemd", "user", s.Name+".service")}, nil
	}
	return &backgroundManager{s}, nil
}

// command runs a program of the manager. The error contains the program's output.
func command(ctx context.Context, name string, args ...string) (string, error) {
	out, err := exec.CommandContext(ctx, name, args...).CombinedOutput() //nolint:gosec // the manager's own program
	text := strings.TrimSpace(string(out))
	if err != nil {
		return text, fmt.Errorf("%s %s: %w: %s", name, strings.Join(args, " "), err, text)
	}
	return text, nil
}

// write writes a definition and reports whether it changed.
func write(path, text string) (changed bool, err error) {
	if was, err := os.ReadFile(path); err == nil && bytes.Equal(was, []byte(text)) { //nolint:gosec // below the user's configuration
		return false, nil
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil { //nolint:gosec // as the manager's own tools make it
		return false, fmt.Errorf("create the service definition directory: %w", err)
	}
	return true, durable.Swap(path, []byte(text), 0o644, true)
}
