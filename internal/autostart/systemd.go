package autostart

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/user"
	"strings"
)

// systemdManager runs the service as a user unit.
type systemdManager struct {
	service Service
	file    string
}

// systemdRuns reports whether there is a systemd user instance. Containers and logins without a session have none.
func systemdRuns(ctx context.Context) bool {
	_, err := command(ctx, "systemctl", "--user", "show", "--property=Version")
	return err == nil
}

// unit returns the unit file. Some distributions do not allow namespaces in user units, so it uses only restrictions
// that need none.
//
// Restarts are not limited. With a limit, systemd would give up within a minute if the disk is full, and the service
// would not start again when there is room.
func (m *systemdManager) unit() string {
	svc := m.service
	var env strings.Builder
	for _, e := range svc.Env {
		fmt.Fprintf(&env, "Environment=%s\n", quoteUnit(e))
	}
	words := make([]string, 0, 1+len(svc.Args))
	for _, w := range append([]string{svc.Program}, svc.Args...) {
		words = append(words, strings.ReplaceAll(quoteUnit(w), "$", "$$"))
	}
	return fmt.Sprintf(`# Written by "bizra up"; "bizra down" removes it. `+
		`To customize it, run "systemctl --user edit %s".
[Unit]
Description=%s
StartLimitIntervalSec=0

[Service]
Type=notify
ExecStart=%s
%sRestart=on-failure
RestartSec=10
TimeoutStartSec=90
TimeoutStopSec=30
UMask=0077
NoNewPrivileges=yes
LockPersonality=yes
MemoryDenyWriteExecute=yes
RestrictAddressFamilies=AF_UNIX AF_INET AF_INET6 AF_NETLINK
RestrictNamespaces=yes
RestrictRealtime=yes
RestrictSUIDSGID=yes
SystemCallArchitectures=native
SystemCallFilter=@system-service
SystemCallErrorNumber=EPERM

[Install]
WantedBy=default.target
`, svc.Name, strings.ReplaceAll(svc.Description, "%", "%%"), strings.Join(words, " "), env.String())
}

// quoteUnit quotes a word of a unit file.
func quoteUnit(s string) string {
	return `"` + strings.NewReplacer(`\`, `\\`, `"`, `\"`, "%", "%%", "\n", `\n`).Replace(s) + `"`
}

func (m *systemdManager) Name() string { return "systemd" }
func (m *systemdManager) Log() string  { return "journalctl --user -u " + m.service.Name }

func (m *systemdManager) Install(ctx context.Context) (changed bool, err error) {
	if changed, err = write(m.file, m.unit()); err != nil {
		return false, err
	}
	if changed {
		if _, err := command(ctx, "systemctl", "--user", "daemon-reload"); err != nil {
			return false, err
		}
	}

	if _, err := command(ctx, "systemctl", "--user", "is-enabled", "--quiet", m.service.Name); err == nil {
		return changed, nil
	}

	_, err = command(ctx, "systemctl", "--user", "enable", m.service.Name)
	return true, err
}

func (m *systemdManager) Start(ctx context.Context, restart bool) error {
	verb := "start"
	if restart {
		verb = "restart"
	} else if _, err := command(ctx, "systemctl", "--user", "is-active", "--quiet", m.service.Name); err == nil {
		return nil
	}

	// A unit that failed too often starts only after its counter is reset.
	_, _ = command(ctx, "systemctl", "--user", "reset-failed", m.service.Name)
	if _, err := command(ctx, "systemctl", "--user", verb, m.service.Name); err != nil {
		return fmt.Errorf("the service failed to start: run `%s` for details (%w)", m.Log(), err)
	}
	return nil
}

func (m *systemdManager) Stop(ctx context.Context) error {
	_, err := command(ctx, "systemctl", "--user", "stop", m.service.Name)
	return err
}

func (m *systemdManager) Remove(ctx context.Context) error {
	if _, err := os.Stat(m.file); err != nil {
		return nil //nolint:nilerr // there is nothing to undo
	}
	_, err := command(ctx, "systemctl", "--user", "disable", "--now", m.service.Name)
	err = errors.Join(err, os.Remove(m.file))
	_, rerr := command(ctx, "systemctl", "--user", "daemon-reload")
	return errors.Join(err, rerr)
}

// Restarts implements [Manager]. The user's services start at boot only if lingering is enabled.
func (m *systemdManager) Restarts(ctx context.Context) (when, advice string) {
	if u, err := user.Current(); err == nil {
		out, err := command(ctx, "loginctl", "show-user", u.Username, "--property=Linger")
		if err == nil && out == "Linger=yes" {
			return "restarts after a reboot", ""
		}
	}
	return "restarts when you log in after a reboot",
		"run `loginctl enable-linger` to start it at boot, before you log in"
}
