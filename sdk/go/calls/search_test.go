package calls_test

import (
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/bizra/bizra/internal/format"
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
	call := &wire.Call{Command: format.Call("mail", arguments, 0)}

	for text, want := range map[string]bool{
		"A-1042": true, `"Ann Lee"`: true, "7": true, "zoë@example.com": true, "cus_70": true,
		"cus_7": false, "1042": false, "example.com": false,
	} {
		if got := calls.HasTerms(call, calls.ParseTerms(text)); got != want {
			t.Errorf("a search for %s in %s: found %v, want %v", text, call.Command, got, want)
		}
	}
}

func TestSieve_ExcludesNoMatch(t *testing.T) {
	parts := []string{
		"a", "B", "k", "i", "1", "41", "e", "-", ".", "@", " ", "=", "/", "é", "É", "\u212a", "İ", `\"`, `\\`, `\/`, `\n`,
		`\u0041`, `\u00c9`, `\u212A`, `\u0130`, `\u005c`, `\u0025`, `\u0022`, `\ud801\udc00`, `u0041`, `\\u0042`, `\\x41`, `\\101`,
		`\\U00000041`, `\\xc4\\xb0`, `\\303\\251`, "%", "%41", "%40", "%2D", "%C3%A9", "%E2%84%AA", "%2541", "ß", "Ａ", "e\u0301", "Σ",
	}
	numbers := []string{"1", "1e3", "1E+3", "1.50", "-0", "0.0000001", "0.29999999999999999", "1.5e-7", "12e0", "-1e2", " 10.0"}

	matches, excluded := 0, 0
	rapid.Check(t, func(t *rapid.T) {
		value := strings.Join(rapid.SliceOfN(rapid.SampledFrom(parts), 1, 6).Draw(t, "parts"), "")
		number := rapid.SampledFrom(numbers).Draw(t, "number")
		form := rapid.SampledFrom([]string{`{"v":"X"}`, `{"v":"\"X\""}`, `{"command":"X"}`, `{"n":N}`, `X`, `"X" x`}).Draw(t, "form")
		text := strings.NewReplacer("X", value, "N", number).Replace(form)

		row := &calls.Row{Call: wire.Call{Entry: new(int64(1)), Tool: "Bash"}, InputSum: []byte{1}}
		own := calls.SearchedText(&row.Call)
		if err := row.ReadArguments(func(*calls.Ref) (string, bool, error) { return text, false, nil }); err != nil {
			t.Fatal(err)
		}

		// Try each short part of each value that a search sees.
		end := rapid.SampledFrom([]string{`*"`, `"`}).Draw(t, "end")
		seen := []rune(calls.SearchedText(&row.Call) + "zzaéa@ss")
		for from := range seen {
			for to := from + 1; to <= min(from+5, len(seen)); to++ {
				query := &wire.CallQuery{Text: `"*` + string(seen[from:to]) + end}
				sieve := calls.NewSieve(query)
				passes := sieve.Passes(sieve.Mark([]byte(own)) | sieve.Mark([]byte(text)))

				terms := calls.ParseTerms(query.Text)
				word, _ := row.FindPartial(terms, nil)
				switch {
				case word == "" && !calls.HasTerms(&row.Call, terms):
					if !passes {
						excluded++
					}
				case passes:
					matches++
				default:
					t.Fatalf("%s matches %s, but the sieve excludes it", query.Text, text)
				}
			}
		}
	})

	if matches == 0 || excluded == 0 {
		t.Errorf("%d searches have matched, and %d were excluded", matches, excluded)
	}
}
