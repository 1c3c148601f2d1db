package govern_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/bizra/bizra/agent/hook/agentcli"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/governance/reputation"
	"github.com/bizra/bizra/node/nodetest"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

func TestLoopWarning_FollowsFifthIdenticalResult(t *testing.T) {
	h := newHome(t)
	for i, output := range "aaaabaaaaaa" {
		id := fmt.Sprint("t", i)
		before := runHookAs(t, h, agentcli.Codex, bashBefore("s", id, "ls"))
		s := runHookAs(t, h, agentcli.Codex, bashAfter("s", id, "ls", `"`+string(output)+`"`))
		warned := strings.Contains(s.Output.Message, "5 times in a row")
		if warned != (i == 9) || s.Output.Specific.Context != s.Output.Message || before.Decision()+s.Decision() != "" {
			t.Errorf("call %d: %+v, then %+v; want no decision, and a warning for agent and user only at call 9",
				i, before, s)
		}
	}
}

// TestRecord_FailingChecksCostNoReputation uses the default constitution, with its breaker.
func TestRecord_FailingChecksCostNoReputation(t *testing.T) {
	check.E2E(t)

	const red, command = 300, "go test ./... | tail"
	n, err := nodetest.Start(t.Context())
	check.NoError(t, err)
	defer func() { check.NoError(t, n.Stop()) }()

	h := newHome(t, n.URL)
	for i := range red + 3 {
		id, output := fmt.Sprint("t", i), `"--- FAIL: TestCart"`
		if i >= red {
			output = `"ok"` // and two repeats
		}
		if s := runHookAs(t, h, agentcli.Codex, bashBefore("s", id, command)); s.Decision() != "" {
			t.Fatalf("call %d: %+v, want no decision", i, s)
		}
		runHookAs(t, h, agentcli.Codex, bashAfter("s", id, command, output))
	}

	flush(t, h)
	proofs := readLedger(t, n)
	if got, want := summarize(proofs), strings.Repeat("computing=failed ", red)+strings.Repeat("computing=done ", 2)+"computing=done"; got != want {
		t.Fatalf("the ledger has %s, want %d failed calls and 3 others", got, red)
	}
	if text := dataOf(t, proofs[2]); !strings.Contains(text, `"previous":"failed"`) || !strings.Contains(text, "red output") || strings.Contains(text, "TestCart") {
		t.Errorf("a red result is recorded as %s, want a failed observation without the output", text)
	}
	if r := logLines(t, h)[0]; r.Result != store.ResultFailed || r.Wasted != "red output" {
		t.Errorf("the log has %+v, want a failure with red output", r)
	}

	c := h.Connect(client.Config{})
	defer c.Close()

	if a, err := c.Agent(t.Context(), h.AgentID(agentcli.Codex)); err != nil || a.Reputation != reputation.Clean().Reputation {
		t.Errorf("the agent's record is %+v, %v; want its full reputation", a, err)
	}

	// The trace comes from the index, which follows the ledger in the background.
	var trace *wire.Trace
	isIndexed := check.Within(check.Patience, func() bool {
		trace, err = c.Trace(t.Context(), proofs[0].session, 0)
		return err == nil && trace.Total.Calls == red+3 && trace.Total.Wasted == red+2
	})
	if !isIndexed {
		t.Errorf("the trace is %+v, %v; want one call that was not wasted", trace, err)
	}
}
