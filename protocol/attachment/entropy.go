package attachment

import (
	"maps"
	"slices"
	"unicode/utf8"

	"github.com/bizra/bizra/internal/exact"
)

// lengthAndEntropy returns the number of code points in a text, and their Shannon entropy divided by the logarithm of
// the number of different ones. The entropy is 0 if all are the same.
func lengthAndEntropy(text string) (length int, entropy float64) {
	var ascii [utf8.RuneSelf]int
	var nonASCII map[rune]int
	for _, r := range text {
		length++
		if r < utf8.RuneSelf {
			ascii[r]++
			continue
		}
		if nonASCII == nil {
			nonASCII = map[rune]int{}
		}
		nonASCII[r]++
	}

	// Add up in the order of code points, because the order affects the last bits of the sum.
	var s entropySum
	for _, n := range ascii {
		s.addCount(n)
	}

	if len(nonASCII) > 0 { // sorting allocates memory
		for _, r := range slices.Sorted(maps.Keys(nonASCII)) {
			s.addCount(nonASCII[r])
		}
	}

	return length, s.normalizedEntropy(length)
}

// entropySum describes how a text is distributed over its different code points.
type entropySum struct {
	distinct int
	sum      float64 // of count·log(count)
}

func (s *entropySum) addCount(count int) {
	if count > 0 {
		s.distinct++
	}
	if count > 1 {
		s.sum += float64(float64(count) * exact.Log(float64(count)))
	}
}

// normalizedEntropy computes −Σ p·log p = log N − (Σ n·log n)/N, with p = n/N, and normalizes it.
func (s *entropySum) normalizedEntropy(length int) float64 {
	if s.distinct < 2 {
		return 0
	}
	return exact.Clamp01((exact.Log(float64(length)) - s.sum/float64(length)) / exact.Log(float64(s.distinct)))
}
