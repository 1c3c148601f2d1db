package integration_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/bizra/bizra/agent/hook/agentcli"
	"github.com/bizra/bizra/agent/internal/governtest"
	"github.com/bizra/bizra/agent/outbox"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/test/kit/check"
)

// TestServe_SubmitsPromptlyAndResumesAfterOutage submits new records soon after a hook wakes it, and continues after
// the region was down.
func TestServe_SubmitsPromptlyAndResumesAfterOutage(t *testing.T) {
	check.E2E(t)

	n := startRegion(t)
	h := governtest.NewHome(t, n.URL)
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

	governtest.RunHook(t, h, governtest.BashBefore("s1", "t1", governtest.DeniedCommand))
	began := time.Now()
	check.Eventually(t, check.Patience, "the first record to be submitted", func() bool { return governtest.OutboxLen(t, h) == 0 })
	if took := time.Since(began); check.TooSlow(took, 5*time.Second) {
		t.Errorf("the service took %v to notice a record", took)
	}
	if err := n.Down(); err != nil {
		t.Fatal(err)
	}
	governtest.RunHook(t, h, governtest.BashBefore("s1", "t2", governtest.DeniedCommand))
	if err := <-told; err == nil {
		t.Error("the service did not tell that the region is away")
	}
	if governtest.OutboxLen(t, h) != 1 {
		t.Errorf("%d records wait, want 1", governtest.OutboxLen(t, h))
	}
	if err := n.Up(t.Context()); err != nil {
		t.Fatal(err)
	}
	check.Eventually(t, check.Patience, "the second record to be submitted", func() bool { return governtest.OutboxLen(t, h) == 0 })
	if got := summarize(readLedger(t, n)); got != "computing!FATE_VIOLATION computing!FATE_VIOLATION" { //nolint:dupword // two refusals
		t.Errorf("the ledger has %s", got)
	}
}

// TestPause_LastsWhileQuotaIsExhausted checks what happens when an agent has used up its quota: its calls are still
// allowed, its records wait, and the next session says why.
func TestPause_LastsWhileQuotaIsExhausted(t *testing.T) {
	check.E2E(t)

	n := startRegion(t, func(d *federation.Document) { d.Constitution.Limits.ProofsPerDay = 2 })
	h := governtest.NewHome(t, n.URL)
	for call := range 5 {
		id := fmt.Sprintf("t%d", call)
		if s := governtest.RunHook(t, h, governtest.BashBefore("s1", id, "make test")); s.Decision() != "" {
			t.Fatalf("call %d: %+v", call, s)
		}
		governtest.RunHook(t, h, governtest.BashAfter("s1", id, "make test", `{}`))
	}

	if _, err := h.Flush(t.Context()); !errors.Is(err, outbox.ErrUndecided) {
		t.Fatalf("flush: %v", err)
	}

	s, err := h.Status()
	if err != nil || len(s.Unsent) != 3 || s.Rejected != 0 || !strings.Contains(s.Unsent[0].Problem, "quota") {
		t.Errorf("status %+v, %v", s, err)
	}

	until := readPauses(t, h)[h.AgentID("claude-code")].Until
	midnight := time.Now().Truncate(24 * time.Hour).Add(24 * time.Hour) // UTC; the quota ends then
	if want := min(outbox.PauseMax, time.Until(midnight)) - time.Minute; time.Until(until) < want {
		t.Errorf("the oldest record is sent again at %v: want a pause of at least %v", until, want)
	}
	if s := governtest.RunHook(t, h, `{"hook_event_name":"SessionStart","session_id":"s2","cwd":"/"}`); !strings.Contains(s.Output.Message, "3 records") || !strings.Contains(s.Output.Message, "Try again at") {
		t.Errorf("a new session is told %+v", s)
	}
}

// The service does not wait for the end of a pause if the constitution has changed.
func TestPause_EndsWithNewConstitution(t *testing.T) {
	check.E2E(t)

	n := startRegion(t)
	h := governtest.NewHome(t, n.URL)
	_, err := h.Refresh(t.Context())
	check.NoError(t, err)
	queueCalls(t, h, "s", "ls")
	governtest.SetPause(t, h, store.Pause{
		Agent:   h.AgentID("claude-code"),
		Until:   time.Now().Add(outbox.PauseMax),
		Problem: "the quota is used up",
	})

	adoptDocument(t, n, func(d *federation.Document) { d.Constitution.Limits.ProofsPerDay = 1000 })
	ctx, cancel := context.WithCancel(t.Context())
	var service sync.WaitGroup
	defer service.Wait()
	defer cancel()

	service.Go(func() { _ = h.Drain(ctx, func(error) {}) })
	check.Eventually(t, check.Patience, "the records to be submitted", func() bool { return governtest.OutboxLen(t, h) == 0 })
}

// TestPause_DoesNotDelayOtherAgents checks that records are submitted if the region does not accept those of another
// agent, for example because it is not registered.
func TestPause_DoesNotDelayOtherAgents(t *testing.T) {
	check.E2E(t)

	h := governtest.NewHome(t) // no node responds yet, so the records wait
	governtest.RunHook(t, h, governtest.BashBefore("s1", "t1", governtest.DeniedCommand))
	governtest.RunHook(t, h, governtest.BashBefore("s1", "t2", governtest.DeniedCommand))
	governtest.RunHookAs(t, h, agentcli.Codex, governtest.BashBefore("s2", "t3", governtest.DeniedCommand))
	governtest.SetPause(t, h, store.Pause{})
	governtest.SetPause(t, h, store.Pause{Agent: h.AgentID("claude-code"), Until: time.Now().Add(outbox.PauseMax), Problem: "not registered"})
	h.Config.Nodes = []string{startRegion(t).URL}
	h.Outbox().SubmitTimeout = check.Patience
	check.NoError(t, h.Outbox().SubmitNow(t.Context()))
	if left := governtest.OutboxLen(t, h); left != 2 {
		t.Errorf("%d records wait, want the 2 of the paused agent", left)
	}
}
