package dialect

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"testing"
)

func mustRead(t testing.TB, api API, body string) *Request {
	t.Helper()
	r, err := Read(api, []byte(body))
	if err != nil {
		t.Fatalf("read the request %.200s: %v", body, err)
	}
	return r
}

// sseStream returns a stream with the given data. An event is named after its type.
func sseStream(data ...string) string {
	return regexp.MustCompile(`data: \{"type":"([^"]+)"`).ReplaceAllString("data: "+strings.Join(data, "\n\ndata: ")+"\n\n", "event: $1\n$0")
}

func quote(s string) string { return string(marshal(s)) }

func chatChunk(delta string) string { return `{"choices":[{"index":0,"delta":` + delta + `}]}` }

func chatCallDelta(index, id, name, arguments string) string {
	return chatChunk(fmt.Sprintf(`{"tool_calls":[{"index":%s,"id":%q,"function":{"name":%q,"arguments":%s}}]}`,
		index, id, name, quote(arguments)))
}

const (
	chatEnd      = `{"choices":[{"index":0,"delta":{},"finish_reason":"stop"}],"usage":{"prompt_tokens":100,"prompt_tokens_details":{"cached_tokens":60},"completion_tokens":7}}`
	messageStart = `{"type":"message_start","message":{"content":[],"usage":{"input_tokens":30,"cache_creation_input_tokens":10,"cache_read_input_tokens":60,"output_tokens":1}}}`
	messageEnd   = `{"type":"message_delta","delta":{"stop_reason":"end_turn"},"usage":{"output_tokens":7}}` + "\n\ndata: " + `{"type":"message_stop"}`
	createdEvent = `{"type":"response.created","response":{"output":[],"error":null}}`
)

func responsesBody(items ...string) string {
	return `{"output":[` + strings.Join(items, ",") + `],"usage":{"input_tokens":100,"input_tokens_details":{"cached_tokens":60},"output_tokens":7}}`
}

func completedEvent(items ...string) string {
	return `{"type":"response.completed","response":` + responsesBody(items...) + `}`
}

func itemEvent(phase string, at int, item string) string {
	return fmt.Sprintf(`{"type":"response.output_item.%s","output_index":%d,"item":%s}`, phase, at, item)
}

func functionCallItem(id, arguments string) string {
	return fmt.Sprintf(`{"type":"function_call","id":"fc_%s","call_id":%[1]q,"name":"Bash","arguments":%s}`,
		id, quote(arguments))
}

// responseWithCalls returns a response with a call of Bash for each of the arguments. Their ids are c0, c1 and so on.
// In a stream, each comes in two pieces.
func responseWithCalls(api API, stream bool, arguments ...string) string {
	var data, whole []string
	for i, a := range arguments {
		id, halves := fmt.Sprint("c", i), []string{a[:len(a)/2], a[len(a)/2:]}
		switch api {
		case Chat:
			whole = append(whole, fmt.Sprintf(`{"id":%q,"type":"function","function":{"name":"Bash","arguments":%s}}`,
				id, quote(a)))
			data = append(data, chatCallDelta(fmt.Sprint(i), id, "Bash", halves[0]), chatCallDelta(fmt.Sprint(i), "", "", halves[1]))
		case Messages:
			const block, delta = `{"type":"tool_use","id":%q,"name":"Bash","input":%s}`, `{"type":"content_block_delta","index":%d,"delta":{"type":"input_json_delta","partial_json":%s}}`
			whole = append(whole, fmt.Sprintf(block, id, a))
			data = append(data, fmt.Sprintf(`{"type":"content_block_start","index":%d,"content_block":`+block+`}`, i, id, "{}"),
				fmt.Sprintf(delta, i, quote(halves[0])), fmt.Sprintf(delta, i, quote(halves[1])), fmt.Sprintf(`{"type":"content_block_stop","index":%d}`,
					i))
		default:
			const delta = `{"type":"response.function_call_arguments.%s","item_id":"fc_%s","output_index":%d,%q:%s}`
			whole = append(whole, functionCallItem(id, a))
			data = append(data, itemEvent("added", i, functionCallItem(id, "")), fmt.Sprintf(delta, "delta", id, i, "delta", quote(halves[0])),
				fmt.Sprintf(delta, "delta", id, i, "delta", quote(halves[1])), fmt.Sprintf(delta, "done", id, i, "arguments", quote(a)), itemEvent("done", i, functionCallItem(id, a)))
		}
	}

	all := strings.Join(whole, ",")
	if !stream {
		return map[API]string{
			Responses: responsesBody(all),
			Chat:      `{"choices":[{"message":{"tool_calls":[` + all + `]}}],"usage":{"prompt_tokens":100,"prompt_tokens_details":{"cached_tokens":60},"completion_tokens":7}}`,
			Messages:  `{"type":"message","content":[` + all + `],"usage":{"input_tokens":40,"cache_read_input_tokens":60,"output_tokens":7}}`,
		}[api]
	}

	ends := map[API][2]string{Chat: {chatChunk(`{"role":"assistant","content":""}`), chatEnd + "\n\ndata: [DONE]"}, Messages: {messageStart, messageEnd}, Responses: {createdEvent, completedEvent(all)}}[api]
	return sseStream(slices.Concat(ends[:1], data, ends[1:])...)
}

// relayResult is the outcome of Relay with a callback that denies the calls with EVIL in them.
type relayResult struct {
	Response
	err       error
	out       string
	evaluated []string
}

func relayTo(w http.ResponseWriter, r *Request, stream bool, from io.Reader) (got relayResult) {
	kind := map[bool]string{true: "text/event-stream; charset=utf-8", false: "application/json"}[stream]
	response := &http.Response{
		Header: http.Header{"Content-Type": {kind}, "Content-Length": {"1"}, "X-Request-Id": {"7"}},
		Body:   io.NopCloser(from),
	}
	got.Response, got.err = Relay(w, response, r, func(calls []ToolCall) []string {
		denials := make([]string, len(calls))
		for i, c := range calls {
			got.evaluated = append(got.evaluated, fmt.Sprintf("%s %s %s", c.ID, c.Name, c.Arguments))
			if bytes.Contains(c.Arguments, []byte("EVIL")) {
				denials[i] = "No."
			}
		}
		return denials
	})

	return got
}

func relayFrom(t testing.TB, api API, stream bool, from io.Reader) relayResult {
	w := httptest.NewRecorder()
	got := relayTo(w, mustRead(t, api, `{"model":"m"}`), stream, from)
	got.out = w.Body.String()
	if !got.Started && len(w.Header())+len(got.out) > 0 || w.Header().Get("Content-Length") != "" {
		t.Errorf("the client got %v %q, and started is %v", w.Header(), got.out, got.Started)
	}
	return got
}

func relayText(t testing.TB, api API, text string) relayResult {
	return relayFrom(t, api, !strings.HasPrefix(text, "{"), strings.NewReader(text))
}

func forEachAPIAndMode(t *testing.T, test func(t *testing.T, api API, stream bool)) {
	for _, api := range []API{Chat, Messages, Responses} {
		for _, stream := range []bool{true, false} {
			t.Run(fmt.Sprint(api, "/", stream), func(t *testing.T) { test(t, api, stream) })
		}
	}
}
