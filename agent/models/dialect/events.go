package dialect

import (
	"bytes"
	"fmt"
	"slices"

	"github.com/bizra/bizra/internal/sse"
)

const byteOrderMark = "\ufeff"

// event is a server-sent event in a form that all clients read alike.
type event struct {
	text []byte // what the client receives
	name string
	data []byte // a slice of text; empty if the event has none
}

// nextEvent returns the next event. With an error, it returns the part of an event that came before it.
//
// It reads every stream that the HTML standard allows. Most clients implement only a part of that standard, and one
// that splits a stream differently could find a call that was not evaluated. So an event keeps its bytes only if it
// has the usual form. Any other is written anew, with only its name and one line of data.
func nextEvent(lines *sse.Reader) (event, error) {
	var read eventLines
	for {
		line, err := lines.Next()
		read.add(line)
		if err != nil || len(line.Text) == 0 {
			return read.event(err == nil), err
		}
	}
}

// eventLines collects the lines of one event.
type eventLines struct {
	text    []byte
	name    string
	data    []byte // of all lines, joined by spaces
	dataAt  int    // where the data begins in text; 0 if there is none
	unusual bool
}

func (e *eventLines) add(line sse.Line) {
	// Some clients also end a line at these characters.
	const otherLineEnds = "\v\f\x1c\x1d\x1e\u0085\u2028\u2029"

	switch field := string(line.Field); {
	case field == "data" && e.dataAt == 0:
		e.data = slices.Clip(line.Value)
		e.dataAt = len(e.text) + len(line.Text) - len(line.Value)
	case field == "data":
		e.data = append(append(e.data, ' '), line.Value...)
		e.unusual = true
	case !slices.Contains([]string{"", "event", "id", "retry"}, field), bytes.ContainsAny(line.Value, otherLineEnds):
		e.unusual = true
	case field == "event":
		e.unusual = e.unusual || e.name != ""
		e.name = string(line.Value)
	}

	e.unusual = e.unusual || bytes.HasSuffix(line.Raw, []byte("\r"))
	e.text = append(e.text, line.Raw...)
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
