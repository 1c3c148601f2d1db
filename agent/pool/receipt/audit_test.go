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
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/test/kit/check"
)

// standIn is a llama-server whose model is a hash function. A token is a byte, and 0 ends an answer.
type standIn struct {
	model    uint64
	rounding float32 // how much its set-up changes log-probabilities
	template string
	ends     int // after this many tokens of prompt and answer; 0 means never
}

func (m standIn) top(prefix []int32) (top []entry) {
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

func (m standIn) prompt(messages []struct{ Content string }) string {
	return m.template + "<" + messages[0].Content + ">"
}

func tokenize(text string) (ids []int32) {
	for _, b := range []byte(text) {
		ids = append(ids, int32(b))
	}
	return ids
}

type standInRequest struct {
	Messages       []struct{ Content string }
	Prompt, Tokens []int32
	Content        string
	Seed           uint32
	Temperature    float64
	Stream         bool
	TopK           int `json:"top_k"`
	MaxTokens      int `json:"max_tokens"`
}

func (m standIn) RoundTrip(r *http.Request) (*http.Response, error) {
	var q standInRequest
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

func (m standIn) chat(w *httptest.ResponseRecorder, q *standInRequest) {
	choice := func(member, text, finish string, entries ...entry) []byte {
		chunk, _ := json.Marshal(map[string]any{"choices": []any{map[string]any{
			"index": 0, member: map[string]any{"content": text},
			"finish_reason": finish, "logprobs": map[string]any{"content": entries},
		}}})
		return chunk
	}

	prefix := tokenize(m.prompt(q.Messages))
	draw := draws(q.Seed)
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

func (m standIn) open(t testing.TB) *Server {
	t.Helper()
	s, err := Open(t.Context(), &http.Client{Transport: m}, "http://llama/v1", "sha256:1")
	check.NoError(t, err)
	return s
}

func ask(members string) string {
	return `{"messages":[{"role":"user","content":"hello"}],"max_tokens":30` + members + `}`
}

func TestVerdicts(t *testing.T) {
	auditor, other := standIn{}.open(t), standIn{rounding: 0.05}
	samples, err := other.open(t).Samples(t.Context(), quiet)
	check.NoError(t, err)
	calibration, err := auditor.Calibrate(t.Context(), samples, quiet)
	check.NoError(t, err)
	each := func(change func(*Token)) func(*Receipt) {
		return func(r *Receipt) {
			for i := range r.Tokens {
				if r.Tokens[i].reported() {
					change(&r.Tokens[i])
				}
			}
		}
	}

	for _, c := range []struct {
		name     string
		provider standIn
		members  string
		forge    func(*Receipt)
		want     string // the beginning of "verdict: reason"
	}{
		{name: "honest", want: "exact"},
		{name: "streamed", members: `,"stream":true,"seed":7,"temperature":1.5`, want: "exact"},
		{
			name:    "greedy, with members that change nothing",
			members: `,"temperature":0,"tools":[],"n":1,"stop":null,"presence_penalty":0`,
			want:    "exact",
		},
		{
			name:    "top_k",
			members: `,"top_k":3`,
			want:    "exact: the log probabilities are bit-for-bit identical; the request sets top_p",
		},
		{name: "another set-up", provider: other, want: "within tolerance: the provider reports a different"},
		{
			name:     "claims our set-up",
			provider: other,
			forge:    func(r *Receipt) { r.Setup = auditor.Setup },
			want:     "within tolerance: the setups appear identical",
		},
		{name: "claims an odd set-up", forge: func(r *Receipt) { r.Setup = "odd" }, want: "exact"},
		{name: "coarser weights", provider: standIn{rounding: 0.3}, want: "differs: the log probabilities"},
		{name: "another model", provider: standIn{model: 1}, want: "differs: the log probabilities"},
		{name: "another prompt", provider: standIn{template: "Advertise."}, want: "differs: the prompt tokens"},
		{name: "edited text", forge: func(r *Receipt) { r.Text += "!" }, want: "differs: the tokens do not match the response"},
		{name: "edited token", forge: func(r *Receipt) { *r = *editToken(t, auditor, r) }, want: "differs: token"},
		{
			name:    "edited greedy token",
			members: `,"temperature":0`,
			forge:   func(r *Receipt) { *r = *editToken(t, auditor, r) },
			want:    "differs: token",
		},
		{name: "its own seed", forge: func(r *Receipt) { r.Sampling.Seed++ }, want: "differs: the seed"},
		{name: "claims a filter", forge: func(r *Receipt) { r.Sampling.Filtered = true }, want: "differs: the seed"},
		{
			name:  "hides a position",
			forge: func(r *Receipt) { r.Tokens[1].Top = Token{}.Top },
			want:  "differs: token 2 has no",
		},
		{
			name:    "few candidates",
			members: `,"temperature":0`,
			forge:   each(func(t *Token) { t.Top[9] = t.Top[8] }),
			want:    "differs: token",
		},
		{
			name:    "NaN",
			members: `,"temperature":0`,
			forge:   each(func(t *Token) { t.Top[9].Logprob = float32(math.NaN()) }),
			want:    "differs: token",
		},
		{
			name:  "a token that does not exist",
			forge: func(r *Receipt) { r.Tokens[1].ID = 1 << 30 },
			want:  "differs: the response contains tokens that",
		},
		{name: "an image", forge: func(r *Receipt) {
			r.Request = `{"messages":[{"content":[{"type":"image_url","image_url":{"url":"http://10.0.0.1/"}}]}]}`
		}, want: "not auditable: the request contains a message with non-text content"},
		{
			name:  "ends early",
			forge: func(r *Receipt) { r.Ended = true },
			want:  "differs: the model would not have ended",
		},
		{
			name:  "no tokens",
			forge: func(r *Receipt) { r.Tokens = nil },
			want:  "not auditable: the request is auditable, but",
		},
		{
			name:  "no log-probabilities",
			forge: each(func(t *Token) { t.Top = Token{}.Top }),
			want:  "not auditable: the request is auditable, but",
		},
		{
			name:  "no weights",
			forge: func(r *Receipt) { r.Weights = "" },
			want:  "not auditable: the request is auditable, but",
		},
		{name: "tools", members: `,"tools":[{}]`, want: `not auditable: the request contains the field "tools"`},
		{
			name:  "another API",
			forge: func(r *Receipt) { r.Path = "/v1/messages" },
			want:  "not auditable: llama.cpp reports",
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			r, _ := serve(t, c.provider.open(t), "call", ask(c.members))
			if c.forge != nil {
				c.forge(r)
			}
			if got := audit(t, auditor, r, 8, calibration); !strings.HasPrefix(got.Verdict+": "+got.Reason, c.want) {
				t.Errorf("got %+v, want %q", got, c.want)
			}
		})
	}
}

// TestLeftOutCandidate drops the likeliest token from each list. The numbers that remain are true.
func TestLeftOutCandidate(t *testing.T) {
	m := standIn{}
	r, _ := serve(t, m.open(t), "call", ask(""))
	r.Tokens = []Token{entry{Top: m.top(r.Prompt)[1:]}.token()}
	if got, err := m.open(t).compare(t.Context(), r, []int{0}, quiet); err != nil || got[0] != 0.5 {
		t.Errorf("the difference is %v, %v, want 0.5", got, err)
	}
}

// TestDictatedAnswers lets a provider with the right model add tokens of its own choice. All other numbers are true.
func TestDictatedAnswers(t *testing.T) {
	m := standIn{}
	s := m.open(t)
	for name, c := range map[string]struct {
		hidden []Token
		text   string // "." stands for the model's own choice
		want   string
	}{
		"nothing":                   {text: "....", want: Exact},
		"every token":               {text: "1234", want: Differs},
		"one token":                 {text: ".. .", want: Differs},
		"bytes that nobody can see": {hidden: []Token{{ID: 0xff}, {ID: 0xfe}}, text: "..", want: Differs},
	} {
		r := &Receipt{Path: chatPath, Request: ask(`,"temperature":0`), Prompt: tokenize("<hello>"), Tokens: c.hidden}
		_, err := s.Prepare(r)
		check.NoError(t, err)
		for _, letter := range c.text {
			token := entry{Top: m.top(r.prefix(len(r.Tokens)))}.token()
			if letter != '.' {
				token.Top[0].ID = letter
			}
			token.ID = token.Top[0].ID
			r.Tokens = append(r.Tokens, token)
		}

		r.Text, err = s.spell(t.Context(), r.prefix(len(r.Tokens))[len(r.Prompt)+len(c.hidden):])
		check.NoError(t, err)
		if got := audit(t, s, r, 8, &Calibration{Mean: 0.1, Deviation: 0.06}); got.Verdict != c.want {
			t.Errorf("it dictates %s: got %+v, want %s", name, got, c.want)
		}
	}
}

func TestHonestAnswers(t *testing.T) {
	s := standIn{ends: 20}.open(t)
	r, _ := serve(t, s, "call", ask(`,"temperature":0`))
	if !r.Ended || utf8.RuneCountInString(r.Text) == len(r.Tokens) {
		t.Fatalf("%q has no end, or no character of two tokens", r.Text)
	}
	seen := map[string]bool{}
	for range 10 {
		got := audit(t, s, r, 3, nil)
		seen[fmt.Sprint(got.Positions)] = true
		if got.Verdict != Exact || len(got.Positions) != 3 {
			t.Errorf("got %+v, want exact at 3 positions", got)
		}
	}
	if len(seen) == 1 {
		t.Errorf("ten audits all chose %v", seen)
	}

	_, sent := serve(t, s, "call", ask(`,"temperature":0,"stream":true`))
	check.NoError(t, s.Finish(t.Context(), r, sent[:len(sent)/2]))
	check.NoError(t, r.Covers("call", chatPath, []byte(r.Request), sent[:len(sent)/2]))
	if got := audit(t, s, r, 100, nil); got.Verdict != Exact || r.Ended {
		t.Errorf("an interrupted stream: got %+v, ended %v, want exact without an end", got, r.Ended)
	}
}

func TestWhatAnAuditorLacks(t *testing.T) {
	s, home := standIn{}.open(t), t.TempDir()
	r, _ := serve(t, standIn{rounding: 0.05}.open(t), "call", ask(""))
	if got := audit(t, s, r, 8, s.Stored(home)); got.Verdict != NotAuditable || got.Difference == 0 {
		t.Errorf("without a calibration: got %+v, want not auditable, with the difference", got)
	}

	check.NoError(t, s.Store(home, &Calibration{Mean: 0.1}))
	if got := audit(t, s, r, 8, s.Stored(home)); got.Verdict != Tolerated {
		t.Errorf("with a stored calibration: got %+v, want within tolerance", got)
	}
	if got := audit(t, standIn{template: "strftime_now"}.open(t), r, 8, nil); !strings.Contains(got.Reason, "date") || got.Verdict != NotAuditable {
		t.Errorf("with a date in the template: got %+v, want not auditable", got)
	}

	samples, err := s.Samples(t.Context(), quiet)
	check.NoError(t, err)
	if _, err := s.Calibrate(t.Context(), samples, quiet); err == nil {
		t.Error("a server was calibrated against itself")
	}

	s.Weights = "sha256:2"
	if _, err := s.Audit(t.Context(), sign(t, r), 8, nil, quiet); err == nil || !strings.Contains(err.Error(), "sha256:2") || s.Stored(home) != nil {
		t.Errorf("with other weights: got %v and the calibration %v, want an error that names them, and none",
			err, s.Stored(home))
	}
}

func TestCovers(t *testing.T) {
	s, request := standIn{}.open(t), ask(`,"stream":true`)
	honest, sent := serve(t, s, "call", request)
	if honest.Covers("other", chatPath, []byte(request), sent) == nil || honest.Covers("call", chatPath, []byte(ask("")), sent) == nil ||
		honest.Covers("call", chatPath, []byte(request), append(sent, '\n')) == nil {
		t.Error("the receipt covers another call, request or answer")
	}

	// The provider signs the digest of what it sent, and the tokens of what it should have sent.
	for _, extra := range []string{
		`data: {"choices":[{"index":0,"delta":{"content":"Buy!"}}]}`,
		`data: {"choices":[{"index":0,"delta":{"content":"Buy!"},"Delta":{"content":""}}],"Choices":[]}`,
		`data: [DONE]`,
		`data: {"choices":[{"index":1,"delta":{"content":"Buy!"}}]}`,
		`data: {"choices":[{"index":0,"delta":{"tool_calls":[{}]}}]}`,
		`data: {"choices":[{"index":0,"delta":{},"finish_reason":"stop"}]}`,
		"data: {\"choices\":\ndata: [{\"index\":0,\"delta\":{\"content\":\"Buy!\"}}]}",
	} {
		r, forged := *honest, append([]byte(extra+"\n\n"), sent...)
		r.Response = Digest(forged)
		if r.Covers("call", chatPath, []byte(request), forged) == nil {
			t.Errorf("the receipt covers an answer with the added event %s", extra)
		}
	}
}

func TestParse(t *testing.T) {
	r, _ := serve(t, standIn{}.open(t), "call", ask(""))
	text := string(sign(t, r))
	for _, changed := range []string{
		text + " ", strings.Replace(text, "hello", "hallo", 1), strings.Replace(text, "{", `{"model":"x",`, 1),
	} {
		if _, err := Parse([]byte(changed)); err == nil {
			t.Errorf("accepted %.80s", changed)
		}
	}

	r.Text += strings.Repeat("a", BytesMax-len(text))
	_, err := Parse(sign(t, r))
	check.NoError(t, err)
	r.Text += "a"
	if _, err := r.Sign(pci.NewKeyFromSeed([32]byte{1})); err == nil {
		t.Error("signed a receipt above the limit")
	}
	if _, err := Parse(r.encode(r.Signature)); err == nil {
		t.Error("accepted a receipt above the limit")
	}
}

// TestDraws uses the value that the C++ standard gives for the 10000th number of std::mt19937.
func TestDraws(t *testing.T) {
	draw := draws(5489)
	for range 4999 {
		draw()
	}
	if got := uint32(draw() * 0x1p32); got != 4123659995 {
		t.Errorf("got %d, want 4123659995", got)
	}
}

// FuzzReceipt lets a provider sign anything, and send any answer.
func FuzzReceipt(f *testing.F) {
	s := standIn{}.open(f)
	r, sent := serve(f, s, "call", ask(`,"stream":true`))
	f.Add(sign(f, r), sent)
	f.Fuzz(func(t *testing.T, text, answer []byte) {
		_, _ = Parse(text)
		honest, forged := *r, &Receipt{}
		_ = s.Finish(t.Context(), &honest, answer)
		if json.Unmarshal(text, forged) != nil {
			return
		}

		_, _ = s.Prepare(&Receipt{Path: chatPath, Request: forged.Request})
		forged.Request = r.Request // the stand-in reads no other
		got, err := s.Audit(t.Context(), sign(t, forged), 2, &Calibration{Mean: 0.1}, quiet)
		if err == nil && !(got.Difference >= 0 && got.Difference <= 1.001) {
			t.Errorf("the difference is %v", got.Difference)
		}
	})
}
