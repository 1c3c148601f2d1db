package record_test

import (
	"testing"
	"time"

	"github.com/bizra/bizra/agent/internal/governtest"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/record"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/test/kit/check"
)

func TestMayRepeatPayment_UnlessOwnersDiffer(t *testing.T) {
	type owner struct{ conversation, context string }
	for name, c := range map[string]struct {
		first, second owner
		repeats       bool
	}{
		"unnamed":                         {repeats: true},
		"named, then unnamed":             {first: owner{conversation: "a"}, repeats: true},
		"unnamed, then named":             {second: owner{conversation: "a"}, repeats: true},
		"one conversation, without a key": {owner{conversation: "a"}, owner{conversation: "a"}, true},
		"two conversations":               {owner{conversation: "a"}, owner{conversation: "b"}, false},
		"two users":                       {owner{context: `{"user":1}`}, owner{context: `{"user":2}`}, false},
		"two requests":                    {owner{context: `{"request":1}`}, owner{context: `{"request":2}`}, true},
	} {
		t.Run(name, func(t *testing.T) {
			h := governtest.NewOfflineHome(t)
			newCall := func(id string, by owner) *policy.Call {
				call := governtest.CallWithID(t, id, "refund", `{"amount":20}`)
				call.Conversation = by.conversation
				call.Context, _ = policy.ParseInput([]byte(by.context))
				return call
			}

			recorder := record.New(h.Home)
			first := newCall("1", c.first)
			ruled := &policy.Ruling{Effects: []effect.Effect{{Does: effect.Send, What: effect.Money, Where: effect.Remote}}}
			att := recorder.NewAttempt(first, ruled, record.NewLine(first, ruled, time.Now()), time.Now())
			check.NoError(t, recorder.Store(t.Context(), att, effect.Allow))

			check.Equal(t, recorder.MayRepeatPayment(first), false)
			check.Equal(t, recorder.MayRepeatPayment(newCall("2", c.second)), c.repeats)
		})
	}
}
