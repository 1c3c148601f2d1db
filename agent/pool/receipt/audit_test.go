package receipt

import (
	"fmt"
	"math"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/bizra/bizra/test/kit/check"
)

func TestAudit_Verdicts(t *testing.T) {
	auditor, other := fakeLlama{}.open(t), fakeLlama{rounding: 0.05}
	samples, err := other.open(t).GenerateSamples(t.Context(), ignoreProgress)
	check.NoError(t, err)
	calibration, err := auditor.Calibrate(t.Context(), samples, ignoreProgress)
	check.NoError(t, err)
	each := func(change func(*Token)) func(*Receipt) {
		return func(r *Receipt) {
			for i := range r.Tokens {
				if r.Tokens[i].hasCandidates() {
					change(&r.Tokens[i])
				}
			}
		}
	}

	for _, c := range []struct {
		name     string
		provider fakeLlama
		fields   string
		forge    func(*Receipt)
		want     string // the beginning of "verdict: reason"
	}{
		{name: "honest", want: "exact"},
		{name: "streamed", fields: `,"stream":true,"seed":7,"temperature":1.5`, want: "exact"},
		{
			name:   "greedy, with fields that change nothing",
			fields: `,"temperature":0,"tools":[],"n":1,"stop":null,"presence_penalty":0`,
			want:   "exact",
		},
		{
			name:   "top_k",
			fields: `,"top_k":3`,
			want:   "exact: the log probabilities are bit-for-bit identical; the request sets top_p",
		},
		{name: "another set-up", provider: other, want: "within tolerance: the provider reports a different"},
		{
			name:     "claims our set-up",
			provider: other,
			forge:    func(r *Receipt) { r.Setup = auditor.Setup },
			want:     "within tolerance: the setups appear identical",
		},
		{name: "claims an odd set-up", forge: func(r *Receipt) { r.Setup = "odd" }, want: "exact"},
		{name: "coarser weights", provider: fakeLlama{rounding: 0.3}, want: "differs: the log probabilities"},
		{name: "another model", provider: fakeLlama{model: 1}, want: "differs: the log probabilities"},
		{name: "another prompt", provider: fakeLlama{template: "Advertise."}, want: "differs: the prompt tokens"},
		{name: "edited text", forge: func(r *Receipt) { r.Text += "!" }, want: "differs: the tokens do not match the response"},
		{name: "edited token", forge: func(r *Receipt) { *r = *editToken(t, auditor, r) }, want: "differs: token"},
		{
			name:   "edited greedy token",
			fields: `,"temperature":0`,
			forge:  func(r *Receipt) { *r = *editToken(t, auditor, r) },
			want:   "differs: token",
		},
		{name: "its own seed", forge: func(r *Receipt) { r.Sampling.Seed++ }, want: "differs: the seed"},
		{name: "claims a filter", forge: func(r *Receipt) { r.Sampling.Filtered = true }, want: "differs: the seed"},
		{
			name:  "hides a position",
			forge: func(r *Receipt) { r.Tokens[1].Top = Token{}.Top },
			want:  "differs: token 2 has no",
		},
		{
			name:   "few candidates",
			fields: `,"temperature":0`,
			forge:  each(func(t *Token) { t.Top[9] = t.Top[8] }),
			want:   "differs: token",
		},
		{
			name:   "NaN",
			fields: `,"temperature":0`,
			forge:  each(func(t *Token) { t.Top[9].Logprob = float32(math.NaN()) }),
			want:   "differs: token",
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
		{name: "tools", fields: `,"tools":[{}]`, want: `not auditable: the request contains the field "tools"`},
		{
			name:  "another API",
			forge: func(r *Receipt) { r.Path = "/v1/messages" },
			want:  "not auditable: llama.cpp reports",
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			r, _ := serveWithReceipt(t, c.provider.open(t), "call", chatRequest(c.fields))
			if c.forge != nil {
				c.forge(r)
			}
			if got := mustAudit(t, auditor, r, 8, calibration); !strings.HasPrefix(got.Verdict+": "+got.Reason, c.want) {
				t.Errorf("got %+v, want %q", got, c.want)
			}
		})
	}
}

// TestAudit_DetectsOmittedCandidate drops the likeliest token from each list. The numbers that remain are true.
// Otherwise, anybody could get a verdict against a provider.
func TestAudit_RejectsForgedSignature(t *testing.T) {
	auditor := fakeLlama{}.open(t)
	r, _ := serveWithReceipt(t, auditor, "call", chatRequest(""))
	check.Must(auditor.Audit(t.Context(), r.encode(r.Signature), 2, nil, ignoreProgress))

	r.Signature[40] ^= 1
	if got, err := auditor.Audit(t.Context(), r.encode(r.Signature), 2, nil, ignoreProgress); err == nil || got.Verdict != "" {
		t.Errorf("got the verdict %q and %v, want only an error", got.Verdict, err)
	}
}

func TestAudit_DetectsOmittedCandidate(t *testing.T) {
	m := fakeLlama{}
	r, _ := serveWithReceipt(t, m.open(t), "call", chatRequest(""))
	r.Tokens = []Token{entry{Top: m.top(r.Prompt)[1:]}.toToken()}
	if got, err := m.open(t).comparePositions(t.Context(), r, []int{0}, ignoreProgress); err != nil || got[0] != 0.5 {
		t.Errorf("the difference is %v, %v, want 0.5", got, err)
	}
}

// TestAudit_DetectsInsertedTokens lets a provider with the right model add tokens of its own choice. All other numbers
// are true.
func TestAudit_DetectsInsertedTokens(t *testing.T) {
	m := fakeLlama{}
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
		r := &Receipt{Path: chatPath, Request: chatRequest(`,"temperature":0`), Prompt: tokenize("<hello>"), Tokens: c.hidden}
		_, err := s.Prepare(r)
		check.NoError(t, err)
		for _, letter := range c.text {
			token := entry{Top: m.top(r.prefix(len(r.Tokens)))}.toToken()
			if letter != '.' {
				token.Top[0].ID = letter
			}
			token.ID = token.Top[0].ID
			r.Tokens = append(r.Tokens, token)
		}

		r.Text, err = s.detokenize(t.Context(), r.prefix(len(r.Tokens))[len(r.Prompt)+len(c.hidden):])
		check.NoError(t, err)
		if got := mustAudit(t, s, r, 8, &Calibration{Mean: 0.1, Deviation: 0.06}); got.Verdict != c.want {
			t.Errorf("it dictates %s: got %+v, want %s", name, got, c.want)
		}
	}
}

func TestAudit_AcceptsHonestResponses(t *testing.T) {
	s := fakeLlama{ends: 20}.open(t)
	r, _ := serveWithReceipt(t, s, "call", chatRequest(`,"temperature":0`))
	if !r.Ended || utf8.RuneCountInString(r.Text) == len(r.Tokens) {
		t.Fatalf("%q has no end, or no character of two tokens", r.Text)
	}
	seen := map[string]bool{}
	for range 10 {
		got := mustAudit(t, s, r, 3, nil)
		seen[fmt.Sprint(got.Positions)] = true
		if got.Verdict != Exact || len(got.Positions) != 3 {
			t.Errorf("got %+v, want exact at 3 positions", got)
		}
	}
	if len(seen) == 1 {
		t.Errorf("ten audits all chose %v", seen)
	}

	_, sent := serveWithReceipt(t, s, "call", chatRequest(`,"temperature":0,"stream":true`))
	check.NoError(t, s.Finish(t.Context(), r, sent[:len(sent)/2]))
	check.NoError(t, r.CheckCovers("call", chatPath, []byte(r.Request), sent[:len(sent)/2]))
	if got := mustAudit(t, s, r, 100, nil); got.Verdict != Exact || r.Ended {
		t.Errorf("an interrupted stream: got %+v, ended %v, want exact without an end", got, r.Ended)
	}
}

func TestAudit_RequiresCalibrationTemplateAndWeights(t *testing.T) {
	s, home := fakeLlama{}.open(t), t.TempDir()
	r, _ := serveWithReceipt(t, fakeLlama{rounding: 0.05}.open(t), "call", chatRequest(""))
	if got := mustAudit(t, s, r, 8, s.LoadCalibration(home)); got.Verdict != NotAuditable || got.Difference == 0 {
		t.Errorf("without a calibration: got %+v, want not auditable, with the difference", got)
	}

	check.NoError(t, s.SaveCalibration(home, &Calibration{Mean: 0.1}))
	if got := mustAudit(t, s, r, 8, s.LoadCalibration(home)); got.Verdict != Tolerated {
		t.Errorf("with a stored calibration: got %+v, want within tolerance", got)
	}
	if got := mustAudit(t, fakeLlama{template: "strftime_now"}.open(t), r, 8, nil); !strings.Contains(got.Reason, "date") || got.Verdict != NotAuditable {
		t.Errorf("with a date in the template: got %+v, want not auditable", got)
	}

	samples, err := s.GenerateSamples(t.Context(), ignoreProgress)
	check.NoError(t, err)
	if _, err := s.Calibrate(t.Context(), samples, ignoreProgress); err == nil {
		t.Error("a server was calibrated against itself")
	}

	s.Weights = "sha256:2"
	if _, err := s.Audit(t.Context(), mustSign(t, r), 8, nil, ignoreProgress); err == nil || !strings.Contains(err.Error(), "sha256:2") || s.LoadCalibration(home) != nil {
		t.Errorf("with other weights: got %v and the calibration %v, want an error that names them, and none",
			err, s.LoadCalibration(home))
	}
}

// TestDraws uses the value that the C++ standard gives for the 10000th number of std::mt19937.
func TestDraws(t *testing.T) {
	draw := randomDraws(5489)
	for range 4999 {
		draw()
	}
	if got := uint32(draw() * 0x1p32); got != 4123659995 {
		t.Errorf("got %d, want 4123659995", got)
	}
}
