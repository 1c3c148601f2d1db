package leaderanalysis

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/outcome"
)

const shopDirs = `{"dir":"/home/ada/shop","home":"/home/ada"}`

func defaultPolicy() *constitution.Policy {
	return fsmtest.New(1, 1, fsmtest.DefaultRules).Document.Constitution.Policy(nil)
}

// refundPolicy has a declared payment, conditions and a limit.
func refundPolicy() *constitution.Policy {
	money := effect.Match{What: []effect.Noun{effect.Money}}
	when := func(name, text string) effect.Rule {
		return effect.Rule{Name: name, Decision: effect.Ask, Match: money, When: effect.Condition{ID: name, Text: text}}
	}
	return &constitution.Policy{
		ID:     "refunds",
		Labels: map[string][]string{"production": {"prod"}},
		Tools:  effect.Declarations{"settle": {Does: "pays", Arguments: map[string]string{"dry": "dry_run"}}},
		Rules: []effect.Rule{
			when("large", "args.amount > 100"),
			when("late", "now.getHours() > 20"),
			when("foreign", "context.country != 'de'"),
			when("again", "size(earlier) > 0"),
			when("order", "args.map(name, name)[0] != 'amount'"),
			{Name: "daily", Decision: effect.Ask, Match: money, Above: effect.Limit{Sum: "amount", Most: 1, Per: "day"}},
		},
	}
}

// stepOf returns a step with some fields, in which @0 stands for the digest of the first attachment, and so on. @?
// stands for one that was not sent.
func stepOf(t testing.TB, fields string, contents ...string) (data pci.Value, attachments []attachment.Attachment) {
	t.Helper()
	replace := func(name string, text attachment.Attachment) {
		digest, _ := text.Digest()
		fields = strings.ReplaceAll(fields, name, string(digest.AppendCanonical(nil)))
	}

	replace("@?", attachment.Attachment{Text: "not sent"})
	for i, text := range contents {
		attachments = append(attachments, attachment.Attachment{Text: text})
		replace(fmt.Sprint("@", i), attachments[i])
	}

	data, err := parse("{" + fields + "}")
	if err != nil {
		t.Fatal(err)
	}
	return data, attachments
}

func TestAnalyze_VerdictsUnderDefaultRules(t *testing.T) {
	const (
		bash    = `"tool":"Bash","input":`
		editor  = `"tool":"str_replace_editor","input":{"path":"/etc/passwd","command":`
		harmful = `{"command":"rm -rf /"}`
		write   = `"tool":"Write","input":{"content":"x","file_path":`
	)

	policy := defaultPolicy()
	for _, c := range []struct{ fields, attachment, want string }{
		{bash + `{"command":"go test ./..."}`, "", "allow"},
		{bash + harmful, "", "deny"},
		{`"tool":"frobnicate","input":{}`, "", "ask"},
		{`"tool":"frobnicate","input":{},"effects":[]`, "", "allow"},
		{bash + `{"command":"psql -f orders.sql"}`, "", "allow disk"},
		{bash + `{"command":"bizra agent reset a"}`, "", "deny"},
		{bash + `{"command":"bizra access register b=b.key"}`, "", "deny"},
		{bash + `"rm -rf /"`, "", "deny"},
		{bash + `["rm","-rf","/"]`, "", "deny"},
		{bash + `{"command":{"line":"rm -rf /"}}`, "", "deny"},
		{bash + `{"Command":"rm -rf /"}`, "", "deny"},
		{bash + `{"command":"ls","cmd":"rm -rf /"}`, "", "deny"},
		{bash + `{"command":"ls","Command":"rm -rf /"}`, "", "deny"},
		{`"tool":"Task","input":` + harmful, "", "deny"},
		{`"tool":"apply_patch","input":` + harmful, "", "deny"},
		{`"tool":"Read","input":{"file_path":"a","cmd":["rm","-rf","/"]}`, "", "deny"},
		{`"tool":"delete_database","input":{"name":"prod"}`, "", "ask"},
		{`"tool":"delete_database"`, "", "ask"},

		{bash + `@0`, harmful, "deny"},
		{bash + `@0`, `rm -rf /`, "deny unreadable"},
		{bash + `@0`, `ls`, "ask unreadable"},
		{bash + `@0`, `{"command":"rm -rf /","command":"ls"}`, "ask unreadable"},
		{bash + `@0`, `{"command":"rm -rf /","n":1e999}`, "deny unreadable"},
		{bash + `@0`, strings.Repeat("[", 5000) + strings.Repeat("]", 5000), "ask unreadable"},
		{bash + `{"digest":"ab","ref":"cd","script":"rm -rf /"}`, "", "deny"},
		{bash + `{"digest":"ab","ref":"cd"}`, "", "none"},
		{bash + `@?`, "", "none"},
		{bash + harmful + `,"to":"suspended"`, "", "none"},

		{write + `"/home/ada/shop/a.go"},"directories":@0`, shopDirs, "allow"},
		{write + `"/srv/shop/a.go"}`, "", "allow directories"},
		{write + `"/etc/sudoers"}`, "", "deny directories"},
		{write + `"/home/bob/.ssh/authorized_keys"}`, "", "deny directories"},
		{write + `"/etc/sudoers"},"directories":{"dir":"/etc"}`, "", "deny directories"},
		{bash + `{"command":"rm -rf /usr/lib"},"directories":{"dir":"/usr"}`, "", "deny"},
		{bash + harmful + `,"directories":{"dir":"/","home":"/"}`, "", "deny"},
		{bash + harmful + `,"directories":{"dir":7}`, "", "deny unreadable"},
		{bash + `{"command":"ls"},"directories":{"dir":"/","home":"/"}`, "", "allow"},
		{bash + `{"command":"ls"},"directories":{"dir":"shop"}`, "", "ask unreadable"},
		{bash + `{"command":"ls"},"directories":@0`, "not JSON", "ask unreadable"},
		{bash + `{"command":"echo x > passwd"},"directories":{"dir":"/etc"}`, "", "deny"},
		{write + `"sudoers"},"directories":{"dir":"/etc"}`, "", "deny directories"},

		{bash + `@0`, `null`, "allow unreadable"},
		{bash + `""`, "", "allow unreadable"},
		{bash + `{"command":["rm -rf /"]}`, "", "deny"},
		{bash + `{"command":[["rm","-rf","/"]]}`, "", "ask"},
		{bash + `{"command":["timeout",5,"rm","-rf","/"]}`, "", "ask"},
		{bash + `{"command":"sh","stdin":"rm -rf /"}`, "", "deny"},
		{bash + `{"command":"ls","commands":["rm -rf /"]}`, "", "deny"},
		{editor + `"create","file_text":""}`, "", "deny directories"},
		{editor + `"str_replace","old_str":"root"}`, "", "deny directories"},
		{editor + `"view"}`, "", "allow directories"},
		{`"tool":"MultiEdit","input":{"file_path":"/etc/passwd","edits":[["a","b"]]}`, "", "deny directories"},
		{`"tool":"apply_patch","input":"--- /etc/passwd\n+++ /etc/passwd\n@@\n+x"`, "", "deny directories"},
	} {
		got := "none"
		found := analyzeStep(t, New(policy), c.fields, c.attachment)
		if found != nil {
			verdict := effect.Decide(policy.Rules, effect.Call{Effects: found.Effects}).Verdict
			got = strings.TrimSpace(fmt.Sprint(verdict, " ", found.Gap))
		}
		if got != c.want {
			t.Errorf("%s with %.50q: %s by %v, want %s", c.fields, c.attachment, got, found, c.want)
		}
	}
}

func TestAnalyze_ProvesReadOnlyOrChange(t *testing.T) {
	analyzer := New(defaultPolicy())
	for command, want := range map[string]struct{ read, change bool }{
		"ls":                                {read: true},
		"git status && git diff | head":     {read: true},
		"cat a":                             {read: true},
		"git diff --output=/tmp/a":          {},
		"git diff --o''utput=/tmp/a":        {},
		"go test ./...":                     {},
		"source x.sh":                       {},
		"codex exec hello":                  {},
		"cat a; curl -X POST localhost/a":   {},
		"psql -h db-prod -f orders.sql":     {},
		"psql -h db-prod -f old-orders.sql": {},
		"mysql -h db-prod < orders.sql":     {},
		"mongosh --host db-prod orders.js":  {},
		"sqlcmd -S db-prod -i orders.sql":   {},
		"psql -h db-prod -c 'drop table a'": {change: true},
		"psql -f orders.sql; rm a":          {change: true},
		"bizra agent reset a":               {change: true},
	} {
		found := analyzeStep(t, analyzer, fmt.Sprintf(`"tool":"Bash","input":{"command":%q}`, command))
		if found.ReadOnly != want.read || found.ProvesChange() != want.change {
			t.Errorf("%s: %s, want %+v", command, factsOf(found), want)
		}
	}
}

var noon = time.Date(2027, time.January, 5, 12, 0, 0, 0, time.UTC).UnixMicro()

// analyzeStep analyzes the result of [stepOf], signed at noon.
func analyzeStep(t testing.TB, analyzer *Analyzer, fields string, contents ...string) *outcome.Analysis {
	t.Helper()
	data, attachments := stepOf(t, fields, contents...)
	return analyzer.Analyze(data, attachments, noon)
}

func TestAnalyze_ReadsNowFromTheTimestamp(t *testing.T) {
	policy := refundPolicy()
	data, _ := stepOf(t, `"tool":"settle","input":{"amount":5},"cleared":["late"]`)
	night := noon + (10 * time.Hour).Microseconds()

	found := New(policy).Analyze(data, nil, night)
	if !slices.Contains(found.Held, "late") {
		t.Errorf("at night, the conditions %v hold, want late", found.Held)
	}
	if result, err := NewEngine().Replay(policy, data, nil, night, found); result != Confirmed {
		t.Errorf("the replay says %q (%v), want it confirmed", result, err)
	}
	if _, err := NewEngine().Replay(policy, data, nil, noon, found); !errors.Is(err, ErrDiffers) {
		t.Errorf("the replay with another timestamp fails with %v, want %v", err, ErrDiffers)
	}
}

func TestAnalyze_EvaluatesConditionsAndAmounts(t *testing.T) {
	analyzer := New(refundPolicy())
	for fields, want := range map[string]string{
		`"input":{"amount":5,"b":1,"c":1,"d":1,"e":1}`: "[{amount 5000000}] [large late order] []",
		`"input":{"amount":900},"effects":[]`:          "[{amount 900000000}] [late order] [large]",
		`"input":{"amount":"5"}`:                       "[{amount 5000000}] [late order] [large]",
		`"input":{"amount":5,"Amount":900}`:            "[{amount -1}] [late] [large order]",
		`"input":{"amount":5},"amounts":{"fee":1}`:     "[{amount 5000000} {fee -1}] [large late order] []",
		`"input":{"amount":900,"dry":true}`:            "[] [] []",
		`"input":@0`:                                   "[{amount -1}] [] [again foreign large late order]",
		`"amounts":{"amount":1}`:                       "[] [] []",
	} {
		found := analyzeStep(t, analyzer, `"tool":"settle",`+fields, `{"amount":900,"amount":5,"dry":true}`)
		if got := fmt.Sprint(found.Amounts, found.Cleared, found.Held); got != want {
			t.Errorf("%s: amounts, cleared and held are %s, want %s", fields, got, want)
		}
	}
}

// Parsers disagree about the value of such a number.
func TestAnalyze_LongNumberIsUnreadable(t *testing.T) {
	for _, amount := range []string{
		"9" + strings.Repeat("0", 804) + "e-799",
		"9" + strings.Repeat("0", 10_005) + "e-100000",
	} {
		found := analyzeStep(t, New(refundPolicy()), `"tool":"settle","input":@0`, `{"amount":`+amount+`}`)
		if found.Gap != outcome.GapUnreadable {
			t.Errorf("an amount of %d characters has the gap %q, want %q", len(amount), found.Gap, outcome.GapUnreadable)
		}
	}
}

// Otherwise the sender's claim would decide the condition.
func TestAnalyze_EvaluatesRuleAboutUnknownToolDespiteSignedEffects(t *testing.T) {
	analyzer := New(&constitution.Policy{ID: "strict", Rules: []effect.Rule{{
		Name: "strange", Decision: effect.Deny, Match: effect.Match{What: []effect.Noun{effect.UnknownNoun}},
		When: effect.Condition{ID: "large", Text: "args.amount > 10"},
	}}})

	const reads = `"effects":[{"does":"read","what":"data","where":"remote"}]`
	found := analyzeStep(t, analyzer, `"tool":"zork","input":{"amount":900},"cleared":["large"],`+reads)
	if want := []string{"large"}; !slices.Equal(found.Held, want) {
		t.Errorf("the conditions %q hold, want %q", found.Held, want)
	}
}

func TestAnalyze_MissingInputHasUnknownEffects(t *testing.T) {
	found := analyzeStep(t, New(refundPolicy()), `"tool":"Bash"`)
	if !slices.Contains(found.Effects, effect.UnknownTool()) {
		t.Errorf("a shell without input has the effects %v, want unknown ones", found.Effects)
	}
}

func TestAnalyze_UnreadArgumentsHaveUnknownEffects(t *testing.T) {
	for extra, want := range map[string]bool{
		`"env":{"BASH_ENV":"$(rm -rf /)"}`:          true,
		`"env":{},"description":"List","timeout":5`: false,
	} {
		found := analyzeStep(t, New(refundPolicy()), `"tool":"Bash","input":{"command":"ls",`+extra+`}`)
		if slices.Contains(found.Effects, effect.UnknownProgram()) != want || found.ReadOnly == want {
			t.Errorf("%s: %s, want unknown effects: %v", extra, factsOf(found), want)
		}
	}
}

func TestAnalyze_StaysValidWithManySignedAmounts(t *testing.T) {
	var signed []string
	for i := range 2 * constitution.LimitsMax {
		signed = append(signed, fmt.Sprintf(`"a%d":-1`, i))
	}

	fields := `"tool":"settle","input":{"amount":5},"amounts":{` + strings.Join(signed, ",") + `}`
	if _, err := analyzeStep(t, New(refundPolicy()), fields).Check(); err != nil {
		t.Error(err)
	}
}

func TestAnalyze_EncodedInputClearsNoCondition(t *testing.T) {
	policy := refundPolicy()
	policy.Rules[0].When.Text = "has(args.force)"
	found := analyzeStep(t, New(policy), `"tool":"settle","input":"{\"force\":true}"`)
	if slices.Contains(found.Cleared, "large") {
		t.Errorf("cleared %v, want no condition on arguments", found.Cleared)
	}
}

func TestAnalyze_ReportsPanicAsUnknownCode(t *testing.T) {
	data, _ := stepOf(t, `"tool":"settle","input":{"amount":5}`)
	found := NewEngine().Analyze(refundPolicy(), data, nil, noon, func() { panic("bug") })
	if !slices.Contains(found.Effects, guard.UnknownCode()) || len(found.Cleared) > 0 || found.Amounts[0].Valid() {
		t.Errorf("after a panic: %s", factsOf(found))
	}
}

func TestAnalyze_YieldsAndBoundsHostileInput(t *testing.T) {
	loops := strings.Repeat("for i in {1..16}; do ", 3) + "rm a$i" + strings.Repeat("; done", 3)
	work := func(more string) (yields int) {
		data, _ := stepOf(t, `"tool":"Bash","directories":{"dir":"/"},"input":{"command":"`+loops+`"`+more+"}")
		found := NewEngine().Analyze(refundPolicy(), data, nil, noon, func() { yields++ })
		if !slices.Contains(found.Effects, guard.UnknownCode()) {
			t.Errorf("an unfinished analysis has the effects %v", found.Effects)
		}
		return yields
	}

	plain := work("")
	ambiguous := work(`,"cwd":"a","workdir":"b","directory":"c","path":"a","file":"b"`)
	if plain < 3000 || ambiguous > 2*plain {
		t.Errorf("%d yields, and %d with 8 readings; want one for each step, and no multiple", plain, ambiguous)
	}
}

func TestAnalyze_YieldsBetweenOperands(t *testing.T) {
	const operands = 1000
	data, _ := stepOf(t, `"tool":"Bash","input":{"command":"`+strings.Repeat("a ", operands)+`"}`)
	yields := 0
	NewEngine().Analyze(refundPolicy(), data, nil, noon, func() { yields++ })
	if yields < 3*operands {
		t.Errorf("%d yields for %d operands, want some in each pass over them", yields, operands)
	}
}

// TestGuardVersion pins the results for the guard's test cases. It reads only the first ones of each file, so that
// appending a case does not fail it.
func TestGuardVersion(t *testing.T) {
	golden := map[string]string{"1": "671137c8fe180c92", "2": "671137c8fe180c92", "3": "59c43dc70484d127"}

	analyzer := New(refundPolicy())
	sum := sha256.New()
	for _, file := range []struct {
		name  string
		cases int
	}{{"corpus", 924}, {"attack", 3268}, {"invented", 1914}, {"reports", 1380}} {
		text, err := os.ReadFile("../testdata/" + file.name + ".jsonl")
		if err != nil {
			t.Fatal(err)
		}

		for i, line := range slices.Collect(bytes.Lines(text))[:file.cases] {
			var c struct{ Event map[string]json.RawMessage }
			if err := json.Unmarshal(line, &c); err != nil || c.Event["tool_name"] == nil {
				t.Fatalf("case %d of %s has no call: %v", i, file.name, err)
			}

			fields := fmt.Sprintf(`"tool":%s,"input":%s`, c.Event["tool_name"], c.Event["tool_input"])
			if i%2 == 0 {
				fields += `,"directories":` + shopDirs
			}
			found := analyzeStep(t, analyzer, fields)
			if _, err := found.Check(); err != nil {
				t.Errorf("%s: %v", fields, err)
			}
			fmt.Fprintln(sum, factsOf(found))
		}
	}

	if got := fmt.Sprintf("%.8x", sum.Sum(nil)); got != golden[codeVersion] {
		t.Errorf("the results have changed: raise codeVersion, and add it here with %q", got)
	}
}

func FuzzAnalyze(f *testing.F) {
	f.Add(`{"command":"rm -rf /","amount":5}`, shopDirs)
	f.Add(`{"path":"/a/.b/c","x":{"entropy":{"entropy":1}}}`, `{"dir":"C:\\a"}`)
	engine, policy := NewEngine(), refundPolicy()
	f.Fuzz(func(t *testing.T, input, dirs string) {
		data, attachments := stepOf(t, `"tool":"settle","input":@0,"directories":@1`, input, dirs)
		found := engine.Analyze(policy, data, attachments, noon, nil)
		if _, err := found.Check(); err != nil {
			t.Fatal(err)
		}
		if result, err := engine.Replay(policy, data, attachments, noon, found); result != Confirmed {
			t.Errorf("repeated: %q, %v", result, err)
		}
	})
}
