package condition

import (
	"errors"
	"fmt"
	"reflect"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/test/kit/check"
)

func mustParse(t testing.TB, text string) pci.Value {
	t.Helper()
	value, err := pci.Parse([]byte(text), pci.Limits{BytesMax: 32 << 20})
	if err != nil {
		t.Fatal(err)
	}
	return value
}

func TestEvaluate(t *testing.T) {
	now := time.Date(2027, time.January, 5, 16, 30, 0, 0, time.UTC)
	facts := Facts{Tool: "refund", Context: mustParse(t, `{"user":"7"}`), Now: now}
	facts.Programs = func() ([]string, error) { return nil, errors.New("lost track") }
	facts.Earlier = func() ([]EarlierCall, error) {
		return []EarlierCall{{Tool: "look", At: now.Add(-time.Hour), Done: true, Args: mustParse(t, `{"id":1}`)}, {Tool: "long"}}, nil
	}

	for _, c := range []struct{ when, args, want string }{
		{`args.a >= 500`, `{"a":499.5}`, "false"},
		{`args.a >= 500 && args.a <= 500 && args.a < 501 && args.a == 500`, `{"a":5e2}`, "true"},
		{`args.a > 500 || args.a < 500 || args.a != 500`, `{"a":500}`, "false"},
		{`args.a / 2 > 2 && args.a * 2 - 1 == 9 && args.a % 2 == 1 && 1 + args.a > 5.5`, `{"a":5}`, "true"},
		{`args.a == args.b`, `{"a":9007199254740993,"b":9007199254740992}`, "false"},
		{`args.a == null || args.b != null`, `{"a":1,"b":null}`, "false"},
		{`args.a == {"b": [1]} && args.a != {"c": [1]} && args.a.b != [2]`, `{"a":{"b":[1]}}`, "true"},
		{`has(args.a) || "a" in args`, `null`, "false"},
		{`args.a in ["x", "y"] || args.a in {"x": 1}`, `{"a":"z"}`, "false"},
		{`args.n > {"EUR": 100}[args.a]`, `{"a":"EUR","n":5}`, "false"},
		{`args.input == "ls"`, `"ls"`, "true"},
		{`args.a.trim().lowerAscii().split("@")[1].upperAscii() == "B"`, `{"a":" A@B "}`, "true"},
		{`args.a.filter(n, n > 1).map(n, n * 2) == [4, 6]`, `{"a":[1,2,3]}`, "true"},
		{`type(args.a) == string && args.a == context.user && tool == "refund"`, `{"a":"7"}`, "true"},
		{`texts == ["a", "b", "c"]`, `{"a":[1,{"b":"c"}]}`, "true"},
		{`now.getHours("Europe/Berlin") == 17 && now.getHours() == 16`, `{}`, "true"},
		{`earlier.exists(c, c.done && c.args.id == 1 && now - c.at < duration("2h"))`, `{}`, "true"},

		{`args.a > 5`, `{}`, "no such key: a"},
		{`args.a > 5`, `{"a":"1"}`, "compare a string with a number"},
		{`args.a == true`, `{"a":"true"}`, "compare a string with a bool"},
		{`args.a == "prod"`, `{"a":["prod"]}`, "compare a list with a string"},
		{`args.a == "prod"`, `{"a":null}`, "compare null with a string"},
		{`!(args.a != 7)`, `{"a":"7"}`, "compare a string with a number"},
		{`args.a == [7]`, `{"a":["7"]}`, "compare a string with a number"},
		{`args.a in [7, 8]`, `{"a":"7"}`, "compare a string with a number"},
		{`"root" in args.a`, `{"a":"root"}`, "in operator requires a list"},
		{`args.a.matches("7")`, `{"a":7}`, "requires a string"},
		{`args.a.trim() == "7"`, `{"a":7}`, "no such overload"},
		{`double(args.a) > 5`, `{"a":"NaN"}`, "NaN"},
		{`args.a == 1`, `{"a":123456789012345678901234567890}`, "too large"},
		{`args.a == 9007199254740992.0`, `{"a":9007199254740993}`, "too large"},
		{`args.a > 5`, `{"a":1,"A":9}`, "differ only in case"},
		{`has(args.a) && args.a > 5`, `{"A":9}`, "differ only in case"},
		{`"sum" in args`, `{"ſum":9}`, "differ only in case"},
		{`args.l.exists(x, x["k"] > 5)`, `{"l":[{"k":1,"\u212a":9}]}`, "differ only in case"},
		{`has(args.a.force)`, `{"a":"{\"force\":true}"}`, "no such key: force"},
		{`args.a`, `{"a":0}`, "the result is a number"},
		{`"curl" in programs`, `{}`, "lost track"},
		{`programs.exists(p, p == "curl")`, `{}`, "lost track"},
		{`earlier.exists(c, c.tool == "long" && has(c.args.id))`, `{}`, "not stored"},
		{`args.a >`, `{}`, "Syntax error"},
	} {
		facts.Args = mustParse(t, c.args)
		holds, err := NewCache().Begin(&facts).Evaluate(c.when)

		matches := err == nil && fmt.Sprint(holds) == c.want
		if c.want != "true" && c.want != "false" {
			matches = holds && err != nil && strings.Contains(err.Error(), c.want)
		}
		if !matches {
			t.Errorf("%s with %s: %v, %v; want %s", c.when, c.args, holds, err, c.want)
		}
	}
}

func TestCheck(t *testing.T) {
	for text, want := range map[string]string{
		`tool == "a" && amount > 5`:             "column 16: undeclared reference to 'amount': available variables are tool",
		`args.a or args.b`:                      `|| for "or"`,
		`tool > 5`:                              "no matching overload",
		`size(tool)`:                            "must evaluate to true or false",
		`tool.matches("(")`:                     "missing closing )",
		`tool.matches(args.a)`:                  "must be a string literal",
		`now.getHours("Berlin") > 9`:            "unknown time zone",
		`now - now > duration("1 day")`:         "invalid duration",
		`earlier.exists(c, c.name == "a")`:      `no field "name"`,
		`size({tool: 1}) > 0`:                   "must be literals",
		`google.protobuf.BoolValue{value:true}`: "Protocol Buffers",

		`tool.matches("` + strings.Repeat("a{1000}", 5) + `")`:     "too large",
		"[1]" + strings.Repeat(".map(x,[[[[x]]]])", 9) + "==[]":    "too many lists",
		"texts" + strings.Repeat(".map(x,x)", loopsMax+1) + "==[]": "loops",
		strings.Repeat("[", 99) + strings.Repeat("]", 99) + "==[]": "recursion",
	} {
		if _, err := Check(text); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("checking %s: %v, want %q", text, err, want)
		}
	}

	for text, want := range map[string]Uses{
		`earlier.exists(c, c.args.id == args.order)`: {Variables: []string{"args", "earlier"}, Kept: []string{"id"}},
		`has(args.a)`:         {Variables: []string{"args"}},
		`args.a > 1 && 1 > 2`: {Variables: []string{"args"}, Never: true},
	} {
		if got, err := Check(text); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("checking %s: %+v, %v; want %+v", text, got, err, want)
		}
	}
}

// Without the limit, each of these would take minutes or gigabytes.
func TestEvaluate_LimitsCost(t *testing.T) {
	list := "[" + strings.Repeat("1,", 20_000) + "1]"
	var fields strings.Builder
	for i := range 5000 {
		fmt.Fprintf(&fields, `"%d":1,`, i)
	}
	facts := &Facts{Args: mustParse(t, fmt.Sprintf(`{%s"l":%s,"s":%q}`, &fields, list, strings.Repeat("a", 1<<20)))}

	for i, text := range []string{
		`args.l.all(a, args.l.all(b, args.l.all(c, true)))`,
		`args.l.all(a, size(args.l.filter(b, false)) == 0)`,
		`args.l.all(a, args.l == args.l)`,
		`args.l.all(a, size(args.s) > 0)`,
		`args.l.all(a, size(args.s.split("")) > 0)`,
		`args.l.all(a, now.getHours("Europe/Berlin") >= 0)`,
		`[{"a": 1}].all(m, args.l.all(a, args.l.all(b, m[args.s] == 1)))`,
		`args.l.all(a, args.l.all(b, args.l[args.s] == 1))`,
		`args.l.all(a, args.l.all(b, args.exists(k, true)))`,
		`args.l.all(a, args.l.all(b, {"a": 1}[args.l] == 1))`,
		`args.l.all(a, args.l.all(b, args.s[args.l] == 1 || args.l.x || args.s.exists(c, c) || int(args.l) > 0))`,
		`args.s.matches("(a?){1000}b")`,
		"size([args.s]" + strings.Repeat(".map(x,x+x+x+x)", 15) + ") > 0",
		"size([args.l]" + strings.Repeat(".map(x,x+x+x+x)", 15) + ") > 0",
		"size([1]" + strings.Repeat(".map(x,[x,x,x,x,x])", 15) + ") > 0",
	} {
		if i%check.ByTier(4, 1) != 0 {
			continue
		}

		t.Run(text[:min(len(text), 50)], func(t *testing.T) {
			evaluation := NewCache().Begin(facts)
			for _, next := range []string{text, "false"} {
				if holds, err := evaluation.Evaluate(next); !holds || !errors.Is(err, ErrCost) {
					t.Errorf("%s: %v, %.200v; want that the cost is used up", next, holds, err)
				}
			}
		})
	}

	const ordinary = `texts.exists(t, t.matches(r"\b\d{3}-\d{2}-\d{4}\b")) || size(args.l.filter(n, n > 1)) > 0`
	if holds, err := NewCache().Begin(facts).Evaluate(ordinary); holds {
		t.Errorf("searching 1 MiB and 20,000 numbers: %v, want false", err)
	}
}

func TestEvaluate_StopsAtDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		slow := func() ([]string, error) {
			<-time.After(2 * time.Second)
			return []string{"ls"}, nil
		}
		evaluation := NewCache().Begin(&Facts{Programs: slow})
		evaluation.Deadline = time.Now().Add(time.Second)
		if _, err := evaluation.Evaluate(`programs.exists(p, false)`); !errors.Is(err, ErrCost) {
			t.Errorf("a condition that outlasts its deadline: %v, want ErrCost", err)
		}
	})
}

func TestCache_IsBounded(t *testing.T) {
	cache := NewCache()
	first, _ := cache.get("true")
	if again, _ := cache.get("true"); again != first {
		t.Error("a condition was compiled twice, want once")
	}

	for i := range cachedMax {
		_, _ = cache.get(fmt.Sprint(i))
	}
	if got := cache.byText.Len(); got != cachedMax {
		t.Errorf("the cache has %d conditions, want %d", got, cachedMax)
	}
}

func TestAmount(t *testing.T) {
	const invalid = -1
	for args, want := range map[string]int64{
		`{"a":0}`: 0, `{"a":1.1}`: 1_100_000, `{"a":19.99}`: 19_990_000, `{"a":1e-9}`: 1, `{"a":1e9}`: 1e15,
		`{}`: invalid, `{"a":-1e-9}`: invalid, `{"a":true}`: invalid, `{"a":1,"A":9}`: invalid, `{"a":1000000001}`: invalid,

		`{"a":"900"}`: 900_000_000, `{"a":"19.99"}`: 19_990_000, `{"a":"020.500"}`: 20_500_000, `{"a":"0.0000001"}`: 1,
		`{"a":"-1"}`: invalid, `{"a":"1,200.00"}`: invalid, `{"a":"1.200,00"}`: invalid, `{"a":"$9"}`: invalid,
		`{"a":"9e2"}`: invalid, `{"a":" 9"}`: invalid, `{"a":"9\n"}`: invalid, `{"a":""}`: invalid, `{"a":"NaN"}`: invalid,
		`{"a":"0x10"}`: invalid, `{"a":"1000000001"}`: invalid, `{"a":"1.0000000000000001"}`: invalid,
	} {
		got, err := Amount(mustParse(t, args), "a")
		if err != nil {
			got = invalid
		}
		if got != want {
			t.Errorf("the amount in %s: %d, %v; want %d", args, got, err, want)
		}
	}
}

func FuzzCondition(f *testing.F) {
	f.Add(`args.a.exists(x, x.b * 2 in [1, 2]) || texts[0].matches("a+")`, `{"a":[{"b":1}]}`)
	f.Add(`args.a == {"b": args}`, `{"a":{"B":null}}`)
	f.Fuzz(func(t *testing.T, text, input string) {
		args, _ := pci.Parse([]byte(input), pci.Limits{})
		holds, err := NewCache().Begin(&Facts{Args: args}).Evaluate(text)
		if err != nil && (!holds || strings.HasPrefix(err.Error(), "internal error")) {
			t.Errorf("%s with %s: %v, %v; want that the rule applies, without a panic", text, input, holds, err)
		}
	})
}
