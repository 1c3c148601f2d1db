package approval

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/bizra/bizra/agent/outbox"
)

// FuzzBound binds the copy of a waiting call, which an agent may have written.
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

		first, _ := request.Bound()
		second, _ := request.Bound()
		if first != second || !json.Valid([]byte(first)) {
			t.Errorf("the bound fields are %s and then %s, want the same JSON", first, second)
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
	if len(data.Attachments) != 1 || strings.Contains(data.Attachments[0].Text, "Ada") {
		t.Errorf("the attachments are %v, want one without the memory", data.Attachments)
	}
}
