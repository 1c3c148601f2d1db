package install

import (
	"errors"
	"os"
	"strings"
	"testing"

	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/agent/settings"
)

// unaskedUser fails the test if it is asked for the passphrase.
type unaskedUser struct {
	User
	t *testing.T
}

func (unaskedUser) NoteChanges(string, []settings.Change) {}

func (u unaskedUser) Passphrase(string) ([]byte, error) {
	u.t.Error("the passphrase was asked")
	return nil, errors.New("no passphrase")
}

func TestFaultyFileIsRefusedBeforeThePassphrase(t *testing.T) {
	t.Setenv("HOME", t.TempDir())
	for _, file := range []string{settings.FileRules, settings.FileModels} {
		cfg := Config{Dir: homedir.Dir(t.TempDir()), User: unaskedUser{t: t}}
		err := errors.Join(os.WriteFile(cfg.Dir.Path(settings.FileApprover), nil, 0o600), os.WriteFile(cfg.Dir.Path(file), []byte("a: b"), 0o600))
		g, errOpen := homedir.Open(string(cfg.Dir))
		if err != nil || errOpen != nil {
			t.Fatal(err, errOpen)
		}
		if _, err := SignSettings(t.Context(), cfg, g); err == nil || !strings.Contains(err.Error(), ": line 1") {
			t.Errorf("signing an invalid %s gives %v, want its line", file, err)
		}

		// The person would sign what an agent has written, without seeing it.
		if file != settings.FileModels {
			continue
		}
		if err := AddBackend(cfg, g, "llama", "edge", "http://127.0.0.1:1"); err == nil || !strings.Contains(err.Error(), "has unsigned changes") {
			t.Errorf("adding to an unsigned file gives %v", err)
		}
	}
}
