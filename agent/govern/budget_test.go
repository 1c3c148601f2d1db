package govern_test

import (
	"fmt"
	"strings"
	"sync"
	"testing"

	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/governance/budget"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/governance/reputation"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/test/kit/check"
)

func nanoBudget(d *federation.Document) { d.Constitution.Budget.TierMax = budget.Nano }

func TestBudget_DeniesFurtherCallsOfTurn(t *testing.T) {
	check.E2E(t)

	n := startRegion(t, nanoBudget)
	h := newManualHome(t, n.URL)
	allowed := make(chan *policy.Call, 20)
	var parallel sync.WaitGroup
	for i := range cap(allowed) {
		call := callFromEvent(t, bashBefore("s", fmt.Sprint(i), "make"))
		call.Agent = bot
		parallel.Go(func() {
			if h.Before(t.Context(), call).Verdict == effect.Allow {
				allowed <- call
			}
		})
	}
	parallel.Wait()
	close(allowed)
	if len(allowed) != 7 {
		t.Fatalf("%d parallel calls may run, want 7", len(allowed))
	}

	// A repeated question about an allowed call costs nothing.
	for call := range allowed {
		runCall(t, h, call)
	}
	if got := runHook(t, h, bashBefore("s", "late", "make")); !strings.Contains(got.Reason(), "budget of 7 calls") {
		t.Errorf("a further call gets %+v, want a denial that names the budget", got)
	}

	runHook(t, h, `{"session_id":"s","cwd":"/home/ada/shop","hook_event_name":"UserPromptSubmit","prompt":"Go on."}`)
	runCall(t, h, callFromEvent(t, bashBefore("s", "next", "make")))
	flush(t, h)
	if got := summarize(readLedger(t, n)); strings.Contains(got, "!") || reputationOf(t, h) != reputation.Clean().Reputation {
		t.Errorf("the ledger has %q with reputation %v, want no denial and no loss", got, reputationOf(t, h))
	}
}

func TestFlush_ReplacesSessionThatReachesBudget(t *testing.T) {
	check.E2E(t)

	n := startRegion(t, nanoBudget)
	h := newManualHome(t, n.URL)
	for range 8 {
		runCall(t, h, lsCall(t))
	}
	flush(t, h)

	if got, want := summarize(readLedger(t, n)), strings.Repeat("computing=done ", 7)+"terminated computing=done"; got != want {
		t.Errorf("the ledger has %q, want %q", got, want)
	}
}

func TestBudget_CallThatRanBeforeReductionIsRecorded(t *testing.T) {
	check.E2E(t)

	n := startRegion(t)
	h := newManualHome(t, n.URL)
	for range 7 {
		runCall(t, h, lsCall(t))
	}
	flush(t, h)
	if got := readLedger(t, n)[0].data["tier"]; got != "mega" {
		t.Errorf("the session of a process has the tier %v, want mega", got)
	}

	runCall(t, h, lsCall(t))
	adoptDocument(t, n, nanoBudget)
	flush(t, h)
	if got := summarize(readLedger(t, n)); !strings.Contains(got, "computing=done!BUDGET_EXCEEDED") || gapsOf(t, h) != "" {
		t.Errorf("the ledger has %q with the gaps %q, want the denied call with its result", got, gapsOf(t, h))
	}
}
