package attachment

import (
	"maps"
	"slices"
	"unicode/utf8"

	"github.com/bizra/bizra/internal/exact"
)

// measure returns the number of code points in a text, and their Shannon entropy divided by the logarithm of the number
// of different ones. The entropy is 0 if all are the same.
func measure(text string) (length int, entropy float64) {
	var ascii [utf8.RuneSelf]int
	var others map[rune]int
	for _, r := range text {
		length++
		if r < utf8.RuneSelf {
			ascii[r]++
			continue
		}
		if others == nil {
			others = map[rune]int{}
		}
		others[r]++
	}

	// Add up in the order of code points, because the order affects the last bits of the sum.
	var s spread
	for _, n := range ascii {
		s.add(n)
	}

	if len(others) > 0 { // sorting allocates memory
		for _, r := range slices.Sorted(maps.Keys(others)) {
			s.add(others[r])
		}
	}

	return length, s.entropy(length)
}

// spread describes how a text is distributed over its different code points.
type spread struct {
	different int
	sum       float64 // of count·log(count)
}

func (s *spread) add(count int) {
	if count > 0 {
		s.different++
	}
	if count > 1 {
		s.sum += float64(float64(count) * exact.Log(float64(count)))
	}
}

// entropy computes −Σ p·log p = log N − (Σ n·log n)/N, with p = n/N, and normalizes it.
func (s *spread) entropy(length int) float64 {
	if s.different < 2 {
		return 0
	}
	return exact.Clamp01((exact.Log(float64(length)) - s.sum/float64(length)) / exact.Log(float64(s.different)))
}
