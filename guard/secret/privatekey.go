package secret

import (
	"bytes"
	"encoding/base64"
	"strings"
)

// Tools put various text around the lines of a file: numbers, paths, authors, signs of a diff, quotes. So the search
// for private keys knows none of these forms. It collects lines of base64 that are near each other, ignores what is
// between them, and then asks whether that block is a key.

const (
	kindPrivateKey = "private key"

	lineBytesMin   = 30
	lineBytesFull  = 60  // formats wrap their lines at 64 to 76 bytes
	lineBytesMax   = 80  // with the sign of a diff or a comment
	gutterBytesMax = 400 // between two lines
	headerLinesMax = 5   // between BEGIN and the key; an encrypted key names its cipher there
)

// findPrivateKeys returns the private keys in a text, and the parts of such keys.
func findPrivateKeys(text string) (found []hit) {
	previousEnd := 0
	for line := nextLine(text, 0); line.start < len(text) && len(found) < hitsMax; {
		block := []span{line}
		line = nextLine(text, line.end)
		for line.start < len(text) && continuesBlock(text, block[len(block)-1], line) {
			block = append(block, line)
			line = nextLine(text, line.end)
		}

		start := block[0].start
		end := block[len(block)-1].end
		before := text[max(previousEnd, start-headerLinesMax*gutterBytesMax):start]
		after := text[end:min(line.start, end+2*gutterBytesMax)]
		if isPrivateKey(text, block, before, after) {
			found = append(found, keyHit(text, block, after))
		}
		previousEnd = end
	}
	return found
}

// nextLine returns the next long run of base64 with its padding. If there is none, it starts at the end of the text.
func nextLine(text string, from int) span {
	// A line has capitals. A search for them passes quickly over digests, which make up much of a proof.
	for capital := nextCapital(text, from); capital < len(text); capital = nextCapital(text, from) {
		start := base64Bytes.runStart(text, from, capital)
		end := base64Bytes.runEnd(text, capital)

		if end-start >= lineBytesMin && mixesCases(text[start:min(end, start+keyBytesMax)]) {
			afterPadding := strings.TrimLeft(text[end:], "=")
			return span{start: start, end: len(text) - len(afterPadding)}
		}
		from = end
	}
	return span{start: len(text), end: len(text)}
}

// continuesBlock reports whether two lines belong to one block.
func continuesBlock(text string, last, next span) bool {
	gap := text[last.end:next.start]
	if len(gap) > gutterBytesMax || strings.Contains(gap, "----") || beginsKey(next.of(text)) {
		return false
	}

	// In a variable or a list, all lines of a key are on one line of the text, with only punctuation between them.
	breaks := strings.Count(gap, "\n")
	if breaks == 0 {
		return !strings.ContainsAny(gap, alphanumeric)
	}
	return breaks <= headerLinesMax
}

func isPrivateKey(text string, block []span, before, after string) bool {
	first := block[0].of(text)
	gap, hasHeader := cutHeader(before)
	_, hasFooter := cutFooter(after)

	// One short line may be a hash in a program that reads keys, unless it follows the header at once.
	if len(block) == 1 && len(first) < lineBytesFull {
		return hasHeader && countLetters(gap, 'a') == 0 && isVaried(first, 9)
	}
	if hasHeader || hasFooter {
		return len(block) > 1 || !isSample(first[:lineBytesFull])
	}
	return beginsKey(first) || hasPrimes(text, block)
}

// cutHeader returns what follows the header of a private key, if that header is near the end of a text.
func cutHeader(text string) (gap string, ok bool) {
	_, gap, ok = strings.Cut(text, "Private-Lines:") // PuTTY
	if strings.Contains(text, "BEGIN ") {
		var label string
		label, gap, ok = strings.Cut(text[strings.LastIndex(text, "BEGIN "):], "----")
		ok = ok && strings.Contains(label, "PRIVATE KEY")
	}
	return gap, ok && strings.Count(gap, "\n") <= headerLinesMax && !strings.Contains(gap, "--END ")
}

// cutFooter returns what precedes the footer of a private key, if that footer is near the start of a text.
func cutFooter(text string) (gap string, ok bool) {
	gap, rest, _ := strings.Cut(text, "-----")
	label, _, _ := strings.Cut(strings.TrimLeft(rest, "-"), "-----")

	isFooter := strings.HasPrefix(label, "END ") && strings.Contains(label, "PRIVATE KEY")
	return gap, isFooter && strings.Count(gap, "\n") <= headerLinesMax
}

// Tags of DER, the encoding of keys.
const (
	derInteger  = 0x02
	derOctets   = 0x04
	derSequence = 0x30
	derLong     = 0x80 // in a length: the low bits count the bytes of the length that follow
)

// beginsKey reports whether a line is the first of a private key, or of a key's file that is in base64 once more.
func beginsKey(line string) bool {
	line = strings.TrimLeft(line, "+/")
	if len(line) < lineBytesFull {
		return false
	}
	head, err := base64.StdEncoding.DecodeString(line[:lineBytesFull])
	if err != nil {
		return false
	}
	if head[0] != derSequence {
		return bytes.HasPrefix(head, []byte("openssh-key-v1")) || bytes.Contains(head, []byte("PRIVATE KEY--"))
	}

	// PKCS #1, PKCS #8 and SEC 1 begin with a version. Certificates and public keys do not.
	content := head[2:]
	if head[1] == derLong|1 || head[1] == derLong|2 {
		content = content[head[1]-derLong:]
	}
	switch [4]byte(content) {
	case [4]byte{derInteger, 1, 0, derInteger},
		[4]byte{derInteger, 1, 0, derSequence},
		[4]byte{derInteger, 1, 1, derOctets}:
		return true
	}
	return false
}

// hasPrimes reports whether a block is from the middle of a private RSA key: it has two large integers in a row.
// A public key has only one.
func hasPrimes(text string, block []span) bool {
	if len(block) == 1 {
		return false
	}

	var der []byte
	for _, part := range block {
		if line := part.of(text); len(line) <= lineBytesMax {
			// The sign of a diff makes a line longer than a multiple of 4. A line that is cut only adds noise.
			der, _ = base64.StdEncoding.AppendDecode(der, []byte(line[len(line)%4:]))
		}
	}

	for i := range der {
		next := i + largeInteger(der[i:])
		if next > i && next < len(der) && largeInteger(der[next:]) > 0 {
			return true
		}
	}
	return false
}

// largeInteger returns the encoded size of an integer of 128 to 767 bytes at the start of der, or 0.
func largeInteger(der []byte) int {
	switch {
	case len(der) < 4 || der[0] != derInteger:
		return 0
	case der[1] == derLong|1 && der[2] >= 128 && der[2]%64 <= 1: // sizes are multiples of 64, with a byte for the sign
		return 3 + int(der[2])
	case der[1] == derLong|2 && der[2] <= 2 && der[3]%64 <= 1:
		return 4 + int(der[2])<<8 + int(der[3])
	}
	return 0
}

// keyHit describes a block. Its value has all lines, because different keys can have the same first line.
func keyHit(text string, block []span, after string) hit {
	var value strings.Builder
	for _, line := range block {
		value.WriteString(strings.TrimLeft(line.of(text), "+/"))
	}

	// The last line is usually too short to be in the block, but must be masked too.
	const shortLineBytesMin = 8
	blockEnd := block[len(block)-1].end
	gap, hasFooter := cutFooter(after)
	var start, end int
	for hasFooter && end < len(gap) {
		start, end = base64Bytes.nextRun(gap, end, shortLineBytesMin)
		if mixesCases(gap[start:end]) {
			block = append(block, span{start: blockEnd + start, end: blockEnd + end})
		}
	}

	return hit{kind: kindPrivateKey, value: value.String(), parts: block}
}
