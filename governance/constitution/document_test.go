package constitution_test

import (
	"regexp"
	"strings"
	"testing"

	"github.com/bizra/bizra/governance/budget"
	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/governance/reputation"
)

func TestDefault_Values(t *testing.T) {
	c, err := constitution.Default()
	if err != nil {
		t.Fatal(err)
	}

	want := constitution.Thresholds{
		IhsanMin: 0.95, SNRMin: 0.85, FateMin: 0.95, TimestampWindowMillis: 120_000, NonceWindowMillis: 300_000,
	}
	if c.Thresholds != want {
		t.Errorf("thresholds %+v", c.Thresholds)
	}
	if c.Limits != (constitution.Limits{
		RefusalsPerMinute: 60, StateMismatchesPerMinute: 6_000,
		ProofsPerMinute: 60_000, ProofsPerDay: 500_000, BytesPerMinute: 128 << 20, BytesPerDay: 1 << 30,
		HistoryDays: 30, MemoriesPerOwner: 100_000,
	}) {
		t.Errorf("limits %+v", c.Limits)
	}

	if c.Breaker != (reputation.Breaker{OpenBelow: 0.5, CloseAt: 0.6}) || c.Budget.TierMax != budget.Mega {
		t.Errorf("breaker %+v, budget %+v", c.Breaker, c.Budget)
	}
	if p := c.PCI(); p.PolicyHash != c.PolicyHash() || p.IhsanMin != 0.95 || p.TimestampWindow.Milliseconds() != 120_000 {
		t.Errorf("gates %+v", p)
	}

	hash, err := constitution.Hash(constitution.DefaultText())
	if err != nil || hash != c.PolicyHash() || !regexp.MustCompile(`^[0-9a-f]{64}$`).MatchString(hash) {
		t.Errorf("hash %q, %v; the document's is %q", hash, err, c.PolicyHash())
	}
	if problems := constitution.Lint(constitution.DefaultText()); len(problems) != 0 {
		t.Errorf("Lint of the default text = %v, want no problems", problems)
	}
}

// Neither omitted defaults nor the notation change the hash.
func TestPolicyHash_IgnoresNotation(t *testing.T) {
	texts := []string{
		"version: 1\nrules: [{name: a, deny: {does: delete, where: [home, system]}, message: No x.}]\n",
		"# a comment\nrules:\n  - message: |\n      No x.\n    deny:\n      where: [system, home]\n      does: [delete]\n    name: \"a\"   # another\n\nversion: 1\nlabels: {}\n",
		`{"version": 1, "rules": [{"name": "a", "deny": {"does": "delete", "where": ["home", "system"]}, "message": "No x."}], "thresholds": {"ihsan_min": 0.950, "snr_min": 8.5e-1}}`,
		"version: 1\nlimits: {refusals_per_minute: 60, open_registration: false}\nbudget: {tier_max: mega}\ndisclose: [{what: money}, {who: unattended, unless_tool: model}]\nrules:\n- {name: a, deny: {does: delete, where: [home, system]}, message: No x.}\n",
	}

	first := ""
	for i, text := range texts {
		hash, err := constitution.Hash([]byte(text))
		if err != nil {
			t.Fatalf("Hash of text %d: %v", i, err)
		}
		if first == "" {
			first = hash
		}
		if hash != first {
			t.Errorf("document %d has another hash than the first", i)
		}
	}

	for from, to := range map[string]string{
		"deny: ":       "ask: ",
		"does: delete": "does: read",
		"system]":      "system], lost: true",
		"No x":         "No y",
		"rules:":       "labels: {a: b}\nrules:",
	} {
		hash, err := constitution.Hash([]byte(strings.Replace(texts[0], from, to, 1)))
		if err != nil || hash == first {
			t.Errorf("%s instead of %s: the same hash, or %v", to, from, err)
		}
	}

	c, err := constitution.Parse([]byte(texts[0]))
	if err != nil {
		t.Fatal(err)
	}

	const canonical = `{"breaker":{"close_at":0.6,"open_below":0.5},"budget":{"tier_max":"mega"},` +
		`"disclose":[{"what":["money"]},{"unless_tool":["model"],"who":["unattended"]}],` +
		`"labels":{},"limits":{"bytes_per_day":1073741824,"bytes_per_minute":134217728,"history_days":30,"memories_per_owner":100000,"open_registration":false,"proofs_per_day":500000,"proofs_per_minute":60000,"refusals_per_minute":60,"state_mismatches_per_minute":6000},` +
		`"rules":[{"deny":{"does":["delete"],"where":["home","system"]},"message":"No x.","name":"a"}],` +
		`"thresholds":{"fate_min":0.95,"ihsan_min":0.95,"nonce_window_ms":300000,"snr_min":0.85,"timestamp_window_ms":120000},"version":1}`

	if got := string(c.Canonical()); got != canonical {
		t.Errorf("canonical form\n%s\nwant\n%s", got, canonical)
	}
}

// Every default rule must be the deciding rule for some effect. Otherwise, a stricter or earlier rule shadows it.
func TestDefault_EveryRuleIsReachable(t *testing.T) {
	c := defaultConstitution(t)
	decides := make([]bool, len(c.Rules))
	effects := 0
	for _, does := range effect.Verbs() {
		for _, what := range effect.Nouns() {
			for _, where := range effect.Places() {
				for flags := range 8 {
					e := effect.Effect{Does: does, What: what, Where: where, Whole: flags&1 != 0, Lost: flags&2 != 0}
					if flags&4 != 0 {
						e.TargetOrigin = effect.Outside
					}
					for _, label := range append([]string{""}, labelNames(c)...) {
						e.Labels = effect.Labels(label)
						effects++
						if v := effect.Decide(c.Rules, effect.Call{Effects: []effect.Effect{e}}); v.Rule >= 0 {
							decides[v.Rule] = true
						}
					}
				}
			}
		}
	}

	if effects < 1000 {
		t.Fatalf("only %d effects were tried", effects)
	}

	for i, r := range c.Rules {
		if !decides[i] {
			t.Errorf("rule %s decides about no effect", r.Name)
		}
	}
}

func labelNames(c *constitution.Constitution) []string {
	labels := make([]string, 0, len(c.Labels))
	for l := range c.Labels {
		labels = append(labels, l)
	}
	return labels
}
