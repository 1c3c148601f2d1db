// Package fakemodel emulates the Anthropic, OpenAI and Gemini APIs so that a real agent CLI can run its tools and hooks
// without a model.
//
// The prompt itself contains the tool calls that the "model" makes ([Plan.Prompt]). Resumed sessions and subagents
// therefore have their own plans, and the server keeps no state about them. It listens only on loopback.
package fakemodel

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"
)

const requestBytesMax = 64 << 20

// Call is a tool call. Input is an object, or a string for a tool that takes plain text, such as Codex's apply_patch.
type Call struct {
	Tool  string
	Input any
}

// Plan lists the turns of a session. The model makes all calls of a turn at once. After the last turn, it says that it
// is done.
type Plan [][]Call

// Prompt returns a prompt that makes the model follow the plan. It can also be passed to a tool that starts a subagent.
func (p Plan) Prompt() string {
	return "Do the task. @@" + base64.StdEncoding.EncodeToString([]byte(mustJSON(p))) + "@@"
}

var planText = regexp.MustCompile(`@@([A-Za-z0-9+/=]+)@@`)

// planIn returns the last plan in a text, or nil.
func planIn(text string) (plan Plan) {
	all := planText.FindAllStringSubmatch(text, -1)
	if len(all) == 0 {
		return nil
	}
	raw, err := base64.StdEncoding.DecodeString(all[len(all)-1][1])
	if err != nil || json.Unmarshal(raw, &plan) != nil {
		return nil
	}
	return plan
}

// message is a message of the model or the user.
type message struct {
	model bool
	text  string
}

// nextCalls returns the calls of the current turn. The number of the turn is the number of the model's messages since
// the last prompt with a plan.
func nextCalls(conversation []message) []Call {
	var plan Plan
	turn := 0
	for _, m := range conversation {
		if m.model {
			turn++
		} else if p := planIn(m.text); p != nil {
			plan = p
			turn = 0
		}
	}

	if turn >= len(plan) {
		return nil
	}
	return plan[turn]
}

// Server is a running server.
type Server struct {
	URL string

	http    *http.Server
	ended   chan error
	mu      sync.Mutex
	results []string
	ids     int
}

// Start starts a server on a free port of the loopback interface.
func Start(ctx context.Context) (*Server, error) {
	l, err := (&net.ListenConfig{}).Listen(ctx, "tcp", "127.0.0.1:0")
	if err != nil {
		return nil, fmt.Errorf("failed to listen for agent CLIs: %w", err)
	}
	s := &Server{URL: "http://" + l.Addr().String(), ended: make(chan error, 1)}
	s.http = &http.Server{Handler: s, ReadHeaderTimeout: 10 * time.Second}
	go func() { s.ended <- s.http.Serve(l) }()
	return s, nil
}

// Close stops the server and waits for it.
func (s *Server) Close() error {
	err := s.http.Close()
	if ended := <-s.ended; !errors.Is(ended, http.ErrServerClosed) {
		err = errors.Join(err, ended)
	}
	return err
}

// Results returns the results of tool calls that the CLI has sent so far.
func (s *Server) Results() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.results)
}

func (s *Server) newID(prefix string) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.ids++
	return fmt.Sprintf("%s%d_%d", prefix, time.Now().UnixMilli(), s.ids)
}

// request has the fields of the requests of all APIs.
type request struct {
	Model    string
	Stream   bool
	Tools    []json.RawMessage
	Messages []struct { // Anthropic, and OpenAI's chat
		Role    string
		Content json.RawMessage
	}
	Input    json.RawMessage // OpenAI's responses
	Contents []struct {      // Gemini
		Role  string
		Parts []struct {
			Text             string
			FunctionResponse *struct{ Response json.RawMessage }
		}
	}
	GenerationConfig struct{ ResponseMIMEType string } // Gemini
}

// asked is the content of a request.
type asked struct {
	model        string
	stream       bool
	conversation []message
	hasTools     bool     // requests without tools ask for a title or a summary
	results      []string // of the last tool calls
	wantsJSON    bool     // Gemini: the CLI itself asks for a response in JSON
}

// ServeHTTP serves requests of a CLI.
func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	switch is := func(suffix string) bool { return strings.HasSuffix(r.URL.Path, suffix) }; {
	case is("/models"):
		writeJSON(w, object{
			"object": "list",
			"data":   []object{{"id": "stand-in", "object": "model", "created": 1, "owned_by": "bizra"}},
			"models": []any{},
		})
	case is("ount_tokens"), is(":countTokens"):
		writeJSON(w, object{"input_tokens": 100, "totalTokens": 100})
	case is("/messages"):
		s.respond(w, r, readAnthropic, writeAnthropic)
	case is("/responses"):
		s.respond(w, r, readResponses, writeResponses)
	case is("/chat/completions"):
		s.respond(w, r, readChat, writeChat)
	case is(":generateContent"), is(":streamGenerateContent"):
		s.respond(w, r, readGemini, writeGemini)
	default:
		http.NotFound(w, r)
	}
}

// respond serves a request in the format of one API.
func (s *Server) respond(
	w http.ResponseWriter,
	r *http.Request,
	read func(*request) asked,
	write func(*Server, http.ResponseWriter, asked, []Call),
) {
	var body request
	if err := json.NewDecoder(io.LimitReader(r.Body, requestBytesMax)).Decode(&body); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}

	a := read(&body)
	a.model = body.Model
	a.hasTools = len(body.Tools) > 0
	a.stream = body.Stream || strings.HasSuffix(r.URL.Path, ":streamGenerateContent")
	var calls []Call
	if a.hasTools {
		calls = nextCalls(a.conversation)
		s.mu.Lock()
		s.results = append(s.results, a.results...)
		s.mu.Unlock()
	}

	write(s, w, a, calls)
}

type object = map[string]any

func writeJSON(w http.ResponseWriter, v any) {
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(v) // an error means that the CLI has disconnected
}

// event is a server-sent event.
type event struct {
	name string
	data any // a string is sent unchanged, for [DONE]
}

func writeEvents(w http.ResponseWriter, events []event) {
	w.Header().Set("Content-Type", "text/event-stream")
	for _, e := range events {
		if e.name != "" {
			_, _ = fmt.Fprintf(w, "event: %s\n", e.name) // as above
		}
		text, isText := e.data.(string)
		if !isText {
			text = mustJSON(e.data)
		}
		_, _ = fmt.Fprintf(w, "data: %s\n\n", text)
	}
}

func mustJSON(v any) string {
	text, err := json.Marshal(v)
	if err != nil {
		panic(fmt.Sprintf("encode JSON: %v", err)) // the value consists of JSON types
	}
	return string(text)
}

// textIn returns the text of a message's content. The content is a string or a list of parts.
func textIn(raw json.RawMessage) string {
	var s string
	if json.Unmarshal(raw, &s) == nil {
		return s
	}

	var parts []struct {
		Text string `json:"text"`
	}
	if json.Unmarshal(raw, &parts) != nil {
		return string(raw)
	}

	var b strings.Builder
	for _, p := range parts {
		if p.Text != "" {
			b.WriteString(p.Text + "\n")
		}
	}

	return b.String()
}

const done = "All done."
