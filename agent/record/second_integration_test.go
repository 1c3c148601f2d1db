package record_test

import (
	"testing"

	"github.com/bizra/bizra/agent/govern"
	"github.com/bizra/bizra/agent/internal/governtest"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/record"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/test/kit/check"
)

func TestTwoIntegrations_RecordEachRunOfRepeatedID(t *testing.T) {
	h := governtest.NewHome(t, "http://127.0.0.1:1")
	hook, second := governtest.CallAtTwoIntegrations(t, "proxy", "get_note")
	governtest.WantVerdict(t, h, "at the hook", hook, effect.Allow)
	for range 3 {
		governtest.WantVerdict(t, h, "at the proxy", second, effect.Allow)
		check.NoError(t, h.After(t.Context(), second, govern.Result{}))
	}

	check.NoError(t, h.After(t.Context(), hook, govern.Result{}))
	check.Equal(t, governtest.OutboxLen(t, h), 3)
}

func TestTwoIntegrations_ProxyKnowsPromptsOfHook(t *testing.T) {
	h := governtest.NewHome(t, "http://127.0.0.1:1")
	hook, proxy := governtest.CallAtTwoIntegrations(t, "proxy", "get_issue")
	check.NoError(t, h.Prompt(t.Context(), record.Session{ID: hook.Session}, "Invite ada@shop.example."),
		h.TrackOutput(t.Context(), hook, []byte(governtest.UntrustedText)), h.TrackOutput(t.Context(), proxy, []byte(governtest.UntrustedText)))

	hook, proxy = governtest.CallAtTwoIntegrations(t, "proxy", "create_event")
	hook.Input = governtest.NewCall(t, "x", `{"guest":"ada@shop.example"}`).Input
	proxy.Input = hook.Input
	hook.Declared = &effect.Declaration{Does: "changes"}
	proxy.Declared = hook.Declared
	governtest.WantVerdict(t, h, "at the hook", hook, effect.Allow)
	governtest.WantVerdict(t, h, "at the proxy", proxy, effect.Allow)

	proxy.ID = "another"
	governtest.WantVerdict(t, h, "at the proxy alone", proxy, effect.Deny)
}

func TestGateway_RecordsEachRunOnce(t *testing.T) {
	h := governtest.NewOfflineHome(t)
	gateway, _ := governtest.CallAtGatewayAndHook(t, "codex", "make")
	for range 2 { // some backends give all calls one ID
		governtest.WantVerdict(t, h, "at the gateway", gateway, effect.Allow)
		governtest.ReportFailureAtGateway(t, h, &policy.Call{Agent: "another", Session: gateway.Session, ID: gateway.ID})
		governtest.ReportFailureAtGateway(t, governtest.Reopen(t, h), gateway)
		governtest.ReportFailureAtGateway(t, h, gateway)
	}
	governtest.WantRecords(t, h, 2, "make:allow:failed", "make:allow:failed")
}

func TestGateway_CallDeniedByHookIsRecordedAsBlocked(t *testing.T) {
	h := governtest.NewOfflineHome(t)
	gateway, hook := governtest.CallAtGatewayAndHook(t, "claude-code", "rm etc/hosts")
	hook.Dir = "/"
	governtest.WantVerdict(t, h, "in the token's directory", gateway, effect.Allow)
	governtest.WantVerdict(t, h, "in the real one", hook, effect.Deny)
	governtest.ReportFailureAtGateway(t, h, gateway)
	check.Equal(t, loggedResults(t, h), []string{store.ResultBlocked, ""})
}

// loggedResults returns the result of each call in the log, oldest first.
func loggedResults(t *testing.T, h *governtest.Home) (results []string) {
	t.Helper()
	for _, line := range governtest.LogLines(t, h) {
		results = append(results, line.Result)
	}
	return results
}
