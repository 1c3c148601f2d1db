package govern_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/bizra/bizra/agent/hook"
	"github.com/bizra/bizra/agent/hook/agentcli"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/test/kit/check"
)

// TestResolveRefused_RecordsRefusalFromTranscript answers "No" to the question of Claude Code, which sends no event then.
func TestResolveRefused_RecordsRefusalFromTranscript(t *testing.T) {
	check.E2E(t)

	n := startRegion(t)
	h := newHome(t, n.URL)
	transcript := filepath.Join(t.TempDir(), "s1.jsonl")
	for call, person := range map[string]bool{"t1": true, "t2": false} {
		before := strings.Replace(bashBefore("s1", call, "ls "+call), "/t.jsonl", transcript, 1)
		if s := runHook(t, h, before); s.Decision() != "" {
			t.Fatalf("the call %s gets %+v, want no opinion", call, s)
		}

		flush(t, h) // on a busy machine, the hook may have left the first call's record
		if err := h.ResolveRefused(t.Context(), hook.FindRefusal); err != nil || outboxLen(t, h) != 0 {
			t.Errorf("%s has no result yet: %v, %d records", call, err, outboxLen(t, h))
		}

		line := fmt.Sprintf(`{"message":{"content":[{"type":"tool_result","tool_use_id":%q}]},"toolDenialKind":"user-rejected","toolDenialByPerson":%v}`+"\n", call, person)
		f, err := os.OpenFile(transcript, os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o600)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := f.WriteString(line); err != nil {
			t.Fatal(err)
		}
		if err := f.Close(); err != nil {
			t.Fatal(err)
		}

		for range 2 { // the second one finds nothing
			if err := h.ResolveRefused(t.Context(), hook.FindRefusal); err != nil {
				t.Fatal(err)
			}
		}
	}

	runHook(t, h, stopEvent("s1"))
	flush(t, h)
	results := map[string]string{}
	for _, r := range logLines(t, h) {
		results[r.Command] = r.Result
	}

	if fmt.Sprint(results) != "map[ls t1:refused ls t2:blocked]" {
		t.Errorf("the log has the results %v", results)
	}

	var ledgers []string
	for _, p := range readLedger(t, n) {
		if meta, _ := p.data["meta"].(map[string]any); meta["log"] != nil {
			ledgers = append(ledgers, fmt.Sprint(p.to, " ", meta["result"]))
		}
	}

	if len(ledgers) != 2 || !strings.Contains(fmt.Sprint(ledgers), "suspended refused") || !strings.Contains(fmt.Sprint(ledgers), "suspended blocked") {
		t.Errorf("the ledger has the results %v", ledgers)
	}
}

// Two agent CLIs may use the same id for their sessions. The region refuses a step in the session of another agent.
func TestFlush_SeparatesAgentsWithSameSessionID(t *testing.T) {
	check.E2E(t)

	n := startRegion(t)
	h := newHome(t, n.URL)
	for i, cli := range []string{agentcli.Claude, agentcli.Codex, agentcli.Claude} {
		call := fmt.Sprint("t", i)
		runHookAs(t, h, cli, bashBefore("s1", call, "ls"))
		runHookAs(t, h, cli, bashAfter("s1", call, "ls", `{"stdout":""}`))
	}

	runHook(t, h, stopEvent("s1"))
	flush(t, h)
	for _, p := range readLedger(t, n) {
		if p.code != pci.Success.String() {
			t.Errorf("%s in session %s has the code %s, want success", p.action, p.session, p.code)
		}
	}
}
