package effect_test

import (
	"slices"
	"testing"

	"github.com/bizra/bizra/governance/effect"
)

func TestDeclarationWordsSelectCalls(t *testing.T) {
	selected := map[effect.Verb][]string{
		"reads":    {"reads"},
		"changes":  {"changes", "grants"},
		"deletes":  {"deletes"},
		"pays":     {"pays"},
		"messages": {"messages"},
		"grants":   {"grants"},
	}

	for word, want := range selected {
		match := effect.Match{Does: []effect.Verb{word}}
		if err := match.Validate(); err != nil {
			t.Errorf("a rule with does: %s is invalid: %v", word, err)
		}
		if (effect.Effect{Does: word, What: effect.Money, Where: effect.Remote}).Validate() == nil {
			t.Errorf("an effect with does: %s is valid, want the word only in rules", word)
		}

		for does := range selected {
			declared, _ := (&effect.Declaration{Does: string(does)}).Effect(false)
			got := effect.AnySelects([]effect.Match{match}, effect.Call{Effects: []effect.Effect{declared}})
			if got != slices.Contains(want, string(does)) {
				t.Errorf("does: %s selects a tool that %s: %v, want only %v", word, does, got, want)
			}
		}
	}
}
