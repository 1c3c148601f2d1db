package verify

import (
	"encoding/json"
	"strconv"
	"strings"
	"testing"

	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/outcome"
)

func TestACallIsToldWithItsArguments(t *testing.T) {
	long := strings.Repeat("x", textBytesMax+1)
	for input, want := range map[string]string{
		`{"order":"A-1042","amount":900}`: "run amount=900 order=A-1042",
		`{"command":"go test ./..."}`:     `run "go test ./..."`,
		`{"command":"ls","cwd":"/"}`:      "run command=ls cwd=/",
		`{"command":"rm","command":"ls"}`: `run "{\"command\":\"rm\",\"command\":\"ls\"}"`,
		`{"note":"x amount=1","z=1 a":2}`: `run note="x amount=1" "z=1 a"=2`,
		`{"a":"900","b":"true","c":[1]}`:  `run a="900" b="true" c=[1]`,
		`{"a":"` + long + `","b":1}`:      "run a=" + strconv.Quote(format.Truncate(long, textBytesMax)) + " b=1",
		`"ls"`:                            `run "ls"`,
		"x\nsigned  by all":               `run "x\nsigned  by all"`,
	} {
		if got := withArguments("run", input); got != want {
			t.Errorf("the input %q is told as %s, want %s", input, got, want)
		}
	}
}

func TestACallWithoutArgumentsSaysWhy(t *testing.T) {
	for _, c := range []struct {
		data string
		call certificate.Call
		want string
	}{
		{`{"amounts":{"fee":500000}}`, certificate.Call{Tool: "refund"}, "refund, fee 0.5"},
		{`{"input":{}}`, certificate.Call{Tool: "run"}, "run (arguments not in this bundle)"},
		{`{"input":{}}`, certificate.Call{Tool: "run", Private: true}, "run (input kept on the agent's machine)"},
		{`{}`, certificate.Call{Tool: "refund amount=1"}, `"refund amount=1"`},
	} {
		data, err := pci.Parse([]byte(c.data), pci.Limits{})
		if got := toolCall(data, &c.call); err != nil || got != c.want {
			t.Errorf("%s is told as %s (%v), want %s", c.data, got, err, c.want)
		}
	}
}

func FuzzCommandOf(f *testing.F) {
	f.Add(`{"command":"ls"}`)
	f.Fuzz(func(t *testing.T, input string) {
		command := commandOf(input)
		if command == input {
			return
		}

		var fields map[string]string
		if json.Unmarshal([]byte(input), &fields) != nil || len(fields) != 1 || fields["command"] != command {
			t.Errorf("the input %q is shown as %q, want all of it", input, command)
		}
	})
}

func TestOnlyASignatureIsToldAsAnApproval(t *testing.T) {
	for kind, want := range map[string]string{
		outcome.ApprovalSigned:   `, approved by "fay" (rule refunds)`,
		outcome.ApprovalStanding: `, under a standing approval by "fay" (rule refunds)`,
		outcome.ApprovalClick:    ", after an unsigned click approval (rule refunds)",
		certificate.NotIncluded:  ", with an approval that is NOT IN THIS BUNDLE (rule refunds)",
	} {
		if got := approval(&certificate.Approval{Kind: kind, Approver: "fay"}, "refunds"); got != want {
			t.Errorf("the approval %q is told as %q, want %q", kind, got, want)
		}
	}
}
