package secret

import (
	"encoding/base64"
	"encoding/hex"
	"iter"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"
)

// This file reads the forms that only the output of a tool has: dumps, base64, and lines that a terminal has wrapped.
// Only [InJSON] uses it. A node calls [Find] for each proof, and proofs are full of digests and signatures.

const (
	columnsMin      = 40  // of a terminal
	encodedBytesMin = 24  // the shortest credentials, in base64
	rowBytesMin     = 16  // what the first row of a dump without offsets must encode
	rowBytesMax     = 512 // of the cells in one row of a dump
)

var hexBytes = setOf(digits + "abcdefABCDEF")

// searchOutput is like [search], for a text with the output of tools.
func searchOutput(text string) (hits []hit, complete bool) {
	hits, complete = search(text, true)
	wrapped, allWrapped := wrappedTokens(text, hits)
	complete = complete && allWrapped

	var decoded []hit
	var keyBlocks []span
	for _, blocks := range []iter.Seq2[span, []byte]{base64Blocks(text), hexDumps(text)} {
		for block, file := range blocks {
			if len(decoded) >= hitsMax {
				break
			}

			inFile, all := search(unescapedView(string(file), false).text, true)
			complete = complete && all
			for _, h := range inFile {
				decoded = append(decoded, hit{h.kind, h.value, []span{block}})
				if h.kind == kindPrivateKey {
					keyBlocks = append(keyBlocks, block)
				}
			}
		}
	}

	// The first search knows a key's file in base64 too, but not the value that the key has in its other forms.
	hits = slices.DeleteFunc(hits, func(h hit) bool {
		surrounds := func(block span) bool { return block.start <= h.start() && h.end() <= block.end }
		return h.kind == kindPrivateKey && len(decodeText(h.value)) > 0 && slices.ContainsFunc(keyBlocks, surrounds)
	})

	hits = slices.Concat(hits, wrapped, decoded)
	slices.SortStableFunc(hits, func(a, b hit) int { return a.start() - b.start() })
	return hits, complete && len(hits) < hitsMax
}

// wrappedTokens returns the tokens that go on in the next line, except those whose first piece is known. A known token
// may just as well end with its line, and then the next line must not change its value.
func wrappedTokens(text string, known []hit) (hits []hit, complete bool) {
	whole := newView(text, "\n", true, replaceLineWrap)
	if len(whole.shifts) == 0 {
		return nil, true
	}

	starts := map[int]bool{}
	for _, h := range known {
		starts[h.start()] = true
	}

	all := findTokens(whole.text, true)
	for _, h := range all {
		h.parts = whole.inSource(h.parts)
		if !starts[h.start()] {
			starts[h.start()] = true
			hits = append(hits, h)
		}
	}
	return hits, len(all) < hitsMax
}

// replaceLineWrap is the [replacer] of a line break that a terminal may have put into a word. Such a line is full, so
// the next one is not longer.
func replaceLineWrap(text string, newline int) (span, string) {
	before := strings.TrimSuffix(text[:newline], " ") // a carriage return has become a space
	after := text[newline+1:]
	if before == "" || after == "" || !tokenBytes[before[len(before)-1]] || !tokenBytes[after[0]] {
		return span{}, ""
	}

	// The first and the last line of an output share their line with the JSON around them.
	line := before[strings.LastIndexByte(before, '\n')+1:]
	const member = `"content":"`
	if start := strings.LastIndex(line, member); start >= 0 {
		line = line[start+len(member):]
	}
	next := strings.TrimSuffix(firstLine(after), " ")

	if len(line) < max(columnsMin, len(next)) {
		return span{}, ""
	}
	return span{start: len(before), end: newline + 1}, ""
}

// firstLine returns a text up to the end of its line or its string.
func firstLine(text string) string {
	if end := strings.IndexAny(text, "\n\""); end >= 0 {
		return text[:end]
	}
	return text
}

// isText reports whether some bytes are a piece of a text. The piece may begin and end within a character.
func isText(data []byte) bool {
	invalid := 0
	for _, char := range string(data) {
		if char == utf8.RuneError {
			invalid++
		} else if char < ' ' && !strings.ContainsRune("\t\r\n"+colorMark, char) {
			return false
		}
	}
	return 8*invalid <= len(data)
}

// base64Blocks yields each text that is in base64, on one line or several, with its place.
func base64Blocks(text string) iter.Seq2[span, []byte] {
	return func(yield func(span, []byte) bool) {
		for block := (span{}); block.end < len(text); {
			block.start, block.end = base64Bytes.nextRun(text, block.end, encodedBytesMin)
			file := decodeText(block.of(text))
			if len(file) == 0 {
				continue
			}

			// Only a full line without padding can have a successor.
			for line := file; len(line)%3 == 0 && base64.StdEncoding.EncodedLen(len(line)) >= lineBytesFull; {
				line, block.end = decodeNextLine(text, block.end)
				file = append(file, line...)
			}
			for strings.HasPrefix(text[block.end:], "=") {
				block.end++
			}

			if !yield(block, file) {
				return
			}
		}
	}
}

// decodeText decodes a run of base64 if it begins with text. So an image costs only a look at its first bytes.
func decodeText(encoded string) []byte {
	encoded = strings.TrimLeft(encoded, "+/") // the sign of a diff or a comment; no text begins so

	// A run that is cut off is an error, but its bytes up to there count.
	head, _ := base64.RawStdEncoding.DecodeString(encoded[:min(len(encoded), lineBytesMax)])
	if !isText(head) {
		return nil
	}
	file, _ := base64.RawStdEncoding.DecodeString(encoded)
	return file
}

// decodeNextLine returns the longest text in base64 on the line after a position, and its end.
func decodeNextLine(text string, from int) (longest []byte, end int) {
	near := text[:min(len(text), from+gutterBytesMax)]
	start := from + len(firstLine(near[from:]))
	if !strings.HasPrefix(near[start:], "\n") {
		return nil, from
	}
	near = near[:start+1+len(firstLine(near[start+1:]))]

	end = from
	for word := (span{end: start}); word.end < len(near); {
		word.start, word.end = base64Bytes.nextRun(near, word.end, 2)

		// A short word of the gutter may decode to text by chance, but seldom has the right padding.
		decoded := decodeText(word.of(near))
		padding := [...]string{"", "==", "="}[len(decoded)%3]
		if len(decoded) > len(longest) && strings.HasPrefix(near[word.end:], padding) {
			longest = decoded
			end = word.end
		}
	}

	// A longer line is a value of its own, such as the next one in a Secret of Kubernetes.
	if base64.StdEncoding.EncodedLen(len(longest)) > lineBytesMax {
		return nil, from
	}
	return longest, end
}

// hexDumps yields each file that xxd, od or hexdump has printed, with its place.
func hexDumps(text string) iter.Seq2[span, []byte] {
	return func(yield func(span, []byte) bool) {
		var current dump
		for at := range positionsOf(text, "0\n\"") {
			finished := current.read(text, at)
			if finished.file != nil && !yield(finished.span, finished.file) {
				return
			}
		}

		if current.file != nil {
			yield(current.span, current.file)
		}
	}
}

// dump has the rows of one file that were read so far.
type dump struct {
	span
	file       []byte
	hasOffsets bool
}

// read adds the row at a position, if there is one. If that row begins another dump, it returns the one before.
func (d *dump) read(text string, at int) (finished dump) {
	if at < d.end {
		return dump{}
	}
	offset, row, end := readRow(text, at)
	if len(row) == 0 {
		return dump{}
	}

	followsOffsets := d.hasOffsets && at-d.end <= gutterBytesMax
	goesOn := followsOffsets && strings.Trim(offset, "0") != ""
	if offset == "" {
		// With two formats, od repeats each row in an indented line.
		if followsOffsets && strings.HasPrefix(text[at+1:], "  ") {
			return dump{}
		}

		// Many lines begin with a number or a digest. Only a row of text begins a dump.
		goesOn = !d.hasOffsets && d.file != nil && at-d.end <= 1
		if !goesOn && (len(row) < rowBytesMin || !isText(row)) {
			return dump{}
		}
	}

	if !goesOn {
		finished = *d
		*d = dump{span: span{start: at + 1}, hasOffsets: offset != ""}
	}
	d.file = append(d.file, row...)
	d.end = end
	return finished
}

// readRow reads a row of a dump. The position is that of its offset. Without an offset, it is that of the line break or
// the quote before the row.
func readRow(text string, at int) (offset string, row []byte, end int) {
	const offsetBytesMin, offsetBytesMax = 6, 8

	start := at + 1
	if text[at] == '0' {
		if at > 0 && isLetterOrDigit(text[at-1]) {
			return "", nil, at
		}
		start = endOfRun(text, at, "")
		offset = text[at:start]
		if len(offset) < offsetBytesMin || len(offset) > offsetBytesMax {
			return "", nil, at
		}
	}

	cells := text[start:min(len(text), start+rowBytesMax)]
	size := 0
	switch {
	case offset != "" && strings.HasPrefix(cells, ": "): // xxd
		cells, _, _ = strings.Cut(firstLine(cells), "  ")
		row, _ = hex.DecodeString(strings.ReplaceAll(cells[1:], " ", "")) // the bytes before an error count
		size = len(cells)
	case strings.HasPrefix(cells, " "):
		row, size = readNumbers(cells)

		// A row of characters may begin with numbers too, and one of numbers may end with a space and a bar.
		chars, charsSize := readCharacters(cells)
		if len(row) == 0 || len(chars) > len(row)+2 {
			row = chars
			size = charsSize
		}
	case len(cells) > 1 && hexBytes[cells[0]] && hexBytes[cells[1]]: // xxd -p
		size = endOfRun(text, start, "") - start
		row, _ = hex.DecodeString(text[start : start+size])
	}
	return offset, row, start + size
}

// cellForms has the numbers that od and hexdump print, by their width. The low byte of a number comes first in a file.
var cellForms = [...]struct{ base, bytes int }{2: {16, 1}, 3: {8, 1}, 4: {16, 2}, 6: {8, 2}, 8: {16, 4}}

// readNumbers reads the numbers of equal width at the start of a text.
func readNumbers(cells string) (row []byte, size int) {
	for width := 0; ; {
		rest := strings.TrimLeft(cells[size:], " ")
		cell := rest[:endOfRun(rest, 0, "")]
		if width == 0 {
			width = len(cell)
		}
		if len(cell) != width || width >= len(cellForms) || cellForms[width].bytes == 0 || !hexBytes[cell[0]] {
			return row, size
		}

		number, err := strconv.ParseUint(cell, cellForms[width].base, 32)
		if err != nil {
			return row, size
		}
		for i := range cellForms[width].bytes {
			row = append(row, byte(number>>(8*i)&0xff))
		}
		size = len(cells) - len(rest) + width
	}
}

// readCharacters reads the cells of `od -c` and `od -a` at the start of a text. Their escapes are decoded already.
func readCharacters(cells string) (row []byte, size int) {
	const width = 4
	for {
		rest := strings.TrimLeft(cells[size:], " ")
		spaces := len(cells) - size - len(rest)
		if spaces >= width {
			row = append(row, ' ')
		}
		endsRow := rest == "" || (rest[0] == '\n' && spaces%width == 0)
		if endsRow {
			return row, size + spaces
		}

		cell := rest[:max(1, endOfRun(rest, 0, ""))]
		switch {
		case spaces >= 2 && (cell == "\n" || cell == "nl"):
			row = append(row, '\n')
		case len(cell) >= width || spaces+len(cell) < width:
			return row, size
		case len(cell) == 1:
			row = append(row, cell[0])
		default: // the name or the number of a byte that no credential has
			row = append(row, ' ')
		}
		size += spaces + len(cell)
	}
}
