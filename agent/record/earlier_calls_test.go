package record_test

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/bizra/bizra/agent/govern"
	"github.com/bizra/bizra/agent/internal/governtest"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/record"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard/condition"
	"github.com/bizra/bizra/test/kit/check"
)

const onlyOnce = `  - {name: once, deny: {tool: get_coupon}, when: 'earlier.exists(c, c.tool == "get_coupon")'}`

func TestEarlier_OnlyOneConcurrentCallIsFirst(t *testing.T) {
	h := governtest.NewOfflineHomeWithRules(t, onlyOnce)
	var first atomic.Pointer[policy.Call]
	var all sync.WaitGroup
	for i := range 8 {
		call := governtest.CallWithID(t, strconv.Itoa(i), "get_coupon", `{}`)
		process := governtest.Reopen(t, h)
		all.Go(func() {
			if process.Before(t.Context(), call).Verdict == effect.Allow && first.Swap(call) != nil {
				t.Error("two simultaneous calls were allowed, want one")
			}
		})
	}
	all.Wait()

	call := first.Load()
	if call == nil {
		t.Fatal("no call was allowed, want one")
	}
	governtest.WantVerdict(t, h, "the first call, repeated before it runs", call, effect.Allow)

	check.NoError(t, h.After(t.Context(), call, govern.Result{}), h.End(t.Context(), record.Session{Agent: "a", ID: "1"}))
	if got := h.Before(t.Context(), call); got.Rule != "person/once" {
		t.Errorf("the same call in the next turn: %+v, want a denial", got)
	}
	call.Session = "2"
	if got := h.Before(t.Context(), call); got.Verdict != effect.Allow {
		t.Errorf("the same call in another conversation: %+v, want that it runs", got)
	}
}

// An SDK that resumes a conversation sends the same call again. The first one has no result, but may have run.
func TestEarlier_IncludesSameCallOfEndedGuard(t *testing.T) {
	for name, endGuard := range map[string]func(*governtest.Home, *policy.Call) *governtest.Home{
		"killed": func(h *governtest.Home, _ *policy.Call) *governtest.Home {
			next := governtest.Reopen(t, h)
			next.OwnCalls()
			return next
		},
		"its session has ended": func(h *governtest.Home, call *policy.Call) *governtest.Home {
			check.NoError(t, h.End(t.Context(), record.Session{Agent: call.Agent, ID: call.Session}))
			return h
		},
	} {
		h := governtest.NewOfflineHomeWithRules(t, onlyOnce)
		h.OwnCalls()
		call := governtest.CallWithID(t, "1", "get_coupon", `{}`)
		governtest.WantVerdict(t, h, name+": the first call", call, effect.Allow)

		governtest.WantVerdict(t, endGuard(h, call), name+": the replayed call", call, effect.Deny)
	}
}

func TestEarlier_ExcludesSameCallAtGateway(t *testing.T) {
	h := governtest.NewOfflineHomeWithRules(t, onlyOnce)
	for i, want := range []effect.Verdict{effect.Allow, effect.Allow, effect.Deny} {
		call := governtest.CallWithID(t, strconv.Itoa(i), "get_coupon", `{"code":"a"}`)
		if i == 0 {
			call.Event = policy.EventGateway
		}
		if got := h.Before(t.Context(), call); got.Verdict != want {
			t.Errorf("question %d of gateway, SDK and SDK: %+v, want %s", i+1, got, want)
		}
	}
}

func TestEarlier_FailsClosed(t *testing.T) {
	const rule = `  - {name: look-first, deny: {tool: get_ship}, when: '!earlier.exists(c, c.done && c.args.id == 1)'}`
	for name, c := range map[string]struct {
		args, ran, damage, says string
		failed, uncertain       bool
	}{
		"done":          {},
		"failed":        {failed: true, says: "look-first"},
		"returned":      {uncertain: true, says: "look-first"},
		"changed":       {ran: `{"id":2}`, says: "not stored"},
		"two spellings": {args: `{"id":1,"ID":2}`, says: "differ only in case"},
		"long":          {args: `{"id":"` + strings.Repeat("a", condition.KeptBytesMax) + `"}`, says: "not stored"},
		"secret":        {args: `{"id":"ghp_` + `k3Jd8sLq0ZxV7bNm2WcY5tRf9HgA4uEi6PoT"}`, says: "not stored"},
		"too old":       {damage: "UPDATE earlier SET rowid = -100000; INSERT INTO earlier(rowid, session, record, key, tool, millis, args, result) VALUES (1,'','','','',0,'','')", says: "start a new conversation"},
		"too many": {says: "start a new conversation", damage: fmt.Sprintf(`UPDATE state SET value = '%d' WHERE name LIKE 'earlier %%';
			WITH RECURSIVE n(i) AS (SELECT 2 UNION ALL SELECT i+1 FROM n WHERE i < %[1]d)
			INSERT INTO earlier SELECT (SELECT session FROM earlier LIMIT 1), i, '', 'other', 0, '{}', 'done' FROM n`, store.EarlierMax)},
	} {
		t.Run(name, func(t *testing.T) {
			h := governtest.NewOfflineHomeWithRules(t, rule)
			look := governtest.CallWithID(t, "1", "look", cmp.Or(c.args, `{"id":1}`))
			look.Declared = &effect.Declaration{Does: "reads", Keep: []string{"id"}}
			h.Before(t.Context(), look)
			if c.ran != "" {
				look.Input, _ = policy.ParseInput([]byte(c.ran))
			}
			check.NoError(t, h.After(t.Context(), look, govern.Result{Failed: c.failed, Uncertain: c.uncertain}))

			if c.damage != "" {
				governtest.TamperWithStore(t, h, c.damage)
				if got := h.Before(t.Context(), governtest.CallWithID(t, "2", "get_ship", `{}`)); got.Verdict != effect.Allow {
					t.Errorf("%s: the last call within the limit gets %+v, want that it runs", name, got)
				}
			}

			got := h.Before(t.Context(), governtest.CallWithID(t, "3", "get_ship", `{}`))
			check.Equal(t, got.Verdict == effect.Allow, c.says == "")
			wantText(t, got.Message(), c.says)
		})
	}
}

func TestEarlier_FollowsOwner(t *testing.T) {
	type place struct{ agent, session, conversation, user, scope string }
	for name, c := range map[string]struct {
		first, second place
		sees          bool
	}{
		"two blocks of a conversation": {place{"a", "1", "c", "", "1"}, place{"a", "2", "c", "", "2"}, true},
		"two conversations in a block": {place{"a", "1", "c", "", "1"}, place{"a", "1", "d", "", "1"}, true},
		"two conversations, no block":  {place{"a", "1", "c", "", ""}, place{"a", "1", "d", "", ""}, false},
		"two users in a conversation":  {place{"a", "1", "c", "u", "1"}, place{"a", "2", "c", "v", "2"}, false},
		"two users of the gateway":     {place{"a", "1", "", "u", ""}, place{"a", "1", "", "v", ""}, false},
		"one user of the gateway":      {place{"a", "1", "", "u", ""}, place{"a", "1", "", "u", ""}, true},
		"two programs":                 {place{"a", "1", "c", "", "1"}, place{"b", "2", "c", "", "2"}, false},
	} {
		h := governtest.NewOfflineHomeWithRules(t, onlyOnce)
		var verdicts []effect.Verdict
		for i, at := range []place{c.first, c.second} {
			call := governtest.CallWithID(t, strconv.Itoa(i), "get_coupon", `{}`)
			call.Agent, call.Session, call.Conversation = at.agent, at.session, at.conversation
			call.User, call.Scope = at.user, at.scope
			verdicts = append(verdicts, h.Before(t.Context(), call).Verdict)
		}
		if verdicts[0] != effect.Allow || (verdicts[1] == effect.Deny) != c.sees {
			t.Errorf("%s: the verdicts are %v, want that the second call sees the first: %t", name, verdicts, c.sees)
		}
	}
}

func TestEarlier_OnlyOneConversationOfBlockIsFirst(t *testing.T) {
	h := governtest.NewOfflineHomeWithRules(t, onlyOnce)
	var allowed atomic.Int32
	var all sync.WaitGroup
	for i := range 8 {
		call := governtest.CallWithID(t, strconv.Itoa(i), "get_coupon", `{}`)
		call.Conversation = "run " + strconv.Itoa(i)
		call.Scope = call.Session
		process := governtest.Reopen(t, h)
		all.Go(func() {
			if process.Before(t.Context(), call).Verdict == effect.Allow {
				allowed.Add(1)
			}
		})
	}
	all.Wait()
	check.Equal(t, allowed.Load(), 1)
}
