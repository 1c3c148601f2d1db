// Package lineio reads the lines of an untrusted stream with bounded memory. Unlike [bufio.Scanner], it continues after
// a line that is too long.
package lineio

import (
	"bufio"
	"errors"
)

// ReadLine returns the next line with its line feed. Of a longer line than bytesMax, it keeps only enough to show that
// it is too long.
func ReadLine(in *bufio.Reader, bytesMax int) (line []byte, err error) {
	for {
		part, err := in.ReadSlice('\n')
		if len(line) <= bytesMax {
			line = append(line, part...)
		}
		if !errors.Is(err, bufio.ErrBufferFull) {
			return line, err
		}
	}
}
