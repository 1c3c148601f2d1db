package effect_test

import (
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/bizra/bizra/governance/effect"
)

func TestEvidence_Added(t *testing.T) {
	var (
		unknown  = []effect.Effect{effect.UnknownTool()}
		reads    = []effect.Effect{{Does: effect.Read, What: effect.Data, Where: effect.UnknownPlace}}
		pays     = []effect.Effect{{Does: effect.Send, What: effect.Money, Where: effect.Remote}}
		paysLive = []effect.Effect{{Does: effect.Send, What: effect.Money, Where: effect.Remote, Labels: "live"}}

		refund  = &effect.Declaration{Does: "pays"}
		preview = &effect.Declaration{Does: "pays", Arguments: map[string]string{"preview": "dry_run"}}
	)

	for name, c := range map[string]struct {
		evidence effect.Evidence
		want     []effect.Effect
	}{
		"nothing is known":             {effect.Evidence{}, unknown},
		"the leader found no effect":   {effect.Evidence{Complete: true}, nil},
		"a declared tool":              {effect.Evidence{Declared: refund, Found: unknown}, pays},
		"a dry run":                    {effect.Evidence{Declared: preview, DryRun: true}, reads},
		"an undeclared dry run":        {effect.Evidence{Declared: refund, DryRun: true}, pays},
		"a label was not signed":       {effect.Evidence{Signed: pays, Found: paysLive}, paysLive},
		"more was signed":              {effect.Evidence{Signed: paysLive, Found: pays}, nil},
		"the sender knows the tool":    {effect.Evidence{Signed: reads, Found: unknown}, nil},
		"an empty list describes none": {effect.Evidence{Signed: []effect.Effect{}, Found: unknown}, unknown},
	} {
		if got := c.evidence.Added(); !slices.Equal(got, c.want) {
			t.Errorf("%s: added %v, want %v", name, got, c.want)
		}
	}
}

// drawSimilarEffect draws from a small set of effects, so that one often covers another.
func drawSimilarEffect(t *rapid.T) effect.Effect {
	return effect.Effect{
		Does:         rapid.SampledFrom([]effect.Verb{effect.Write, effect.Delete}).Draw(t, "does"),
		What:         rapid.SampledFrom([]effect.Noun{effect.Service, effect.Data}).Draw(t, "what"),
		Where:        rapid.SampledFrom([]effect.Place{effect.Remote, effect.UnknownPlace}).Draw(t, "where"),
		Whole:        rapid.Bool().Draw(t, "whole"),
		Lost:         rapid.Bool().Draw(t, "lost"),
		TargetOrigin: rapid.SampledFrom([]effect.TargetOrigin{"", effect.Outside}).Draw(t, "origin"),
		Labels:       rapid.SampledFrom([]effect.Labels{"", "a", "b", "a b"}).Draw(t, "labels"),
	}
}

func TestEvidence_NeverRemovesOrWeakensEffects(t *testing.T) {
	lists := rapid.Map(rapid.SliceOfN(rapid.Custom(drawSimilarEffect), 0, effect.Max), effect.Normalize)
	verbs := rapid.SampledFrom([]string{"changes", "deletes", "grants"})

	rapid.Check(t, func(t *rapid.T) {
		evidence := effect.Evidence{
			Signed:   lists.Draw(t, "signed"),
			Found:    lists.Draw(t, "found"),
			Declared: &effect.Declaration{Does: verbs.Draw(t, "declared")},
		}
		union := effect.Union(evidence.Signed, evidence.Added())
		if !slices.Equal(union, effect.Normalize(slices.Concat(union, evidence.Signed))) {
			t.Fatalf("%v is not sorted and distinct, or lacks a signed effect", union)
		}

		declared, _ := evidence.Declared.Effect(false)
		for _, known := range append(evidence.Found, declared) {
			narrowest := effect.Match{
				Does: []effect.Verb{known.Does}, What: []effect.Noun{known.What}, Where: []effect.Place{known.Where},
				Whole: known.Whole, Lost: known.Lost, TargetOrigin: known.TargetOrigin, Label: known.Labels.Names(),
			}
			if !effect.AnySelects([]effect.Match{narrowest}, effect.Call{Effects: union}) {
				t.Fatalf("a rule for %#v does not select %#v", known, union)
			}
		}
	})
}

func TestEvidence_SignedEffectCoversGuess(t *testing.T) {
	certain := effect.Effect{Does: effect.Send, What: effect.Money, Where: effect.Remote}
	guess := certain
	guess.Labels = effect.Guessed

	evidence := effect.Evidence{Signed: []effect.Effect{certain}, Found: []effect.Effect{guess}}
	if added := evidence.Added(); len(added) > 0 {
		t.Errorf("the leader's guess of a signed effect adds %v, want nothing", added)
	}
}
