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

// TestRefusedInTheCLI answers "No" to the question of Claude Code, which sends no event then.
func TestRefusedInTheCLI(t *testing.T) {
	check.E2E(t)

	n := region(t)
	h := newHome(t, n.URL)
	transcript := filepath.Join(t.TempDir(), "s1.jsonl")
	for call, person := range map[string]bool{"t1": true, "t2": false} {
		before := strings.Replace(bashBefore("s1", call, "ls "+call), "/t.jsonl", transcript, 1)
		if s := tell(t, h, before); s.decision() != "" {
			t.Fatalf("the call %s gets %+v, want no opinion", call, s)
		}

		flush(t, h) // on a busy machine, the hook may have left the first call's record
		if err := h.ResolveRefused(t.Context(), hook.FindRefusal); err != nil || waiting(t, h) != 0 {
			t.Errorf("%s has no result yet: %v, %d records", call, err, waiting(t, h))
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

	tell(t, h, stop("s1"))
	flush(t, h)
	results := map[string]string{}
	for _, r := range logged(t, h) {
		results[r.Command] = r.Result
	}

	if fmt.Sprint(results) != "map[ls t1:refused ls t2:blocked]" {
		t.Errorf("the log has the results %v", results)
	}

	var ledgers []string
	for _, p := range ledger(t, n) {
		if meta, _ := p.data["meta"].(map[string]any); meta["log"] != nil {
			ledgers = append(ledgers, fmt.Sprint(p.to, " ", meta["result"]))
		}
	}

	if len(ledgers) != 2 || !strings.Contains(fmt.Sprint(ledgers), "suspended refused") || !strings.Contains(fmt.Sprint(ledgers), "suspended blocked") {
		t.Errorf("the ledger has the results %v", ledgers)
	}
}

// Two agent CLIs may use the same id for their sessions. The region refuses a step in the session of another agent.
func TestTwoCLIsWithOneSessionID(t *testing.T) {
	check.E2E(t)

	n := region(t)
	h := newHome(t, n.URL)
	for i, cli := range []string{agentcli.Claude, agentcli.Codex, agentcli.Claude} {
		call := fmt.Sprint("t", i)
		tellAs(t, h, cli, bashBefore("s1", call, "ls"))
		tellAs(t, h, cli, bashAfter("s1", call, "ls", `{"stdout":""}`))
	}

	tell(t, h, stop("s1"))
	flush(t, h)
	for _, p := range ledger(t, n) {
		if p.name != pci.Success.String() {
			t.Errorf("%s in session %s has the code %s, want success", p.action, p.session, p.name)
		}
	}
}
