package govern

import (
	"fmt"
	"strings"
	"testing"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/hook/agentcli"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/governance/reputation"
	"github.com/bizra/bizra/node/nodetest"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

func TestRedOutput(t *testing.T) {
	const fail = "--- FAIL: TestCart (0.00s)\n"
	filler := strings.Repeat("ok\n", scannedBytesMax)
	for _, c := range []struct {
		command, output string
		red             bool
	}{
		{"go test ./... 2>&1 | tail", fail, true},
		{"cd web && CI=1 pnpm run test:unit | tail -5", " Tests  \x1b[31m2 failed\x1b[39m | 9 passed (11)", true},
		{"uv run pytest -q | tail -1", "1 failed, 3 passed in 0.2s", true},
		{"cargo clippy 2>&1 | head", "error[E0308]: mismatched types", true},
		{"npx tsc --noEmit; true", "a.ts(1,2): error TS2304: no", true},
		{"go vet ./... | head", "./cart.go:3:2: undefined: total", true},
		{"./gradlew assemble | tail", "BUILD FAILED in 2s", true},
		{"dotnet test | tail", "Failed:     1, Passed:     4", true},
		{"bundle exec rspec | tail", "4 examples, 1 failure", true},
		{"make > log; grep Error log", "make: *** [all] Error 1", true},
		{`bash -lc "go test | tail"`, fail, true},
		{"go test -v", filler + fail, true},
		{"go test -v", fail + filler, true},
		{"go test -v", filler + fail + filler, false},
		{"go test " + strings.Repeat("x", scannedBytesMax-8), fail, true},
		{"go test " + strings.Repeat("x", scannedBytesMax-7), fail, false},
		{"cargo test | tail", "test result: ok. 4 passed; 0 failed; 0 ignored", false},
		{"npm test", "✓ locks after 3 failed logins\n 0 fail", false},
		{"grep FAIL test.log", fail, false},
		{"cat build/test.log | tail", fail, false},
		{"test -f out && sudo tail test.log", fail, false},
		{"docker logs test", fail, false},
		{"git commit -m 'Repair it; go test fails'", fail, false},
		{"cat <<EOF\ngo test\n" + fail + "EOF", fail, false},
		{"", fail, false},
	} {
		for _, form := range []string{`%s`, `{"stdout":%s,"stderr":""}`, `{"llmContent":[{"text":%s}]}`} {
			if got := isRed(c.command, fmt.Appendf(nil, form, homefile.Marshal(c.output))); got != c.red {
				t.Errorf("%.60q with the output %.60q in %s: red is %v, want %v", c.command, c.output, form, got, c.red)
			}
		}
	}
}

func TestWasted(t *testing.T) {
	patch := func(from, to string) string {
		return fmt.Sprintf(`{"command":"*** Begin Patch\n*** Update File: a\n@@\n-%s\n+%s\n*** End Patch"}`, from, to)
	}
	var seen store.Turn
	add := func(input, output string) string {
		in, err := ParseInput([]byte(input))
		succeed(t, err)
		return observe(&Call{Input: in}, Result{Output: []byte(output)}).addTo(&seen)
	}

	for _, c := range []struct{ input, output, wasted string }{
		{`{"command":"ls","description":"List"}`, "a PGID: 12", ""},
		{`{"command":"ls"}`, "a b PGID: 12", ""},
		{`{"command":"ls","description":"List again"}`, "a PGID: 345", wastedRepeated},
		{`{"file_path":"a","old_string":"1","new_string":"2"}`, "", ""},
		{`{"file_path":"b","old_string":"2","new_string":"1"}`, "", ""},
		{`{"file_path":"a","old_string":"2","new_string":"1"}`, "", wastedReverted},
		{patch("x", "y"), "", ""},
		{patch("y", "x"), "", wastedReverted},
	} {
		if got := add(c.input, c.output); got != c.wasted {
			t.Errorf("%s with the output %q is %q, want %q", c.input, c.output, got, c.wasted)
		}
	}

	for between, want := range map[int]string{marksMax - 1: wastedRepeated, marksMax: ""} {
		seen = store.Turn{}
		for i := range between + 1 {
			add(`{}`, fmt.Sprint(i))
		}
		if got := add(`{}`, "0"); got != want {
			t.Errorf("a repeat after %d other calls is %q, want %q", between, got, want)
		}
	}
}

func TestLoopWarning(t *testing.T) {
	h := newHome(t)
	for i, output := range "aaaabaaaaaa" {
		id := fmt.Sprint("t", i)
		before := tellAs(t, h, agentcli.Codex, bashBefore("s", id, "ls"))
		s := tellAs(t, h, agentcli.Codex, bashAfter("s", id, "ls", `"`+string(output)+`"`))
		warned := strings.Contains(s.output.Message, "5 times in a row")
		if warned != (i == 9) || s.output.Specific.Context != s.output.Message || before.decision()+s.decision() != "" {
			t.Errorf("call %d: %+v, then %+v; want no decision, and a warning for agent and user only at call 9",
				i, before, s)
		}
	}
}

// TestRedSessionLimitsNothing uses the default constitution, with its breaker.
func TestRedSessionLimitsNothing(t *testing.T) {
	check.E2E(t)

	const red, command = 300, "go test ./... | tail"
	n, err := nodetest.Start(t.Context())
	succeed(t, err)
	defer func() { succeed(t, n.Stop()) }()

	h := newHome(t, n.URL)
	for i := range red + 3 {
		id, output := fmt.Sprint("t", i), `"--- FAIL: TestCart"`
		if i >= red {
			output = `"ok"` // and two repeats
		}
		if s := tellAs(t, h, agentcli.Codex, bashBefore("s", id, command)); s.decision() != "" {
			t.Fatalf("call %d: %+v, want no decision", i, s)
		}
		tellAs(t, h, agentcli.Codex, bashAfter("s", id, command, output))
	}

	flush(t, h)
	proofs := ledger(t, n)
	if got, want := story(proofs), strings.Repeat("computing=failed ", red)+strings.Repeat("computing=done ", 2)+"computing=done"; got != want {
		t.Fatalf("the ledger has %s, want %d failed calls and 3 others", got, red)
	}
	if text := dataOf(t, proofs[2]); !strings.Contains(text, `"previous":"failed"`) || !strings.Contains(text, wastedRed) || strings.Contains(text, "TestCart") {
		t.Errorf("a red result is recorded as %s, want a failed observation without the output", text)
	}
	if r := logged(t, h)[0]; r.Result != store.ResultFailed || r.Wasted != wastedRed {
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
