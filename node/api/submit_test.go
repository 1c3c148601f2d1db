package api_test

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/node/api"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

// TestSubmit_StatusByCode checks the table in docs/reference/http.md.
func TestSubmit_StatusByCode(t *testing.T) {
	want := map[pci.Code]int{
		pci.Success:               200,
		pci.RejectSchema:          400,
		pci.RejectSignature:       400,
		pci.RejectTimestampStale:  400,
		pci.RejectTimestampFuture: 400,
		pci.RejectRoleViolation:   403,
		pci.RejectStateMismatch:   409,
		pci.RejectNonceReplay:     409,
		pci.RejectRateLimited:     429,
		pci.RejectInternalError:   500,
	}
	for _, code := range pci.Codes() {
		status := http.StatusUnprocessableEntity
		if s, ok := want[code]; ok {
			status = s
		}

		// The state machine returns a receipt, and the checks before it an error.
		refusal := fsm.Receipt{Code: code, Reason: "change this"}
		results := []api.ProofResult{{Receipt: refusal.Public(0)}, {Err: fmt.Errorf("gate: %w", pci.Rejectf(code, "change this"))}}
		if code == pci.Success {
			results = []api.ProofResult{resultWithReceipt(code, knownDigest)}
		}

		for _, result := range results {
			t.Run(code.String(), func(t *testing.T) { checkSubmitResponse(t, result, code, status) })
		}
	}
}

func checkSubmitResponse(t *testing.T, result api.ProofResult, code pci.Code, status int) {
	s, _ := newServer(t, &fakeBackend{submit: func(context.Context, [][]byte) ([]api.ProofResult, error) {
		return []api.ProofResult{result}, nil
	}}, api.Config{})
	w := doRequest(s, "POST", "/v1/proofs", "{}")
	if code == pci.RejectInternalError {
		expectRecordedProblem(t, w, status)
		return
	}

	receipt := expectReceipt(t, w, status)
	check.Equal(t, receipt.Name, code.String())
	check.Equal(t, w.Header().Get("Retry-After") != "", code == pci.RejectRateLimited)
	if code != pci.Success {
		check.Equal(t, regexp.MustCompile(`^[a-z-]+$`).MatchString(receipt.Reason), true)
		check.Equal(t, strings.HasSuffix(receipt.Message, "change this"), true)
	}
}

func expectReceipt(t *testing.T, w *httptest.ResponseRecorder, status int) (receipt outcome.Receipt) {
	t.Helper()
	check.Equal(t, w.Code, status)
	check.Equal(t, w.Header().Get("Content-Type"), wire.MediaJSON)
	check.NoError(t, json.Unmarshal(w.Body.Bytes(), &receipt))
	return receipt
}

// TestSubmit_RetryAfterOfQuota: if the quota of the day is used up, the client need not ask every minute.
func TestSubmit_RetryAfterOfQuota(t *testing.T) {
	out := resultWithReceipt(pci.RejectRateLimited, knownDigest)
	out.Receipt.Agent = &outcome.AgentStatus{Until: outcome.Time(time.Now().Add(5 * time.Hour).UnixMilli())}
	s, _ := newServer(t, &fakeBackend{submit: func(context.Context, [][]byte) ([]api.ProofResult, error) { return []api.ProofResult{out}, nil }}, api.Config{})
	w := doRequest(s, "POST", "/v1/proofs", "{}")
	if seconds, err := strconv.Atoi(w.Header().Get("Retry-After")); err != nil || seconds < 17_990 || seconds > 18_000 {
		t.Errorf("Retry-After %q, want five hours", w.Header().Get("Retry-After"))
	}
}

func TestSubmit_BackendErrors(t *testing.T) {
	secret := errors.New("pebble: /var/lib/secret/000012.sst")
	cases := map[string]struct {
		err        error
		status     int
		retryAfter string
		says       string
	}{
		"no leader": {
			fmt.Errorf("x: %w", &api.UnavailableError{Reason: "The region has no leader", Err: secret}), 503, "1",
			"no leader. Retry later",
		},
		"no leader, later": {
			&api.UnavailableError{Reason: "Moving", RetryAfter: 1500 * time.Millisecond}, 503, "2", "Moving.",
		},
		"overload": {
			&api.OverloadedError{Reason: "The queue is full", RetryAfter: 3 * time.Second}, 429, "3", "queue is full.",
		},
		"too slow": {fmt.Errorf("wait: %w", context.DeadlineExceeded), 503, "1", "it still might"},
		"fault":    {secret, 500, "", "Search its log for the request ID"},
	}

	for name, c := range cases {
		t.Run(name, func(t *testing.T) {
			f := &fakeBackend{submit: func(context.Context, [][]byte) ([]api.ProofResult, error) { return nil, c.err }}
			s, _ := newServer(t, f, api.Config{})
			for _, media := range []string{wire.MediaJSON, wire.MediaNDJSON} {
				w := doRequest(s, "POST", "/v1/proofs", "{}", "Content-Type", media)
				p := expectRecordedProblem(t, w, c.status)
				if got := w.Header().Get("Retry-After"); got != c.retryAfter || !strings.Contains(p.Detail, c.says) {
					t.Errorf("%s: Retry-After %q, %q; want %q, %q", media, got, p.Detail, c.retryAfter, c.says)
				}
				if strings.Contains(w.Body.String(), "secret") {
					t.Errorf("%s: the response tells a stranger what only the log may: %s", media, w.Body)
				}
			}
		})
	}

	t.Run("broken backend", func(t *testing.T) {
		for name, submit := range map[string]func(context.Context, [][]byte) ([]api.ProofResult, error){
			"too few outcomes": func(context.Context, [][]byte) ([]api.ProofResult, error) { return nil, nil },
			"empty outcome": func(context.Context, [][]byte) ([]api.ProofResult, error) {
				return make([]api.ProofResult, 1), nil
			},
			"panic": func(context.Context, [][]byte) ([]api.ProofResult, error) { panic("boom") },
		} {
			s, reg := newServer(t, &fakeBackend{submit: submit}, api.Config{RequestsMax: 1})
			for range 2 { // a second time: the slot was given back
				w := doRequest(s, "POST", "/v1/proofs", "{}")
				if p := expectRecordedProblem(t, w, 500); p.Code == nil || *p.Code != pci.RejectInternalError {
					t.Errorf("submit with %s: %+v, want an internal error", name, p)
				}
			}
			if got := counterValue(t, reg, "bizra_http_panics_total"); (got == 2) != (name == "panic") {
				t.Errorf("%s: %v panics counted", name, got)
			}
		}
	})
}

func TestSubmit_ContentTypes(t *testing.T) {
	s, _ := newServer(t, &fakeBackend{}, api.Config{})
	e := string(envelope(t, map[string]any{"a": 1}))
	cases := []struct {
		headers []string
		status  int
	}{
		{nil, 200},
		{[]string{"Content-Type", ""}, 200},
		{[]string{"Content-Type", "application/json"}, 200},
		{[]string{"Content-Type", "Application/JSON; charset=UTF-8"}, 200},
		{[]string{"Content-Type", "application/x-ndjson"}, 200},
		{[]string{"Content-Type", "application/json", "Content-Encoding", "identity"}, 200},
		{[]string{"Content-Type", "application/x-www-form-urlencoded"}, 415},
		{[]string{"Content-Type", "text/plain"}, 415},
		{[]string{"Content-Type", "application/json; charset=latin1"}, 415},
		{[]string{"Content-Type", "application/json", "Content-Type", "application/json"}, 415},
		{[]string{"Content-Type", ";;"}, 415},
		{[]string{"Content-Type", "application/json", "Content-Encoding", "gzip"}, 415},
	}

	for _, c := range cases {
		w := doRequest(s, "POST", "/v1/proofs", e, c.headers...)
		if w.Code != c.status {
			t.Errorf("%q: %d %s, want %d", c.headers, w.Code, w.Body, c.status)
		}
		if w.Code == 415 {
			expectRecordedProblem(t, w, 415)
		}
	}
}

// pythonStyleJSON writes JSON as Python's json.dumps does by default: a space after : and ,
// and everything beyond ASCII as \u escapes; and its fields in reverse order.
func pythonStyleJSON(t *testing.T, text []byte) string {
	t.Helper()
	v, err := pci.Parse(text, pci.Limits{})
	if err != nil {
		t.Fatal(err)
	}

	var write func(b *strings.Builder, v pci.Value)
	write = func(b *strings.Builder, v pci.Value) {
		switch v.Kind() {
		case pci.ObjectKind:
			b.WriteString("{")
			fields := v.Fields()
			slices.Reverse(fields)
			for i, m := range fields {
				if i > 0 {
					b.WriteString(", ")
				}
				b.Write(pci.AppendString(nil, m.Name))
				b.WriteString(": ")
				write(b, m.Value)
			}

			b.WriteString("}")
		case pci.ArrayKind:
			b.WriteString("[")
			for i, e := range v.Elems() {
				if i > 0 {
					b.WriteString(", ")
				}
				write(b, e)
			}
			b.WriteString("]")
		default:
			b.Write(v.AppendCanonical(nil))
		}
	}

	var b strings.Builder
	write(&b, v)
	return b.String()
}

func TestSubmit_AcceptsNonCanonicalJSON(t *testing.T) {
	canonical := envelope(t, map[string]any{
		"text": "naïve 😀 \u2028 \"quoted\"\n\x7f",
		"n":    json.Number("1e+16"),
		"list": []any{1, nil, true},
	})

	env, err := pci.Decode(canonical)
	if err != nil {
		t.Fatal(err)
	}

	python := pythonStyleJSON(t, canonical)
	if python == string(canonical) || !strings.Contains(python, `": `) || !strings.Contains(python, `\ud83d\ude00`) {
		t.Fatalf("the Python form is not what the test means: %s", python)
	}

	raw := strings.ReplaceAll(strings.ReplaceAll(python, `\ud83d\ude00`, "😀"), `\u00ef`, "ï")
	var indented bytes.Buffer
	if err := json.Indent(&indented, canonical, "\t", "  "); err != nil {
		t.Fatal(err)
	}

	for name, body := range map[string]string{
		"canonical":          string(canonical),
		"python":             python,
		"raw UTF-8":          raw,
		"indented":           indented.String(),
		"white space around": "\r\n\t " + python + "\n\n",
		"upper-case escapes": strings.ReplaceAll(python, `\ud83d\ude00`, `\uD83D\uDE00`),
	} {
		s, _ := newServer(t, &fakeBackend{}, api.Config{})
		w := doRequest(s, "POST", "/v1/proofs", body, "Content-Type", wire.MediaJSON)
		var r outcome.Receipt
		if err := json.Unmarshal(w.Body.Bytes(), &r); err != nil || w.Code != 200 || r.Digest != hexOf(env.Digest()) {
			t.Errorf("submit %s: %d %s, want 200 and the proof's receipt", name, w.Code, w.Body)
		}
	}
}

func TestSubmit_BatchHasResultPerLine(t *testing.T) {
	good := string(envelope(t, map[string]any{"n": 1}))
	other := pythonStyleJSON(t, envelope(t, map[string]any{"n": "é"}))
	forged := strings.Replace(good, `"n":1`, `"n":2`, 1)
	before, rest, _ := strings.Cut(good, `"signature":`)
	_, after, _ := strings.Cut(rest, `,"timestamp":`)
	unsigned := before + `"signature":null,"timestamp":` + after
	long := `{"x":"` + strings.Repeat("a", attachment.SubmissionBytesMax) + `"}`
	lines := []struct {
		text string
		want pci.Code
	}{
		{good, pci.Success},
		{"", pci.RejectSchema},
		{other, pci.Success},
		{"not JSON", pci.RejectSchema},
		{forged, pci.RejectSignature},
		{unsigned, pci.RejectSignature},
		{long, pci.RejectSchema},
		{"\xff\xfe", pci.RejectSchema},
		{"[" + good + "]", pci.RejectSchema},
		{good + "\r", pci.Success},
	}

	f := &fakeBackend{}
	s, reg := newServer(t, f, api.Config{})
	for _, end := range []string{"", "\n", "\r\n"} {
		var texts []string
		for _, l := range lines {
			texts = append(texts, l.text)
		}

		w := doRequest(s, "POST", "/v1/proofs", strings.Join(texts, "\n")+end, "Content-Type", wire.MediaNDJSON)
		if w.Code != 200 || w.Header().Get("Content-Type") != wire.MediaNDJSON {
			t.Fatalf("submit a batch: got %d %s, want 200 and NDJSON", w.Code, w.Body)
		}

		got := strings.Split(strings.TrimSuffix(w.Body.String(), "\n"), "\n")
		if len(got) != len(lines) {
			t.Fatalf("%d lines for %d: %s", len(got), len(lines), w.Body)
		}

		for i, l := range lines {
			var o wire.ProofResult
			if err := json.Unmarshal([]byte(got[i]), &o); err != nil {
				t.Fatalf("line %d: %v", i, err)
			}
			if pci.CodeOf(o.Err()) != l.want || o.Receipt == nil {
				t.Errorf("line %d: %s, want %v", i, got[i], l.want)
			}
		}
	}

	if len(f.batches) != 3 || len(f.batches[0]) != len(lines)-2 {
		t.Errorf("the backend got %d batches, the first with %d lines; lines must go together, without those that need no leader",
			len(f.batches), len(f.batches[0]))
	}
	if got := labeledCounterValue(t, reg, "bizra_http_proofs_total", "code", "SUCCESS"); got != 9 {
		t.Errorf("%v accepted counted, want 9", got)
	}
}

// TestSubmit_BodyLimits tests both sides of every limit.
func TestSubmit_BodyLimits(t *testing.T) {
	accept := &fakeBackend{submit: func(_ context.Context, raw [][]byte) ([]api.ProofResult, error) {
		results := make([]api.ProofResult, len(raw))
		for i := range results {
			results[i] = resultWithReceipt(pci.Success, knownDigest)
		}
		return results, nil
	}}

	lines := func(n int, text string) string { return strings.Repeat(text+"\n", n) }
	big := strings.Repeat("x", pci.EnvelopeBytesMax)
	cases := map[string]struct {
		media, body string
		status      int
	}{
		"one, empty":         {wire.MediaJSON, "", 400},
		"one, white space":   {wire.MediaJSON, " \n", 400},
		"one, largest":       {wire.MediaJSON, strings.Repeat(" ", wire.ProofBytesMax), 400},
		"one, beyond":        {wire.MediaJSON, strings.Repeat(" ", wire.ProofBytesMax+1), 413},
		"lines, empty":       {wire.MediaNDJSON, "", 400},
		"lines, only an end": {wire.MediaNDJSON, "\n", 200},
		"lines, most":        {wire.MediaNDJSON, lines(wire.BatchLinesMax, "{}"), 200},
		"lines, most, no end": {
			wire.MediaNDJSON, strings.TrimSuffix(lines(wire.BatchLinesMax, "{}"), "\n"), 200,
		},
		"lines, one too many":   {wire.MediaNDJSON, lines(wire.BatchLinesMax, "{}") + "{}", 413},
		"lines, two too many":   {wire.MediaNDJSON, lines(wire.BatchLinesMax+2, "{}"), 413},
		"lines, only line ends": {wire.MediaNDJSON, lines(wire.BatchBytesMax, ""), 413},
		"lines, largest": {
			wire.MediaNDJSON, lines(170, big) + strings.Repeat("y", wire.BatchBytesMax-170*(len(big)+1)), 200,
		},
		"lines, one byte beyond": {
			wire.MediaNDJSON, lines(170, big) + strings.Repeat("y", wire.BatchBytesMax-170*(len(big)+1)+1), 413,
		},
	}

	for name, c := range cases {
		t.Run(name, func(t *testing.T) {
			s, _ := newServer(t, accept, api.Config{})
			w := doRequest(s, "POST", "/v1/proofs", c.body, "Content-Type", c.media)
			if w.Code != c.status {
				t.Fatalf("%d %.200s, want %d", w.Code, w.Body, c.status)
			}
			if c.status == 400 && c.media == wire.MediaJSON {
				expectReceipt(t, w, c.status)
			} else if c.status != 200 {
				expectRecordedProblem(t, w, c.status)
			}

			// The same without a Content-Length.
			r, err := http.NewRequest("POST", "/v1/proofs", strings.NewReader(c.body))
			if err != nil {
				t.Fatal(err)
			}

			r.ContentLength = -1
			r.Header.Set("Content-Type", c.media)
			if w := serveAndValidate(s, r); w.Code != c.status {
				t.Errorf("chunked: %d %.200s, want %d", w.Code, w.Body, c.status)
			}
		})
	}
}

// TestSubmit_LimitsBodyMemory checks that the memory limit is kept, and that all memory is returned.
func TestSubmit_LimitsBodyMemory(t *testing.T) {
	block, entered := make(chan struct{}), make(chan struct{})
	f := &fakeBackend{submit: func(_ context.Context, raw [][]byte) ([]api.ProofResult, error) {
		entered <- struct{}{}
		<-block
		return []api.ProofResult{resultWithReceipt(pci.Success, knownDigest)}, nil
	}}

	cfg := api.Config{BodiesBytesMax: wire.ProofBytesMax + 8<<10}
	s, reg := newServer(t, f, cfg)
	big := strings.Repeat("x", 200<<10)
	done := make(chan int)
	go func() { done <- doRequest(s, "POST", "/v1/proofs", big).Code }()
	<-entered
	for range 3 {
		w := doRequest(s, "POST", "/v1/proofs", big)
		expectRecordedProblem(t, w, 429)
		if w.Header().Get("Retry-After") == "" {
			t.Error("no Retry-After")
		}
	}

	go func() { <-entered }()
	close(block)
	if code := <-done; code != 200 {
		t.Fatalf("the first: %d", code)
	}
	if w := doRequest(s, "POST", "/v1/proofs", big); w.Code != 200 {
		t.Errorf("after the budget was given back: %d %s", w.Code, w.Body)
	}
	if got := labeledCounterValue(t, reg, "bizra_http_rejected_total", "limit", "bodies"); got != 3 {
		t.Errorf("%v turned away counted, want 3", got)
	}
}

// TestSubmit_RejectsPlaintextCredentials: credentials must not reach the ledger, because it stores them forever.
func TestSubmit_RejectsPlaintextCredentials(t *testing.T) {
	f := &fakeBackend{submit: func(_ context.Context, raw [][]byte) ([]api.ProofResult, error) {
		results := make([]api.ProofResult, len(raw))
		for i := range results {
			results[i] = resultWithReceipt(pci.Success, knownDigest)
		}
		return results, nil
	}}

	s, _ := newServer(t, f, api.Config{})
	leak := `{"payload":{"data":{"input":{"command":"git push https://gh` + `p_B7Ah68hBaCpSMNzMvj9dyygyaRuJuUSNfnYq@example.org"}}}}`
	if r := expectReceipt(t, doRequest(s, "POST", "/v1/proofs", leak), 400); !strings.Contains(r.Message, "GitHub token") {
		t.Errorf("one proof with a token: %q, want a refusal that names the kind of credential", r.Message)
	}

	w := doRequest(s, "POST", "/v1/proofs", "{}\n"+leak+"\n{}", "Content-Type", wire.MediaNDJSON)
	lines := strings.Split(strings.TrimSpace(w.Body.String()), "\n")
	if len(lines) != 3 || !strings.Contains(lines[1], "GitHub token") || strings.Contains(lines[0]+lines[2], "GitHub token") {
		t.Errorf("three proofs, the second with a token: %s, want that one refused alone", w.Body)
	}
}

func TestSubmit_RejectsPasswordInArguments(t *testing.T) {
	f := &fakeBackend{submit: func(context.Context, [][]byte) ([]api.ProofResult, error) {
		return []api.ProofResult{resultWithReceipt(pci.Success, knownDigest)}, nil
	}}
	s, _ := newServer(t, f, api.Config{})
	bot := fsmtest.New(1, 1).Agent("bot", 1)
	step := func(field string, value any, attachments ...attachment.Attachment) string {
		data := fsmtest.Transition("s", "computing", "tool", "log_in", field, value)
		return string(attachment.Join(bot.Sign(action.SessionTransition, data, "").Canonical(), attachments))
	}
	attached := func(field, text string) string {
		a := attachment.Attachment{Text: text}
		return step(field, check.Must(a.Digest()).Fields(), a)
	}

	for submission, wantRefused := range map[string]bool{
		attached("input", `{"password":"hunter2"}`):            true,
		step("input", map[string]any{"password": "hunter2"}):   true,
		attached("request", `{"args":{"password":"hunter2"}}`): true,
		attached("input", `{"password":"..."}`):                false,
		attached("reason", `{"password":"forgotten"}`):         false,
	} {
		for _, media := range []string{"application/json", wire.MediaNDJSON} {
			body := doRequest(s, "POST", "/v1/proofs", submission, "Content-Type", media).Body.String()
			if strings.Contains(body, "contains a password") != wantRefused || strings.Contains(body, "hunter2") {
				t.Errorf("%s as %s gets %s, want it refused: %v", submission, media, body, wantRefused)
			}
		}
	}
}

func TestSubmit_PacksReceiptsOnlyOnRequest(t *testing.T) {
	for _, test := range []struct {
		prefer     string
		code       pci.Code
		wantPacked bool
	}{
		{"", pci.Success, false},
		{"receipts=packed-2", pci.Success, false},
		{"receipts=packed-1", pci.Success, true},
		{"wait=5, receipts=packed-1", pci.Success, true},
		{"receipts=packed-1", pci.RejectFateViolation, false},
	} {
		out := resultWithReceipt(test.code, knownDigest)
		out.Receipt.Head = knownDigest
		submit := func(context.Context, [][]byte) ([]api.ProofResult, error) { return []api.ProofResult{out}, nil }
		s, _ := newServer(t, &fakeBackend{submit: submit}, api.Config{})

		for _, media := range []string{wire.MediaJSON, wire.MediaNDJSON} {
			body := doRequest(s, "POST", "/v1/proofs", "{}", "Content-Type", media, "Prefer", test.prefer).Body.Bytes()

			var got wire.ProofResult
			err := json.Unmarshal(body, &got)
			if err != nil || !reflect.DeepEqual(got.Receipt, out.Receipt) || (body[0] == '"') != test.wantPacked {
				t.Errorf("%+v as %s: got %s, %v", test, media, body, err)
			}
		}
	}
}
