package record

import (
	"os"
	"testing"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/store"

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

// damageStore replaces the store with garbage, until repair is called.
func damageStore(t *testing.T, home *homedir.Home) (repair func()) {
	t.Helper()
	home.Close()
	check.NoError(t, homefile.WriteDurably(home.Path(store.File), []byte("garbage")))
	return func() { check.NoError(t, os.Remove(home.Path(store.File))) }
}
