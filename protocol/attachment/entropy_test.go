package attachment

import (
	"math"
	"strings"
	"testing"

	"pgregory.net/rapid"
)

// checkLengthAndEntropy compares lengthAndEntropy with the textbook formula.
func checkLengthAndEntropy(t rapid.TB, text string) {
	runes := []rune(text)
	counts := map[rune]float64{}
	for _, r := range runes {
		counts[r]++
	}

	want := 0.0
	for _, count := range counts {
		if share := count / float64(len(runes)); share < 1 {
			want -= share * math.Log(share) / math.Log(float64(len(counts)))
		}
	}

	length, entropy := lengthAndEntropy(text)
	if isNear := math.Abs(entropy-want) < 1e-9; length != len(runes) || !isNear {
		t.Errorf("measure(%q) = %d, %v; want %d, %v", text, length, entropy, len(runes), want)
	}
}

func TestEntropy_MatchesTextbookFormula(t *testing.T) {
	attachments := rapid.OneOf(rapid.String(), rapid.StringMatching(`[a-dé語 ]{0,200}`))
	rapid.Check(t, func(t *rapid.T) { checkLengthAndEntropy(t, attachments.Draw(t, "text")) })
}

func TestEntropy_IgnoresOrder(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		runes := rapid.SliceOfN(rapid.Rune(), 1, 100).Draw(t, "runes")
		_, entropy := lengthAndEntropy(string(runes))
		_, shuffled := lengthAndEntropy(string(rapid.Permutation(runes).Draw(t, "shuffled")))
		if entropy != shuffled {
			t.Fatalf("the entropy is %v, and %v in another order", entropy, shuffled)
		}
	})
}

func FuzzMeasure(f *testing.F) {
	for _, text := range []string{"", "a", "ab", "aé\xff", strings.Repeat("日本", 300), "\U0010ffff\U00010000"} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) { checkLengthAndEntropy(t, text) })
}
