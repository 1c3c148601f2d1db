package gateway

import (
	"context"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/agent/gateway/modelcall"
	"github.com/bizra/bizra/agent/models/dialect"
	"github.com/bizra/bizra/test/kit/check"
)

const (
	chatText  = `data: {"choices":[{"index":0,"delta":{"content":"42"},"finish_reason":"stop"}]}` + "\n\n"
	chatUsage = `data: {"choices":[],"usage":{"prompt_tokens":20,"completion_tokens":6000}}` + "\n\n"
	chatDone  = "data: [DONE]\n\n"
)

func TestBilling_AsksForUsageOfStream(t *testing.T) {
	for options, want := range map[string]string{
		``:                       chatText + chatDone,
		`"stream_options":null,`: chatText + chatDone,
		`"stream_options":{"include_usage":false,"include_obfuscation":false},`: chatText + chatDone,
		`"stream_options":{"include_usage":true},`:                              chatText + chatUsage + chatDone,
	} {
		b := newFakeBackend(t, streamEvents(chatText+chatUsage+chatDone))
		h := newHarness(t, pricedBackendConfig, b.url)

		text, header := h.expectStatus(http.StatusOK, pathChat, requestBody("m", streamField+options))
		check.Equal(t, text, want)
		check.Equal(t, h.awaitRecord(header.Get(HeaderProof)).Response.OutputTokens, 6000)
		if _, bodies := b.received(); !strings.Contains(bodies[0], `"include_usage":true`) {
			t.Errorf("with %s, the backend got %s, want a request for usage", options, bodies[0])
		}
	}
}

func TestBilling_RetriesWithoutUsageIfBackendRefusesIt(t *testing.T) {
	for refusal, wantRequests := range map[string]int{
		`{"error":{"message":"unknown field stream_options"}}`:              2,
		`{"detail":"extra inputs are not permitted"}`:                       2,
		`{"error":{"code":"context_length_exceeded","message":"too long"}}`: 1,
		`{"error":{"param":null,"message":"maximum context length is 9"}}`:  1,
	} {
		b := newFakeBackend(t, respondWith(http.StatusBadRequest, refusal))
		h := newHarness(t, pricedBackendConfig, b.url)

		text, _ := h.expectStatus(http.StatusBadRequest, pathChat, requestBody("m", streamField))
		check.Equal(t, text, refusal)
		_, bodies := b.received()
		check.Equal(t, bodies[1:], []string{requestBody("m", streamField)}[:wantRequests-1])
	}
}

func TestBilling_ChargesClientThatHangsUp(t *testing.T) {
	for name, c := range map[string]struct {
		rest string
		want int64
	}{
		"the report follows":     {chatUsage + chatDone, 6000},
		"the report never comes": {"", hiddenTokensMin + 1},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel() // each waits for usageWait
			ctx, hangUp := context.WithCancel(t.Context())
			defer hangUp()
			b := newFakeBackend(t, func(w http.ResponseWriter, r *http.Request) {
				streamEvents(chatText)(w, r)
				<-ctx.Done()
				_, _ = io.WriteString(w, c.rest)
				_ = http.NewResponseController(w).Flush()
				<-r.Context().Done()
			})
			h := newHarness(t, pricedBackendConfig, b.url)

			response, err := h.send(ctx, pathChat, requestBody("m", streamField))
			noError(t, err)
			defer response.Body.Close()
			check.Must(io.ReadFull(response.Body, make([]byte, len(chatText))))
			hangUp()

			check.Equal(t, h.awaitRecord(response.Header.Get(HeaderProof)).Response.OutputTokens, c.want)
		})
	}
}

func TestChargeUnreported_GrowsWithTimeUpToLimit(t *testing.T) {
	for _, c := range []struct {
		fields string
		took   time.Duration
		want   int64
	}{
		{``, time.Second, 8202},
		{``, 5 * time.Minute, 60010},
		{`"n":2,`, time.Second, 16394},
		{`"max_completion_tokens":500,`, time.Hour, 500},
	} {
		response := modelcall.Response{OutputTokens: 10}
		chargeUnreported(&response, check.Must(dialect.Read(dialect.Chat, []byte(requestBody("m", c.fields)))), c.took, true)
		check.Equal(t, response.OutputTokens, c.want)
	}
}

func TestBilling_AssumesNoReasoningAfterOutage(t *testing.T) {
	for name, backend := range map[string]http.HandlerFunc{
		"a reset":         func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) },
		"a login page":    respondWith(http.StatusOK, "<html>"),
		"a broken stream": streamEvents(strings.Replace(chatText, `"stop"`, "null", 1)),
	} {
		h := newHarness(t, pricedBackendConfig, newFakeBackend(t, backend).url)
		response, err := h.send(t.Context(), pathChat, requestBody("m", streamField))
		noError(t, err)
		check.Must(io.Copy(io.Discard, response.Body))
		noError(t, response.Body.Close())

		if charged := h.awaitRecord(response.Header.Get(HeaderProof)).Response.OutputTokens; charged >= hiddenTokensMin {
			t.Errorf("%s costs %d output tokens", name, charged)
		}
	}
}
