package record

import (
	"testing"

	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

func TestFirstIntegration_MatchesOnlySameCall(t *testing.T) {
	otherInput := func(_ *Pending, c *policy.Call) { c.Input = parseInput(`{"order":8,"note":"late"}`) }
	joinedBy := func(event string) func(*Pending, *policy.Call) {
		return func(p *Pending, _ *policy.Call) { p.Data.Meta.Second = &wire.SecondIntegration{Event: event} }
	}
	// An SDK has its own IDs, so it is matched with the gateway's call by other means.
	atSDK := func(change func(*Pending, *policy.Call)) func(*Pending, *policy.Call) {
		return func(p *Pending, c *policy.Call) {
			c.ID = "sdk-1"
			change(p, c)
		}
	}
	same := func(*Pending, *policy.Call) {}

	for _, c := range []struct {
		name, first, second string
		change              func(first *Pending, second *policy.Call)
		want                bool
	}{
		{"hook, then adapter", hookEvent, "begin", same, true},
		{"the same integration", hookEvent, hookEvent, same, false},
		{"another input", hookEvent, "begin", otherInput, false},
		{"another tool", hookEvent, "begin", func(_ *Pending, c *policy.Call) { c.Tool = "pay" }, false},
		{"another session", hookEvent, "begin", func(_ *Pending, c *policy.Call) { c.Session = "t" }, false},
		{"gateway, then hook", policy.EventGateway, hookEvent, same, true},
		{"another input than the gateway's", policy.EventGateway, hookEvent, otherInput, false},
		{"gateway, hook, then proxy", policy.EventGateway, policy.EventMCP, joinedBy(hookEvent), true},
		{"gateway, then proxy twice", policy.EventGateway, policy.EventMCP, joinedBy(policy.EventMCP), false},
		{"gateway, then SDK", policy.EventGateway, sdkEvent, atSDK(same), true},
		{"an SDK of another program", policy.EventGateway, sdkEvent, atSDK(func(_ *Pending, c *policy.Call) {
			c.Agent, c.Dir, c.Session = "b", "/bank", "t"
		}), false},
		{"an SDK in another directory, with the same conversation", policy.EventGateway, sdkEvent, atSDK(func(p *Pending, c *policy.Call) {
			p.Request, c.Conversation = []byte(`{"conversation":"s"}`), "s"
			c.Agent, c.Dir, c.Session = "b", "/bank", "t"
		}), true},
		{"an SDK that drops an argument", policy.EventGateway, sdkEvent, atSDK(func(_ *Pending, c *policy.Call) {
			c.Input = parseInput(`{"order":7}`)
		}), false},
		{"an SDK that adds an argument", policy.EventGateway, sdkEvent, atSDK(func(_ *Pending, c *policy.Call) {
			c.Input = parseInput(`{"order":7,"note":"late","to":"eve"}`)
		}), false},
		{"an SDK in another conversation", policy.EventGateway, sdkEvent, atSDK(func(p *Pending, c *policy.Call) {
			p.Request, c.Conversation = []byte(`{"conversation":"ada"}`), "eve"
		}), false},
	} {
		t.Run(c.name, func(t *testing.T) {
			r := newRecorder(t)
			first, second := allowedAttempt(r, refundCall(c.first)).Pending, refundCall(c.second)
			c.change(first, second)
			savePending(t, r, first)

			found, err := r.LoadFirstIntegration(allowedAttempt(r, second))
			check.NoError(t, err)
			check.Equal(t, found != nil, c.want)
		})
	}
}

func TestFindGatewayCall_IgnoresCallOfHook(t *testing.T) {
	for event, want := range map[string]bool{policy.EventGateway: true, hookEvent: false} {
		t.Run(event, func(t *testing.T) {
			r := newRecorder(t)
			savePending(t, r, allowedAttempt(r, refundCall(event)).Pending)

			found, err := r.FindGatewayCall(refundCall(policy.EventGateway))
			check.NoError(t, err)
			check.Equal(t, found != nil, want)
		})
	}
}

func TestIsForAnother_ComparesConversationAndContext(t *testing.T) {
	call := &policy.Call{Conversation: "ada", Context: parseInput(`{"user":1}`)}
	for request, want := range map[string]bool{
		`{"conversation":"ada","context":{"user":1}}`: false,
		`{"conversation":"eve","context":{"user":1}}`: true,
		`{"conversation":"ada","context":{"user":2}}`: true,
		`"damaged"`: true,
	} {
		t.Run(request, func(t *testing.T) {
			pending := &Pending{Request: []byte(request)}
			check.Equal(t, pending.IsForOtherConversation(call), want)
		})
	}
}

func TestMatchesWritten_RequiresSameTool(t *testing.T) {
	r, call := newRecorder(t), refundCall(sdkEvent)
	check.Equal(t, r.MatchesModelCall(call, "refund", call.Input), true)
	check.Equal(t, r.MatchesModelCall(call, "pay", call.Input), false)
}

func TestMatchesModelCall_FindsArgumentsBeforeValidation(t *testing.T) {
	r, call := newRecorder(t), refundCall(sdkEvent)
	written := check.Must(policy.ParseInput([]byte(`{"total":"900","stray":1}`)))
	other := check.Must(policy.ParseInput([]byte(`{"total":"901","stray":1}`)))
	check.Equal(t, r.MatchesModelCall(call, "refund", written), false)

	call.Written = written
	check.Equal(t, r.MatchesModelCall(call, "refund", written), true)
	check.Equal(t, r.MatchesModelCall(call, "refund", other), false)
}

func TestFindGatewayCall_RequiresSameAgent(t *testing.T) {
	r, call := newRecorder(t), refundCall(policy.EventGateway)
	savePending(t, r, allowedAttempt(r, call).Pending)
	check.Equal(t, check.Must(r.FindGatewayCall(call)) != nil, true)

	call.Agent = "b"
	check.Equal(t, check.Must(r.FindGatewayCall(call)), nil)
}

func TestMatchDigest_ResolvesPathsOfBuiltInTools(t *testing.T) {
	active := newRecorder(t).home.Settings
	isSame := func(tool, path string) bool {
		relative := matchDigest(active, "/shop", tool, parseInput(`{"file_path":"./a.txt"}`))
		return relative == matchDigest(active, "/shop", tool, parseInput(`{"file_path":"`+path+`"}`))
	}

	check.Equal(t, isSame("Write", "/shop/a.txt"), true)
	check.Equal(t, isSame("Write", "/bank/a.txt"), false)
	check.Equal(t, isSame("mcp__files__write", "/shop/a.txt"), false)
}
