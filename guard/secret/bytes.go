package secret

import "encoding/binary"

const (
	digits       = "0123456789"
	alphanumeric = digits + "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ"
)

var (
	base64Bytes = setOf(alphanumeric + "+/")
	dataBytes   = setOf(alphanumeric + "+/_-") // both alphabets of base64
	tokenBytes  = setOf(alphanumeric + "+/_-.=~:")
)

type byteSet [256]bool

func setOf(members string) *byteSet {
	var set byteSet
	for i := range len(members) {
		set[members[i]] = true
	}
	return &set
}

// nextRun returns the next run of at least the given length. If there is none, both results are the text's length.
// It tests the last byte of a possible run first, and so skips most of an ordinary text.
func (s *byteSet) nextRun(text string, from, least int) (start, end int) {
	for from+least <= len(text) {
		end = from + least
		start = s.runStart(text, from, end)
		if start == from {
			return start, s.runEnd(text, end)
		}
		from = start
	}
	return len(text), len(text)
}

// runStart returns the start of the run that reaches end, but no position before first.
func (s *byteSet) runStart(text string, first, end int) int {
	for end > first && s[text[end-1]] {
		end--
	}
	return end
}

// runEnd returns the end of the run that goes on at a position.
func (s *byteSet) runEnd(text string, from int) int {
	for from < len(text) && s[text[from]] {
		from++
	}
	return from
}

// nextCapital returns the position of the next letter from A to Z, or the length of the text.
func nextCapital(text string, from int) int {
	const ones, tops = 0x0101010101010101, 0x8080808080808080

	// Test eight bytes at once. Without their top bits, no sum carries into the next byte.
	for ; from+8 <= len(text); from += 8 {
		word := binary.LittleEndian.Uint64([]byte(text[from : from+8]))
		fromA := word&^tops + (0x80-'A')*ones
		afterZ := word&^tops + (0x7f-'Z')*ones
		if fromA&^afterZ&^word&tops != 0 {
			break
		}
	}

	for from < len(text) && text[from]-'A' >= 26 {
		from++
	}
	return from
}

// mixesCases reports whether a text has many letters of both cases, as base64 has. Paths and digests do not.
func mixesCases(text string) bool {
	return 6*countLetters(text, 'A') > len(text) && 8*countLetters(text, 'a') > len(text)
}

// countLetters counts the letters of one case, which first names.
func countLetters(text string, first byte) (n int) {
	for i := range len(text) {
		if text[i]-first < 26 {
			n++
		}
	}
	return n
}

// dataBytesMin is how much base64 must precede a match for it to count as a piece of data.
const dataBytesMin = 32

// isInsideData reports whether a match begins in the middle of base64. A large image has such matches by chance.
// The sign of a diff and the path that grep prints consist of the same bytes, but are short or have few capitals.
func isInsideData(text string, m Match) bool {
	start := dataBytes.runStart(text, max(0, m.Start-4*dataBytesMin), m.Start)
	before := text[start:m.Start]

	return len(before) >= dataBytesMin && 5*countLetters(before, 'A') > len(before)
}
