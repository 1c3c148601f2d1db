package format_test

import (
	"strconv"
	"strings"
	"testing"

	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/pci"
)

func TestCall_ValuesCannotSpoofOrHideOthers(t *testing.T) {
	long := strings.Repeat("x", format.ValueBytesMax+1)
	shortened := strconv.Quote(long[1:] + "…")
	for input, want := range map[string]string{
		`{"order":"A-1042","amount":900}`: "Bash amount=900 order=A-1042",
		`{"command":"go test ./..."}`:     `Bash "go test ./..."`,
		`{"command":"ls","cwd":"/"}`:      "Bash command=ls cwd=/",
		`{"command":"rm","command":"ls"}`: `Bash "{\"command\":\"rm\",\"command\":\"ls\"}"`,
		`{"note":"x amount=1","z=1 a":2}`: `Bash note="x amount=1" "z=1 a"=2`,
		`{"a":"900","b":"true","c":[1]}`:  `Bash a="900" b="true" c=[1]`,
		`{"a":"` + long + `","b":1}`:      "Bash a=" + shortened + " b=1",
		`{"a":"é","b":1}`:                 `Bash a="é" b=1`,
		`{"a":19.990000000000000e3}`:      "Bash a=19990",
		`{"a":[1E2,"1e2",-5e-1]}`:         `Bash a=[100,"1e2",-0.5]`,
		`{"a":0.00100e300}`:               "Bash a=1e+297",
		`"ls -l"`:                         `Bash "ls -l"`,
		"x\nsigned  by all":               `Bash "x\nsigned  by all"`,
	} {
		if got := format.Call("Bash", input, format.ValueBytesMax); got != want {
			t.Errorf("the input %q is shown as %s, want %s", input, got, want)
		}
	}
}

func FuzzFormatCall(f *testing.F) {
	f.Add("refund", `{"amount":900,"note":"x amount=1"}`)
	f.Add("a b", `{"amount":9…`)
	f.Fuzz(func(t *testing.T, tool, arguments string) {
		got := format.Call(tool, arguments, 0)
		if !strings.HasPrefix(got, format.Word(tool)) || strings.ContainsAny(got, "\n\r") {
			t.Errorf("%q with %q is shown as %q, want one line that begins with the tool", tool, arguments, got)
		}
	})
}

func TestCommandOf_HidesNoToolOrArgument(t *testing.T) {
	for _, test := range []struct{ tool, input, want string }{
		{"Bash", `{"command":"ls","description":"List"}`, "ls"},
		{"Bash", `{"command":"ls","amount":90000}`, ""},
		{"refund", `{"command":"ls"}`, ""},
	} {
		input, err := pci.Parse([]byte(test.input), pci.Limits{})
		if got := format.CommandOf(test.tool, input); err != nil || got != test.want {
			t.Errorf("%s %s has the command %q (%v), want %q", test.tool, test.input, got, err, test.want)
		}
	}
}

func TestCall_ShowsNestedAmountFirst(t *testing.T) {
	const params = `{"charge":"ch_3MtwBwLkdIwHu7ix28a3tqPa","total_amount":9000000}`
	want := "refund params.total_amount=9000000 params=" + params
	if got := format.Call("refund", `{"params":`+params+`}`, format.ValueBytesMax); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
