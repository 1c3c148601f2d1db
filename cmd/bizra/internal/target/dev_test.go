package target

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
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
func createLogin(t *testing.T, dir string) (path string) {
	t.Helper()
	keyPath := filepath.Join(dir, "a.key")
	check.NoError(t, fsmtest.Key("operator").Save(keyPath))

	store := filepath.Join(dir, "contexts")
	request := login.Request{Name: "a", Federation: "dev", Region: "a", Role: "operator", OperatorKey: keyPath}
	check.Must(login.Store(store).Begin(request))
	return filepath.Join(store, "a")
}

func TestFindDevLogin_YieldsToToken(t *testing.T) {
	path := createLogin(t, newDevDir(t))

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

func TestSuggestDevContext_OmitsHintIfCommandHasToken(t *testing.T) {
	createLogin(t, newDevDir(t))
	failure := errors.New("no such session")

	if err := new(Options).suggestDevContext(failure); !strings.Contains(err.Error(), "--context") {
		t.Errorf("without a token, got the error %q, want a hint with --context", err)
	}
	if err := (&Options{Token: "secret"}).suggestDevContext(failure); err.Error() != failure.Error() {
		t.Errorf("with a token, got the error %q, want %q", err, failure)
	}
}
