package attachment

import (
	"maps"
	"slices"
	"unicode/utf8"

	"github.com/bizra/bizra/internal/exact"
)

// lengthAndEntropy returns the number of code points in text, and their normalized Shannon entropy: the entropy divided
// by the logarithm of the number of distinct code points. It is 0 if all are the same.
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

	// Sum in code point order, because floating-point addition is not associative and the result must be deterministic.
	var s entropySum
	for _, n := range ascii {
		s.addCount(n)
	}

	if len(nonASCII) > 0 { // sorting allocates, even for an empty map
		for _, r := range slices.Sorted(maps.Keys(nonASCII)) {
			s.addCount(nonASCII[r])
		}
	}

	return length, s.normalizedEntropy(length)
}

// entropySum accumulates the terms of a text's entropy from the count of each code point.
type entropySum struct {
	distinct int
	sum      float64 // Σ count·log(count)
}

// addCount adds a code point that occurs count times. A count of 0 is ignored.
func (s *entropySum) addCount(count int) {
	if count > 0 {
		s.distinct++
	}
	if count > 1 {
		s.sum += float64(float64(count) * exact.Log(float64(count)))
	}
}

// normalizedEntropy returns the entropy of a text of length code points, scaled to [0, 1]. With N = length and p = n/N
// for each count n, the entropy is −Σ p·log p = log N − (Σ n·log n)/N.
func (s *entropySum) normalizedEntropy(length int) float64 {
	if s.distinct < 2 {
		return 0
	}
	return exact.Clamp01((exact.Log(float64(length)) - s.sum/float64(length)) / exact.Log(float64(s.distinct)))
}
