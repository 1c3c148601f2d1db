package wire_test

import (
	"fmt"
	"testing"

	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/memory"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

func refundWith(text string) wire.Request {
	salted := attachment.Attachment{Text: text}
	return wire.Request{Tool: "refund", Call: fmt.Sprintf("%x", salted.Sum()), Salt: fmt.Sprintf("%x", salted.Salt), Text: text}
}

func TestRequest_DetailsMatchCallID(t *testing.T) {
	shownIn := func(scope string) wire.Request {
		r := refundWith("x")
		r.Call = (&memory.Store{Scope: "team:a", Text: (&attachment.Attachment{Text: "x"}).Sum()}).Call()
		r.Memory = &wire.RequestedMemory{Scope: scope}
		return r
	}

	for _, c := range []struct {
		request wire.Request
		want    string // "" for an error
	}{
		{refundWith(`{"tool":"refund","args":{"amount":9007199254740993}}`), `{"amount":9007199254740993}`},
		{refundWith(`{"tool":"lookup","args":{}}`), ""},
		{refundWith("no JSON"), ""},
		{refundWith(""), ""},
		{shownIn("team:a"), `{"text":"x","scope":"team:a"}`},
		{shownIn("person"), ""},
	} {
		got, err := c.request.Details()
		if wantErr := c.want == ""; (err != nil) != wantErr {
			t.Errorf("%+v gives the error %v, want one: %t", c.request, err, wantErr)
		} else if err == nil {
			check.Equal(t, string(got.Args), c.want)
		}
	}
}

func FuzzRequestDetails(f *testing.F) {
	f.Add(`{"tool":"refund","args":{"amount":900}}`)
	f.Fuzz(func(t *testing.T, text string) {
		r := refundWith(text)
		if details, err := r.Details(); err == nil && details.Tool != r.Tool {
			t.Errorf("%q shows the tool %q, want %q", text, details.Tool, r.Tool)
		}
		r.Text += " "
		if _, err := r.Details(); err == nil {
			t.Errorf("%q passes for the text %q", r.Text, text)
		}
	})
}

func TestRequest_VerifyRejectsMalformedSalt(t *testing.T) {
	request := refundWith(`{"tool":"refund"}`)
	check.NoError(t, request.Verify())

	request.Salt = ""
	if request.Verify() == nil {
		t.Error("a request without a salt is verified, want an error")
	}
}

func TestRequest_DetailsShowOnlySignedInput(t *testing.T) {
	input := attachment.Attachment{Text: `{"amount":90000}`}
	digest, _ := input.Digest()
	details := func(signedTool, attached string) (*wire.RequestText, error) {
		request := refundWith(`{"tool":"refund","args":{"amount":5}}`)
		request.Bound = fmt.Sprintf(`{"tool":%q,"input":%s}`, signedTool, digest.AppendCanonical(nil))
		request.Attachments = []wire.Attachment{{Salt: request.Salt, Text: attached}}
		return request.Details()
	}

	check.Equal(t, string(check.Must(details("refund", input.Text)).Args), input.Text)

	if got, err := details("transfer", input.Text); err == nil {
		t.Errorf("the input of another tool is shown as %s, want an error", got.Args)
	}
	if got, err := details("refund", `{"amount":5}`); err == nil {
		t.Errorf("an attachment that nobody signed is shown as %s, want an error", got.Args)
	}
}
