package approval

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/bizra/bizra/agent/outbox"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/test/kit/check"
)

// FuzzBound binds the local copy of a request, which an agent may have written.
func FuzzBound(f *testing.F) {
	f.Add(`{"command":"make","description":"Build"}`, `{"dir":"/shop"}`, false)
	f.Add(`{"token":"account-of-ada","amount":1e3}`, "", true)
	f.Add("null", "not JSON", true)

	f.Fuzz(func(t *testing.T, input, directories string, masked bool) {
		request := Request{
			Tool:  "Bash",
			Input: parseOrNull([]byte(input)),
			Sent:  SentInput{Attached: true, Masked: masked, Directories: directories},
		}

		first, _ := request.BoundFields()
		second, _ := request.BoundFields()
		check.Equal(t, second, first)
		if !json.Valid([]byte(first)) {
			t.Errorf("the bound fields are %s, want JSON", first)
		}
	})
}

func TestBind_MasksMemoryText(t *testing.T) {
	request := Request{
		Tool:  "mcp__bizra__remember",
		Input: parseOrNull([]byte(`{"text":"Ada is ill"}`)),
		Sent:  SentInput{Attached: true, Masked: true},
	}

	var data outbox.StepData
	request.Bind(&data)
	if len(data.Attachments) != 1 {
		t.Fatalf("the attachments are %v, want one", data.Attachments)
	}
	if text := data.Attachments[0].Text; strings.Contains(text, "Ada") {
		t.Errorf("the attachment is %s, want it without the memory", text)
	}
}

func TestBind_MasksOnlyPasswordOfPayment(t *testing.T) {
	const input = `{"charge":"ch_3MmlLrLkdIwHu7ix0snN0B15","cvc":737,"splits":{"eve-pwd":880}}`
	request := Request{
		Tool:    "refund",
		Input:   parseOrNull([]byte(input)),
		Effects: []effect.Effect{{Does: effect.Send, What: effect.Money, Where: effect.Remote}},
		Sent:    SentInput{Attached: true, Masked: true},
	}

	var data outbox.StepData
	request.Bind(&data)
	check.Equal(t, data.Attachments[0].Text, strings.Replace(input, "737", `"\u2026"`, 1))
}

func TestBind_DerivesSaltOfKey(t *testing.T) {
	bindKey := func(seed byte) string {
		request := Request{Key: "order 1", seed: [32]byte{seed}}
		var data outbox.StepData
		request.Bind(&data)
		return string(data.Meta.Key)
	}

	check.Equal(t, bindKey(1), bindKey(1))
	if key := bindKey(1); key == bindKey(2) {
		t.Errorf("two seeds both give the key %q, want different ones", key)
	}
}
