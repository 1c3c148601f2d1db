package verify

import (
	"encoding/json"
	"testing"

	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/outcome"
)

func TestAStepIsToldWithItsTexts(t *testing.T) {
	const session = " (session s1, to computing)"
	for _, c := range []struct {
		input     string
		disclosed bool
		want      string
	}{
		{`{"command":"go test ./..."}`, true, `run "go test ./..."` + session},
		{`{"command":"go test ./..."}`, false, "run" + session + "; `bizra bundle --texts` adds its texts, unless they were private or are erased"},
		{`{"command":"ls","cwd":"/"}`, true, `run "{\"command\":\"ls\",\"cwd\":\"/\"}"` + session},
		{`{"command":"rm","command":"ls"}`, true, `run "{\"command\":\"rm\",\"command\":\"ls\"}"` + session},
		{`{"digest":"ab","ref":"c"}`, true, "run, whose input stayed on the agent's machine" + session},
		{`{"digest":"ab","ref":"c","tool":"d"}`, true, `run "{\"digest\":\"ab\",\"ref\":\"c\",\"tool\":\"d\"}"` + session},
		{"x\nsigned  by all", true, `run "x\nsigned  by all"` + session},
	} {
		text := attachment.Text{Text: c.input}
		digest, err := text.Digest()
		if err != nil {
			t.Fatal(err)
		}

		fields := map[string]any{"session": "s1", "tool": "run", "input": digest.Fields()}
		data, err := pci.FromGo(fields)
		if err != nil {
			t.Fatal(err)
		}

		var texts []attachment.Text
		if c.disclosed {
			texts = append(texts, text)
		}
		if got := step(data, texts); got != c.want {
			t.Errorf("the input %q is told as %s, want %s", c.input, got, c.want)
		}
	}
}

func TestAStepIsToldWithItsToolAndAmounts(t *testing.T) {
	for fields, want := range map[string]string{
		`"tool":"refund","amounts":{"amount":900000000}`:       "refund, amount 900",
		`"tool":"refund","amounts":{"fee":500000},"input":"x"`: `refund, fee 0.5, with "x"`,
	} {
		data, err := pci.Parse([]byte(`{"session":"s","to":"computing",`+fields+"}"), pci.Limits{})
		if got := step(data, nil); err != nil || got != want+" (session s, to computing)" {
			t.Errorf("%s is told as %s (%v), want %s", fields, got, err, want)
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
		outcome.ApprovalClick:    ", after a click that nobody signed (rule refunds)",
	} {
		if got := approval(&outcome.RuleDecision{Rule: "refunds", Approval: kind, Approver: "fay"}); got != want {
			t.Errorf("the approval %q is told as %q, want %q", kind, got, want)
		}
	}
}
