package gateway

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/bizra/bizra/test/kit/check"
)

const streamed = `"stream":true,`

func TestFallbackOnlyBeforeTheFirstToken(t *testing.T) {
	const whole = opening + firstWord + ending
	for name, c := range map[string]struct {
		first     http.HandlerFunc
		fallsBack bool
	}{
		"a status":                    {answers(529, `{"type":"error"}`), true},
		"a limit":                     {answers(429, `{"type":"error"}`), true},
		"a lost connection":           {func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }, true},
		"an error after the opening":  {streams(opening + overloaded), true},
		"an error after a token":      {streams(opening + firstWord + overloaded), false},
		"a stream that ends too soon": {streams(opening + firstWord), false},
	} {
		t.Run(name, func(t *testing.T) {
			b := newStandIn(t, streams(whole))
			h := twoInARow(t, newStandIn(t, c.first), b)
			text, header := h.expect(200, pathMessages, question("both", streamed))
			r := h.recorded(header.Get(HeaderProof))
			if c.fallsBack && (text != whole || r.Model.Backend != "b" || !strings.Contains(r.Why, "backend a: ") || r.Response.Interrupted) {
				t.Errorf("the client got %q, and the record is %+v; want only the answer of b, and the reason", text, r)
			}
			if rest, ok := strings.CutPrefix(text, opening+firstWord); !c.fallsBack && (!ok || !strings.HasPrefix(rest, "event: error") || b.count() != 0 || !r.Response.Interrupted) {
				t.Errorf("the client got %q, b got %d requests, and the record has %+v; want an interrupted answer with an error event",
					text, b.count(), r.Response)
			}
			h.expectNotStored(backendKey, h.secret)
		})
	}
}

func TestPinnedConversationStaysWithItsBackend(t *testing.T) {
	const pinned = `{"model":"both","messages":[{"role":"assistant","content":[{"type":"thinking","thinking":"hm","signature":"c2ln"}]}]}`
	var status atomic.Int32
	status.Store(503)
	a := newStandIn(t, func(w http.ResponseWriter, r *http.Request) { answers(int(status.Load()), chatAnswer)(w, r) })
	b := newStandIn(t, answers(200, chatAnswer))
	h := twoInARow(t, a, b)
	h.allowStorage()
	h.expect(503, pathMessages, pinned)
	h.expect(503, "/v1/responses", `{"model":"both","previous_response_id":"resp_1"}`)
	if b.count() != 0 {
		t.Fatal("a pinned conversation moved to the next backend")
	}

	h.expect(200, pathMessages, question("both", ""), HeaderSession, "began on b")
	status.Store(200)
	h.expect(200, pathMessages, pinned, HeaderSession, "began on b")
	if a.count() != 3 || b.count() != 2 {
		t.Errorf("a got %d requests and b %d, want 3 and 2: a conversation that began on b must stay there",
			a.count(), b.count())
	}
}

func TestErrorOfABackendReachesTheClient(t *testing.T) {
	const body = `{"type":"error","error":{"message":"prompt is too long: 9 > 8"}}`
	for status, further := range map[int]int{400: 0, 413: 0, 429: 1, 500: 1} {
		b := newStandIn(t, func(w http.ResponseWriter, _ *http.Request) {
			_ = http.NewResponseController(w).Flush() // without a byte of an answer, net/http would try a new connection
			panic(http.ErrAbortHandler)
		})
		h := twoInARow(t, newStandIn(t, answers(status, body, "Retry-After", "7", "Set-Cookie", "a=b", HeaderProof, "forged")), b)
		text, header := h.expect(status, pathMessages, question("both", ""))
		if text != body || header.Get("Retry-After") != "7" || header.Get("Set-Cookie") != "" || b.count() != further {
			t.Errorf("status %d: the client got %s with %v, and the next backend %d requests",
				status, text, header, b.count())
		}
		if r := h.recorded(header.Get(HeaderProof)); r.Failure != fmt.Sprint("status ", status) {
			t.Errorf("status %d: the record is %+v", status, r)
		}
	}
}

func TestForbiddenTargetLeadsToTheNext(t *testing.T) {
	a, b := newStandIn(t, answers(200, chatAnswer)), newStandIn(t, answers(200, chatAnswer))
	h := twoInARow(t, a, b)
	withSecret := `"system":"ghp_` + "Zk3Qw9Lm2Xv7Bn4Rt8Yp1Hs6Jd0Fg5Ca3Ue9" + `",`
	for _, path := range []string{pathChat, pathCount} {
		for _, encoding := range []string{"", "zstd"} {
			_, header := h.expect(200, path, compressed(t, encoding, question("both", withSecret)), "Content-Encoding", encoding)
			if r := h.recorded(header.Get(HeaderProof)); r.Model.Backend != "b" || !strings.Contains(r.Why, "The rule ") {
				t.Errorf("%s: the record is %+v, want the backend b and the rule against a", path, r)
			}
		}

		text, header := h.expect(403, path, question("a/m", withSecret))
		if !strings.Contains(text, "secret") || header.Get("X-Should-Retry") != "false" {
			t.Errorf("%s: without another target, the client gets %s with %v", path, text, header)
		}

		for r, err := range h.home.Store.Records() {
			if err != nil || r.ID != header.Get(HeaderProof) || r.Rule != "secret-leaves" {
				t.Errorf("%s: the refusal has %v, want the id of the newest record, %+v (%v)", path, header, r, err)
			}
			break
		}
	}

	h.expect(200, pathChat, question("both", ""))
	if a.count() != 1 {
		t.Errorf("the pool got %d requests, want only the one without a secret", a.count())
	}
}

func TestRefusalNamesABackendThatWasNeverUp(t *testing.T) {
	h := newHarness(t, `
backends:
  a: {tier: edge, url: "http://127.0.0.1:1"}
  b: {tier: pool, url: %q, models: {m: {}}}
aliases: {both: [a, b]}`, newStandIn(t, answers(200, chatAnswer)).url)
	text, _ := h.expect(502, pathChat, question("both", `"system":"ghp_`+"Zk3Qw9Lm2Xv7Bn4Rt8Yp1Hs6Jd0Fg5Ca3Ue9"+`",`))
	if !strings.Contains(text, "backend a is down") || !strings.Contains(text, "backend b: The rule") {
		t.Errorf("the client got %s, want the reason for each backend", text)
	}
}

func TestCredentialsGoOnlyToTheirBackend(t *testing.T) {
	const own = "key-of-the-client"
	quotes := func(w http.ResponseWriter, r *http.Request) {
		answers(401, fmt.Sprintf(`{"error":"wrong key %s%s"}`, r.Header.Get("X-Api-Key"), r.Header.Get("Authorization")))(w, r)
	}
	elsewhere := newStandIn(t, quotes)
	mine := newStandIn(t, quotes)
	theirs := newStandIn(t, quotes)
	keyed := newStandIn(t, quotes)
	plain := newStandIn(t, answers(307, "", "Location", elsewhere.url))
	h := newHarness(t, `
backends:
  mine:   {tier: pool, url: %q, key: passthrough, models: {m: {}}}
  theirs: {tier: pool, url: %q, key: passthrough, models: {m: {}}}
  keyed:  {tier: pool, url: %q, key: "KEY", models: {m: {}}}
  plain:  {tier: pool, url: %q, models: {m: {}}}
aliases: {all: [mine, theirs, keyed, plain]}`, mine.url, theirs.url, keyed.url, plain.url)

	token := h.newToken("mine")
	header := []string{
		HeaderToken, token, "X-Api-Key", own, "Authorization", "Bearer " + token, "Cookie", own, "X-Goog-Api-Key", own,
		"X-Forwarded-Host", elsewhere.url, "Anthropic-Beta", "b",
	}
	for model, status := range map[string]int{"all": 401, "mine": 401, "theirs": 403, "plain": 502} {
		for _, path := range []string{pathChat, pathMessages} {
			if text, got := h.expect(status, path+"?key="+own, question(model, ""), header...); strings.Contains(text, "key-of-") || got.Get("Location") != "" {
				t.Errorf("model %s: the client got %s with %v, want neither a key nor a redirect", model, text, got)
			}
		}
	}

	for b, want := range map[*standIn]string{mine: own, keyed: backendKey, plain: ""} {
		requests, _ := b.received()
		for _, r := range requests {
			for _, key := range []string{own, backendKey, token} {
				if strings.Contains(fmt.Sprint(r.RequestURI, r.Header), key) != (key == want) || r.Header.Get("Anthropic-Beta") != "b" {
					t.Errorf("the backend with the key %q got %s with %v", want, r.RequestURI, r.Header)
				}
			}
		}

		if len(requests) == 0 {
			t.Errorf("the backend with the key %q got no request", want)
		}
	}

	if theirs.count()+elsewhere.count() != 0 {
		t.Errorf("another backend without a key got %d requests, and the target of a redirect %d",
			theirs.count(), elsewhere.count())
	}
	h.expectNotStored(own, backendKey, token)
}

// hangs returns a backend that sends some events and then waits for the end of its request.
func hangs(t *testing.T, events string) (h *harness, b *standIn, ended *atomic.Bool) {
	t.Helper()
	ended = new(atomic.Bool)
	h, b = oneBackend(t, func(w http.ResponseWriter, r *http.Request) {
		if events != "" {
			streams(events)(w, r)
		}
		<-r.Context().Done()
		ended.Store(true)
	})
	return h, b, ended
}

func TestTokenArrivesAtOnceAndAnInterruptionIsRecorded(t *testing.T) {
	for _, who := range []string{"client", "gateway"} {
		h, b, ended := hangs(t, opening+firstWord)
		response, err := h.open(t.Context(), pathMessages, question("m", streamed), "Accept-Encoding", "gzip")
		noError(t, err)
		got := make([]byte, len(opening+firstWord))
		_, err = io.ReadFull(response.Body, got)
		if requests, _ := b.received(); err != nil || string(got) != opening+firstWord || response.Header.Get("X-Accel-Buffering") != "no" || requests[0].Header.Get("Accept-Encoding") != "identity" {
			t.Fatalf("the client got %q with %v (%v), and the backend %v",
				got, response.Header, err, requests[0].Header)
		}
		if who == "gateway" {
			h.stop()
			if rest, _ := io.ReadAll(response.Body); !strings.HasPrefix(string(rest), "event: error") {
				t.Errorf("when the gateway stops, the client gets %q, want an error event", rest)
			}
		}

		noError(t, response.Body.Close())
		check.Eventually(t, check.Patience, "the backend's request ends", ended.Load)
		if a := h.recorded(response.Header.Get(HeaderProof)).Response; !a.Interrupted || !a.Estimated || a.InputTokens != 70 || a.OutputTokens == 0 {
			t.Errorf("the %s stops, and the record has %+v", who, a)
		}
	}
}

func TestClientThatLeavesEndsTheBackendsRequest(t *testing.T) {
	h, b, ended := hangs(t, "")
	ctx, leave := context.WithCancel(t.Context())
	defer leave()

	go h.open(ctx, pathChat, question("m", "")) // there is no answer
	check.Eventually(t, check.Patience, "the backend has the request", func() bool { return b.count() == 1 })
	left := time.Now()
	leave()
	check.Eventually(t, check.Patience, "the backend's request ends", ended.Load)
	if took := time.Since(left); check.TooSlow(took, 100*time.Millisecond) {
		t.Errorf("the backend's request ended after %v", took)
	}
	if a := h.recorded("").Response; !a.Interrupted || !a.Estimated || a.InputTokens == 0 {
		t.Errorf("the record has %+v, want an estimate of the prompt", a)
	}
}
