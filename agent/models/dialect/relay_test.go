package dialect

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"
)

// events returns a stream with the given data. An event is named after its type.
func events(data ...string) string {
	return regexp.MustCompile(`data: \{"type":"([^"]+)"`).ReplaceAllString("data: "+strings.Join(data, "\n\ndata: ")+"\n\n", "event: $1\n$0")
}

func quote(s string) string { return string(marshal(s)) }

func chunk(delta string) string { return `{"choices":[{"index":0,"delta":` + delta + `}]}` }

func piece(index, id, name, arguments string) string {
	return chunk(fmt.Sprintf(`{"tool_calls":[{"index":%s,"id":%q,"function":{"name":%q,"arguments":%s}}]}`,
		index, id, name, quote(arguments)))
}

const (
	chatEnd      = `{"choices":[{"index":0,"delta":{},"finish_reason":"stop"}],"usage":{"prompt_tokens":100,"prompt_tokens_details":{"cached_tokens":60},"completion_tokens":7}}`
	messageStart = `{"type":"message_start","message":{"content":[],"usage":{"input_tokens":30,"cache_creation_input_tokens":10,"cache_read_input_tokens":60,"output_tokens":1}}}`
	messageEnd   = `{"type":"message_delta","delta":{"stop_reason":"end_turn"},"usage":{"output_tokens":7}}` + "\n\ndata: " + `{"type":"message_stop"}`
	responseHead = `{"type":"response.created","response":{"output":[],"error":null}}`
)

func response(items ...string) string {
	return `{"output":[` + strings.Join(items, ",") + `],"usage":{"input_tokens":100,"input_tokens_details":{"cached_tokens":60},"output_tokens":7}}`
}

func completed(items ...string) string {
	return `{"type":"response.completed","response":` + response(items...) + `}`
}

func itemEvent(phase string, at int, item string) string {
	return fmt.Sprintf(`{"type":"response.output_item.%s","output_index":%d,"item":%s}`, phase, at, item)
}

func function(id, arguments string) string {
	return fmt.Sprintf(`{"type":"function_call","id":"fc_%s","call_id":%[1]q,"name":"Bash","arguments":%s}`,
		id, quote(arguments))
}

// answerWith returns an answer with a call of Bash for each of the arguments. Their ids are c0, c1 and so on. In a
// stream, each comes in two pieces.
func answerWith(api API, stream bool, arguments ...string) string {
	var data, whole []string
	for i, a := range arguments {
		id, halves := fmt.Sprint("c", i), []string{a[:len(a)/2], a[len(a)/2:]}
		switch api {
		case Chat:
			whole = append(whole, fmt.Sprintf(`{"id":%q,"type":"function","function":{"name":"Bash","arguments":%s}}`,
				id, quote(a)))
			data = append(data, piece(fmt.Sprint(i), id, "Bash", halves[0]), piece(fmt.Sprint(i), "", "", halves[1]))
		case Messages:
			const block, delta = `{"type":"tool_use","id":%q,"name":"Bash","input":%s}`, `{"type":"content_block_delta","index":%d,"delta":{"type":"input_json_delta","partial_json":%s}}`
			whole = append(whole, fmt.Sprintf(block, id, a))
			data = append(data, fmt.Sprintf(`{"type":"content_block_start","index":%d,"content_block":`+block+`}`, i, id, "{}"),
				fmt.Sprintf(delta, i, quote(halves[0])), fmt.Sprintf(delta, i, quote(halves[1])), fmt.Sprintf(`{"type":"content_block_stop","index":%d}`,
					i))
		default:
			const delta = `{"type":"response.function_call_arguments.%s","item_id":"fc_%s","output_index":%d,%q:%s}`
			whole = append(whole, function(id, a))
			data = append(data, itemEvent("added", i, function(id, "")), fmt.Sprintf(delta, "delta", id, i, "delta", quote(halves[0])),
				fmt.Sprintf(delta, "delta", id, i, "delta", quote(halves[1])), fmt.Sprintf(delta, "done", id, i, "arguments", quote(a)), itemEvent("done", i, function(id, a)))
		}
	}

	all := strings.Join(whole, ",")
	if !stream {
		return map[API]string{
			Responses: response(all),
			Chat:      `{"choices":[{"message":{"tool_calls":[` + all + `]}}],"usage":{"prompt_tokens":100,"prompt_tokens_details":{"cached_tokens":60},"completion_tokens":7}}`,
			Messages:  `{"type":"message","content":[` + all + `],"usage":{"input_tokens":40,"cache_read_input_tokens":60,"output_tokens":7}}`,
		}[api]
	}

	ends := map[API][2]string{Chat: {chunk(`{"role":"assistant","content":""}`), chatEnd + "\n\ndata: [DONE]"}, Messages: {messageStart, messageEnd}, Responses: {responseHead, completed(all)}}[api]
	return events(slices.Concat(ends[:1], data, ends[1:])...)
}

// relayed is the outcome of Relay with a judge that denies the calls with EVIL in them.
type relayed struct {
	Response
	err    error
	out    string
	judged []string
}

func relayTo(w http.ResponseWriter, r *Request, stream bool, from io.Reader) (got relayed) {
	kind := map[bool]string{true: "text/event-stream; charset=utf-8", false: "application/json"}[stream]
	answer := &http.Response{
		Header: http.Header{"Content-Type": {kind}, "Content-Length": {"1"}, "X-Request-Id": {"7"}},
		Body:   io.NopCloser(from),
	}
	got.Response, got.err = Relay(w, answer, r, func(calls []ToolCall) []string {
		denials := make([]string, len(calls))
		for i, c := range calls {
			got.judged = append(got.judged, fmt.Sprintf("%s %s %s", c.ID, c.Name, c.Arguments))
			if bytes.Contains(c.Arguments, []byte("EVIL")) {
				denials[i] = "No."
			}
		}
		return denials
	})

	return got
}

func relayFrom(t testing.TB, api API, stream bool, from io.Reader) relayed {
	w := httptest.NewRecorder()
	got := relayTo(w, mustRead(t, api, `{"model":"m"}`), stream, from)
	got.out = w.Body.String()
	if !got.Started && len(w.Header())+len(got.out) > 0 || w.Header().Get("Content-Length") != "" {
		t.Errorf("the client got %v %q, and started is %v", w.Header(), got.out, got.Started)
	}
	return got
}

func relayText(t testing.TB, api API, text string) relayed {
	return relayFrom(t, api, !strings.HasPrefix(text, "{"), strings.NewReader(text))
}

func eachForm(t *testing.T, test func(t *testing.T, api API, stream bool)) {
	for _, api := range []API{Chat, Messages, Responses} {
		for _, stream := range []bool{true, false} {
			t.Run(fmt.Sprint(api, "/", stream), func(t *testing.T) { test(t, api, stream) })
		}
	}
}

func TestAllowedCallsPassUnchanged(t *testing.T) {
	eachForm(t, func(t *testing.T, api API, stream bool) {
		in := answerWith(api, stream, `{"a":1}`, `{"b": "é and more"}`, `{"c":3}`)
		for _, from := range []io.Reader{strings.NewReader(in), iotest.OneByteReader(strings.NewReader(in))} {
			got := relayFrom(t, api, stream, from)
			if want := []string{`c0 Bash {"a":1}`, `c1 Bash {"b": "é and more"}`, `c2 Bash {"c":3}`}; got.err != nil || got.out != in || string(got.Body) != in || !slices.Equal(got.judged, want) {
				t.Errorf("judged %q (%v), and the client got\n%s", got.judged, got.err, got.out)
			}
			if got.Usage != (Usage{40, 60, 7}) || got.Estimated || !got.Complete || got.FirstToken.IsZero() {
				t.Errorf("the answer is %+v", got.Response)
			}
		}
	})
}

func TestOnlyTheDeniedCallIsReplaced(t *testing.T) {
	eachForm(t, func(t *testing.T, api API, stream bool) {
		got := relayText(t, api, answerWith(api, stream, `{"a":1}`, `{"EVIL":"xxxxxxxxxxxxEVIL"}`, `{"c":3}`))
		client := relayText(t, api, got.out)
		want := []string{`c0 Bash {"a":1}`, `c1 denied_by_bizra {"reason":"No."}`, `c2 Bash {"c":3}`}
		if got.err != nil || strings.Contains(got.out, "EVIL") || strings.Contains(got.out, "xx") || !slices.Equal(client.judged, want) || client.Usage != (Usage{40, 60, 7}) {
			t.Errorf("the client read %q and %+v (%v) in\n%s", client.judged, client.Usage, got.err, got.out)
		}
	})
}

func TestEveryShapeOfACallIsJudged(t *testing.T) {
	check := func(api API, in string, want ...string) {
		t.Helper()
		got := relayText(t, api, in)
		if got.err != nil || !slices.Equal(got.judged, want) || strings.Contains(got.out, "EVIL") || !strings.Contains(got.out, DeniedTool) || relayText(t, api, got.out).err != nil {
			t.Errorf("judged %q, want %q (%v); the client got\n%s", got.judged, want, got.err, got.out)
		}
	}

	check(Chat, events(piece("0", "a", "x", `{}`), piece("0", "b", "y", `"EVIL"`), "[DONE]"), "a x {}", `b y "EVIL"`)
	check(Chat, events(piece("null", "", "x", `{}`), piece("null", "", "x", `["EVIL"]`), "[DONE]"), " x {}", ` x ["EVIL"]`)
	w := httptest.NewRecorder()
	second := strings.Replace(piece("0", "b", "y", `"EVIL"`), "0", `1,"logprobs":{"token":"EVIL"}`, 1)
	got := relayTo(w, mustRead(t, Chat, `{"model":"m","n":2}`), true, strings.NewReader(events(piece("0", "a", "x", `{}`), second, "[DONE]")))
	if out := w.Body.String(); got.err != nil || !slices.Equal(got.judged, []string{"a x {}", `b y "EVIL"`}) || strings.Contains(out, "EVIL") || !strings.Contains(out, DeniedTool) {
		t.Errorf("two choices: judged %q (%v); the client got\n%s", got.judged, got.err, out)
	}

	check(Chat, events(chunk(`{"function_call":{"name":"x","arguments":"\""}}`), chunk(`{"function_call":{"arguments":"EVIL\""}}`), "[DONE]"), ` x "EVIL"`)
	check(Chat, `{"choices":[{"message":{}},{"index":1,"message":{"tool_calls":[{"id":"a","custom":{"name":"x","input":"EVIL"}}]}}]}`, `a x "EVIL"`)
	check(Chat, events(chunk(`{"content":"hi"}`), "[DONE]", piece("0", "a", "x", `"EVIL"`)), `a x "EVIL"`)
	check(Messages, events(`{"type":"message_start","message":{"content":[{"type":"tool_use","id":"a","name":"x","input":{"EVIL":1}}]}}`, messageEnd), `a x {"EVIL":1}`)
	for item, want := range map[string]string{
		`"custom_tool_call","name":"apply_patch","input":"EVIL"`:                       `apply_patch "EVIL"`,
		`"function_call","namespace":"mcp__db","name":"x","arguments":"\"EVIL\""`:      `mcp__db__x "EVIL"`,
		`"local_shell_call","action":{"command":["EVIL"],"working_directory":"/"}`:     `local_shell {"command":["EVIL"],"working_directory":"/","workdir":"/"}`,
		`"shell_call","action":{"commands":["echo '","EVIL"]}`:                         `shell {"command":"bash -c 'echo '\\'''\nbash -c 'EVIL'"}`,
		`"apply_patch_call","operation":{"type":"delete_file","path":"EVIL"}`:          `apply_patch {"input":"*** Begin Patch\n*** Delete File: EVIL\n\n*** End Patch"}`,
		`"computer_call","action":{"text":"EVIL"}`:                                     `computer {"text":"EVIL"}`,
		`"mcp_approval_request","server_label":"db","name":"x","arguments":"\"EVIL\""`: `mcp__db__x "EVIL"`,
		`"new_kind_call","arguments":{"a":"EVIL"}`:                                     `new_kind {"a":"EVIL"}`,
	} {
		item = `{"call_id":"a","type":` + item + `}`
		check(Responses, response(item), "a "+want)
		check(Responses, events(responseHead, completed(item)), "a "+want)
		check(Responses, events(itemEvent("added", 0, item), completed()), "a "+want)
		check(Responses, events(itemEvent("added", 0, item), itemEvent("done", 0, item), completed(item)), "a "+want)
	}
}

// TestNoClientAssemblesAnUnjudgedCall sends what a hostile backend might. Each answer must fail, or its calls be denied
// as invalid.
func TestNoClientAssemblesAnUnjudgedCall(t *testing.T) {
	evil, good := piece("0", "a", "Bash", `"EVIL"`), answerWith(Responses, true, `{"a":"good"}`)
	for api, answers := range map[API][]string{
		Chat: {
			events(piece("0", "a", "Bash", `{"EVIL"`), "[DONE]"),
			events(piece("0", "a", "EVIL", `{"a"`), piece("0", "", "sh", ":1}"), "[DONE]"),
			events(piece("-1", "a", "EVIL", "{}"), "[DONE]"),
			events(strings.Replace(evil, `"tool_calls"`, `"tool_calls":[],"tool_calls"`, 1), "[DONE]"),
			events(strings.Replace(evil, `tool_calls`, `Tool_Calls`, 1), "[DONE]"),
			"{\"x\":\"\n\ndata: EVIL\n\n\"}",
		},
		Messages: {
			strings.Replace(answerWith(Messages, true, `{"a":1}`), `"input":{}`, `"input":{"EVIL":1}`, 1),
			strings.Replace(answerWith(Messages, true, `{"EVIL":123456}`), `"index":0`, `"index":5`, 1),
		},
		Responses: {
			strings.Replace(good, "good", "EVIL", 1), strings.Replace(good, `"Bash"`, `"EVIL"`, 1),
			strings.Replace(good, completed(function("c0", `{"a":"good"}`)), completed(function("c0", `"EVIL"`)), 1),
			events(`{"type":"response.function_call_arguments.delta","output_index":3,"delta":"EVIL"}`, completed()),
			strings.ReplaceAll(response(function("a", "{}"), function("a", "{}")), "Bash", "EVIL"),
			events(`{"type":"response.output_text.delta","delta":"hi"}`, `{"type":"response.failed","response":`+response(function("a", `"EVIL"`))+`}`),
		},
	} {
		for _, in := range answers {
			if got := relayText(t, api, in); strings.Contains(got.out, "EVIL") || !strings.Contains(in, "EVIL") || got.err == nil && got.InvalidCalls == 0 {
				t.Errorf("%s\njudged %q (%v); the client got\n%s", in, got.judged, got.err, got.out)
			}
		}
	}
}

func TestABrokenStreamReleasesNoCall(t *testing.T) {
	for _, api := range []API{Chat, Messages, Responses} {
		in := answerWith(api, true, `{"a":1}`)
		in = in[:strings.LastIndex(in[:strings.LastIndex(in, "data: {")], "\n\n")+2]
		for _, end := range []error{io.EOF, errors.New("read https://host/?key=SECRET")} {
			got := relayFrom(t, api, true, io.MultiReader(strings.NewReader(in), iotest.ErrReader(end)))
			if got.err == nil || got.Complete || got.judged != nil || !got.Estimated || strings.Contains(got.out, "Bash") || strings.Contains(got.out+got.err.Error(), "SECRET") ||
				!strings.Contains(got.out, `"error":{`) {
				t.Errorf("relay of a broken %s stream = %+v, want an error event without call or secret", api, got)
			}
		}
	}
}

// textAnswers has the opening, the first token and the rest of an answer without calls.
func textAnswers() map[API][3]string {
	return map[API][3]string{
		Chat: {
			": hello\r\n\r\n" + events(chunk(`{"role":"assistant","content":""}`)), events(chunk(`{"content":"é"}`)),
			events(chatEnd, "[DONE]"),
		},
		Messages: {
			events(messageStart, `{"type":"ping"}`, `{"type":"content_block_start","index":0,"content_block":{"type":"thinking","thinking":""}}`),
			"event: content_block_delta\r\ndata:" + `{"index":0,"delta":{"thinking":"é"}}` + "\r\n\r\n",
			events(`{"type":"content_block_delta","index":0,"delta":{"type":"signature_delta","signature":"a+b\/c=="}}`, messageEnd),
		},
		Responses: {
			events(responseHead, itemEvent("added", 0, `{"type":"web_search_call","id":"w"}`)),
			events(`{"type":"response.output_text.delta","delta":"é"}`), events(completed()),
		},
	}
}

func TestTextPassesAtOnceAndUnchanged(t *testing.T) {
	for api, parts := range textAnswers() {
		synctest.Test(t, func(t *testing.T) {
			from, backend := io.Pipe()
			w, done := httptest.NewRecorder(), make(chan relayed)
			go func() { done <- relayTo(w, mustRead(t, api, `{"model":"m"}`), true, iotest.OneByteReader(from)) }()
			for i, want := range []string{"", parts[0] + parts[1], strings.Join(parts[:], "")} {
				_, _ = io.WriteString(backend, parts[i])
				synctest.Wait()
				if w.Body.String() != want || w.Flushed != (i > 0) {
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

func TestErrorsBeforeAndAfterTheFirstToken(t *testing.T) {
	const failure = `{"type":"error","error":{"message":"overloaded"}}`
	for api, parts := range textAnswers() {
		if got := relayText(t, api, parts[0]+events(failure)); got.err == nil || got.Started || string(got.Failure) != failure {
			t.Errorf("%s, before: %+v", api, got)
		}
		in := parts[0] + parts[1] + events(failure)
		if got := relayText(t, api, in+parts[2]); got.err == nil || got.out != in || !got.Estimated || got.Output == 0 {
			t.Errorf("%s, after: %+v", api, got)
		}
	}
}

func TestKeepAlivesWhileCallsAreHeld(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		from, backend := io.Pipe()
		go func() {
			_, _ = io.WriteString(backend, events(piece("0", "a", "x", "{}")))
			<-time.After(keepAliveInterval*3 + time.Second)
			_, _ = io.WriteString(backend, events("[DONE]"))
			_ = backend.Close()
		}()
		if got := relayFrom(t, Chat, true, from); got.out != strings.Repeat(keepAlive, 3)+string(got.Body) {
			t.Errorf("the client got %q", got.out)
		}
	})
}

func TestUsageThatIsNotReported(t *testing.T) {
	text := chunk(`{"content":"` + strings.Repeat("word", 10) + `"}`)
	for _, c := range []struct {
		api  API
		in   string
		want Response
	}{
		{Chat, events(text, text, "[DONE]"), Response{Usage: Usage{3, 0, 20}, Estimated: true}},
		{
			Chat,
			events(text, `{"choices":[{"finish_reason":"length"}],"timings":{"cache_n":4,"prompt_n":5,"predicted_n":6}}`),
			Response{Usage: Usage{5, 4, 6}, Truncated: true},
		},
		{
			Chat, events(text, `{"usage":{"prompt_tokens":-9,"completion_tokens":-9}}`, "[DONE]"),
			Response{Usage: Usage{3, 0, 10}, Estimated: true},
		},
		{Embeddings, `{"data":[{"embedding":[0.5]}],"usage":{"prompt_tokens":9}}`, Response{Usage: Usage{9, 0, 0}}},
	} {
		got := relayText(t, c.api, c.in)
		if have := (Response{Usage: got.Usage, Estimated: got.Estimated, Truncated: got.Truncated}); got.err != nil || !reflect.DeepEqual(have, c.want) {
			t.Errorf("%s: got %+v (%v), want %+v", c.in, have, got.err, c.want)
		}
	}
}

func TestACutPromptIsNoticed(t *testing.T) {
	for words, want := range map[int]bool{100: false, 300: true} { // the backend counts 100 tokens
		r := mustRead(t, Chat, `{"model":"m","messages":[{"content":"`+strings.Repeat("something ", words)+`"}]}`)
		if got := relayTo(httptest.NewRecorder(), r, true, strings.NewReader(events(chatEnd))); got.PromptCut != want {
			t.Errorf("%d words: got %v", words, got.PromptCut)
		}
	}
}

func TestLimitsOfAnAnswer(t *testing.T) {
	for _, over := range []int{0, 1} {
		in := events(chunk(`{"content":"@"}`), "[DONE]")
		in = strings.Replace(in, "@", strings.Repeat("x", answerBytesMax-len(in)+1+over), 1)
		if got := relayText(t, Chat, in); (got.out == in) != (over == 0) || (got.err == nil) != (over == 0) {
			t.Errorf("an event of %d bytes: %v", len(in), got.err)
		}
		if got := relayText(t, Chat, answerWith(Chat, true, slices.Repeat([]string{"{}"}, callsMax+over)...)); (got.err == nil) != (over == 0) {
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

// FuzzRelay reads Relay's output as a client would, and finds no call that the judge denies.
func FuzzRelay(f *testing.F) {
	apis := []API{Chat, Messages, Responses}
	for i, api := range apis {
		f.Add(uint(i), answerWith(api, true, `{"a":1}`, `{"EVIL":2}`))
		for _, reframe := range framings() {
			f.Add(uint(i), reframe(answerWith(api, true, `{"EVIL":2}`)))
		}
		f.Add(uint(i), answerWith(api, false, `{"a":1}`, `{"EVIL":2}`))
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
		if judged := relayText(t, api, got.out).Calls; slices.ContainsFunc(judged, func(c ToolCall) bool { return bytes.Contains(c.Arguments, []byte("EVIL")) }) {
			t.Fatalf("the client finds %q in %q", judged, got.out)
		}
	})
}
