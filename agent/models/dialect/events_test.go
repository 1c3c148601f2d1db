package dialect

import (
	"io"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/iotest"
	"testing/synctest"
)

// framings returns ways to write a stream that the standard allows, and that some clients misread.
func framings() map[string]func(string) string {
	replace := func(pairs ...string) func(string) string { return strings.NewReplacer(pairs...).Replace }
	return map[string]func(string) string{
		"byte order mark": func(stream string) string { return byteOrderMark + stream },
		"CR":              replace("\n", "\r"),
		"CR, then CRLF":   replace("\n\n", "\r\r\n"),
		"LF, then CR":     replace("\n\n", "\n\r"),
		"two data lines":  replace("data: {", "data: {\n: between\ndata:"),
		"empty data line": replace("data: ", "data\ndata: "),
		"unknown fields":  replace("data: ", "Data: EVIL\n data: EVIL\nx\n\ufeffdata: EVIL\ndata: "),
		"line in comment": replace("data: ", ":\u2028data: EVIL\ndata: "),
		"two names":       replace("event: ", "event: ping\nevent: "),
		"heartbeats":      replace("\n\n", "\n\nevent: ping\ndata: EVIL\n\n"),
	}
}

func TestEvents_NormalizesFraming(t *testing.T) {
	withoutFillers := strings.NewReplacer("data: { ", "data: {", ":\n\n", "")
	for _, api := range []API{Chat, Messages, Responses} {
		usual := responseWithCalls(api, true, `{"a":1}`, `{"EVIL":2}`)
		want := relayText(t, api, usual)

		for name, reframe := range framings() {
			in := reframe(usual)
			for _, from := range []io.Reader{strings.NewReader(in), iotest.OneByteReader(strings.NewReader(in))} {
				got := relayFrom(t, api, true, from)
				if got.err != nil || withoutFillers.Replace(got.out) != want.out || string(got.Body) != in {
					t.Errorf("%s, %s: the client got %q (%v), want %q", api, name, got.out, got.err, want.out)
				}
			}
		}
	}
}

func TestEvents_ForwardsCRTerminatedEventImmediately(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		from, backend := io.Pipe()
		defer backend.Close()
		w := httptest.NewRecorder()
		go relayTo(w, mustRead(t, Chat, `{"model":"m"}`), true, from)

		want := sseStream(chatChunk(`{"content":"hi"}`))
		_, _ = io.WriteString(backend, strings.ReplaceAll(want, "\n", "\r"))
		synctest.Wait()
		if w.Body.String() != want {
			t.Errorf("the client has %q, want %q", w.Body, want)
		}
	})
}
