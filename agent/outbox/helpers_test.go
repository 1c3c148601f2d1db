package outbox

import (
	"strings"
	"testing"

	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/test/kit/check"
)

// newOutbox returns an outbox whose node does not run. The tests with a region are in agent/integration.
func newOutbox(t testing.TB) *Outbox {
	t.Helper()
	home, err := settings.Open(t.TempDir())
	check.NoError(t, err)
	check.NoError(t, home.Configure(func(c *settings.Config) { c.Nodes = []string{"http://127.0.0.1:1"} }))

	records := store.New(home.Dir)
	t.Cleanup(records.Close)
	return New(home.Settings, records)
}

// wantError checks that the text of err contains want.
func wantError(t *testing.T, err error, want string) {
	t.Helper()
	if err == nil {
		t.Errorf("got no error, want one with %q", want)
	} else if !strings.Contains(err.Error(), want) {
		t.Errorf("got the error %v, want one with %q", err, want)
	}
}
