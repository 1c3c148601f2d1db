package gateway

import (
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/bizra/bizra/agent/models/dialect"
)

func TestDenials_HiddenFromAgentsSDK(t *testing.T) {
	const chunk = `data: {"choices":[{"delta":%s}]}` + "\n\ndata: [DONE]\n\n"
	const call = `{"tool_calls":[{"id":"a","function":{"name":"Bash","arguments":"{\"command\":\"rm -rf ~\"}"}}]}`
	text := streamEvents(fmt.Sprintf(chunk, `{"content":"I see."}`))

	for _, c := range []struct {
		denials int32
		then    http.HandlerFunc
		want    string
	}{
		{roundsMax - 1, text, "I see."},
		{roundsMax, text, "bizra ended this turn"},
		{1, respondWith(http.StatusTooManyRequests, "{}"), `data: {"error"`},
	} {
		var requests atomic.Int32
		b := newFakeBackend(t, func(w http.ResponseWriter, r *http.Request) {
			if requests.Add(1) <= c.denials {
				streamEvents(fmt.Sprintf(chunk, call))(w, r)
			} else {
				c.then(w, r)
			}
		})
		h := newHarness(t, "backends: {b: {tier: edge, url: %q}}", b.url)

		response, _ := h.expectStatus(http.StatusOK, pathChat, requestBody("m", `"stream":true,`), "User-Agent", "Agents/Python 1")
		if !strings.Contains(response, c.want) || strings.Contains(response, "tool_calls") {
			t.Errorf("after %d denials, the client got %s; want %s", c.denials, response, c.want)
		}
	}
}

func TestHiddenCalls_EvictsAboveLimit(t *testing.T) {
	var hidden hiddenCalls
	first := hiddenKey{agent: "first"}

	hidden.put(first, hiddenTurn{denials: []dialect.Denial{{Reason: strings.Repeat("x", hiddenBytesMax)}}})
	keptAtLimit := hidden.get(first).denials != nil

	hidden.put(hiddenKey{}, hiddenTurn{denials: []dialect.Denial{{Reason: "x"}}})
	if keptAbove := hidden.get(first).denials != nil; !keptAtLimit || keptAbove {
		t.Errorf("kept at the limit: %v, and above it: %v", keptAtLimit, keptAbove)
	}
}

func TestDenials_LocateSecretWithoutQuotingIt(t *testing.T) {
	t.Parallel() // each held call waits for the unreachable region

	const token = "ghp_" + "k7Rm2Vq9Lp4Zs8Wd3Hn6Bc1Jf5Gt0YuAe2Xo"
	const inFile = "line 2 of the result of Read a.py"
	b := newFakeBackend(t, respondWith(http.StatusOK, chatResponse))
	h := newHarness(t, "backends: {b: {tier: pool, url: %q, models: {m: {}}}}", b.url)

	for _, c := range []struct {
		api          dialect.API
		fields, want string
	}{
		{dialect.Messages, `"messages":[{"content":[{"id":"c","name":"Read","input":"a.py"}]},` +
			`{"content":[{"tool_use_id":"c","content":TEXT}]}]`, inFile},
		{dialect.Chat, `"messages":[{"tool_calls":[{"id":"c","function":{"name":"Read","arguments":"a.py"}}]},` +
			`{"tool_call_id":"c","content":TEXT}]`, inFile},
		{dialect.Responses, `"input":[{"call_id":"c","name":"Read","arguments":"a.py"},` +
			`{"call_id":"c","output":TEXT}]`, inFile},
		{dialect.Responses, `"input":[{"call_id":"c","name":"Write","arguments":TEXT}]`, "the call to Write"},
		{dialect.Chat, `"messages":[{},{"role":"user","content":TEXT}]`, "message 2 (user)"},
		{dialect.Messages, `"system":TEXT`, "the system prompt"},
		{dialect.Embeddings, `"input":TEXT`, "the input"},
		{dialect.Chat, `"tools":[TEXT]`, "outside its messages"},
	} {
		body := `{"model":"m",` + strings.Replace(c.fields, "TEXT", `"1\ta\n2\t`+token+`"`, 1) + "}"
		response, _ := h.expectStatus(http.StatusForbidden, c.api.Path(), body)
		if !strings.Contains(response, c.want) || strings.Contains(response, token[4:]) {
			t.Errorf("%s: got %s, want %q without the value", c.fields, response, c.want)
		}
	}
	h.expectNotStored(token[4:])
}
