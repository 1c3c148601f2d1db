package constitution_test

import (
	"testing"

	"github.com/bizra/bizra/governance/effect"
)

func BenchmarkDefaultRules(b *testing.B) {
	c := defaultConstitution(b)
	typical := []effect.Effect{
		{Does: "read", What: "files", Where: "project"},
		{Does: "run", What: "code", Where: "project"},
		{Does: "write", What: "files", Where: "project"},
	}

	maximal := make([]effect.Effect, 0, effect.Max)
	for _, what := range effect.Nouns() {
		for _, where := range effect.Places() {
			e := effect.Effect{Does: "read", What: what, Where: where}
			if len(maximal) < effect.Max && effect.Decide(c.Rules, effect.Call{Effects: []effect.Effect{e}}).Verdict == effect.Allow {
				maximal = append(maximal, e)
			}
		}
	}

	for name, effects := range map[string][]effect.Effect{"usual": typical, "most": maximal} {
		b.Run(name, func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				if v := effect.Decide(c.Rules, effect.Call{Effects: effects}); v.Verdict != effect.Allow {
					b.Fatal(v)
				}
			}
		})
	}
}
