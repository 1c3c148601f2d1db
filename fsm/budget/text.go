package budget

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"unicode/utf8"

	"github.com/bizra/bizra/fsm/exact"
)

const (
	// TextBytesMax is the longest text that [Measure] accepts.
	TextBytesMax = 1 << 20
	// EntropyOfNothing is the entropy of an empty text.
	EntropyOfNothing = 0.5
)

// ErrText is returned for a text of more than [TextBytesMax] bytes.
var ErrText = errors.New("budget: text too long")

// Text describes a text.
type Text struct {
	Length int // code points
	// Entropy is the Shannon entropy of the code points, divided by the logarithm of the number of different ones. It
	// is 0 if all are the same, and [EntropyOfNothing] for an empty text.
	Entropy float64
}

// Measure measures a text. Each byte of invalid UTF-8 counts as U+FFFD. The error is [ErrText].
func Measure(text string) (Text, error) {
	if len(text) > TextBytesMax {
		return Text{}, fmt.Errorf("%w: %d bytes, at most %d are measured", ErrText, len(text), TextBytesMax)
	}

	var ascii [utf8.RuneSelf]int
	var others map[rune]int
	length := 0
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

	return s.text(length), nil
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

// text computes the entropy as −Σ p·log p = log N − (Σ n·log n)/N, with p = n/N.
func (s *spread) text(length int) Text {
	switch s.different {
	case 0:
		return Text{Entropy: EntropyOfNothing}
	case 1:
		return Text{Length: length}
	}
	entropy := (exact.Log(float64(length)) - s.sum/float64(length)) / exact.Log(float64(s.different))
	return Text{Length: length, Entropy: exact.Clamp01(entropy)}
}
