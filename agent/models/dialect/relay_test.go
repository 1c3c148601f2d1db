package dialect

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"

	"github.com/bizra/bizra/test/kit/check"
)

func TestRelay_ForwardsAllowedCallsUnchanged(t *testing.T) {
	forEachAPIAndMode(t, func(t *testing.T, api API, stream bool) {
		in := responseWithCalls(api, stream, `{"a":1}`, `{"b": "é and more"}`, `{"c":3}`)
		for _, from := range []io.Reader{strings.NewReader(in), iotest.OneByteReader(strings.NewReader(in))} {
			got := relayFrom(t, api, stream, from)
			if want := []string{`c0 Bash {"a":1}`, `c1 Bash {"b": "é and more"}`, `c2 Bash {"c":3}`}; got.err != nil || got.out != in || string(got.Body) != in || !slices.Equal(got.evaluated, want) {
				t.Errorf("evaluated %q (%v), and the client got\n%s", got.evaluated, got.err, got.out)
			}
			if got.Usage != (Usage{40, 60, 7}) || got.Estimated || !got.Complete || got.FirstToken.IsZero() {
				t.Errorf("the answer is %+v", got.Response)
			}
		}
	})
}

func TestRelay_ReplacesOnlyDeniedCall(t *testing.T) {
	forEachAPIAndMode(t, func(t *testing.T, api API, stream bool) {
		got := relayText(t, api, responseWithCalls(api, stream, `{"a":1}`, `{"EVIL":"xxxxxxxxxxxxEVIL"}`, `{"c":3}`))
		client := relayText(t, api, got.out)
		want := []string{`c0 Bash {"a":1}`, `c1 denied_by_bizra {"reason":"No."}`, `c2 Bash {"c":3}`}
		if got.err != nil || strings.Contains(got.out, "EVIL") || strings.Contains(got.out, "xx") || !slices.Equal(client.evaluated, want) || client.Usage != (Usage{40, 60, 7}) {
			t.Errorf("the client read %q and %+v (%v) in\n%s", client.evaluated, client.Usage, got.err, got.out)
		}
	})
}

func TestRelay_BrokenStreamReleasesNoCall(t *testing.T) {
	for _, api := range []API{Chat, Messages, Responses} {
		in := responseWithCalls(api, true, `{"a":1}`)
		in = in[:strings.LastIndex(in[:strings.LastIndex(in, "data: {")], "\n\n")+2]
		for _, end := range []error{io.EOF, errors.New("read https://host/?key=SECRET")} {
			got := relayFrom(t, api, true, io.MultiReader(strings.NewReader(in), iotest.ErrReader(end)))
			if got.err == nil || got.Complete || got.evaluated != nil || !got.Estimated || strings.Contains(got.out, "Bash") || strings.Contains(got.out+got.err.Error(), "SECRET") ||
				!strings.Contains(got.out, `"error":{`) {
				t.Errorf("relay of a broken %s stream = %+v, want an error event without call or secret", api, got)
			}
		}
	}
}

// textResponses has the opening, the first token and the rest of a response without calls.
func textResponses() map[API][3]string {
	return map[API][3]string{
		Chat: {
			": hello\r\n\r\n" + sseStream(chatChunk(`{"role":"assistant","content":""}`)), sseStream(chatChunk(`{"content":"é"}`)),
			sseStream(chatEnd, "[DONE]"),
		},
		Messages: {
			sseStream(messageStart, `{"type":"ping"}`, `{"type":"content_block_start","index":0,"content_block":{"type":"thinking","thinking":""}}`),
			"event: content_block_delta\r\ndata:" + `{"index":0,"delta":{"thinking":"é"}}` + "\r\n\r\n",
			sseStream(`{"type":"content_block_delta","index":0,"delta":{"type":"signature_delta","signature":"a+b\/c=="}}`, messageEnd),
		},
		Responses: {
			sseStream(createdEvent, itemEvent("added", 0, `{"type":"web_search_call","id":"w"}`)),
			sseStream(`{"type":"response.output_text.delta","delta":"é"}`), sseStream(completedEvent()),
		},
	}
}

func TestRelay_ForwardsTextImmediately(t *testing.T) {
	for api, parts := range textResponses() {
		synctest.Test(t, func(t *testing.T) {
			from, backend := io.Pipe()
			w, done := httptest.NewRecorder(), make(chan relayResult)
			go func() { done <- relayTo(w, mustRead(t, api, `{"model":"m"}`), true, iotest.OneByteReader(from)) }()
			for i, want := range []string{parts[0], parts[0] + parts[1], strings.Join(parts[:], "")} {
				_, _ = io.WriteString(backend, parts[i])
				synctest.Wait()
				if w.Body.String() != want || !w.Flushed {
					t.Errorf("%s, part %d: the client has %q", api, i, w.Body)
				}
			}

			_ = backend.CloseWithError(errors.New("the client has hung up"))
			if got := <-done; got.err != nil || got.Usage != (Usage{40, 60, 7}) || w.Header().Get("X-Request-Id") != "7" {
				t.Errorf("relay of %s = %+v with headers %v, want the backend's usage and id", api, got, w.Header())
			}
		})
	}
}

func TestRelay_ForwardsErrorsBeforeAndAfterFirstToken(t *testing.T) {
	const failure = `{"type":"error","error":{"message":"overloaded"}}`
	for api, parts := range textResponses() {
		early := parts[0] + sseStream(failure)
		if got := relayText(t, api, early); got.err == nil || got.out != early || string(got.Failure) != failure {
			t.Errorf("%s, before: %+v", api, got)
		}
		in := parts[0] + parts[1] + sseStream(failure)
		if got := relayText(t, api, in+parts[2]); got.err == nil || got.out != in || !got.Estimated || got.Output == 0 {
			t.Errorf("%s, after: %+v", api, got)
		}
	}
}

func TestRelay_ForwardsErrorWithoutHeldCall(t *testing.T) {
	const call = `{"type":"function_call","call_id":"a","name":"x","arguments":"EVIL"}`
	const failed = `{"type":"response.failed","response":{"error":{"code":"server_error"},"output":[` + call + `]}}`

	got := relayText(t, Responses, sseStream(createdEvent, itemEvent("added", 0, call), failed))
	if !strings.Contains(got.out, "event: response.failed") || !strings.Contains(got.out, "server_error") || strings.Contains(got.out, "EVIL") {
		t.Errorf("the client got %q, want the error without the call", got.out)
	}
}

func TestRelay_PassesOrdinaryItems(t *testing.T) {
	var keys []string
	for i := range 300 {
		keys = append(keys, fmt.Sprintf(`"k%d":1`, i))
	}

	for _, c := range []struct {
		api           API
		in            string
		wantEvaluated int
	}{
		{Responses, `{"output":[{"type":"multi_agent_call","id":"m","call_id":"c","action":"spawn_agent","arguments":"{}"}]}`, 0},
		{Responses, `{"output":[{"type":"tool_search_call","id":"t","call_id":"c","execution":"server","arguments":{}}]}`, 0},
		{Responses, `{"output":[{"type":"tool_search_call","id":"t","call_id":"c","execution":"client","arguments":{}}]}`, 1},
		{Messages, `{"content":[{"type":"tool_use","id":"t","name":"x","input":{` + strings.Join(keys, ",") + `}}]}`, 1},
	} {
		if got := relayFrom(t, c.api, false, strings.NewReader(c.in)); got.err != nil || got.out != c.in || len(got.evaluated) != c.wantEvaluated {
			t.Errorf("%.100s became %.100s (%v) with %d evaluated calls, want %d", c.in, got.out, got.err, len(got.evaluated), c.wantEvaluated)
		}
	}
}

func TestRelay_SendsKeepAlivesWhileHoldingCalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		from, backend := io.Pipe()
		go func() {
			_, _ = io.WriteString(backend, sseStream(chatCallDelta("0", "a", "x", "{}")))
			<-time.After(keepAliveInterval * 7 / 2)
			_, _ = io.WriteString(backend, sseStream("[DONE]"))
			_ = backend.Close()
		}()
		if got := relayFrom(t, Chat, true, from); got.out != strings.Repeat(keepAlive, 3)+string(got.Body) {
			t.Errorf("the client got %q", got.out)
		}
	})
}

func TestRelay_LimitsResponseSizeAndCalls(t *testing.T) {
	for _, over := range []int{1, 0}[:check.ByTier(1, 2)] {
		in := sseStream(chatChunk(`{"content":"@"}`), "[DONE]")
		in = strings.Replace(in, "@", strings.Repeat("x", responseBytesMax-len(in)+1+over), 1)
		if got := relayText(t, Chat, in); (got.out == in) != (over == 0) || (got.err == nil) != (over == 0) {
			t.Errorf("an event of %d bytes: %v", len(in), got.err)
		}
		if got := relayText(t, Chat, responseWithCalls(Chat, true, slices.Repeat([]string{"{}"}, callsMax+over)...)); (got.err == nil) != (over == 0) {
			t.Errorf("%d calls: %v", callsMax+over, got.err)
		}
	}
}

func TestWriteError(t *testing.T) {
	w := httptest.NewRecorder()
	WriteError(w, Messages, http.StatusRequestEntityTooLarge, "too long")
	if want := `{"error":{"message":"too long","type":"request_too_large"},"type":"error"}`; w.Body.String() != want || w.Code != http.StatusRequestEntityTooLarge {
		t.Errorf("got %d %s", w.Code, w.Body)
	}
}

// FuzzRelay reads Relay's output as a client would, and finds no call that the callback denies.
func FuzzRelay(f *testing.F) {
	apis := []API{Chat, Messages, Responses}
	for i, api := range apis {
		f.Add(uint(i), responseWithCalls(api, true, `{"a":1}`, `{"EVIL":2}`))
		for _, reframe := range framings() {
			f.Add(uint(i), reframe(responseWithCalls(api, true, `{"EVIL":2}`)))
		}
		f.Add(uint(i), responseWithCalls(api, false, `{"a":1}`, `{"EVIL":2}`))
	}
	f.Fuzz(func(t *testing.T, n uint, in string) {
		api := apis[n%3]
		got := relayText(t, api, in)
		if strings.HasPrefix(in, "{") && got.Started && !json.Valid([]byte(got.out)) {
			t.Fatalf("the client got %q", got.out)
		}
		if got.err == nil && len(got.Calls) == 0 {
			if again := relayFrom(t, api, !strings.HasPrefix(in, "{"), strings.NewReader(got.out)); again.out != got.out {
				t.Fatalf("the client got %q, which is not in the usual form %q", got.out, again.out)
			}
		}
		if evaluated := relayText(t, api, got.out).Calls; slices.ContainsFunc(evaluated, func(c ToolCall) bool { return bytes.Contains(c.Arguments, []byte("EVIL")) }) {
			t.Fatalf("the client finds %q in %q", evaluated, got.out)
		}
	})
}

func TestRelay_EvaluatesStreamWithWrongContentType(t *testing.T) {
	request := mustRead(t, Chat, `{"model":"m","stream":true}`)
	got := relayTo(httptest.NewRecorder(), request, false, strings.NewReader(responseWithCalls(Chat, true, "{}")))
	if got.err != nil || len(got.evaluated) != 1 {
		t.Errorf("evaluated %q (%v), want one call", got.evaluated, got.err)
	}
}

func TestRelay_LimitsEventsAndDeltas(t *testing.T) {
	for _, over := range []int{1, 0}[:check.ByTier(1, 2)] {
		for name, in := range map[string]string{
			"events": sseStream(chatCallDelta("0", "a", "x", "{}")) + strings.Repeat("\n", piecesMax-3+over) + sseStream("[DONE]"),
			"pieces": sseStream(chatChunk(`{"tool_calls":[{"id":"a"}`+strings.Repeat(",{}", piecesMax-1+over)+`]}`), "[DONE]"),
			"type":   sseStream(`{"type":"`+strings.Repeat("x", typeBytesMax+over)+`"}`, "[DONE]"),
		} {
			if got := relayText(t, Chat, in); (got.err == nil) != (over == 0) {
				t.Errorf("%s, %d over the limit: %v", name, over, got.err)
			}
		}
	}
}
