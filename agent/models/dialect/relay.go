package dialect

import (
	"bufio"
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/bizra/bizra/internal/sse"
)

const (
	responseBytesMax  = 64 << 20
	keepAliveInterval = time.Second // a client may have a short timeout between two events
	keepAlive         = ": bizra holds tool calls\n\n"
	eventStream       = "text/event-stream"
)

// ToolCall is a call that the model asks the agent to run.
type ToolCall struct {
	ID, Name  string
	Arguments []byte // JSON, unless the model made a mistake
}

// Evaluator returns, for each call, why it may not run, or "" if it may. It gets only calls whose arguments are JSON.
type Evaluator func(calls []ToolCall) (denials []string)

// Response is what [Relay] saw of the response of a model.
type Response struct {
	Usage
	Extras Extras

	Estimated  bool      // the backend did not report all of the usage, or reported counts of unknown meaning
	Started    bool      // the client has received something, so no other backend may respond
	Complete   bool      // the backend sent the response to its end
	Truncated  bool      // the model stopped at a limit of tokens
	PromptCut  bool      // the backend counted fewer tokens than the prompt has words, so it has dropped a part
	FirstToken time.Time // zero if none came
	Body       []byte    // as the backend sent it, without the chunk of [Request.WithUsage]
	Failure    []byte    // the backend's error as JSON, if it sent one in place of the response or in the stream

	MayHideOutput bool // the backend did not report the final output, which may exceed what was visible

	Calls        []ToolCall
	InvalidCalls int // calls whose arguments are not JSON
}

// Relay passes a backend's response with status 200 to the client, with its headers. The caller removes the headers
// that must not pass, closes the body, and deals with any other status. With a nil evaluate, tool calls pass like text.
//
// The Response is valid even with an error. If it has not Started, w is untouched. Otherwise the client has received
// the backend's error or an error event. The error never has text from the backend. If the client is gone, Relay
// still reads the body, whose end has the usage.
func Relay(w http.ResponseWriter, from *http.Response, request *Request, evaluate Evaluator) (Response, error) {
	rel := &relay{
		w: w, from: from, evaluate: evaluate, stopKeepAlive: func() {},
		reader: reader{
			request: request,
			passes:  evaluate == nil,
			byKey:   map[string]*call{},
			indexes: map[int64]int64{},
		},
	}
	rel.in = bufio.NewReader(rel)
	rel.stream = rel.isStream()

	read := rel.readWhole
	if rel.stream {
		read = rel.readStream
	}

	err := read()
	rel.Complete = err == nil
	if rel.Complete {
		rel.evaluateCalls()
	}

	rel.stopKeepAlive()
	switch {
	case rel.withheld:
	case rel.Failure != nil && request.MaskError != nil:
		rel.held = [][]byte{request.MaskError(slices.Concat(rel.held...))}
		rel.releaseHeld()
	case err == nil, rel.Failure != nil: // agents act on their backend's errors
		rel.releaseHeld()
	case rel.Started:
		rel.held = [][]byte{errorEvent(request.API, "bizra: "+err.Error())}
		rel.releaseHeld()
	}

	rel.flush()
	rel.countUsage()
	rel.Body = bytes.Replace(rel.Body, rel.hiddenUsage, nil, 1)
	return rel.Response, cmp.Or(err, rel.writeErr)
}

type relay struct {
	reader
	w             http.ResponseWriter
	from          *http.Response
	in            *bufio.Reader // reads from the relay itself
	evaluate      Evaluator
	unflushed     bool
	writeErr      error
	withheld      bool // see [Request.HideDenials]
	stopKeepAlive func()
}

// Read reads from the backend. The client first gets all that was written, so events that came together leave together.
func (x *relay) Read(p []byte) (int, error) {
	x.flush()
	n, err := x.from.Body.Read(p)
	x.Body = append(x.Body, p[:n]...)
	if len(x.Body) > responseBytesMax {
		return 0, fmt.Errorf("the response exceeds the limit of %d MiB", responseBytesMax>>20)
	}
	if err != nil && !errors.Is(err, io.EOF) {
		return n, brokenError{err}
	}
	return n, err
}

// brokenError hides the text of a transport's error, which may have a URL with a key.
type brokenError struct{ cause error }

func (brokenError) Error() string   { return "the backend's response was interrupted" }
func (e brokenError) Unwrap() error { return e.cause }

// IsBroken reports whether an error of [Relay] means that the connection to the backend was lost.
func IsBroken(err error) bool { return errors.As(err, new(brokenError)) }

func (x *relay) flush() {
	if x.unflushed {
		x.unflushed = false
		_ = http.NewResponseController(x.w).Flush() // the next write fails too
	}
}

// isStream reports whether the response consists of events. Some backends do not say so in their header.
func (x *relay) isStream() bool {
	kind, _, _ := strings.Cut(x.from.Header.Get("Content-Type"), ";")
	if strings.EqualFold(strings.TrimSpace(kind), eventStream) {
		return true
	}

	start, _ := x.in.Peek(len("event:")) // the next read fails too
	field, _, isField := strings.Cut(string(start), ":")
	return x.request.Stream && isField && slices.Contains([]string{"", "data", "event", "id", "retry"}, field)
}

func (x *relay) readWhole() error {
	if _, err := io.Copy(io.Discard, x); err != nil {
		return err
	}

	text := bytes.TrimPrefix(x.Body, []byte(byteOrderMark))
	if !json.Valid(text) { // a client that expects a stream could find events in it
		return errors.New("the backend's response is neither JSON nor an event stream")
	}
	x.held = [][]byte{text}
	x.FirstToken = time.Now()
	return x.read("", text)
}

func (x *relay) readStream() error {
	x.write(nil) // a model may think for longer than a client waits for the headers

	lines := sse.NewReader(x.in, responseBytesMax)
	for {
		event, end := nextEvent(lines)
		if end != nil && !errors.Is(end, io.EOF) {
			if x.ended { // a client may hang up as soon as it has the last event
				return nil
			}
			return end
		}

		if err := x.passEvent(event, end != nil); err != nil {
			return err
		}

		switch {
		case end != nil && !x.ended && x.finished < x.request.Choices:
			return brokenError{io.ErrUnexpectedEOF}
		case errors.Is(end, io.EOF):
			return nil
		}
	}
}

// passEvent reads an event, and holds it or sends it to the client. atEOF says that the stream ended within it.
func (x *relay) passEvent(event event, atEOF bool) error {
	holding := x.isHolding()
	x.held = append(x.held, event.text)
	if len(x.held) > piecesMax {
		return fmt.Errorf("the backend's response requires buffering more than %d events", piecesMax)
	}

	// Clients drop an event that no empty line follows.
	if atEOF {
		x.closeCalls()
	}
	if err := x.readEvent(event); err != nil {
		return err
	}
	if x.FirstToken.IsZero() && (x.textBytes > 0 || len(x.calls) > 0) {
		x.FirstToken = time.Now()
	}

	switch {
	case x.isHolding() && !holding:
		x.startHolding()
	case !x.isHolding():
		x.releaseHeld()
	}
	return nil
}

func (x *relay) readEvent(event event) error {
	if string(event.data) == "[DONE]" {
		x.ended = x.ended || x.request.API == Chat
		x.closeCalls()
	} else if len(event.data) > 0 {
		return x.read(event.name, event.data)
	}

	return nil
}

func (x *relay) isHolding() bool { return !x.passes && len(x.calls) > 0 }

// startHolding keeps the client waiting for the calls. Until stopKeepAlive returns, only its goroutine writes to the
// client.
func (x *relay) startHolding() {
	x.flush()
	stop := make(chan struct{})
	stopped := make(chan struct{})
	x.stopKeepAlive = func() { close(stop); <-stopped }
	go func() {
		defer close(stopped)
		for {
			select {
			case <-stop:
				return
			case <-time.After(keepAliveInterval):
				_, _ = io.WriteString(x.w, keepAlive) // if the client is gone, the request's context ends
				_ = http.NewResponseController(x.w).Flush()
			}
		}
	}()
}

func (x *relay) releaseHeld() {
	x.write(x.held)
	x.held = x.held[:0]
}

func (x *relay) write(events [][]byte) {
	if !x.Started {
		x.Started = true
		x.writeHeader()
	}

	x.unflushed = x.stream
	for _, event := range events {
		if _, err := x.w.Write(event); err != nil {
			x.writeErr = fmt.Errorf("failed to send the response: %w", err)
			return
		}
	}
}

func (x *relay) writeHeader() {
	h := x.w.Header()
	for name, values := range x.from.Header {
		if h[name] == nil && name != "Content-Length" {
			h[name] = values
		}
	}

	h.Set("Content-Type", "application/json")
	if x.stream {
		h.Set("Content-Type", eventStream)
		h.Set("Cache-Control", "no-cache")
		h.Set("X-Accel-Buffering", "no")
	}
}

// evaluateCalls evaluates the calls, and replaces the denied ones in the held events.
func (x *relay) evaluateCalls() {
	var valid []*call
	var asked []ToolCall
	for _, c := range x.calls {
		x.finishCall(c)
		if json.Valid(c.Arguments) {
			valid = append(valid, c)
			asked = append(asked, c.ToolCall)
		} else {
			x.InvalidCalls++
			c.denial = "The call's arguments were truncated or were not valid JSON. Retry the call."
		}
		x.Calls = append(x.Calls, c.ToolCall)
	}
	if !x.isHolding() {
		return
	}
	for i, denial := range x.evaluate(asked) {
		valid[i].denial = denial
	}
	if x.request.HideDenials != nil {
		x.reportHidden()
	}
	if !x.withheld {
		x.editHeld()
	}
}

// editHeld replaces the denied calls in the held events, and corrects the numbers of the others.
func (x *relay) editHeld() {
	anyDenied := slices.ContainsFunc(x.calls, func(c *call) bool { return c.denial != "" })
	if anyDenied {
		name := x.request.deniedTool()
		for _, c := range x.calls {
			c.deniedTool = name
		}
	}

	edits := slices.DeleteFunc(x.edits, func(e edit) bool {
		if e.call == nil {
			return !anyDenied
		}
		return e.call.denial == "" && !e.call.renumbered && !x.shouldJoinPieces(e.call)
	})
	slices.SortFunc(edits, func(a, b edit) int { return cmp.Or(a.event-b.event, cap(b.part)-cap(a.part)) })
	for len(edits) > 0 {
		event := edits[0].event
		count := slices.IndexFunc(edits, func(e edit) bool { return e.event != event })
		if count < 0 {
			count = len(edits)
		}
		x.held[event] = x.applyEdits(x.held[event], edits[:count])
		edits = edits[count:]
	}
}

// applyEdits returns an event after its edits, which are in the order of their positions.
func (x *relay) applyEdits(event []byte, edits []edit) (edited []byte) {
	rest := event
	for _, e := range edits {
		at := offset(rest, e.part)
		edited = append(edited, rest[:at]...)
		rest = rest[at+len(e.part):]

		if e.call == nil || e.call.denial == "" || x.request.HideDenials == nil {
			edited = append(edited, e.with()...)
			continue
		}
		edited, rest = x.request.withoutCall(edited, rest)
		if edited == nil {
			return nil
		}
	}
	return append(edited, rest...)
}

func (x *relay) reportHidden() {
	x.withheld = !slices.ContainsFunc(x.calls, func(c *call) bool { return c.denial == "" })

	var denials []Denial
	var passed []string
	for _, c := range x.calls {
		if c.denial == "" {
			passed = append(passed, c.ID)
		} else {
			denials = append(denials, Denial{c.ID, c.denial, x.withheld})
		}
	}
	x.request.HideDenials(denials, passed)
}

// WriteError responds with an error in the API's own format. For an unknown API, it uses OpenAI's.
func WriteError(w http.ResponseWriter, api API, status int, message string) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	_, _ = w.Write(marshal(errorBody(api, status, message))) // the client may be gone
}

type object = map[string]any

func errorBody(api API, status int, message string) object {
	kinds := map[int]string{
		http.StatusUnauthorized:          "authentication_error",
		http.StatusPaymentRequired:       "billing_error",
		http.StatusForbidden:             "permission_error",
		http.StatusNotFound:              "not_found_error",
		http.StatusRequestEntityTooLarge: "request_too_large",
		http.StatusTooManyRequests:       "rate_limit_error",
	}
	kind := kinds[status]
	if status >= http.StatusInternalServerError {
		kind = "api_error"
	} else if kind == "" {
		kind = "invalid_request_error"
	}
	if api == Messages {
		return object{"type": "error", "error": object{"type": kind, "message": message}}
	}
	return object{"error": object{"type": kind, "message": message, "param": nil, "code": nil}}
}

func errorEvent(api API, message string) []byte {
	body := errorBody(api, http.StatusBadGateway, message)
	if api == Chat {
		return fmt.Appendf(nil, "data: %s\n\n", marshal(body))
	}
	if api == Responses {
		body["code"] = "server_error"
		body["message"] = message
	}
	return namedEvent("error", body)
}

func namedEvent(name string, data object) []byte {
	data["type"] = name
	return fmt.Appendf(nil, "event: %s\ndata: %s\n\n", name, marshal(data))
}
