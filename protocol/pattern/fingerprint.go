package pattern

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"iter"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/bizra/bizra/pci"
)

// Fingerprint limits.
const (
	FingerprintWords = 8
	FingerprintsMax  = 120 // per passage; no more fit in a statement

	wordBytesMax = 64 // the rest of a longer word is ignored
)

// passageMarker is the first word of a statement that consists of fingerprints.
const passageMarker = "passage"

// Fingerprint is the first eight bytes of the SHA-256 hash of eight consecutive [Words], joined by spaces.
type Fingerprint uint64

// Words returns an iterator over the lowercased runs of letters and numbers in text. The escape sequence \n also
// separates words, because tool results often contain quoted text.
func Words(text string) iter.Seq[string] {
	return func(yield func(string) bool) {
		word := make([]byte, 0, wordBytesMax+utf8.UTFMax)
		for i, r := range text {
			endsEscape := r == 'n' && i > 0 && text[i-1] == '\\'
			inWord := !endsEscape && (unicode.IsLetter(r) || unicode.IsNumber(r))
			switch {
			case inWord && len(word) < wordBytesMax:
				word = utf8.AppendRune(word, unicode.ToLower(r))
			case !inWord && len(word) > 0:
				if !yield(string(word)) {
					return
				}
				word = word[:0]
			}
		}

		if len(word) > 0 {
			yield(string(word))
		}
	}
}

// slidingFingerprints returns an iterator over the fingerprints, or truncated hashes, of every window of
// [FingerprintWords] consecutive words. It uses constant memory.
func slidingFingerprints(words iter.Seq[string]) iter.Seq[Fingerprint] {
	return func(yield func(Fingerprint) bool) {
		var window []byte // the current words, each followed by a space
		count := 0
		for word := range words {
			window = append(append(window, word...), ' ')
			count++
			if count < FingerprintWords {
				continue
			}

			sum := sha256.Sum256(window[:len(window)-1])
			if !yield(Fingerprint(binary.BigEndian.Uint64(sum[:]))) {
				return
			}
			window = slices.Delete(window, 0, slices.Index(window, ' ')+1)
		}
	}
}

// passageStatement returns the text under which a known prompt injection (a passage) is published: [passageMarker]
// followed by its fingerprints, the hashes of its word windows, in hexadecimal. It contains none of the injected text,
// because agents read what is published.
func passageStatement(prints []Fingerprint) string {
	statement := []byte(passageMarker)
	for _, fingerprint := range prints {
		statement = fmt.Appendf(statement, " %016x", uint64(fingerprint))
	}
	return string(statement)
}

// passageName derives the name of a known prompt injection (a passage) from the hashes of its words, so that everyone
// who finds it gives it the same name.
func passageName(prints []Fingerprint) string {
	sum := sha256.Sum256([]byte(passageStatement(prints)))
	return fmt.Sprintf("injected-%x", sum[:4])
}

// ParseStatement returns the fingerprints, or hashes of word windows, in a published pattern that describes a prompt
// injection; see [passageStatement]. It returns nil for any other statement.
func ParseStatement(statement string) (prints []Fingerprint) {
	list, marked := strings.CutPrefix(statement, passageMarker+" ")
	if !marked {
		return nil
	}

	for digits := range strings.SplitSeq(list, " ") {
		var raw [8]byte
		if len(prints) == FingerprintsMax || !pci.DecodeHex(raw[:], digits) {
			return nil
		}
		prints = append(prints, Fingerprint(binary.BigEndian.Uint64(raw[:])))
	}
	return prints
}
