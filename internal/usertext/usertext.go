// Package usertext decodes text as editors and shells save it: UTF-8 with or without a byte order mark, or UTF-16 with
// one. The result is UTF-8 without the mark. Input without a mark is returned unchanged, even if it is not valid UTF-8.
package usertext

import (
	"bufio"
	"bytes"
	"io"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

const markBytesMax = 3

func newDecoder() transform.Transformer { return unicode.BOMOverride(transform.Nop) }

// Decode returns the text in the content of a file.
func Decode(content []byte) []byte {
	text, _, _ := transform.Bytes(newDecoder(), content) // the decoder replaces what it cannot decode
	return text
}

// NewReader is [Decode] for a stream. It waits for the first bytes.
func NewReader(r io.Reader) io.Reader {
	buffered := bufio.NewReaderSize(r, markBytesMax)
	start, err := buffered.Peek(markBytesMax)
	if err != nil {
		return io.MultiReader(bytes.NewReader(Decode(start)), endedReader{err})
	}

	// A transform.Reader returns at most 4 KiB at a time, which would shrink the batches of `bizra submit`.
	if bytes.Equal(Decode(start), start) {
		return buffered
	}
	return transform.NewReader(buffered, newDecoder())
}

// endedReader repeats the error that ended a stream, which [bufio.Reader] reports only once.
type endedReader struct{ err error }

func (r endedReader) Read([]byte) (int, error) { return 0, r.err }
