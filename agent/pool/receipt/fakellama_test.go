package receipt

import (
	"bytes"
	"encoding/json"
	"fmt"
	"hash/fnv"
	"math"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"
	"unicode/utf8"

	"github.com/bizra/bizra/test/kit/check"
)

// fakeLlama is a llama-server whose model is a hash function. A token is a byte, and 0 ends a response.
type fakeLlama struct {
	model    uint64
	rounding float32 // how much its set-up changes log-probabilities
	template string
	ends     int // after this many tokens of prompt and response; 0 means never
}

func (m fakeLlama) top(prefix []int32) (top []entry) {
	h := fnv.New64()
	fmt.Fprint(h, prefix)
	random := rand.New(rand.NewPCG(h.Sum64(), m.model))
	ids := random.Perm(50)
	for i, letter := range ids {
		id := int32('A' + letter)
		switch {
		case prefix[len(prefix)-1] == 0xc3: // the second half of a character
			id = int32(0x80 + letter)
		case i == 0 && m.ends > 0 && len(prefix) >= m.ends:
			id = 0
		case i == 0 && len(prefix)%7 == 0:
			id = 0xc3
		}

		top = append(top, entry{
			ID:      id,
			Bytes:   bytes.Trim([]byte{byte(id)}, "\x00"),
			Logprob: -0.5 - float32(i)/2 + (0.5+random.Float32())*m.rounding,
		})
	}

	return top
}

func (m fakeLlama) prompt(messages []struct{ Content string }) string {
	return m.template + "<" + messages[0].Content + ">"
}

func (m fakeLlama) RoundTrip(r *http.Request) (*http.Response, error) {
	var q fakeLlamaRequest
	_ = json.NewDecoder(r.Body).Decode(&q)
	w := httptest.NewRecorder()
	var reply any
	switch r.URL.Path {
	case "/props":
		reply = map[string]any{"build_info": "b1", "chat_template": m.template}
	case "/apply-template":
		reply = map[string]any{"prompt": m.prompt(q.Messages)}
	case "/tokenize":
		reply = map[string]any{"tokens": tokenize(q.Content)}
	case "/detokenize":
		var text []byte
		for _, id := range q.Tokens {
			if id > math.MaxUint8 {
				w.WriteHeader(http.StatusInternalServerError)
			}
			text = append(text, byte(id))
		}
		reply = map[string]any{"content": string(text)}
	case "/completion":
		reply = map[string]any{"completion_probabilities": []entry{{Top: m.top(q.Prompt)[:4*candidates]}}}
	case chatPath:
		m.chat(w, &q)
		return w.Result(), nil
	}

	_ = json.NewEncoder(w).Encode(reply)
	return w.Result(), nil
}

func (m fakeLlama) chat(w *httptest.ResponseRecorder, q *fakeLlamaRequest) {
	choice := func(field, text, finish string, entries ...entry) []byte {
		chunk, _ := json.Marshal(map[string]any{"choices": []any{map[string]any{
			"index": 0, field: map[string]any{"content": text},
			"finish_reason": finish, "logprobs": map[string]any{"content": entries},
		}}})
		return chunk
	}

	prefix := tokenize(m.prompt(q.Messages))
	draw := randomDraws(q.Seed)
	finish := "length"
	var entries []entry
	var text, held []byte
	for range q.MaxTokens {
		top := m.top(prefix)[:candidates]
		at := 0
		sums := []float64{0}
		if u := draw(); q.Temperature > 0 && q.TopK > 0 {
			for i, c := range top[:q.TopK] {
				sums = append(sums, sums[i]+math.Exp(float64(c.Logprob)/q.Temperature))
			}
			at = slices.IndexFunc(sums[1:], func(sum float64) bool { return sum >= u*sums[q.TopK] })
		}

		if top[at].ID == 0 {
			finish = "stop"
			break
		}

		prefix, held = append(prefix, top[at].ID), append(held, top[at].Bytes...)
		if utf8.Valid(held) {
			e := entry{ID: top[at].ID, Bytes: held, Top: top}
			if q.Stream {
				fmt.Fprintf(w, "data: %s\n\n", choice("delta", string(held), "", e))
			}
			entries = append(entries, e)
			text = append(text, held...)
			held = nil
		}
	}

	if q.Stream {
		fmt.Fprintf(w, "data: %s\n\ndata: [DONE]\n\n", choice("delta", "", finish))
	} else {
		_, _ = w.Write(choice("message", string(text), finish, entries...))
	}
}

func (m fakeLlama) open(t testing.TB) *Server {
	t.Helper()
	s, err := Open(t.Context(), &http.Client{Transport: m}, "http://llama/v1", "sha256:1")
	check.NoError(t, err)
	return s
}

func tokenize(text string) (ids []int32) {
	for _, b := range []byte(text) {
		ids = append(ids, int32(b))
	}
	return ids
}

type fakeLlamaRequest struct {
	Messages       []struct{ Content string }
	Prompt, Tokens []int32
	Content        string
	Seed           uint32
	Temperature    float64
	Stream         bool
	TopK           int `json:"top_k"`
	MaxTokens      int `json:"max_tokens"`
}
