package effect_test

import (
	"slices"
	"testing"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/governance/market"
)

func TestDeclaration_WordsSelectCalls(t *testing.T) {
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

func TestDeclarations_FindResource(t *testing.T) {
	gpus := func(n int64) effect.Resource { return effect.Resource{Kind: market.GPU, Quantity: n} }
	tools := effect.Declarations{
		"t*":          {Does: "pays", Keep: []string{"id"}, Resource: gpus(1)},
		"train*":      {Resource: gpus(2)},
		"train":       {Resource: gpus(3)},
		"Train":       {Resource: gpus(4)},
		"train_small": {Does: "reads"},
	}

	for tool, want := range map[string]int64{
		"other": 0, "test": 1, "TEST": 1, "train_small": 2, "train": 3, "train\u200b": 3, "Train": 4,
	} {
		if got := tools.FindResource(tool); got.Quantity != want {
			t.Errorf("%q requires %+v, want %d units", tool, got, want)
		}
	}
	if got := tools.Find("train"); got.Does != "pays" || len(got.Keep) != 1 {
		t.Errorf("an entry with only a resource gives %+v, want does and keep of the wider entry", got)
	}
}
