package redact

import (
	"strings"
	"testing"
)

func TestMaskedInFull_HidesNothingSilently(t *testing.T) {
	for input, want := range map[string]string{
		`{"name":"password","value":9000}`:           `"value":9000`,
		`{"all":[{"key":"pin","value":9000}]}`:       `"value":9000`,
		`{"name":"password","value":"9000"}`:         "NOT SHOWN",
		`{"command":"ls\ntoken: x; ./pay eve 9000"}`: "NOT SHOWN",
		`{"password":"hunter2","pin":1234}`:          `{"password":"…","pin":"…"}`,
		`{"note":"plain","tokens":9007199254740993}`: `{"note":"plain","tokens":9007199254740993}`,
	} {
		if got := string(MaskedInFull([]byte(input))); !strings.Contains(got, want) {
			t.Errorf("for %s an approver reads %s, want %s in it", input, got, want)
		}
	}
}
