package sse_test

import (
	"bufio"
	"errors"
	"io"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/bizra/bizra/internal/sse"
)

func TestReader_ParsesLines(t *testing.T) {
	const limit = len("data:  12")
	for name, c := range map[string]struct {
		stream, want string
		end          error
	}{
		"LF":              {"data: a\nid:7\n\n", "data=a id=7 = ", io.EOF},
		"CR":              {"data: a\rid:7\r\r", "data=a id=7 = ", io.EOF},
		"CRLF":            {"data: a\r\nid:7\r\n\r\n", "data=a id=7 = ", io.EOF},
		"byte order mark": {"\ufeffid:7\n", "id=7 ", io.EOF},
		"comment":         {": a:b\n", "=a:b ", io.EOF},
		"unfinished":      {"id:7\ndata: a", "id=7 ", io.EOF},
		"at the limit":    {"data:  12\r\n", "data= 12 ", io.EOF},
		"above the limit": {"data:  123\n", "", sse.ErrLineTooLong},
	} {
		for _, in := range []io.Reader{strings.NewReader(c.stream), iotest.OneByteReader(strings.NewReader(c.stream))} {
			lines := sse.NewReader(bufio.NewReader(in), limit)
			var got, raw strings.Builder

			line, err := lines.Next()
			for ; err == nil; line, err = lines.Next() {
				got.WriteString(string(line.Field) + "=" + string(line.Value) + " ")
				raw.Write(line.Raw)
			}
			raw.Write(line.Raw)

			if got.String() != c.want || !errors.Is(err, c.end) {
				t.Errorf("%s: got %q and %v, want %q and %v", name, &got, err, c.want, c.end)
			}
			if want := strings.TrimPrefix(c.stream, "\ufeff"); errors.Is(err, io.EOF) && raw.String() != want {
				t.Errorf("%s: the raw lines are %q, want %q", name, &raw, want)
			}
		}
	}
}
