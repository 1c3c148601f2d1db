package governtest

import (
	"context"
	"errors"
	"os"
	"testing"

	"github.com/bizra/bizra/agent/approval"
	"github.com/bizra/bizra/agent/gateway/modelcall"
	"github.com/bizra/bizra/agent/govern"
	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/outbox"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/internal/durable"
)

// Home is one process's view of a home directory, with the governor and the meter of model calls that use it.
type Home struct {
	*homedir.Home
	*govern.Governor
	Meter *modelcall.Meter
}

// Approvals returns the manager of the home's approval requests.
func (h *Home) Approvals() *approval.Manager { return approval.NewManager(h.Home) }

func withGovernor(home *homedir.Home) *Home {
	governor := govern.New(home)
	return &Home{Home: home, Governor: governor, Meter: modelcall.NewMeter(home, governor)}
}

// Open opens the home in a directory, as a new process does.
func Open(dir string) (*Home, error) {
	home, err := homedir.Open(dir)
	return withGovernor(home), err
}

// OpenStandalone opens the home of a single agent, as in a container.
func OpenStandalone(ctx context.Context, dir string, agent settings.Standalone) (*Home, error) {
	home, err := homedir.OpenStandalone(ctx, dir, agent)
	return withGovernor(home), err
}

// HomeAt returns a home that only names a directory. It reads and creates nothing.
func HomeAt(dir string) *Home {
	return withGovernor(&homedir.Home{Home: &settings.Home{Settings: &settings.Settings{Dir: dir}}})
}

// NewHome creates a home that submits to the nodes at urls. Without any, its region is unreachable.
func NewHome(t testing.TB, urls ...string) *Home {
	t.Helper()
	h, err := Open(t.TempDir() + "/home")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(h.Store.Close)

	if err := h.Configure(func(c *settings.Config) {
		c.Name, c.Nodes = "ada-workstation", urls
		if len(urls) == 0 {
			c.Nodes = []string{"http://127.0.0.1:1"}
		}
	}); err != nil {
		t.Fatal(err)
	}

	return h
}

// NewOfflineHome returns a home whose records stay in the outbox, because another process seems to submit them.
func NewOfflineHome(t testing.TB) *Home {
	t.Helper()
	h := NewHome(t)
	l, err := durable.Lock(t.Context(), h.Path(outbox.LockDrain), 0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	return h
}

// NewOfflineHomeWithRules returns a home without a region, whose person has added rules.
func NewOfflineHomeWithRules(t testing.TB, rules string) *Home {
	t.Helper()
	h := NewOfflineHome(t)
	noError(t, os.WriteFile(h.Path(settings.FileRules), []byte("rules:\n"+rules), 0o600))
	return h
}

// Reopen opens a home again, as another process would.
func Reopen(t testing.TB, h *Home) *Home {
	t.Helper()
	other, err := Open(h.Dir)
	noError(t, err)
	t.Cleanup(other.Store.Close)
	return other
}

// MarkAttended stores that the region reports an agent as attended, so that a prompt can approve its calls.
func MarkAttended(t testing.TB, h *Home, name string) {
	t.Helper()
	id := h.AgentID(name)
	known := map[string]any{"agent": id, "attended": true}
	noError(t, homefile.WriteJSON(h.Path("admissions", homefile.KeyOf(id)+".json"), known, false))
}

// WriteFile replaces one of the home's files without a signature, as an agent could.
func WriteFile(h *Home, file, text string) error {
	return os.WriteFile(h.Path(file), []byte(text), homefile.FileMode)
}

// Flush submits all records in the outbox.
func Flush(t testing.TB, h *Home) {
	t.Helper()
	if _, err := h.Flush(t.Context()); err != nil {
		t.Fatal(err)
	}
}

// noError ends the test if any of the errors is not nil. Only test files may import package check, which has the same.
func noError(t testing.TB, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}
