package calls_test

import (
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/sdk/go/calls"
	"github.com/bizra/bizra/sdk/wire"
)

func TestHasTerms_MatchesOnlyWholeValuesAndWords(t *testing.T) {
	for _, c := range []struct {
		text, arguments string
		want            bool
	}{
		{"A-1042", `{"order":"A-1042"}`, true},
		{"a-1042 order", `{"items":[{"order":"A-1042"}]}`, true},
		{"A-1042", `{"order":"B-1042","note":"a gift"}`, false},
		{"A-1042", `{"order":"A-7","amount":1042}`, false},
		{"A-1042", `{"order":"A-1042-2"}`, false},
		{"1042", `{"amount":1042}`, true},
		{"1042", `{"amount":-1042.5}`, false},
		{"cus_7", `{"user":"cus_8","qty":7}`, false},
		{"cus_7", `{"user":"cus_70"}`, false},
		{"cus_7", `{"note":"Refund\n(cus_7), please."}`, true},
		{"cus_7", `{"user":"cus_7","note":"cut he…`, true},
		{"cus_7", `{"user":"cus_7…`, false},
		{"john.smith@example.com", `{"to":"John <john.smith@example.com>"}`, true},
		{"john.smith@example.com", `{"to":"smith.john@example.com"}`, false},
		{"john.smith@example.com", `{"to":"mary.john.smith@example.com"}`, false},
		{"john.smith@example.com", `{"to":"john.smith@example.com.au"}`, false},
		{"cus_7", `{"sql":"select * from t where user='cus_7';"}`, true},
		{"cus_7", `{"body":"{\"user\":\"cus_7\"}"}`, true},
		{"@", `{"to":"john@example.com"}`, false},

		{`"Ann Lee"`, `{"name":"Ann Lee"}`, true},
		{`"Ann Lee"`, `{"name":"Mary Ann Lee"}`, false},
		{`"Ann Lee"`, `{"name":"Ann Wu","street":"Lee Road"}`, false},
		{`"*Ann Lee*"`, `{"note":"Call Ann Lee today"}`, true},

		{"cus_*", `{"user":"cus_70"}`, true},
		{"us_*", `{"user":"cus_70"}`, false},
		{"*main.go", `{"path":"/src/main.go"}`, true},
		{"*main.go", `{"path":"/src/main.gob"}`, false},
		{"*/cus_7/*", `{"url":"https://shop.example/customers/cus_7/orders"}`, true},
	} {
		call := &wire.Call{Tool: "ship", Arguments: c.arguments}
		if got := calls.HasTerms(call, calls.ParseTerms(c.text)); got != c.want {
			t.Errorf("a search for %s in %s: found %v, want %v", c.text, c.arguments, got, c.want)
		}
	}
}

func TestHasTerms_FindsArgumentsInLocalLine(t *testing.T) {
	const arguments = `{"name":"Ann Lee","order":"A-1042","qty":7,"to":["zoë@example.com","x@y.z"],"user":"cus_70"}`
	call := &wire.Call{Command: action.FormatCall("mail", arguments, 0)}

	for text, want := range map[string]bool{
		"A-1042": true, `"Ann Lee"`: true, "7": true, "zoë@example.com": true, "cus_70": true,
		"cus_7": false, "1042": false, "example.com": false,
	} {
		if got := calls.HasTerms(call, calls.ParseTerms(text)); got != want {
			t.Errorf("a search for %s in %s: found %v, want %v", text, call.Command, got, want)
		}
	}
}

func TestTermTokens_ExcludeNoMatch(t *testing.T) {
	matches := 0
	rapid.Check(t, func(t *rapid.T) {
		command := rapid.StringMatching(`[ab1_.*"(= ]{1,12}`).Draw(t, "command")
		start := rapid.IntRange(0, len(command)-1).Draw(t, "start")
		part := command[start:rapid.IntRange(start+1, len(command)).Draw(t, "end")]
		form := rapid.SampledFrom([]string{"X", "*X", "X*", "*X*", `"X"`, `"*X*"`}).Draw(t, "form")

		call := &wire.Call{Command: command}
		terms := calls.ParseTerms(strings.Replace(form, "X", part, 1))
		if !calls.HasTerms(call, terms) {
			return
		}
		matches++

		for _, term := range terms {
			tokens := term.Tokens()
			for i, wanted := range tokens {
				isPrefix := term.IsOpenEnd && i == len(tokens)-1
				has := func(token string) bool { return token == wanted || (isPrefix && strings.HasPrefix(token, wanted)) }
				if !slices.ContainsFunc(calls.Tokens(call), has) {
					t.Fatalf("%+v matches %q, which lacks the token %q", term, command, wanted)
				}
			}
		}
	})

	if matches == 0 {
		t.Error("no search has matched")
	}
}
