package dialect

import (
	"bufio"
	"bytes"
	"fmt"
	"slices"
)

const byteOrderMark = "\ufeff"

// event is a server-sent event in a form that all clients read alike.
type event struct {
	text []byte // what the client receives
	name string
	data []byte // a slice of text; empty if the event has none
}

// eventReader reads every stream that the HTML standard allows. Most clients implement only a part of that standard,
// and one that splits a stream differently could find a call that was not judged. So an event keeps its bytes only if
// it has the usual form. Any other is written anew, with only its name and one line of data.
type eventReader struct {
	in      *bufio.Reader
	begun   bool
	afterCR bool // the last line ended with a carriage return alone
}

// next returns the next event. With an error, it returns the part of an event that came before it.
func (r *eventReader) next() (event, error) {
	var read eventLines
	for {
		line, err := r.line()
		if !r.begun {
			r.begun = true
			line = bytes.TrimPrefix(line, []byte(byteOrderMark))
		}

		read.add(line)
		if err != nil || len(bytes.TrimRight(line, "\r\n")) == 0 {
			return read.event(err == nil), err
		}
	}
}

// line returns the next line with its end, which is CR, LF or both.
func (r *eventReader) line() (line []byte, err error) {
	if r.afterCR && r.skipLF() {
		r.afterCR = false
	}

	for end := -1; end < 0; {
		if _, err := r.in.Peek(1); err != nil {
			return line, err
		}

		waiting, _ := r.in.Peek(r.in.Buffered()) // buffered bytes cannot fail
		if end = bytes.IndexAny(waiting, "\r\n"); end >= 0 {
			waiting = waiting[:end+1]
		}
		line = append(line, waiting...)
		_, _ = r.in.Discard(len(waiting))
	}

	// If the backend ends its lines with CR alone, a wait for LF would delay each event until the next one.
	if line[len(line)-1] == '\r' && !r.afterCR && r.skipLF() {
		line = append(line, '\n')
	}
	r.afterCR = line[len(line)-1] == '\r'
	return line, nil
}

// skipLF takes the next byte if it is a line feed.
func (r *eventReader) skipLF() bool {
	next, _ := r.in.Peek(1) // the next read fails too
	if string(next) != "\n" {
		return false
	}
	_, _ = r.in.Discard(1)
	return true
}

// eventLines collects the lines of one event.
type eventLines struct {
	text    []byte
	name    string
	data    []byte // of all lines, joined by spaces
	dataAt  int    // where the data begins in text; 0 if there is none
	unusual bool
}

func (e *eventLines) add(line []byte) {
	// Some clients also end a line at these characters.
	const otherLineEnds = "\v\f\x1c\x1d\x1e\u0085\u2028\u2029"

	field, content, _ := bytes.Cut(bytes.TrimRight(line, "\r\n"), []byte(":"))
	switch field := string(field); {
	case field == "data" && e.dataAt == 0:
		e.data = slices.Clip(content)
		e.dataAt = len(e.text) + len("data:")
	case field == "data":
		e.data = append(append(e.data, ' '), bytes.TrimPrefix(content, []byte(" "))...)
		e.unusual = true
	case !slices.Contains([]string{"", "event", "id", "retry"}, field), bytes.ContainsAny(content, otherLineEnds):
		e.unusual = true
	case field == "event":
		e.unusual = e.unusual || e.name != ""
		e.name = string(bytes.TrimPrefix(content, []byte(" ")))
	}

	e.unusual = e.unusual || bytes.HasSuffix(line, []byte("\r"))
	e.text = append(e.text, line...)
}

// event returns the event of the lines. ended says that an empty line follows them.
func (e *eventLines) event(ended bool) event {
	data := bytes.Trim(e.data, " \t")

	// Proxies add such events with any data. They are not a part of an API, unless they state a type.
	isHeartbeat := slices.Contains([]string{"ping", "heartbeat", "keepalive", "keep-alive"}, e.name) &&
		!bytes.Contains(data, []byte(`"type"`))

	switch {
	case isHeartbeat, e.unusual && len(data) == 0:
		return event{text: []byte(":\n\n")}
	case len(data) == 0:
		return event{text: e.text}
	case !e.unusual:
		at := e.dataAt + offset(e.data, data)
		return event{e.text, e.name, e.text[at : at+len(data)]}
	}

	var text []byte
	if e.name != "" {
		text = fmt.Appendf(text, "event: %s\n", e.name)
	}
	at := len(text) + len("data: ")
	text = fmt.Appendf(text, "data: %s\n", data)
	if ended {
		text = append(text, '\n')
	}
	return event{text, e.name, text[at : at+len(data)]}
}
