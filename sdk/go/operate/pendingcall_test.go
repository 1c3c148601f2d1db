package operate_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/operate"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

const refund = `{"tool":"refund","args":{"amount":900}}`

func requestWith(text string) *wire.Request {
	salted := attachment.Attachment{Text: text}
	return &wire.Request{
		Call:  fmt.Sprintf("%x", salted.Sum()),
		Salt:  fmt.Sprintf("%x", salted.Salt),
		Text:  text,
		Tool:  "refund",
		State: outcome.RequestPending,
		Entry: 7,
	}
}

func TestPendingCall_ApprovableOnlyIfTextIsVerified(t *testing.T) {
	for name, c := range map[string]struct {
		text   string
		change func(*wire.Request)
		steps  string
	}{
		"a sound call":    {refund, nil, "once for deny"},
		"for a team":      {refund, func(r *wire.Request) { r.By = []string{"team:finance"} }, "once deny"},
		"no text":         {"", nil, "deny"},
		"a hidden text":   {"", func(r *wire.Request) { r.Hidden = true }, "deny"},
		"a node lies":     {refund, func(r *wire.Request) { r.Text = strings.Replace(refund, "900", "9", 1) }, "deny"},
		"another tool":    {`{"tool":"get_order"}`, nil, "deny"},
		"an amount twice": {`{"tool":"refund","args":{"amount":900,"amount":9}}`, nil, "deny"},
		"rejected":        {refund, func(r *wire.Request) { r.State = outcome.RequestRejected }, "deny"},
		"expired":         {refund, func(r *wire.Request) { r.State = outcome.RequestExpired }, ""},
	} {
		request := requestWith(c.text)
		if c.change != nil {
			c.change(request)
		}
		call := operate.NewPendingCall(request)

		// An approver without a key fails only after all checks of the call.
		var possible []string
		for _, choice := range []operate.Choice{operate.ApproveOnce, operate.ApproveFor, operate.ApproveAlways, operate.DenyCall, operate.EndApproval, "yes"} {
			if errors.Is(new(operate.Approver).Decide(t.Context(), &call, operate.Decision{Choice: choice}, nil), operate.ErrNoApproverKey) {
				possible = append(possible, string(choice))
			}
		}
		if got := strings.Join(possible, " "); got != c.steps {
			t.Errorf("%s: the possible steps are %q, want %q", name, got, c.steps)
		}
	}
}

func TestPendingCall_ApprovableOnlyIfInputIsShown(t *testing.T) {
	input := attachment.Attachment{Text: `{"amount":90000}`}
	digest, _ := input.Digest()
	signed := string(digest.AppendCanonical(nil))

	for name, test := range map[string]struct{ bound, attached, shown string }{
		"an attachment":       {`{"tool":"refund","input":` + signed + `}`, input.Text, "refund amount=90000"},
		"another attachment":  {`{"tool":"refund","input":` + signed + `}`, `{"amount":5}`, ""},
		"private directories": {`{"tool":"refund","input":{},"directories":` + signed + `}`, "", ""},
		"another tool":        {`{"tool":"transfer","input":{}}`, "", ""},
	} {
		request := requestWith(refund)
		request.Bound = test.bound
		request.Attachments = []wire.Attachment{{Salt: request.Salt, Text: test.attached}}

		shown := ""
		if call := operate.NewPendingCall(request); call.Allows(operate.ApproveOnce) {
			shown = call.Summary
		}
		if shown != test.shown {
			t.Errorf("%s: the call can be approved as %q, want %q", name, shown, test.shown)
		}
	}
}

func TestFindPendingCall_SelectsExactlyOneRequest(t *testing.T) {
	replacement := requestWith(refund)
	replacement.Entry++
	calls := []operate.PendingCall{operate.NewPendingCall(requestWith(refund)), operate.NewPendingCall(replacement)}

	if call, err := operate.FindPendingCall(calls, calls[1].ID); call != &calls[1] {
		t.Errorf("the ID of the second request gives %v, %v", call, err)
	}

	// Neither the name of a replaced request nor the call ID alone may select the replacement.
	for _, name := range []string{calls[0].ID, wire.ShortID(calls[1].Call), calls[1].Call} {
		call, err := operate.FindPendingCall(calls[1:], name)
		if !errors.Is(err, operate.ErrNotPending) {
			t.Fatalf("%s gives %v, %v; want ErrNotPending", name, call, err)
		}
		if !strings.Contains(err.Error(), calls[1].ID) {
			t.Errorf("%s gives %v, %v; want an error that names the pending request", name, call, err)
		}
	}
	if calls[0].Digest() == calls[1].Digest() {
		t.Error("the form of one call would decide the other")
	}
}

func FuzzRead(f *testing.F) {
	f.Add(refund)
	f.Add(`{"tool":"refund","args":[null],"context":"a"}`)
	f.Fuzz(func(t *testing.T, text string) {
		if call := operate.NewPendingCall(requestWith(text)); call.Allows(operate.ApproveOnce) && call.Tool != "refund" {
			t.Errorf("%q can be approved as a call of %q, which the region has not evaluated", text, call.Tool)
		}
	})
}

// A read replica lists calls without their arguments.
func TestPendingCall_WithoutTextPointsToVoter(t *testing.T) {
	if call := operate.NewPendingCall(requestWith("")); !strings.Contains(call.Warning, "use a voter") {
		t.Errorf("got the warning %q, want advice to use a voter", call.Warning)
	}
}

func TestPendingCall_ShowsSignedInputWithoutUsableText(t *testing.T) {
	const inline = `{"directories":null,"input":{"amount":900},"resource":null,"tool":"refund"}`
	erased := strings.Replace(inline, `{"amount":900}`, `{"entropy":1,"length":9,"sha256":"`+strings.Repeat("a", 64)+`"}`, 1)
	amount := []operate.Argument{{Name: "amount", Text: "900"}}

	for name, c := range map[string]struct {
		text, bound string
		input       []operate.Argument
		warns       bool
	}{
		"no text":                {"", inline, amount, false},
		"a text that is no call": {"Please refund this.", inline, amount, true},
		"an erased input":        {"", erased, nil, true},
	} {
		t.Run(name, func(t *testing.T) {
			request := requestWith(c.text)
			request.Disclosed, request.Bound = true, c.bound

			call := operate.NewPendingCall(request)
			check.Equal(t, call.Input, c.input)
			check.Equal(t, call.Warning != "", c.warns)
		})
	}
}
