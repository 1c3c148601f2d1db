// Package sse splits a stream of server-sent events into lines, as defined by the HTML standard.
//
// It accepts all three line endings, and preserves each line's bytes so that a proxy can forward them. It does not
// assemble events: callers differ in which irregular events they tolerate.
package sse

import (
	"bufio"
	"bytes"
	"errors"
)

const byteOrderMark = "\ufeff"

// ErrLineTooLong is returned for a line above the limit of its [Reader].
var ErrLineTooLong = errors.New("event stream line is too long")

// Line is a line of a stream. Its slices share memory, which belongs to the caller.
type Line struct {
	Raw   []byte // with its line ending, but without the byte order mark of the stream
	Text  []byte // without the line ending; empty for the line that ends an event
	Field []byte // before the first colon; empty for a comment
	Value []byte // after the first colon and one optional space
}

// Reader reads the lines of one stream.
type Reader struct {
	in           *bufio.Reader
	lineBytesMax int
	begun        bool
	afterCR      bool // the last line ended with a carriage return alone
}

// NewReader returns a reader for lines of at most lineBytesMax bytes, not counting their endings.
func NewReader(in *bufio.Reader, lineBytesMax int) *Reader {
	return &Reader{in: in, lineBytesMax: lineBytesMax}
}

// Next returns the next line. The error is [io.EOF] at the end of the stream, [ErrLineTooLong], or that of the
// underlying reader. With an error, the line has what came before it.
func (r *Reader) Next() (Line, error) {
	raw, err := r.readRaw()
	if !r.begun {
		r.begun = true
		raw = bytes.TrimPrefix(raw, []byte(byteOrderMark))
	}

	text := bytes.TrimRight(raw, "\r\n")
	field, value, _ := bytes.Cut(text, []byte(":"))
	return Line{Raw: raw, Text: text, Field: field, Value: bytes.TrimPrefix(value, []byte(" "))}, err
}

// readRaw returns the next line with its ending, which is CR, LF or both.
func (r *Reader) readRaw() (line []byte, err error) {
	if r.afterCR && r.skipLF() {
		r.afterCR = false
	}

	for end := -1; end < 0; {
		if _, err := r.in.Peek(1); err != nil {
			return line, err
		}

		waiting, _ := r.in.Peek(r.in.Buffered()) // buffered bytes cannot fail
		textBytes := len(waiting)
		if end = bytes.IndexAny(waiting, "\r\n"); end >= 0 {
			textBytes = end
			waiting = waiting[:end+1]
		}
		if len(line)+textBytes > r.lineBytesMax {
			return line, ErrLineTooLong
		}

		line = append(line, waiting...)
		_, _ = r.in.Discard(len(waiting))
	}

	// If the server ends its lines with CR alone, a wait for LF would delay each event until the next one.
	if line[len(line)-1] == '\r' && !r.afterCR && r.skipLF() {
		line = append(line, '\n')
	}
	r.afterCR = line[len(line)-1] == '\r'
	return line, nil
}

// skipLF takes the next byte if it is a line feed.
func (r *Reader) skipLF() bool {
	next, _ := r.in.Peek(1) // the next read fails too
	if string(next) != "\n" {
		return false
	}
	_, _ = r.in.Discard(1)
	return true
}
