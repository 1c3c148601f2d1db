package e2e

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// fakeModel is a llama.cpp with the model "m", which is sure that every answer is "Paris". A token is a byte.
// If a request says "hold", it sends the word and waits for release.
type fakeModel struct {
	weights  string // a file
	release  <-chan struct{}
	rounding float64 // how much its set-up changes log-probabilities
}

type object = map[string]any

func (m fakeModel) start(t *testing.T, rounding float64) (url string) {
	t.Helper()
	m.rounding = rounding
	s := httptest.NewServer(m)
	t.Cleanup(s.Close)
	return s.URL
}

// nextToken returns the token that follows another, with the likeliest ones. After the word, that is the end, which has
// no bytes.
func (m fakeModel) nextToken(last int) object {
	const word = "Paris\x00"
	var top []object
	for i, id := range []byte(string(word[strings.IndexByte(word[:5], byte(last))+1]) + "0123456789") {
		top = append(top, object{
			"id":      id,
			"bytes":   []byte(strings.Trim(string(id), "\x00")),
			"logprob": -20*float64(i) - m.rounding,
		})
	}
	return object{"id": top[0]["id"], "bytes": top[0]["bytes"], "top_logprobs": top}
}

func (m fakeModel) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var q struct {
		Messages []struct{ Content string }
		Prompt   []int
		Tokens   []byte
		Stream   bool
	}

	_ = json.NewDecoder(r.Body).Decode(&q)
	choice := func(replica, finish string) object {
		return object{"choices": []object{{
			"index": 0, replica: object{"content": "Paris"}, "finish_reason": finish,
			"logprobs": object{
				"content": []object{m.nextToken('>'), m.nextToken('P'), m.nextToken('a'), m.nextToken('r'), m.nextToken('i')},
			},
		}}}
	}

	reply := map[string]object{
		"/v1/models":           {"data": []object{{"id": "m", "owned_by": "llamacpp"}}},
		"/props":               {"model_path": m.weights, "default_generation_settings": object{"n_ctx": 1 << 17}},
		"/apply-template":      {"prompt": ">"},
		"/tokenize":            {"tokens": []int{'>'}},
		"/detokenize":          {"content": string(q.Tokens)},
		"/v1/chat/completions": choice("message", "stop"),
	}[r.URL.Path]
	if len(q.Prompt) > 0 {
		reply = object{"completion_probabilities": []object{m.nextToken(q.Prompt[len(q.Prompt)-1])}}
	}
	if !q.Stream || r.URL.Path == "/apply-template" {
		_ = json.NewEncoder(w).Encode(reply)
		return
	}

	w.Header().Set("Content-Type", "text/event-stream")
	word, _ := json.Marshal(choice("delta", ""))
	fmt.Fprintf(w, "data: %s\n\n", word)
	_ = http.NewResponseController(w).Flush()
	if strings.Contains(q.Messages[0].Content, "hold") {
		select {
		case <-m.release:
		case <-r.Context().Done():
		}
	}

	fmt.Fprint(w, `data: {"choices":[{"index":0,"delta":{},"finish_reason":"stop"}],"usage":{"prompt_tokens":1,"completion_tokens":5}}`+"\n\ndata: [DONE]\n\n")
}

// checkAudits audits the answer of a peer with llama.cpp in several set-ups, before and after a calibration.
func checkAudits(t *testing.T, u *user, m fakeModel, proof string) {
	t.Helper()
	u.expectOutput(0, `^model +m at bob, tier pool(?s:.*)^tokens +1 in, 5 out(?s:.*)^receipt +sha256:`, "log", "show", proof)
	same := m.start(t, 0)
	near := m.start(t, 0.01)
	far := m.start(t, 0.5)
	out := u.expectOutput(0, `^verdict +exact(?s:.*)^compared +5 of 5 tokens`, "models", "audit", proof, "--backend", same)
	record := strings.Fields(regexp.MustCompile(`log show \w+`).FindString(out))
	u.expectOutput(0, `^audit +exact(?s:.*)^model +m from [0-9a-f]{64}`, record...)
	u.expectOutput(1, "this call has no receipt", "models", "audit", "1")

	file := filepath.Join(u.home, "receipt.json")
	if err := os.WriteFile(file, []byte(u.mustRun("models", "audit", proof, "--print")), 0o600); err != nil {
		t.Fatal(err)
	}
	u.expectOutput(1, "not auditable: .* no calibration", "models", "audit", file, "--backend", near)
	u.expectOutput(1, "identical results", "models", "calibrate", same, same)
	u.expectOutput(0, "differ by 0.010 at 60 positions", "models", "calibrate", near, same)
	u.expectOutput(0, "^verdict +within tolerance", "models", "audit", file, "--backend", near)
	u.expectOutput(3, "^verdict +within tolerance", "models", "audit", file, "--backend", near, "--exact")
	u.expectOutput(3, "^verdict +differs", "models", "audit", file, "--backend", far)
	u.expectOutput(1, "none of your llama.cpp servers is responding", "models", "audit", file, "--backend", "bob")
	m.weights = filepath.Join(u.home, "other.gguf")
	if err := os.WriteFile(m.weights, []byte("GGUF of another model"), 0o600); err != nil {
		t.Fatal(err)
	}
	u.expectOutput(1, "an audit requires the weights sha256:b83633aa7853.*, but .* has sha256:", "models", "audit", file, "--backend", m.start(t, 0))
}

// expectOutput runs bizra, and checks its exit code and that its output matches a pattern, in which ^ and $ are the
// ends of a line.
func (u *user) expectOutput(code int, pattern string, args ...string) (stdout string) {
	u.t.Helper()
	stdout, stderr, got := u.run(args...)
	if got != code || !regexp.MustCompile("(?m)"+pattern).MatchString(stdout+stderr) {
		u.t.Errorf("bizra %s exits with %d, want %d and %s in\n%.3000s%s",
			strings.Join(args, " "), got, code, pattern, stdout, stderr)
	}
	return stdout
}
