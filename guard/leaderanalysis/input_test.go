package leaderanalysis

import (
	"reflect"
	"strings"
	"testing"
)

func FuzzArguments_MatchEncodingJSON(f *testing.F) {
	for _, text := range []string{
		`null`, `"ls"`, `[]`, `{}`, `true`, `-0`, `1e-999`, `1e999`, `12345678901234567890`,
		strings.Repeat("9", 400), `"\ud83d"`, "\"\xff\"",
		`{"a":[1,2.5,[],{},null,false],"\u00e9\n":{"b":"\ud83d\ude00\\\"\/"},"":null}`,
	} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		value, err := parse(text)
		if err != nil {
			return
		}

		if got, want := Arguments(value), decodeArguments(text); !reflect.DeepEqual(got, want) {
			t.Errorf("the arguments of %q are %#v, want %#v", text, got, want)
		}
	})
}

func TestDecodeArguments_HugeNumberIsNotZero(t *testing.T) {
	for text, want := range map[string]map[string]any{
		`{"amount":1e999,"to":"\"1e999"}`: {"amount": nil, "to": `"1e999`},
		`{"a":[-1E+999,0,1e-999,2.5]}`:    {"a": []any{nil, 0.0, 0.0, 2.5}},
		`1e999`:                           {"input": "1e999"},
		`{"a":1e999`:                      {"input": `{"a":1e999`},
	} {
		if got := decodeArguments(text); !reflect.DeepEqual(got, want) {
			t.Errorf("the arguments of %s are %#v, want %#v", text, got, want)
		}
	}
}
