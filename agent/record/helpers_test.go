package record

import (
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
