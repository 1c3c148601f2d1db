package record

import (
	"os"
	"testing"
	"time"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/store"

	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/governance/budget"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/test/kit/check"
)

// Values of [policy.Call.Event].
const hookEvent, sdkEvent = "PreToolUse", ""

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

// newRecorder returns the recorder of a new home, whose records stay in the outbox.
func newRecorder(t *testing.T) *Recorder {
	t.Helper()
	home := newHome(t)
	home.Outbox().Served.Store(true)
	return New(home)
}

func parseInput(text string) pci.Value { return check.Must(policy.ParseInput([]byte(text))) }

// refundCall returns a call as it arrives with an event. Its other fields are always the same.
func refundCall(event string) *policy.Call {
	input := parseInput(`{"order":7,"note":"late"}`)
	return &policy.Call{Agent: "a", Session: "s", ID: "1", Tool: "refund", Input: input, Dir: "/shop", Event: event}
}

// allowedAttempt returns the attempt of a call that no rule stops. It stores nothing.
func allowedAttempt(r *Recorder, call *policy.Call) *Attempt {
	ruled, began := &policy.Ruling{Verdict: effect.Allow, Tier: budget.DefaultTier}, time.Now()
	att := r.NewAttempt(call, ruled, NewLine(call, ruled, began), began)
	att.DigestInput()
	return att
}

// savePending stores pending calls as they are.
func savePending(t *testing.T, r *Recorder, calls ...*Pending) {
	t.Helper()
	check.NoError(t, r.home.Store.Update(t.Context(), func(tx *store.Tx) error {
		for _, pending := range calls {
			pending.save(tx)
		}
		return nil
	}))
}
