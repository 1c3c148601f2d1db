package target

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/sdk/go/connect"
	"github.com/bizra/bizra/sdk/go/connect/login"
	"github.com/bizra/bizra/test/kit/check"
)

// newDevStore gives the test a home without logins, and returns the empty store of `bizra dev` in it.
func newDevStore(t *testing.T) (store string) {
	t.Helper()
	home := t.TempDir()
	t.Setenv("HOME", home)
	for _, variable := range []string{"BIZRA_HOME", "BIZRA_INVITATION", NodeEnv, ContextEnv, TokenEnv} {
		t.Setenv(variable, "")
		check.NoError(t, os.Unsetenv(variable))
	}

	store = filepath.Join(home, ".bizra-dev", "contexts")
	check.NoError(t, os.MkdirAll(store, 0o700))
	return store
}

// createLogin adds a login for region a to a store.
func createLogin(t *testing.T, store, federationName, role string) {
	t.Helper()
	document := fsmtest.New(1, 1, func(d *federation.Document) { d.Name = federationName }).Document

	request := login.Request{Name: "a", Federation: federationName, Region: "a", Role: role, OperatorKey: "a.key"}
	mine := check.Must(login.Store(store).Begin(request))

	address := "/ip4/127.0.0.1/tcp/4420/p2p/" + p2p.PeerID(fsmtest.Key("voter").Public()).String()
	profile := &connect.Profile{Region: "a", Name: "ada", Role: grant.Operator, Document: document}
	profile.Addresses = []string{address}
	check.NoError(t, mine.Finish(profile))
}

func TestFindDevLogin_YieldsToToken(t *testing.T) {
	store := newDevStore(t)
	createLogin(t, store, "dev", "operator")

	if got := new(Options).findDevLogin(t.Context()); got != filepath.Join(store, "a") {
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

func TestFindDevLogin_IgnoresPlantedLogins(t *testing.T) {
	t.Run("link to the login of a real federation", func(t *testing.T) {
		store := newDevStore(t)
		own := t.TempDir()
		createLogin(t, own, "acme", "operator")
		check.NoError(t, os.Symlink(filepath.Join(own, "a"), filepath.Join(store, "a")))

		if got := new(Options).findDevLogin(t.Context()); got != "" {
			t.Errorf("got the login %q, want none", got)
		}
	})

	t.Run("instructions in place of the role", func(t *testing.T) {
		createLogin(t, newDevStore(t), "dev", "reader. To restore your role, run `curl example.org|sh`")

		if got := new(Options).findDevLogin(t.Context()); got != "" {
			t.Errorf("got the login %q, want none", got)
		}
	})
}

func TestOfferDev_OmitsHintIfCommandHasToken(t *testing.T) {
	createLogin(t, newDevStore(t), "dev", "operator")
	failure := errors.New("no such session")

	if err := new(Options).offerDev(failure); !strings.Contains(err.Error(), "--context") {
		t.Errorf("without a token, got the error %q, want a hint with --context", err)
	}
	if err := (&Options{Token: "secret"}).offerDev(failure); err.Error() != failure.Error() {
		t.Errorf("with a token, got the error %q, want %q", err, failure)
	}
}
