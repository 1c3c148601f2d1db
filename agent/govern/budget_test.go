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

func TestATurnStopsAtItsBudget(t *testing.T) {
	check.E2E(t)

	n := region(t, nanoBudget)
	h := quietHome(t, n.URL)
	allowed := make(chan *policy.Call, 20)
	var parallel sync.WaitGroup
	for i := range cap(allowed) {
		call := eventFor(t, bashBefore("s", fmt.Sprint(i), "make"))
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
	if got := tell(t, h, bashBefore("s", "late", "make")); !strings.Contains(got.reason(), "budget of 7 calls") {
		t.Errorf("a further call gets %+v, want a denial that names the budget", got)
	}

	tell(t, h, `{"session_id":"s","cwd":"/home/ada/shop","hook_event_name":"UserPromptSubmit","prompt":"Go on."}`)
	runCall(t, h, eventFor(t, bashBefore("s", "next", "make")))
	flush(t, h)
	if got := story(ledger(t, n)); strings.Contains(got, "!") || reputationOf(t, h) != reputation.Clean().Reputation {
		t.Errorf("the ledger has %q with reputation %v, want no denial and no loss", got, reputationOf(t, h))
	}
}

func TestAFullSessionOfAProcessIsReplaced(t *testing.T) {
	check.E2E(t)

	n := region(t, nanoBudget)
	h := quietHome(t, n.URL)
	for range 8 {
		runCall(t, h, listing(t))
	}
	flush(t, h)

	if got, want := story(ledger(t, n)), strings.Repeat("computing=done ", 7)+"terminated computing=done"; got != want {
		t.Errorf("the ledger has %q, want %q", got, want)
	}
}

func TestACallThatRanBeforeALowerBudgetIsRecorded(t *testing.T) {
	check.E2E(t)

	n := region(t)
	h := quietHome(t, n.URL)
	for range 7 {
		runCall(t, h, listing(t))
	}
	flush(t, h)
	if got := ledger(t, n)[0].data["tier"]; got != "mega" {
		t.Errorf("the session of a process has the tier %v, want mega", got)
	}

	runCall(t, h, listing(t))
	adopt(t, n, nanoBudget)
	flush(t, h)
	if got := story(ledger(t, n)); !strings.Contains(got, "computing=done!BUDGET_EXCEEDED") || gapsOf(t, h) != "" {
		t.Errorf("the ledger has %q with the gaps %q, want the denied call with its result", got, gapsOf(t, h))
	}
}
