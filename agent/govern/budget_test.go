package govern_test

import (
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/bizra/bizra/agent/govern"
	"github.com/bizra/bizra/agent/internal/governtest"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/record"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/governance/budget"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/test/kit/check"
)

const (
	nanoCalls = 7
	ticket    = "ticket-7"
	newPrompt = `{"session_id":"s","cwd":"/home/ada/shop","hook_event_name":"UserPromptSubmit","prompt":"Go on."}`
)

func newNanoHome(t *testing.T) *governtest.Home {
	t.Helper()
	h := governtest.NewOfflineHome(t)
	governtest.WriteTierMax(t, h.Settings, budget.Nano)
	return h
}

// callIn returns a command of a conversation. It has a session of its own, as each `with bizra.session` has.
func callIn(t *testing.T, conversation, command string) *policy.Call {
	t.Helper()
	call := governtest.BashCall(t, command)
	call.Session = store.NewID()
	call.Conversation = conversation
	return call
}

// wantBudgetDenial checks that the budget denies a call, with some advice.
func wantBudgetDenial(t *testing.T, h *governtest.Home, call *policy.Call, advice string) {
	t.Helper()
	got := h.Before(t.Context(), call)
	check.Equal(t, got.Verdict, effect.Deny)
	check.Equal(t, got.Rule, "budget")
	check.Equal(t, got.Approval, "")
	if !strings.Contains(got.Message(), advice) {
		t.Errorf("the denial says %q, want %q in it", got.Message(), advice)
	}
}

func TestBudget_BindsNamedConversation(t *testing.T) {
	variants := map[string]func(*policy.Call){
		"a new session for each call": func(*policy.Call) {},
		"one session":                 func(call *policy.Call) { call.Session = "s" },
		"a session of the same name":  func(call *policy.Call) { call.Session = call.Conversation },
		"one call ID":                 func(call *policy.Call) { call.Session, call.ID = "s", "c1" },
		"alternating agents":          func(call *policy.Call) { call.Agent = "bot-" + call.ID[:1] },
	}
	for name, vary := range variants {
		t.Run(name, func(t *testing.T) {
			h := newNanoHome(t)
			newCall := func(conversation string) *policy.Call {
				call := callIn(t, conversation, "make")
				vary(call)
				return call
			}

			// Neither the end of a session nor another process refills the budget.
			for range nanoCalls {
				call := newCall(ticket)
				governtest.RunCall(t, h, call)
				check.NoError(t, h.End(t.Context(), record.Session{Agent: call.Agent, ID: call.Session}))
			}
			wantBudgetDenial(t, governtest.Reopen(t, h), newCall(ticket), "start a new conversation")
			governtest.RunCall(t, h, newCall("ticket-8"))

			governtest.WriteTierMax(t, h.Settings, budget.Micro)
			governtest.RunCall(t, governtest.Reopen(t, h), newCall(ticket))
		})
	}
}

func TestBudget_IgnoresUnnamedCalls(t *testing.T) {
	h := newNanoHome(t)
	for range nanoCalls + 1 {
		governtest.RunCall(t, h, governtest.ListCall(t))
	}
}

func TestBudget_ConversationOutlastsDefaultTurn(t *testing.T) {
	check.E2E(t)

	h := governtest.NewOfflineHome(t)
	call := callIn(t, ticket, "ls")
	for range budget.DefaultTier.Calls() + 1 {
		call.ID = store.NewID()
		governtest.RunCall(t, h, call)
	}
}

func TestBudget_CountsOnlyToolCallsThatMayRun(t *testing.T) {
	h := newNanoHome(t)
	governtest.WantVerdict(t, h, "a denied call", callIn(t, ticket, governtest.DeniedCommand), effect.Deny)
	governtest.WantVerdict(t, h, "a held call", callIn(t, ticket, governtest.AskedCommand), effect.Deny)

	request := governtest.ModelRequest("s")
	request.Conversation = ticket
	governtest.MustAllowModelCall(t, h, request)

	forecast := callIn(t, ticket, "make")
	forecast.CheckOnly = true
	governtest.WantVerdict(t, h, "a forecast", forecast, effect.Allow)

	for range nanoCalls {
		call := callIn(t, ticket, "make")
		governtest.WantVerdict(t, h, "a call", call, effect.Allow)
		governtest.RunCall(t, h, call) // a repeat
	}
	wantBudgetDenial(t, h, callIn(t, ticket, governtest.AskedCommand), "budget of 7 calls")
}

func TestBudget_BindsParallelProcesses(t *testing.T) {
	h := newNanoHome(t)
	var allowed atomic.Int64
	var parallel sync.WaitGroup
	for range 2 * nanoCalls {
		process, call := governtest.Reopen(t, h), callIn(t, ticket, "make")
		parallel.Go(func() {
			if process.Before(t.Context(), call).Verdict == effect.Allow {
				allowed.Add(1)
			}
		})
	}
	parallel.Wait()
	check.Equal(t, allowed.Load(), nanoCalls)
}

func TestBudget_CountsCallOfGatewayAndSDKOnce(t *testing.T) {
	for _, nameAtGateway := range []string{ticket, "", "another name"} {
		h := newNanoHome(t)

		// The gateway evaluates all calls of a response before the SDK sees the first one.
		for range nanoCalls {
			call := callIn(t, nameAtGateway, "make")
			call.Event = policy.EventGateway
			governtest.WantVerdict(t, h, "at the gateway", call, effect.Allow)
		}
		for range nanoCalls {
			governtest.RunCall(t, h, callIn(t, ticket, "make"))
		}
		wantBudgetDenial(t, h, callIn(t, ticket, "make"), "start a new conversation")
	}
}

func TestBudget_PromptRefillsCallsThatHookSees(t *testing.T) {
	chains := map[string]func() (first, second *policy.Call){
		"gateway and hook": func() (first, second *policy.Call) {
			first, second = governtest.CallAtGatewayAndHook(t, "claude-code", "make")
			first.Budget = first.Session
			second.PerTurn = true
			return first, second
		},
		"hook and proxy": func() (first, second *policy.Call) {
			first, second = governtest.CallAtTwoIntegrations(t, "proxy", "get_order")
			first.PerTurn = true
			second.Budget = second.Session
			return first, second
		},
	}
	for name, newCall := range chains {
		h := newNanoHome(t)
		for range 2 {
			for range nanoCalls {
				first, second := newCall()
				governtest.WantVerdict(t, h, name, first, effect.Allow)
				governtest.WantVerdict(t, h, name, second, effect.Allow)
				check.NoError(t, h.After(t.Context(), second, govern.Result{}))
			}

			first, _ := newCall()
			wantBudgetDenial(t, h, first, "next prompt")
			governtest.RunHook(t, h, newPrompt)
		}
	}
}
