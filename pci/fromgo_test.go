package pci

import (
	"encoding/json"
	"errors"
	"math"
	"strings"
	"testing"
)

func TestFromGo(t *testing.T) {
	v, err := FromGo(map[string]any{
		"é": []any{nil, true, "x\x00", 1, int64(-2), uint64(math.MaxUint64), 0.5, 1.0, json.Number("1.50")},
		"v": mustParse(t, `{"b":1,"a":2}`), "s": []string{"a"}, "m": map[string]string{"k": "w"},
		"l": []Value{{}, mustParse(t, "3")}, "o": map[string]Value{"k": {}},
	})
	if err != nil {
		t.Fatal(err)
	}

	const want = `{"l":[null,3],"m":{"k":"w"},"o":{"k":null},"s":["a"],"v":{"a":2,"b":1},"\u00e9":[null,true,"x\u0000",1,-2,18446744073709551615,0.5,1.0,1.50]}`
	if got := string(v.AppendCanonical(nil)); got != want {
		t.Errorf("%s, want\n%s", got, want)
	}
}

func TestFromGo_RejectsInvalidValues(t *testing.T) {
	loop := map[string]any{}
	loop["self"] = loop
	for name, x := range map[string]any{
		"NaN":                 math.NaN(),
		"infinity":            math.Inf(-1),
		"bad UTF-8":           "a\xff",
		"bad UTF-8 in a name": map[string]any{"\xff": 1},
		"two numbers":         json.Number("1,2"),
		"no number":           json.Number(""),
		"infinite number":     json.Number("1e999"),
		"hex number":          json.Number("0x1"),
		"another type":        struct{}{},
		"a channel":           []any{make(chan int)},
		"cycle":               loop,
		"too long":            strings.Repeat("a", EnvelopeBytesMax),
		"too many":            make([]any, EnvelopeBytesMax),
		"too deep":            mustParse(t, strings.Repeat("[", DepthMax)+strings.Repeat("]", DepthMax)),
	} {
		if name == "too deep" {
			x = []any{x}
		}
		_, err := FromGo(x)
		var r *Reject
		if !errors.As(err, &r) || r.Code != RejectSchema {
			t.Errorf("%s: %v", name, err)
		}
	}
}
