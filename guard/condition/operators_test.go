package condition

import (
	"fmt"
	"strings"
	"testing"
)

func TestOperators_AreStrict(t *testing.T) {
	for when, want := range map[string]string{
		`args.list == [1, 2]`:      "false",
		`size(args.list) % 2 == 1`: "true",
		`args.flag + 1 > 0`:        "can't do arithmetic on a bool and a number",
		`args.flag == now`:         "can't compare a bool with a time",
		`args.huge == [1]`:         "too large",
		`[1] == args.huge`:         "too large",
		`args.flag in args`:        "a field name must be a string",
	} {
		facts := Facts{Args: mustParse(t, `{"list":[1],"flag":true,"huge":[123456789012345678901234567890]}`)}
		holds, err := NewCache().Begin(&facts).Evaluate(when)

		// A condition that fails counts as true, so that its rule applies.
		if err == nil && fmt.Sprint(holds) != want || err != nil && (!holds || !strings.Contains(err.Error(), want)) {
			t.Errorf("%s: %v, %v; want %s", when, holds, err, want)
		}
	}
}

func TestConversions_AreExactOrFail(t *testing.T) {
	misread := `"9` + strings.Repeat("0", 804) + `e-799"` // 900000, which strconv.ParseFloat reads as 9
	for _, c := range []struct{ when, amount, want string }{
		{`double(args.amount) > 100`, `"19.99"`, "false"},
		{`double(args.amount) > 100`, `"-0100.00000000000000000000"`, "false"},
		{`double(args.amount) > 100`, `5`, "false"},
		{`double(args.amount) > 100`, `"900000"`, "true"},
		{`double(args.amount) > 100`, misread, "error"},
		{`double(args.amount.trim()) > 100`, misread, "error"},
		{`texts.exists(text, text != "amount" && double(text) > 100)`, misread, "error"},
		{`double(args.amount) > 100`, `"100.00000000000000000001"`, "error"},
		{`double(args.amount) > 100`, `"0x1p4"`, "error"},
		{`double(args.amount) > 100`, `"1e1"`, "error"},
		{`double(args.amount) > 100`, `"-Inf"`, "error"},
		{`double(args.amount) > 100`, `"5\n"`, "error"},
		{`double(args.amount) > 100`, `true`, "error"},
		{`double(args.amount) > 100`, `null`, "error"},
		{`double(args.missing) > 100`, `5`, "error"},
		{`double(args.amount) != 9007199254740992.0`, `9007199254740993`, "error"},
		{`double(args.amount) != 9007199254740992.0`, `"9007199254740993"`, "error"},
		{`double(size(args.amount)) > 100`, `"abc"`, "false"},

		{`int(args.amount) > 100`, `"05"`, "false"},
		{`int(args.amount) > 100`, misread, "error"},
		{`int(args.amount) > 100`, `"100.5"`, "error"},
		{`int(args.amount) > 100`, `"18446744073709551617"`, "error"},
		{`uint(args.amount) > 100u`, `"18446744073709551617"`, "error"},
		{`uint(args.amount) > 100u`, `"-1"`, "error"},

		{`string(args.amount) == "1234567"`, `1234567`, "true"},
		{`string(args.amount) == "1234567"`, `1.234567e6`, "true"},
		{`string(args.amount) == "1234567"`, `"1234567"`, "true"},
		{`string(args.amount) == "0"`, `-0`, "true"},
		{`string(args.amount) == "1"`, `[1]`, "error"},
		{`string(args.amount) == "1"`, `null`, "error"},
		{`double(string(args.amount)) > 100`, `0.00001`, "false"},

		{`duration(args.amount) > duration("1h")`, `"9223372036854775808ns9223372036854775808ns"`, "error"},
		{`duration(args.amount) > duration("1h")`, `"59m59.5s"`, "false"},
		{`duration(args.amount) > duration("1h")`, `"99999999999999999999s"`, "error"},
		{`duration(args.amount) > duration("1h")`, `5`, "error"},
		{`timestamp(args.amount) > now`, `"10000-01-01T00:00:00Z"`, "error"},
	} {
		facts := Facts{Args: mustParse(t, `{"amount":`+c.amount+`}`)}
		holds, err := NewCache().Begin(&facts).Evaluate(c.when)

		got := fmt.Sprint(holds)
		if err != nil && holds {
			got = "error"
		}
		if got != c.want {
			t.Errorf("%s for %.30s: %v, %v; want %s", c.when, c.amount, holds, err, c.want)
		}
	}
}
