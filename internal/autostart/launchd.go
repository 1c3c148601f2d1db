package autostart

import (
	"context"
	"encoding/xml"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"

	"github.com/bizra/bizra/internal/format"
)

// launchdManager runs the service as a launchd agent on macOS.
type launchdManager struct {
	service Service
	file    string
}

func label(name string) string { return "io.github." + name }

// definition returns the property list. KeepAlive restarts the program only if it failed.
func (m *launchdManager) definition() string {
	svc := m.service
	var args, env strings.Builder
	for _, a := range append([]string{svc.Program}, svc.Args...) {
		fmt.Fprintf(&args, "\n\t\t<string>%s</string>", escapeXML(a))
	}

	for _, e := range svc.Env {
		name, value, _ := strings.Cut(e, "=")
		fmt.Fprintf(&env, "\n\t\t<key>%s</key>\n\t\t<string>%s</string>", escapeXML(name), escapeXML(value))
	}

	return fmt.Sprintf(`<?xml version="1.0" encoding="UTF-8"?>
<!DOCTYPE plist PUBLIC "-//Apple//DTD PLIST 1.0//EN" "http://www.apple.com/DTDs/PropertyList-1.0.dtd">
<plist version="1.0">
<dict>
	<key>Label</key>
	<string>%s</string>
	<key>ProgramArguments</key>
	<array>%s
	</array>
	<key>EnvironmentVariables</key>
	<dict>%s
	</dict>
	<key>RunAtLoad</key>
	<true/>
	<key>KeepAlive</key>
	<dict>
		<key>SuccessfulExit</key>
		<false/>
	</dict>
	<key>ProcessType</key>
	<string>Background</string>
	<key>Umask</key>
	<integer>63</integer>
	<key>StandardErrorPath</key>
	<string>%s</string>
</dict>
</plist>
`, label(svc.Name), args.String(), env.String(), escapeXML(svc.LogFile))
}

func escapeXML(s string) string {
	var b strings.Builder
	_ = xml.EscapeText(&b, []byte(s)) // writing to a strings.Builder never fails
	return b.String()
}

func (m *launchdManager) domain() string { return "gui/" + strconv.Itoa(os.Getuid()) }
func (m *launchdManager) target() string { return m.domain() + "/" + label(m.service.Name) }

func (m *launchdManager) Name() string { return "launchd" }
func (m *launchdManager) Log() string  { return "tail " + format.Shell(m.service.LogFile) }

func (m *launchdManager) Install(ctx context.Context) (changed bool, err error) {
	changed, err = write(m.file, m.definition())
	if err != nil || !changed {
		return changed, err
	}
	_, _ = command(ctx, "launchctl", "bootout", m.target()) // launchd keeps the old definition of a loaded agent
	return true, nil
}

func (m *launchdManager) Start(ctx context.Context, restart bool) error {
	if _, err := command(ctx, "launchctl", "print", m.target()); err != nil {
		_, err := command(ctx, "launchctl", "bootstrap", m.domain(), m.file)
		return err
	}
	args := []string{"kickstart", m.target()}
	if restart {
		args = []string{"kickstart", "-k", m.target()}
	}
	_, err := command(ctx, "launchctl", args...)
	return err
}

func (m *launchdManager) Stop(ctx context.Context) error {
	_, err := command(ctx, "launchctl", "bootout", m.target())
	return err
}

func (m *launchdManager) Remove(ctx context.Context) error {
	if _, err := os.Stat(m.file); err != nil {
		return nil //nolint:nilerr // there is nothing to undo
	}
	var err error
	if _, perr := command(ctx, "launchctl", "print", m.target()); perr == nil {
		err = m.Stop(ctx)
	}
	return errors.Join(err, os.Remove(m.file))
}

func (m *launchdManager) Restarts(context.Context) (when, advice string) {
	return "restarts when you log in after a reboot", ""
}
