package integration_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/agent/hook"
	"github.com/bizra/bizra/agent/hook/agentcli"
	"github.com/bizra/bizra/agent/hook/relay"
	"github.com/bizra/bizra/agent/memory"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/node/nodetest"
	"github.com/bizra/bizra/test/kit/check"
)

func TestHook_SessionStartIncludesMemories(t *testing.T) {
	check.E2E(t)

	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	n, err := nodetest.Start(t.Context(), fsmtest.Lenient)
	must(err)
	defer func() { must(n.Stop()) }()

	home, err := homedir.Open(t.TempDir() + "/home")
	must(err)
	must(home.Configure(func(c *settings.Config) { c.Nodes = []string{n.URL} }))

	shop := t.TempDir()
	_, err = memory.New(home, "claude-code", shop).Remember(t.Context(), memory.Note{Text: "use python3"})
	must(err)

	// A session does not wait for a slow region, so the first ones may get nothing.
	event := fmt.Sprintf(`{"session_id":"s","cwd":%q,"hook_event_name":"SessionStart"}`, shop)
	check.Eventually(t, check.Patience, "the agent and the user get the memory", func() bool {
		var out strings.Builder
		caller := relay.Caller{CLI: agentcli.Claude}
		hook.Run(t.Context(), hook.Options{Dir: home.Dir, Caller: caller, In: strings.NewReader(event), Out: &out, Err: &out})
		return strings.Count(out.String(), "use python3") == 2
	})
}
