package constitution_test

import (
	"testing"

	"github.com/bizra/bizra/governance/effect"
)

func BenchmarkDefaultRules(b *testing.B) {
	c := defaultConstitution(b)
	usual := []effect.Effect{
		{Does: "read", What: "files", Where: "project"},
		{Does: "run", What: "code", Where: "project"},
		{Does: "write", What: "files", Where: "project"},
	}

	most := make([]effect.Effect, 0, effect.Max)
	for _, what := range effect.Nouns() {
		for _, where := range effect.Places() {
			e := effect.Effect{Does: "read", What: what, Where: where}
			if len(most) < effect.Max && effect.Decide(c.Rules, effect.Call{Effects: []effect.Effect{e}}).Verdict == effect.Allow {
				most = append(most, e)
			}
		}
	}

	for name, effects := range map[string][]effect.Effect{"usual": usual, "most": most} {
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
