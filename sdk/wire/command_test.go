package wire

import (
	"testing"

	"github.com/bizra/bizra/pci"
)

func TestACommandHidesNoToolOrArgument(t *testing.T) {
	for _, test := range []struct{ tool, input, want string }{
		{"Bash", `{"command":"ls","description":"List"}`, "ls"},
		{"Bash", `{"command":"ls","amount":90000}`, ""},
		{"refund", `{"command":"ls"}`, ""},
	} {
		input, err := pci.Parse([]byte(test.input), pci.Limits{})
		if got := CommandOf(test.tool, input); err != nil || got != test.want {
			t.Errorf("%s %s has the command %q (%v), want %q", test.tool, test.input, got, err, test.want)
		}
	}
}
