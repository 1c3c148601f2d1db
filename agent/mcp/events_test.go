package mcp

import (
	"errors"
	"io"
	"strings"
	"testing"
	"testing/iotest"
	"time"

	"github.com/bizra/bizra/test/kit/check"
)

func TestStream_ParsesEventFramings(t *testing.T) {
	for text, retry := range map[string]time.Duration{
		byteOrderMark + "data:a\ndata: b\nid:7\nretry: soon\n\n":    0,
		"retry: 500\rid: 7\rdata: a\rdata: b\r\r":                   500 * time.Millisecond,
		"retry: 0\r\nid: 7\r\ndata: a\r\n: note\r\ndata: b\r\n\r\n": reconnectAfterMin,
		"retry: 99999999\nid: 7\n\ndata: a b\n\n":                   reconnectAfterMax,
	} {
		got := ""
		from := &stream{receive: func(line []byte) { got += string(line) }}
		noError(t, from.readEvents(iotest.OneByteReader(strings.NewReader(text))))
		if got != "a b" || from.last != "7" || from.retry != retry {
			t.Errorf("%q: data %q, id %q, retry %v; want a b, 7 and %v", text, got, from.last, from.retry, retry)
		}
	}
}

func TestStream_DoesNotResumeAfterOversizedMessage(t *testing.T) {
	check.E2E(t)
	half := strings.Repeat("a", messageBytesMax/2+1)
	for _, between := range []string{"", "\ndata: "} {
		var body []io.Reader
		for _, part := range []string{"data: ", half, between, half, "\n\n"} {
			body = append(body, strings.NewReader(part))
		}

		from := &stream{last: "7", receive: func([]byte) { t.Error("a part of the message was delivered") }}
		if err := from.readEvents(io.MultiReader(body...)); !errors.Is(err, errTooLong) || from.last != "" {
			t.Errorf("got %v and the last event %q, want %v and none", err, from.last, errTooLong)
		}
	}
}
