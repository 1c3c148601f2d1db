package receipt

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"

	"github.com/bizra/bizra/agent/models"
)

const replyBytesMax = 16 << 20

// Server is the llama-server of a provider or an auditor.
type Server struct {
	URL     string // without /v1
	Client  *http.Client
	Weights string // digest of the model's file, which llama-server does not report

	// Setup is the build of llama.cpp and a digest of its results for a fixed prompt. llama-server does not report its
	// flags or its processor, but most differences in them change these results.
	Setup string
	dated bool // the chat template contains today's date
}

// entry is a token as llama-server reports it.
type entry struct {
	ID      int32   `json:"id"`
	Bytes   []byte  `json:"bytes"`
	Logprob float32 `json:"logprob"`
	Top     []entry `json:"top_logprobs"`
}

func (e entry) toToken() Token {
	t := Token{ID: e.ID}
	for i, c := range e.Top[:min(len(e.Top), candidates)] {
		t.Top[i] = Candidate{c.ID, c.Logprob}
	}
	return t
}

// Open asks a llama-server about itself, and lets it compute 40 tokens to find its set-up. It fails for any other kind
// of server.
func Open(ctx context.Context, client *http.Client, url, weights string) (*Server, error) {
	server := &Server{
		URL:     strings.TrimSuffix(strings.TrimSuffix(url, "/"), "/v1"),
		Client:  cmp.Or(client, http.DefaultClient),
		Weights: weights,
	}

	var props struct {
		Build    string `json:"build_info"`
		Template string `json:"chat_template"`
	}
	if err := server.call(ctx, "/props", nil, &props); err != nil {
		return nil, fmt.Errorf("audits require llama.cpp: %w", err)
	}

	probe := make([]int32, 40) // llama.cpp changes its kernels at 32 tokens
	for i := range probe {
		probe[i] = int32(300 + i)
	}

	top, err := server.predict(ctx, probe, false)
	if err != nil {
		return nil, err
	}

	results := Digest(fmt.Append(nil, entry{Top: top}.toToken()))
	server.Setup = props.Build + "/" + results[len(results)-12:]
	server.dated = strings.Contains(props.Template, "strftime_now")
	return server, nil
}

// CachesPrompts reports whether the server reuses an earlier prompt by default. It does unless it runs with
// --no-cache-prompt.
func (s *Server) CachesPrompts(ctx context.Context) (bool, error) {
	var reply struct {
		Timings struct {
			Cached int `json:"cache_n"`
		}
	}
	request := map[string]any{"prompt": []int32{300, 301, 302, 303}, "n_predict": 1, "grammar": `root ::= "a"`}
	err := cmp.Or(s.call(ctx, "/completion", request, &reply), s.call(ctx, "/completion", request, &reply))
	return reply.Timings.Cached > 0, err
}

// Find opens the auditor's nearest llama.cpp that has the weights, or any weights for "". backend is a name, a URL, or
// "" for any.
func Find(ctx context.Context, backends *models.Registry, backend, weights string) (*Server, error) {
	list := func() ([]models.Status, error) {
		if strings.Contains(backend, "://") {
			return []models.Status{
				backends.Check(ctx, models.Backend{Name: backend, Tier: models.Edge, URL: backend}),
			}, nil
		}
		l, err := backends.List(ctx)
		if err != nil {
			return nil, err
		}
		return append(l.Backends, l.Found...), nil
	}

	_, _ = list() // it names the files to hash
	backends.Hash(ctx)
	all, err := list()
	found := "none of your llama.cpp servers is responding"
	for _, b := range all {
		if b.Kind == "llama.cpp" && b.Tier != models.Pool && len(b.Models) == 1 && cmp.Or(backend, b.Name) == b.Name {
			has := b.Models[0].Weights
			if has != "" && cmp.Or(weights, has) == has {
				return Open(ctx, nil, b.Address, has)
			}
			found = b.Name + " has " + cmp.Or(has, "unknown weights")
		}
	}

	return nil, cmp.Or(err, fmt.Errorf("an audit requires the weights %.80s, but %s: "+
		"run `llama-server -t 1 -ub 16 -np 1 -m /FULL/PATH.gguf`",
		cmp.Or(weights, "of the model"), found))
}

func (s *Server) call(ctx context.Context, path string, request, reply any) error {
	method := http.MethodGet
	body := []byte(nil)
	if request != nil {
		method = http.MethodPost
		body, _ = json.Marshal(request) // a raw request was parsed before
	}

	r, err := http.NewRequestWithContext(ctx, method, s.URL+path, bytes.NewReader(body))
	if err != nil {
		return err
	}

	// llama-server closes a connection after a stream without notice. This lets net/http try another.
	r.Header["Idempotency-Key"] = nil
	response, err := s.Client.Do(r)
	if err != nil {
		return err
	}
	defer response.Body.Close()

	if body, err = io.ReadAll(io.LimitReader(response.Body, replyBytesMax)); err != nil {
		return err
	}
	if response.StatusCode != http.StatusOK || json.Unmarshal(body, reply) != nil {
		return fmt.Errorf("%s on the model server returned %s: %.200q", path, response.Status, body)
	}
	return nil
}

// predict returns the likeliest tokens after a prefix. It returns more than a receipt lists, because rounding changes
// their order.
func (s *Server) predict(ctx context.Context, prefix []int32, cache bool) ([]entry, error) {
	var reply struct {
		Entries []entry `json:"completion_probabilities"`
	}

	// llama.cpp reports nothing if it samples a part of a character. The grammar prevents that, and does not change the
	// probabilities.
	err := s.call(ctx, "/completion", map[string]any{
		"prompt": prefix, "n_predict": 1, "n_probs": 4 * candidates, "temperature": 0,
		"cache_prompt": cache, "grammar": `root ::= "a"`,
	}, &reply)
	if err != nil {
		return nil, err
	}
	if len(reply.Entries) == 0 || len(reply.Entries[0].Top) < candidates {
		return nil, fmt.Errorf("the model server returned no log probabilities after %d tokens", len(prefix))
	}
	return reply.Entries[0].Top, nil
}

// tokenizePrompt returns the tokens that the chat template makes of a request.
func (s *Server) tokenizePrompt(ctx context.Context, request string) ([]int32, error) {
	var reply struct {
		Prompt string  `json:"prompt"`
		Tokens []int32 `json:"tokens"`
	}
	if err := s.call(ctx, "/apply-template", json.RawMessage(request), &reply); err != nil {
		return nil, err
	}
	tokenize := map[string]any{"content": reply.Prompt, "add_special": true, "parse_special": true}
	err := s.call(ctx, "/tokenize", tokenize, &reply)
	return reply.Tokens, err
}

// detokenize returns the text of tokens. A part of a character becomes U+FFFD.
func (s *Server) detokenize(ctx context.Context, tokens []int32) (string, error) {
	var reply struct {
		Content string `json:"content"`
	}
	err := s.call(ctx, "/detokenize", map[string]any{"tokens": tokens}, &reply)
	return reply.Content, err
}

// completion is what a receipt needs from a response of Chat Completions.
type completion struct {
	text    string
	entries []entry
	ended   bool
	other   bool // it has more than one text: reasoning, tool calls or more choices
}

// readCompletion reads a whole response, or a stream of events that may be cut off. It takes the text from maps,
// because encoding/json would also fill a struct from a field "Delta", which no client reads.
func readCompletion(body []byte) (a completion) {
	events := []string{"data:" + string(body)}
	field := "message"
	if !json.Valid(body) {
		events = strings.Split(strings.ReplaceAll(string(body), "\r", "\n"), "\n")
		field = "delta"
	}

	var text strings.Builder
	done := false
	for i, event := range events {
		data, isData := strings.CutPrefix(event, "data:")
		if isDone := strings.TrimSpace(data) == "[DONE]"; event == "" || event[0] == ':' || isDone {
			done = done || isDone
			continue
		}

		a.other = a.other || done // clients read no further
		var chunk map[string]any
		if !isData || json.Unmarshal([]byte(data), &chunk) != nil {
			a.other = a.other || i < len(events)-1 // an interruption may cut the last one
		}

		choices, _ := chunk["choices"].([]any)
		for _, c := range choices {
			choice, _ := c.(map[string]any)
			a.readChoice(choice, field, &text)
			a.other = a.other || len(choices) > 1
		}
	}

	a.text = text.String()
	return a
}

// readChoice adds a choice to the response, and its content to text. field names the message within the choice.
func (a *completion) readChoice(choice map[string]any, field string, text *strings.Builder) {
	message, _ := choice[field].(map[string]any)
	for name, value := range message {
		if content, isText := value.(string); isText && name == "content" && choice["index"] == 0.0 {
			text.WriteString(content)
		} else if value != nil && name != "role" {
			a.other = true
		}
	}

	var logprobs struct{ Content []entry }
	if reported, _ := json.Marshal(choice["logprobs"]); json.Unmarshal(reported, &logprobs) == nil {
		a.entries = append(a.entries, logprobs.Content...)
	}

	a.ended = a.ended || choice["finish_reason"] == "stop"
}
