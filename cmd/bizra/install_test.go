package main

import (
	"errors"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/agent/outbox"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/cmd/bizra/internal/service/install"
	"github.com/bizra/bizra/sdk/wire"
)

func TestInstallStatus_Delivery(t *testing.T) {
	now := time.Unix(1_800_000_000, 0)
	oldest := func(age time.Duration, problem string) *outbox.Unsent {
		return &outbox.Unsent{At: store.FormatTime(now.Add(-age)), Problem: problem}
	}

	for name, c := range map[string]struct {
		status   install.Status
		severity wire.Severity
		says     string
	}{
		"on their way": {install.Status{PID: 1, Unsent: 2, OldestUnsent: oldest(time.Second, "")}, wire.SeverityOK, "delivered to"},
		"switched off": {install.Status{Stopped: true}, wire.SeverityOK, "none pending"},
		"no service":   {install.Status{Unsent: 2}, wire.SeverityWarning, "bizra up"},
		"offline":      {install.Status{PID: 1, Joined: true, Problem: "no voter answers"}, wire.SeverityWarning, "network"},
		"own region":   {install.Status{PID: 1, Problem: "stopped", LogCommand: "journalctl"}, wire.SeverityWarning, "journalctl"},
		"held back":    {install.Status{PID: 1, Unsent: 2, OldestUnsent: oldest(time.Hour, "quota")}, wire.SeverityWarning, "quota"},
		"for days":     {install.Status{PID: 1, Unsent: 2, OldestUnsent: oldest(48*time.Hour, "")}, wire.SeverityFault, "2 records are pending"},
		"revoked":      {install.Status{PID: 1, Problem: "refused", Denied: map[string]string{"ada": "revoked"}}, wire.SeverityFault, "revoked"},
	} {
		if got := c.status.CheckDelivery(now); got.Severity != c.severity || !strings.Contains(got.Text+got.Advice, c.says) {
			t.Errorf("%s: the finding is %+v, want %s and %q", name, got, c.severity, c.says)
		}
	}
}

// noPromptUser fails the test if it is asked for the passphrase.
type noPromptUser struct {
	install.User
	t *testing.T
}

func (noPromptUser) NoteChanges(string, []settings.Change) {}

func (u noPromptUser) Passphrase(string) ([]byte, error) {
	u.t.Error("the passphrase was asked")
	return nil, errors.New("no passphrase")
}

func TestSignSettings_RejectsInvalidFileBeforePrompt(t *testing.T) {
	t.Setenv("HOME", t.TempDir())
	for _, file := range []string{settings.FileRules, settings.FileModels} {
		cfg := install.Config{Dir: homedir.Dir(t.TempDir()), User: noPromptUser{t: t}}
		err := errors.Join(os.WriteFile(cfg.Dir.Path(settings.FileApprover), nil, 0o600), os.WriteFile(cfg.Dir.Path(file), []byte("a: b"), 0o600))
		g, errOpen := homedir.Open(string(cfg.Dir))
		if err != nil || errOpen != nil {
			t.Fatal(err, errOpen)
		}
		if _, err := install.SignSettings(t.Context(), cfg, g); err == nil || !strings.Contains(err.Error(), ": line 1") {
			t.Errorf("signing an invalid %s gives %v, want its line", file, err)
		}

		// The person would sign what an agent has written, without seeing it.
		if file != settings.FileModels {
			continue
		}
		if err := install.AddBackend(cfg, g, "llama", "edge", "http://127.0.0.1:1"); err == nil || !strings.Contains(err.Error(), "has unsigned changes") {
			t.Errorf("adding to an unsigned file gives %v", err)
		}
	}
}
