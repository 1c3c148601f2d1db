package modelcall

import (
	"errors"
	"testing"

	"github.com/bizra/bizra/agent/govern"
	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/agent/settings"
)

func noError(t testing.TB, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// newMeter returns the meter of a new home, whose node does not run unless a URL is given.
func newMeter(t *testing.T, urls ...string) *Meter {
	t.Helper()
	if len(urls) == 0 {
		urls = []string{"http://127.0.0.1:1"}
	}

	m := openMeter(t, t.TempDir()+"/home")
	noError(t, m.home.Configure(func(c *settings.Config) { c.Name, c.Nodes = "ada-workstation", urls }))
	return m
}

// reopenMeter returns the meter that another process has for the same home.
func reopenMeter(t *testing.T, m *Meter) *Meter {
	t.Helper()
	return openMeter(t, m.home.Dir)
}

func openMeter(t *testing.T, dir string) *Meter {
	t.Helper()
	home, err := homedir.Open(dir)
	noError(t, err)
	t.Cleanup(home.Close)
	return NewMeter(home, govern.New(home))
}

func flushOutbox(t *testing.T, m *Meter) {
	t.Helper()
	_, err := m.governor.Flush(t.Context())
	noError(t, err)
}
