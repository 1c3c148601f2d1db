package secret

import (
	"math/rand/v2"
	"regexp/syntax"
	"strings"
	"testing"
)

// generateMatch returns a random text that an expression matches.
func generateMatch(source *rand.Rand, e *syntax.Regexp) (text string) {
	switch e.Op {
	case syntax.OpLiteral:
		return string(e.Rune)
	case syntax.OpAnyCharNotNL:
		return "."
	case syntax.OpAlternate:
		return generateMatch(source, e.Sub[source.IntN(len(e.Sub))])
	case syntax.OpCharClass:
		var runes []rune
		for i := 0; i < len(e.Rune); i += 2 {
			for c := max(e.Rune[i], ' '); c <= min(e.Rune[i+1], '~'); c++ {
				runes = append(runes, c)
			}
		}
		return string(runes[source.IntN(len(runes))])
	}

	times := 1
	switch e.Op {
	case syntax.OpPlus:
		times = 12
	case syntax.OpRepeat:
		times = max(e.Min, min(e.Max, 2*e.Min))
	}
	for range times {
		for _, part := range e.Sub {
			text += generateMatch(source, part)
		}
	}
	return text
}

// TestGitleaks_EveryRuleMatches invents values from each rule. Some of them have too little entropy for the rule, or
// are of a branch that we leave out, such as the bare digests of Sourcegraph.
func TestGitleaks_EveryRuleMatches(t *testing.T) {
	const tries = 40
	rules := readRules()
	if len(rules) < 190 {
		t.Fatalf("only %d rules are in use", len(rules))
	}

	source := rand.New(rand.NewPCG(1, 2))
	realistic := strings.NewReplacer(endInCode, "", `(?:[ \t\w.-]{0,20})`, "_TOKEN", "|$)", ")")
	for _, r := range rules {
		expression, err := syntax.Parse(realistic.Replace(r.Regex), syntax.Perl)
		if err != nil {
			t.Fatal(err)
		}

		index := indexRules([]*rule{r})
		var missed []string
		for i := range tries {
			text := r.Keywords[0] + "; use " + generateMatch(source, expression)
			text += []string{"", " here", ", or", ")", "</a>"}[i%5]
			if len(index.find(text)) == 0 || !Contains(text) || KindInJSON([]byte(wrapInJSON(text))) == "" {
				missed = append(missed, text)
			}
		}

		allowed := tries / 5
		if r.ID == "sourcegraph-access-token" {
			allowed = 3 * tries / 4
		}
		if len(missed) > allowed {
			t.Errorf("%s: missed %d of %d, such as %s", r.ID, len(missed), tries, missed[0])
		}
	}
	t.Logf("%d rules", len(rules))
}

func TestGitleaks_CompilesRulesLazily(t *testing.T) {
	rules := readRules()
	indexRules(rules).find("pytest test_orders.py -k 'tasks.skip'" + strings.Repeat(" ", 200) + githubToken)

	for _, r := range rules {
		if compiled := r.pattern != nil; compiled != (r.ID == "github-pat") {
			t.Errorf("%s: compiled is %v", r.ID, compiled)
		}
	}
}
