package gateway

import (
	"net/http"
	"strings"
	"testing"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/sdk/wire/describe"
)

const pricedBackendConfig = "backends: {b: {tier: pool, url: %q, models: {m: {input: 3, cached: 0.3, output: 15}}}}"

func TestCost_RecordsAllBilledUsage(t *testing.T) {
	next := make(chan http.HandlerFunc, 1)
	b := newFakeBackend(t, func(w http.ResponseWriter, r *http.Request) { (<-next)(w, r) })
	h := newHarness(t, pricedBackendConfig, b.url)

	const (
		chat    = `{"usage":{"prompt_tokens":100,"completion_tokens":10`
		message = `{"usage":{"input_tokens":100,"output_tokens":10`
		plain   = "100 in, 10 out, $0.00045"
	)
	writing := strings.Replace(streamStart, "70", `70,"cache_creation_input_tokens":1000,"output_tokens":1`, 1)
	endingWith := func(counts string) string { return strings.Replace(streamEnd, `"output_tokens":3`, counts, 1) }

	for _, c := range []struct{ path, response, want string }{
		{
			pathMessages,
			message + `,"iterations":[{"input_tokens":50000,"output_tokens":100},{"input_tokens":100,"output_tokens":10}]}}`,
			"50100 in, 110 out, $0.15195",
		},
		{pathMessages, message + `,"iterations":[{"model":"advisor","input_tokens":100}]}}`, "about " + plain},
		{pathMessages, message + `,"cache_creation_input_tokens":100000}}`, "100100 in, 10 out, $0.37545"},
		{pathMessages, message + `,"cache_creation":{"ephemeral_1h_input_tokens":1000}}}`, "1100 in, 10 out, $0.00645"},
		{pathMessages, message + `,"server_tool_use":{"web_search_requests":2}}}`, "about 100 in, 10 out, $0.02045"},
		{pathMessages, message + `,"speed":"fast"}}`, "about " + plain},
		{pathMessages, writing + streamFirstToken + endingWith(`"input_tokens":70,"output_tokens":2`), "1070 in, 2 out, $0.00399"},
		{pathMessages, writing + streamFirstToken + streamFirstToken + endingWith(""), "about 1070 in, 2 out, $0.00399"},
		{pathChat, chat + `,"total_tokens":1010}}`, "100 in, 910 out, $0.01395"},
		{pathChat, chat + `,"completion_tokens_details":{"reasoning_tokens":900}}}`, "100 in, 910 out, $0.01395"},
		{pathChat, chat + `,"completion_tokens_details":{"reasoning_tokens":9},"total_tokens":110}}`, plain},
		{pathChat, chat + `,"completion_tokens_details":{"audio_tokens":9}}}`, "about " + plain},
		{pathChat, chat + `,"prompt_tokens_details":{"cache_write_tokens":80}}}`, "100 in, 10 out, $0.00051"},
		{pathChat, chat + `,"prompt_cache_hit_tokens":90}}`, "10 in, 90 cached, 10 out, $0.000207"},
		{pathChat, chat + `,"cache_read_input_tokens":90,"total_tokens":110}}`, "10 in, 90 cached, 10 out, $0.000207"},
		{pathChat, chat + `,"cache_read_input_tokens":90,"total_tokens":200}}`, "100 in, 90 cached, 10 out, $0.000477"},
		{pathChat, chat + `,"novel_tokens":7}}`, "about " + plain},
		{pathChat, chat + `,"":{"":{"":{"":{"":0}}}}}}`, "about " + plain},
		{pathChat, chat + `,"passes":[{"prompt_tokens":7}]}}`, "about " + plain},
		{pathChat, chat + `,"novel_tokens":0,"queue_time":0.2,"cost":0.0001}}`, plain},
		{pathChat, chat + `,"cost":0.5}}`, "about 100 in, 10 out, $0.50"},
		{pathChat, chat + `},"service_tier":"priority"}`, "about " + plain},
		{pathChat, `{"x_groq":` + chat + `}}}`, plain},
		{pathChat, `{"choices":[` + chat + `}}]}`, plain},
		{pathChat, `{"usage":{"prompt_tokens":100.0,"completion_tokens":"10"}}`, plain},
		{"/v1/responses", message + `},"output":[{"type":"web_search_call"}]}`, "about 100 in, 10 out, $0.01045"},
		{"/v1/responses", message + `},"output":[{"type":"image_generation_call"}]}`, "about " + plain},
		{"/v1/embeddings", `{"usage":{"total_tokens":100}}`, "100 in, 0 out, $0.0003"},
	} {
		if strings.HasPrefix(c.response, "{") {
			next <- respondWith(http.StatusOK, c.response)
		} else {
			next <- streamEvents(c.response)
		}

		_, header := h.expectStatus(http.StatusOK, c.path, requestBody("m", ""))
		if got := describe.Usage(h.awaitRecord(header.Get(HeaderProof)).Response); got != c.want {
			t.Errorf("%s is recorded as %q, want %q", c.response, got, c.want)
		}
	}
}

func TestCost_ReservesWorstCase(t *testing.T) {
	h := newHarness(t, pricedBackendConfig, newFakeBackend(t, respondWith(http.StatusOK, `{"choices":[]}`)).url)
	policy := settings.DefaultPolicy()
	policy.Region = "eu"
	policy.Budget.Session.Cost = 100_000
	noError(t, homefile.WriteJSON(h.home.Path(settings.FilePolicy), policy, false))

	ask := func(status int, session, fields, part string) {
		t.Helper()
		body := `{"model":"m","max_tokens":1,` + fields + `"messages":[{"role":"user","content":[` + part + `]}]}`
		h.expectStatus(status, pathChat, body, HeaderSession, session)
	}

	// The backend reports no counts, so the second request shows that the estimate leaves the image's bytes out too.
	image := `{"type":"image_url","image_url":{"url":"data:image/png;base64,` + strings.Repeat("A", 400_000) + `"}}`
	ask(http.StatusOK, "images", "", image)
	h.awaitRecord("")
	ask(http.StatusOK, "images", "", image)

	text := `{"type":"text","text":"` + strings.Repeat("a ", 10_000) + `"}`
	ask(http.StatusOK, "minutes", `"cache_control":{},`, text)
	ask(http.StatusForbidden, "hour", `"cache_control":{"ttl":"1h"},`, text)
	ask(http.StatusForbidden, "searches", `"tools":[{"type":"web_search_20250305","max_uses":5}],`, text)
}
