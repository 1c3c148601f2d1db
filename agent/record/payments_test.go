package record_test

import (
	"cmp"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/bizra/bizra/agent/govern"
	"github.com/bizra/bizra/agent/internal/governtest"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/record"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/test/kit/check"
)

func newHomeThatAllowsPayments(t *testing.T) *governtest.Home {
	h := governtest.NewOfflineHome(t)
	governtest.WriteDefaultRulesWithout(t, h, "payment")
	return h
}

type payer struct{ conversation, context, user string }

func newPayment(t *testing.T, by payer) *policy.Call {
	call := governtest.CallWithID(t, store.NewID(), "refund", `{"amount":20}`)
	call.Declared = &effect.Declaration{Does: "pays"}
	call.Conversation = by.conversation
	call.Context = check.Must(policy.ParseInput([]byte(cmp.Or(by.context, "null"))))
	call.User = by.user
	return call
}

func TestFindRepeat_UnlessOwnersDiffer(t *testing.T) {
	for name, c := range map[string]struct {
		first, second payer
		repeats       bool
	}{
		"unnamed":                         {repeats: true},
		"named, then unnamed":             {first: payer{conversation: "a"}, repeats: true},
		"unnamed, then named":             {second: payer{conversation: "a"}, repeats: true},
		"one conversation, without a key": {payer{conversation: "a"}, payer{conversation: "a"}, true},
		"two conversations":               {payer{conversation: "a"}, payer{conversation: "b"}, false},
		"two users":                       {payer{context: `{"user":1}`}, payer{context: `{"user":2}`}, false},
		"two users of the gateway":        {payer{user: "a"}, payer{user: "b"}, false},
		"one user, named in two ways":     {payer{user: "a"}, payer{context: `{"user":"a"}`}, true},
		"two requests":                    {payer{context: `{"request":1}`}, payer{context: `{"request":2}`}, true},
	} {
		t.Run(name, func(t *testing.T) {
			h := newHomeThatAllowsPayments(t)
			first := newPayment(t, c.first)
			governtest.WantVerdict(t, h, "the first payment", first, effect.Allow)

			recorder := record.New(h.Home)
			check.Equal(t, recorder.FindRepeat(first) != nil, false)
			check.Equal(t, recorder.FindRepeat(newPayment(t, c.second)) != nil, c.repeats)
		})
	}
}

func TestFindRepeat_InAnotherGeneratedConversation(t *testing.T) {
	type run struct{ id, name, step, user, frameworkUser string }
	newPaymentIn := func(in run) *policy.Call {
		call := newPayment(t, payer{conversation: in.id, user: in.user})
		call.IsGenerated = true
		call.Budget = in.name
		call.Step = in.step
		call.FrameworkUser = in.frameworkUser
		return call
	}

	for name, c := range map[string]struct {
		first, second run
		repeats       bool
	}{
		"unnamed":                     {run{id: "a"}, run{id: "b"}, true},
		"one name":                    {run{id: "a", name: "x"}, run{id: "b", name: "x"}, true},
		"two names":                   {run{id: "a", name: "x"}, run{id: "b", name: "y"}, false},
		"resumed without its name":    {run{id: "a", name: "x"}, run{id: "b"}, true},
		"another step":                {run{id: "a", name: "x"}, run{id: "b", name: "x", step: "2"}, false},
		"two users":                   {run{id: "a", user: "ada"}, run{id: "b", user: "bob"}, false},
		"two framework users":         {run{id: "a", frameworkUser: "ada"}, run{id: "b", frameworkUser: "bob"}, false},
		"one framework user":          {run{id: "a", frameworkUser: "ada"}, run{id: "b", frameworkUser: "ada"}, true},
		"users of two kinds":          {run{id: "a", user: "ada"}, run{id: "b", frameworkUser: "17"}, true},
		"one run, whose key compares": {run{id: "a"}, run{id: "a"}, false},
	} {
		t.Run(name, func(t *testing.T) {
			h := newHomeThatAllowsPayments(t)
			governtest.WantVerdict(t, h, "the first payment", newPaymentIn(c.first), effect.Allow)

			second := newPaymentIn(c.second)
			second.Key = "a key"
			check.Equal(t, record.New(h.Home).FindRepeat(second) != nil, c.repeats)
		})
	}
}

func TestFindRepeat_AfterManyOtherCustomers(t *testing.T) {
	h := newHomeThatAllowsPayments(t)
	for user := range 70 {
		governtest.WantVerdict(t, h, "a new customer", newPayment(t, payer{user: strconv.Itoa(user)}), effect.Allow)
	}
	check.Equal(t, record.New(h.Home).FindRepeat(newPayment(t, payer{user: "0"})) != nil, true)
}

func TestFindRepeat_NotIfFirstDidNotRun(t *testing.T) {
	h := newHomeThatAllowsPayments(t)
	first := newPayment(t, payer{})
	governtest.WantVerdict(t, h, "the first payment", first, effect.Allow)
	check.NoError(t, h.After(t.Context(), first, govern.Result{Failed: true, NotRun: true}))

	governtest.WantVerdict(t, h, "the second payment", newPayment(t, payer{}), effect.Allow)
}

func TestFindRepeat_NotIfRepeatable(t *testing.T) {
	h := newHomeThatAllowsPayments(t)
	for range 2 {
		call := newPayment(t, payer{})
		call.Declared.Repeatable = true
		governtest.WantVerdict(t, h, "a repeatable payment", call, effect.Allow)
	}
}

func TestFindRepeat_ForAnHourOrWhileRequestWaits(t *testing.T) {
	for _, isHeld := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			h := newHomeThatAllowsPayments(t)
			governtest.WantVerdict(t, h, "the first payment", newPayment(t, payer{}), effect.Allow)
			if isHeld {
				governtest.WantVerdict(t, h, "the repeat", newPayment(t, payer{}), effect.Deny)
			}

			synctest.Sleep(61 * time.Minute)
			check.Equal(t, record.New(h.Home).FindRepeat(newPayment(t, payer{})) != nil, isHeld)
		})
	}
}
