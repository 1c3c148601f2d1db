package memory

import (
	"strings"
	"testing"

	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/test/kit/check"
)

// newHome makes a home whose region does not run.
func newHome(t testing.TB) *homedir.Home {
	t.Helper()
	home, err := homedir.Open(t.TempDir())
	check.NoError(t, err)
	t.Cleanup(home.Close)

	check.NoError(t, home.Configure(func(c *settings.Config) { c.Nodes = []string{"unix:///nowhere"} }))
	return home
}

// newStore returns the person's memory in a new home, which has no region.
func newStore(t *testing.T) *Store {
	t.Helper()
	return OfPerson(newHome(t), t.TempDir())
}

// wantError checks that the text of err contains want.
func wantError(t *testing.T, err error, want string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("got the error %v, want one with %q", err, want)
	}
}
