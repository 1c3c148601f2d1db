package govern

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/fsm/federation"
	"github.com/bizra/bizra/service/hook/agentcli"
	"github.com/bizra/bizra/test/kit/check"
)

// TestService submits new records soon after a hook wakes it, and continues after the region was down.
func TestService(t *testing.T) {
	check.E2E(t)

	n := region(t)
	h := newHome(t, n.URL)
	ctx, cancel := context.WithCancel(t.Context())
	told := make(chan error, 100)
	done := make(chan error, 1)
	go func() { done <- h.Drain(ctx, func(err error) { told <- err }) }()
	defer func() {
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
	}()
	check.Eventually(t, check.Patience, "the region's constitution", func() bool {
		p, err := h.Policy()
		return err == nil && p.Region == "a"
	})

	tell(t, h, bashBefore("s1", "t1", deniedCommand))
	began := time.Now()
	check.Eventually(t, check.Patience, "the first record to be submitted", func() bool { return waiting(t, h) == 0 })
	if took := time.Since(began); check.TooSlow(took, 5*time.Second) {
		t.Errorf("the service took %v to notice a record", took)
	}
	if err := n.Down(); err != nil {
		t.Fatal(err)
	}
	tell(t, h, bashBefore("s1", "t2", deniedCommand))
	if err := <-told; err == nil {
		t.Error("the service did not tell that the region is away")
	}
	if waiting(t, h) != 1 {
		t.Errorf("%d records wait, want 1", waiting(t, h))
	}
	if err := n.Up(t.Context()); err != nil {
		t.Fatal(err)
	}
	check.Eventually(t, check.Patience, "the second record to be submitted", func() bool { return waiting(t, h) == 0 })
	if got := story(ledger(t, n)); got != "open computing!FATE_VIOLATION computing!FATE_VIOLATION" { //nolint:dupword // two refusals
		t.Errorf("the ledger has %s", got)
	}
}

// TestHooksDoNotWait holds the locks that a hook needs.
func TestHooksDoNotWait(t *testing.T) {
	h := newHome(t)
	l, err := acquire(t.Context(), h.path(lockDrain), 0)
	if err != nil {
		t.Fatal(err)
	}
	if s := tell(t, h, bashBefore("s1", "t1", deniedCommand)); s.decision() != "deny" || s.output.Message != "" {
		t.Errorf("while a service drains: %+v", s)
	}
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
}

// TestQuota checks what happens when an agent has used up its quota: its calls are still allowed, its records wait, and
// the next session says why.
func TestQuota(t *testing.T) {
	check.E2E(t)

	n := region(t, func(d *federation.Document) { d.Constitution.Limits.ProofsPerDay = 2 })
	h := newHome(t, n.URL)
	for call := range 3 {
		id := fmt.Sprintf("t%d", call)
		if s := tell(t, h, bashBefore("s1", id, "make test")); s.decision() != "" {
			t.Fatalf("call %d: %+v", call, s)
		}
		tell(t, h, bashAfter("s1", id, "make test", `{}`))
	}

	if _, err := h.Flush(t.Context()); !errors.Is(err, errLater) {
		t.Fatalf("flush: %v", err)
	}

	s, err := h.Status()
	if err != nil || len(s.Unsent) != 3 || s.Rejected != 0 || !strings.Contains(s.Unsent[0].Problem, "quota") {
		t.Errorf("status %+v, %v", s, err)
	}

	until := pauses(t, h)[h.AgentID("claude-code")].Until
	midnight := time.Now().Truncate(24 * time.Hour).Add(24 * time.Hour) // UTC; the quota ends then
	if want := min(pauseMax, time.Until(midnight)) - time.Minute; time.Until(until) < want {
		t.Errorf("the oldest record is sent again at %v: want a pause of at least %v", until, want)
	}
	if s := tell(t, h, `{"hook_event_name":"SessionStart","session_id":"s2","cwd":"/"}`); !strings.Contains(s.output.Message, "3 records") || !strings.Contains(s.output.Message, "Try again from") {
		t.Errorf("a new session is told %+v", s)
	}
}

func pauses(t testing.TB, h *Governor) (all map[string]pause) {
	t.Helper()
	succeed(t, h.outbox.look(func(b *backlog) { all = maps.Clone(b.Pauses) }))
	return all
}

func setPause(t testing.TB, h *Governor, p pause) {
	t.Helper()
	err := h.outbox.write(t.Context(), func(*backlog) ([]byte, error) {
		return appendLine(nil, entry{Pause: &p}, nil), nil
	})
	succeed(t, err)
}

// TestAgentsDoNotWaitForEachOther checks that records are submitted if the region does not accept those of another
// agent, for example because it is not registered.
func TestAgentsDoNotWaitForEachOther(t *testing.T) {
	check.E2E(t)

	h := newHome(t) // no node answers yet, so the records wait
	tell(t, h, bashBefore("s1", "t1", deniedCommand))
	tell(t, h, bashBefore("s1", "t2", deniedCommand))
	tellAs(t, h, agentcli.Codex, bashBefore("s2", "t3", deniedCommand))
	setPause(t, h, pause{})
	setPause(t, h, pause{Agent: h.AgentID("claude-code"), Until: time.Now().Add(pauseMax), Problem: "not registered"})
	h.Config.Nodes = []string{region(t).URL}
	d := h.newSubmitter(false)
	defer d.region.Close()

	if err := d.submitAll(t.Context()); !errors.Is(err, errLater) || pauseOf(err) > pauseMax {
		t.Errorf("%v, want a pause", err)
	}
	if left := waiting(t, h); left != 2 || d.done != 1 {
		t.Errorf("%d records were submitted and %d wait, want 1 and 2", d.done, left)
	}
}

// TestPause checks that an item waits for a while if no node answered.
func TestPause(t *testing.T) {
	h := newHome(t)
	began := time.Now()
	tell(t, h, bashBefore("s1", "t1", deniedCommand))
	if p := pauses(t, h)[""]; waiting(t, h) != 1 || p.Until.Before(began.Add(pauseUnreachable)) || time.Until(p.Until) > pauseUnreachable || p.Problem == "" {
		t.Fatalf("%d records wait, with the pause %+v", waiting(t, h), p)
	}

	setPause(t, h, pause{Agent: "", Until: time.Now().Add(pauseMax), Problem: "away"}) // a short pause may be over on a busy machine
	d := h.newSubmitter(false)
	defer d.region.Close()

	if err := d.submitAll(t.Context()); !errors.Is(err, errLater) || !strings.Contains(err.Error(), "waits another") {
		t.Errorf("%v, want a pause", err)
	}

	// A pause from a wrong clock is ignored.
	setPause(t, h, pause{Agent: "", Until: time.Now().Add(365 * 24 * time.Hour), Problem: "away"})
	if err := d.submitAll(t.Context()); !errors.Is(err, errLater) || strings.Contains(err.Error(), "waits another") {
		t.Errorf("%v, want another attempt", err)
	}
}
