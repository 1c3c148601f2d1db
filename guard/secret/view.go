package secret

import (
	"encoding/hex"
	"html"
	"iter"
	"math/bits"
	"sort"
	"strconv"
	"strings"
)

// view is a text in which some pieces are replaced. It knows where its bytes were in the source.
type view struct {
	text   string
	shifts []shift // one for each replacement, in order
}

// shift has the positions after a replacement.
type shift struct {
	inView, inSource int
	removed          int // bytes of the source, if nothing took their place
}

// replacer looks at a position of a text. It returns a piece around it with its replacement, or an empty piece.
type replacer func(text string, at int) (piece span, with string)

// newView calls replace wherever the source has one of the triggers. Without a replacement, it copies nothing.
// The shifts can take more memory than the text, so they are optional.
func newView(source, triggers string, withShifts bool, replace replacer) view {
	var text strings.Builder
	var shifts []shift
	done := 0

	for at := range positionsOf(source, triggers) {
		if at < done {
			continue
		}
		piece, with := replace(source, at)
		if piece.end == 0 || piece.start < done {
			continue
		}

		if done == 0 {
			text.Grow(len(source))
		}
		text.WriteString(source[done:piece.start])
		text.WriteString(with)

		moved := shift{inView: text.Len(), inSource: piece.end}
		if with == "" {
			moved.removed = piece.end - piece.start
		}
		if withShifts {
			shifts = append(shifts, moved)
		}
		done = piece.end
	}

	if done == 0 {
		return view{text: source}
	}
	text.WriteString(source[done:])
	return view{text.String(), shifts}
}

// positionsOf yields the positions of up to four different bytes, in order. It searches for each byte by itself,
// because the processor does that many times faster than it runs a loop over the text.
func positionsOf(text, wanted string) iter.Seq[int] {
	return func(yield func(int) bool) {
		next := [4]int{-1, -1, -1, -1}
		for at := -1; ; {
			nearest := len(text)
			for i := range len(wanted) {
				if next[i] <= at {
					before, _, _ := strings.Cut(text[at+1:], wanted[i:i+1])
					next[i] = at + 1 + len(before)
				}
				nearest = min(nearest, next[i])
			}

			at = nearest
			if at == len(text) || !yield(at) {
				return
			}
		}
	}
}

// inSource returns where some parts of the view are in the source. It leaves out the pieces that were removed: if
// they were masked too, a command between two halves of a token would be hidden from the log.
func (v view) inSource(parts []span) (found []span) {
	for _, part := range parts {
		next := sort.Search(len(v.shifts), func(i int) bool { return v.shifts[i].inView > part.start })
		ahead := 0
		if next > 0 {
			ahead = v.shifts[next-1].inSource - v.shifts[next-1].inView
		}

		start := part.start + ahead
		for _, s := range v.shifts[next:] {
			removedAfter := s.inView == part.end && s.removed > 0
			if s.inView > part.end || removedAfter {
				break
			}
			if s.removed > 0 {
				found = append(found, span{start: start, end: s.inSource - s.removed})
				start = s.inSource
			}
			ahead = s.inSource - s.inView
		}
		found = append(found, span{start: start, end: part.end + ahead})
	}
	return found
}

// colorMark stands for a terminal's control sequence, which may be between two words or in the middle of one.
const colorMark = "\x1b"

// unescapedView decodes the escapes of JSON, of strings in programs and of `cat -A`.
func unescapedView(source string, withShifts bool) view {
	return newView(source, `\^`+colorMark, withShifts, func(text string, at int) (span, string) {
		with, size := decodeEscape(text[at:])
		if size == 0 {
			return span{}, ""
		}
		if with == colorMark {
			size += controlBytes(text[at+size:])
		}
		return span{start: at, end: at + size}, with
	})
}

// decodeEscape decodes the escape at the start of a text. Several backslashes count as one, so the depth of nesting
// does not matter.
func decodeEscape(text string) (plain string, size int) {
	rest := strings.TrimLeft(text, `\`)
	slashes := len(text) - len(rest)

	switch {
	case strings.HasPrefix(text, colorMark):
		return colorMark, 1
	case strings.HasPrefix(text, "^[["):
		return colorMark, 2
	case strings.HasPrefix(text, "^I"):
		return "^", 2 // a tab, or a part of a password
	case slashes == 0 || rest == "":
		return `\`, slashes
	case strings.HasPrefix(rest, "e["):
		return colorMark, slashes + 1
	}

	switch rest[0] {
	case 'n':
		// Each level of nesting doubles the backslashes. Any other number includes one that continues a line.
		if bits.OnesCount(uint(slashes)) > 1 {
			return "\\\n", slashes + 1
		}
		return "\n", slashes + 1
	case 't', 'r', 'b', 'f':
		return " ", slashes + 1
	case '"', '\'', '/':
		return rest[:1], slashes + 1
	case 'u', 'x', '0':
		if char, _, tail, err := strconv.UnquoteChar(text[slashes-1:], 0); err == nil {
			return string(char), len(text) - len(tail)
		}
	}
	return `\`, slashes
}

// controlBytes returns the length of a control sequence after its escape, such as "[01;31m" or "(B".
func controlBytes(text string) int {
	if !strings.HasPrefix(text, "[") && !strings.HasPrefix(text, "(") {
		return 0
	}
	final := strings.TrimLeft(text[1:], digits+";:?")
	return min(len(text), len(text)-len(final)+1)
}

// joinedView removes colors and the seams of strings that go on in the next line, and decodes the escapes of URLs and
// HTML. That can also spoil a credential, so this view is searched in addition to its source.
func joinedView(source string) view {
	return newView(source, "\n%&"+colorMark, true, func(text string, at int) (span, string) {
		const entityBytesMax = 8
		head := text[at:min(len(text), at+entityBytesMax)]

		switch head[0] {
		case '\n':
			return lineSeam(text, at), ""
		case '%':
			if char, err := hex.DecodeString(head[1:min(3, len(head))]); err == nil && len(char) == 1 {
				return span{start: at, end: at + 3}, string(char)
			}
		case '&':
			entity := head[:strings.IndexByte(head, ';')+1]
			if char := html.UnescapeString(entity); len(char) == 1 {
				return span{start: at, end: at + len(entity)}, char
			}
		default:
			return span{start: at, end: at + len(colorMark)}, ""
		}
		return span{}, ""
	})
}

// joinerBytes may follow a string that goes on in the next line.
var joinerBytes = setOf(" \r+.&|\\")

// lineSeam returns what separates two pieces of a word around the end of a line, or nothing.
func lineSeam(text string, newline int) span {
	const quotes = "\"'`"
	left := text[:joinerBytes.runStart(text, 0, newline)]
	isQuoted := left != "" && strings.IndexByte(quotes, left[len(left)-1]) >= 0
	if !isQuoted && !strings.HasSuffix(text[:newline], `\`) {
		return span{}
	}

	next := newline + 1
	line, _, _ := strings.Cut(text[next:min(len(text), next+gutterBytesMax)], "\n")
	between := span{start: len(left) - 1, end: next + strings.IndexAny(line, quotes) + 1}
	if !isQuoted {
		// No quote shows where the gutter ends, so the next long word counts.
		const pieceBytesMin = 8
		piece, _ := dataBytes.nextRun(line, 0, pieceBytesMin)
		between = span{start: newline - 1, end: next + piece}
	}

	// A line such as NAME = "value" begins a string of its own.
	isOwnString := isQuoted && (between.end == next || strings.ContainsAny(text[next:between.end], "={"))
	if isOwnString || between.start == 0 || between.end == len(text) {
		return span{}
	}
	if !tokenBytes[text[between.start-1]] || !tokenBytes[text[between.end]] {
		return span{}
	}
	return between
}
