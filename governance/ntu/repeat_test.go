package ntu

import (
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/plot"
)

// findMatchesQuadratic compares all pairs of positions, grouped by distance, and calls onMatch with each maximal match.
func findMatchesQuadratic(texts []Text, wordsMin int, onMatch func(words []string)) (steps int64) {
	var all []string
	for i, text := range texts {
		all = append(append(all, text.Words...), fmt.Sprint("end of ", i))
	}

	for distance := 1; distance < len(all); distance++ {
		start := 0
		for i := range len(all) - distance {
			steps++
			if all[i] == all[i+distance] {
				continue
			}
			if i-start >= wordsMin {
				onMatch(all[start:i])
			}
			start = i + 1
		}
	}
	return steps
}

// occurrences returns every position at which words occurs, and the number of distinct sources that contain it.
func occurrences(texts []Text, words []string) (places map[Position]bool, sources int) {
	places = map[Position]bool{}
	seen := map[string]bool{}
	for i, text := range texts {
		for j := range len(text.Words) - len(words) + 1 {
			if slices.Equal(text.Words[j:j+len(words)], words) {
				places[Position{i, j}] = true
				seen[text.Source] = true
			}
		}
	}
	return places, len(seen)
}

func TestFindRepeats_MatchesQuadraticSearch(t *testing.T) {
	letter := rapid.SampledFrom([]string{"a", "b", "c"})
	anyText := rapid.Custom(func(t *rapid.T) Text {
		return Text{letter.Draw(t, "source"), rapid.SliceOfN(letter, 0, 40).Draw(t, "words")}
	})

	compared := 0
	rapid.Check(t, func(t *rapid.T) {
		texts := rapid.SliceOfN(anyText, 0, 8).Draw(t, "texts")
		wordsMin := rapid.IntRange(1, 4).Draw(t, "wordsMin")
		sourcesMin := rapid.IntRange(1, 3).Draw(t, "sourcesMin")

		want := map[string]map[Position]bool{}
		findMatchesQuadratic(texts, wordsMin, func(words []string) {
			if places, sources := occurrences(texts, words); sources >= sourcesMin {
				want[strings.Join(words, "")] = places
			}
		})

		repeats, _ := FindRepeats(texts, wordsMin, sourcesMin)
		got := map[string]map[Position]bool{}
		for _, each := range repeats {
			first := each.Positions[0]
			run := strings.Join(texts[first.Text].Words[first.Word:][:each.Length], "")
			got[run] = map[Position]bool{}
			for _, place := range each.Positions {
				got[run][place] = true
			}
		}

		if len(repeats) != len(want) || !maps.EqualFunc(got, want, maps.Equal) {
			t.Fatalf("Find returned %d repeats: %v, want %v", len(repeats), got, want)
		}
		compared += len(want)
	})

	if compared == 0 {
		t.Error("no case had a repeat")
	}
}

// equalWords returns one text of n equal words. That is the worst case: it needs the most doubling rounds.
func equalWords(n int) []Text { return []Text{{Words: slices.Repeat([]string{"a"}, n)}} }

// reportLikeTexts returns n words in texts of 125 random words each, of which 40 are common to all texts.
func reportLikeTexts(n int) (texts []Text) {
	random := rand.New(rand.NewPCG(1, 2))
	for i := range n / 125 {
		words := make([]string, 125)
		for j := range words {
			words[j] = strconv.Itoa(random.IntN(5000))
			if j >= 40 && j < 80 {
				words[j] = strconv.Itoa(j)
			}
		}
		texts = append(texts, Text{strconv.Itoa(i), words})
	}
	return texts
}

// TestWork checks the bound up to a million words, and that the plot in the docs shows these counts.
func TestWork(t *testing.T) {
	check.E2E(t)

	var worst, usual, pairs []plot.Point
	for _, n := range []int{250, 1000, 4000, 16_000, 64_000, 250_000, 1_000_000} {
		count := func(name string, texts []Text) plot.Point {
			repeats, steps := FindRepeats(texts, 12, 1)
			factor := float64(steps) / float64(n) / math.Log2(float64(n))
			t.Logf("%7d %s: %8d steps = %.2f n log₂ n", n, name, steps, factor)
			if len(repeats) == 0 || factor > 4 {
				t.Errorf("%d %s: %d repeats in %.2f n log₂ n steps, want some in at most 4", n, name, len(repeats), factor)
			}
			return plot.Point{X: float64(n), Y: float64(steps)}
		}
		worst = append(worst, count("equal words", equalWords(n)))
		usual = append(usual, count("words like reports", reportLikeTexts(n)))

		if n <= 16_000 {
			steps := findMatchesQuadratic(equalWords(n), 12, func([]string) {})
			t.Logf("%7d words, all pairs: %d steps", n, steps)
			pairs = append(pairs, plot.Point{X: float64(n), Y: float64(steps)})
		}
	}

	checkPlot(t, plotWork(worst, usual, pairs))
}
