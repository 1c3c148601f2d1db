package record

import (
	"errors"
	"testing"

	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/agent/settings"
)

func succeed(t testing.TB, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// newHome makes a home whose region does not run.
func newHome(t testing.TB) *homedir.Home {
	t.Helper()
	home, err := homedir.Open(t.TempDir())
	succeed(t, err)
	t.Cleanup(home.Close)

	succeed(t, home.Configure(func(c *settings.Config) { c.Nodes = []string{"unix:///nowhere"} }))
	return home
}
