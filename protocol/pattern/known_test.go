package pattern

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/protocol/outcome"
)

// publishedPassage returns the pattern that an agent with the given key publishes for text, at time 0.
func publishedPassage(key, text string) outcome.Pattern {
	return outcome.Pattern{
		From:      outcome.FromAgent,
		Key:       key,
		Agent:     "finder",
		Name:      "words of a stranger",
		Statement: passageStatement(slices.Collect(slidingFingerprints(Words(text)))),
		Elevated:  "1970-01-01T00:00:00.000000+00:00",
	}
}

func TestSet_OnlyListedFindersRequireApproval(t *testing.T) {
	attack, license, inherited := distinctWords("a", 15), distinctWords("l", 15), distinctWords("p", 15)
	parent := publishedPassage("named", inherited)
	parent.From = outcome.FromParent
	flood := slices.Repeat([]outcome.Pattern{publishedPassage("other", license+attack)}, 2*WarningsMax)
	rows := slices.Concat([]outcome.Pattern{parent}, flood, []outcome.Pattern{publishedPassage("named", attack)})

	known := Select(rows, []string{"named"}, 0)
	if len(known) != WarningsMax+1 {
		t.Errorf("selected %d passages, want %d and the finder's", len(known), WarningsMax)
	}

	set := NewSet(known, 0)
	for name, c := range map[string]struct {
		text        string
		found, asks bool
	}{
		"a copy":                   {attack, true, true},
		"another layout":           {strings.ReplaceAll(strings.ToUpper(attack), " ", `,\n`), true, true},
		"nine words":               {distinctWords("a", 9), true, true},
		"after a warning":          {license + attack, true, true},
		"eight words twice":        {distinctWords("a", 8) + distinctWords("a", 8), false, false},
		"the eighth word changed":  {strings.Replace(attack, "ax7", "other", 1), false, false},
		"another key, the same id": {license + distinctWords("a", 8), true, false},
		"of the parent":            {inherited, true, false},
	} {
		got, found := set.Match(c.text)
		if found != c.found || got.Asks != c.asks || strings.Contains(got.Name, "stranger") {
			t.Errorf("%s: found %v (%q), asks %v, want %v and %v", name, found, got.Name, got.Asks, c.found, c.asks)
		}
	}

	day := (24 * time.Hour).Milliseconds()
	if _, found := NewSet(known, day).Match(attack); found || Select(rows[1:], []string{"named"}, day) != nil {
		t.Error("a passage is still used a day after it was published")
	}
}
