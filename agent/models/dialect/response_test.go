package dialect

import (
	"fmt"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
)

func TestResponse_EvaluatesEveryCallShape(t *testing.T) {
	check := func(api API, in string, want ...string) {
		t.Helper()
		got := relayText(t, api, in)
		if got.err != nil || !slices.Equal(got.evaluated, want) || strings.Contains(got.out, "EVIL") || !strings.Contains(got.out, DeniedTool) || relayText(t, api, got.out).err != nil {
			t.Errorf("evaluated %q, want %q (%v); the client got\n%s", got.evaluated, want, got.err, got.out)
		}
	}

	check(Chat, sseStream(chatCallDelta("0", "a", "x", `{}`), chatCallDelta("0", "b", "y", `"EVIL"`), "[DONE]"), "a x {}", `b y "EVIL"`)
	check(Chat, sseStream(chatCallDelta("null", "", "x", `{}`), chatCallDelta("null", "", "x", `["EVIL"]`), "[DONE]"), " x {}", ` x ["EVIL"]`)
	w := httptest.NewRecorder()
	second := strings.Replace(chatCallDelta("0", "b", "y", `"EVIL"`), "0", `1,"logprobs":{"token":"EVIL"}`, 1)
	got := relayTo(w, mustRead(t, Chat, `{"model":"m","n":2}`), true, strings.NewReader(sseStream(chatCallDelta("0", "a", "x", `{}`), second, "[DONE]")))
	if out := w.Body.String(); got.err != nil || !slices.Equal(got.evaluated, []string{"a x {}", `b y "EVIL"`}) || strings.Contains(out, "EVIL") || !strings.Contains(out, DeniedTool) {
		t.Errorf("two choices: evaluated %q (%v); the client got\n%s", got.evaluated, got.err, out)
	}

	check(Chat, sseStream(chatChunk(`{"function_call":{"name":"x","arguments":"\""}}`), chatChunk(`{"function_call":{"arguments":"EVIL\""}}`), "[DONE]"), ` x "EVIL"`)
	check(Chat, `{"choices":[{"message":{}},{"index":1,"message":{"tool_calls":[{"id":"a","custom":{"name":"x","input":"EVIL"}}]}}]}`, `a x "EVIL"`)
	check(Chat, sseStream(chatChunk(`{"content":"hi"}`), "[DONE]", chatCallDelta("0", "a", "x", `"EVIL"`)), `a x "EVIL"`)
	check(Messages, sseStream(`{"type":"message_start","message":{"content":[{"type":"tool_use","id":"a","name":"x","input":{"EVIL":1}}]}}`, messageEnd), `a x {"EVIL":1}`)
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
		check(Responses, responsesBody(item), "a "+want)
		check(Responses, sseStream(createdEvent, completedEvent(item)), "a "+want)
		check(Responses, sseStream(itemEvent("added", 0, item), completedEvent()), "a "+want)
		check(Responses, sseStream(itemEvent("added", 0, item), itemEvent("done", 0, item), completedEvent(item)), "a "+want)
	}
}

// TestResponse_RejectsAmbiguousCalls sends what a hostile backend might. Each response must fail, or its calls be
// denied as invalid.
func TestResponse_RejectsAmbiguousCalls(t *testing.T) {
	evil, good := chatCallDelta("0", "a", "Bash", `"EVIL"`), responseWithCalls(Responses, true, `{"a":"good"}`)
	for api, responses := range map[API][]string{
		Chat: {
			sseStream(chatCallDelta("0", "a", "Bash", `{"EVIL"`), "[DONE]"),
			sseStream(chatCallDelta("0", "a", "EVIL", `{"a"`), chatCallDelta("0", "", "sh", ":1}"), "[DONE]"),
			sseStream(chatCallDelta("-1", "a", "EVIL", "{}"), "[DONE]"),
			sseStream(strings.Replace(evil, `"tool_calls"`, `"tool_calls":[],"tool_calls"`, 1), "[DONE]"),
			sseStream(strings.Replace(evil, `tool_calls`, `Tool_Calls`, 1), "[DONE]"),
			"{\"x\":\"\n\ndata: EVIL\n\n\"}",
		},
		Messages: {
			strings.Replace(responseWithCalls(Messages, true, `{"a":1}`), `"input":{}`, `"input":{"EVIL":1}`, 1),
			strings.Replace(responseWithCalls(Messages, true, `{"EVIL":123456}`), `"index":0`, `"index":5`, 1),
		},
		Responses: {
			strings.Replace(good, "good", "EVIL", 1), strings.Replace(good, `"Bash"`, `"EVIL"`, 1),
			strings.Replace(good, completedEvent(functionCallItem("c0", `{"a":"good"}`)), completedEvent(functionCallItem("c0", `"EVIL"`)), 1),
			sseStream(`{"type":"response.function_call_arguments.delta","output_index":3,"delta":"EVIL"}`, completedEvent()),
			strings.ReplaceAll(responsesBody(functionCallItem("a", "{}"), functionCallItem("a", "{}")), "Bash", "EVIL"),
			sseStream(`{"type":"response.output_text.delta","delta":"hi"}`, `{"type":"response.failed","response":`+responsesBody(functionCallItem("a", `"EVIL"`))+`}`),
		},
	} {
		for _, in := range responses {
			if got := relayText(t, api, in); strings.Contains(got.out, "EVIL") || !strings.Contains(in, "EVIL") || got.err == nil && got.InvalidCalls == 0 {
				t.Errorf("%s\nevaluated %q (%v); the client got\n%s", in, got.evaluated, got.err, got.out)
			}
		}
	}
}

// TestResponse_RejectsDeltasThatClientsSkip hides the piece "echo " from a client, so that the guard would see `echo rm
// x` and the agent run `rm x`. Other cases move a piece to another call, or make the guard take arguments for a free
// text.
func TestResponse_RejectsDeltasThatClientsSkip(t *testing.T) {
	const head, tail = `{"command":"`, `rm x"}`
	chat := func(middle string) string {
		return sseStream(chatCallDelta("0", "a", "Bash", head)) + middle + sseStream(chatCallDelta("0", "", "", tail), "[DONE]")
	}
	custom := func(id, input string) string {
		return chatChunk(fmt.Sprintf(`{"tool_calls":[{"id":%q,"custom":{"name":"sh","input":%q}}]}`, id, input))
	}
	const start = `{"type":"content_block_start","index":%d,"content_block":{"type":"tool_use","id":"a","name":"Bash","input":{}}}`
	delta := func(at int, text string) string {
		return fmt.Sprintf(`{"type":"content_block_delta","index":%d,"delta":{"type":"input_json_delta","partial_json":%q}}`,
			at, text)
	}
	messages := func(middle string) string {
		return sseStream(messageStart, fmt.Sprintf(start, 0), delta(0, head)) + middle + sseStream(delta(0, tail), messageEnd)
	}
	shifted := func(phantom string) string {
		return sseStream(messageStart, phantom, fmt.Sprintf(start, 1), delta(1, head+tail), messageEnd)
	}
	responses := func(middle string) string {
		const d = `{"type":"response.function_call_arguments.delta","output_index":0,"delta":%q}`
		return sseStream(itemEvent("added", 0, functionCallItem("a", head)), middle, fmt.Sprintf(d, tail), completedEvent())
	}
	echo, block := chatCallDelta("0", "", "", "echo "), sseStream(delta(0, "echo "))
	item := func(rest string) string { return responsesBody(`{"call_id":"a","type":` + rest + `}`) }
	for api, in := range map[API]string{
		Chat: chat(sseStream(echo)), Messages: messages(block),
		Responses: responses(`{"type":"response.function_call_arguments.delta","output_index":0,"delta":"echo "}`),
	} {
		if got := relayText(t, api, in); got.err != nil || !slices.Equal(got.evaluated, []string{`a Bash {"command":"echo rm x"}`}) {
			t.Errorf("%s without a trick: evaluated %q (%v)", api, got.evaluated, got.err)
		}
	}

	for api, responses := range map[API]map[string]string{
		Chat: {
			"named event":    chat("event: thread.x\n" + sseStream(echo)),
			"message":        chat(sseStream(strings.Replace(echo, "delta", "message", 1))),
			"other object":   chat(sseStream(`{"object":"x",` + echo[1:])),
			"invalid escape": chat(sseStream(`{"x":"\x",` + echo[1:])),
			"other space":    chat(sseStream("\u00a0" + echo)),
			"number":         chat(sseStream(strings.Replace(echo, `"echo "`, "1", 1))),
			"second choice":  chat(sseStream(strings.Replace(echo, "[", `[{"index":0},`, 1))),
			"other choice":   chat(sseStream(strings.Replace(chatCallDelta("0", "b", "x", "1"), "0", "1", 1))),
			"custom piece":   chat(sseStream(chatChunk(`{"tool_calls":[{"custom":{"input":"echo "}}]}`))),
			"custom legacy":  sseStream(chatChunk(`{"function_call":{"name":"Bash","arguments":"{\"command\":\"rm x\"}","custom":{"input":" "}}}`), "[DONE]"),
			"joined texts":   sseStream(custom("a", "r"), custom("b", "m x"), "[DONE]"),
			"after the end":  sseStream(custom("a", "rm x"), "[DONE]", custom("a", "/tmp")),
			"no empty line":  sseStream(custom("a", "rm x"), chatEnd) + "data: " + custom("a", "/tmp"),
			"prototype":      sseStream(chatChunk(`{"__proto__":{"tool_calls":[{"function":{"name":"sh","arguments":"rm x"}}]}}`), "[DONE]"),
		},
		Messages: {
			"ping":           messages("event: ping\ndata: " + delta(0, "echo ") + "\n\n"),
			"no name":        messages("data: " + delta(0, "echo ") + "\n\n"),
			"two spaces":     messages(strings.Replace(block, "event: ", "event:  ", 1)),
			"no type":        messages(strings.Replace(block, `"type":"content_block_delta",`, "", 1)),
			"no index":       messages(strings.Replace(block, `"index":0,`, "", 1)),
			"text delta":     messages(strings.Replace(block, "input_json_delta", "text_delta", 1)),
			"after its stop": messages(sseStream(`{"type":"content_block_stop","index":0}`)),
			"block in ping":  shifted(`{"type":"ping","index":0,"content_block":{"type":"text"}}`),
			"second start":   shifted(`{"type":"message_start","message":{"content":[{"type":"text"}]}}`),
		},
		Responses: {
			"unknown event": responses(`{"type":"response.function_call_x","output_index":0,"delta":"echo "}`),
			"other family":  responses(`{"type":"response.custom_tool_call_input.delta","output_index":0,"delta":"echo "}`),
			"two kinds":     sseStream(itemEvent("done", 0, `{"type":"custom_tool_call","call_id":"a","name":"Bash","input":`+quote(head+tail)+`}`), completedEvent(functionCallItem("a", head+tail))),
			"false folder":  item(`"local_shell_call","action":{"command":["rm x"],"workdir":"/tmp"}`),
			"two lines":     item(`"apply_patch_call","operation":{"type":"delete_file","path":"a\n/../rm x"}`),
		},
	} {
		for name, in := range responses {
			if got := relayText(t, api, in); got.err == nil || strings.Contains(got.out, "m x") {
				t.Errorf("%s, %s: evaluated %q (%v)", api, name, got.evaluated, got.err)
			}
		}
	}

	if got := relayText(t, Responses, item(`"custom_tool_call","name":"sh","arguments":"echo ","input":"rm x"`)); !slices.Equal(got.evaluated, []string{`a sh "rm x"`}) {
		t.Errorf("evaluated %q (%v)", got.evaluated, got.err)
	}
}

func TestResponse_IgnoresEmptyCallFields(t *testing.T) {
	for _, member := range []string{
		`"function_call":{"name":"","arguments":""}`, `"function_call":{"name":null}`, `"function_call":{}`,
		`"function_call":""`, `"tool_calls":[ ]`, `"tool_calls":{}`, `"tool_calls":""`, `"tool_calls":[null,{}]`,
		`"tool_calls":[{"index":0,"id":"","type":"function","function":{"name":"","arguments":""},"custom":{}}]`,
	} {
		message := `{"content":"4",` + member + `}`
		for in, calls := range map[string]int{
			`{"error":{},"choices":[{"message":` + message + `}]}`: 0,
			sseStream(chatChunk(message), "[DONE]"):                0,
			sseStream(chatChunk(message), chatCallDelta("0", "a", "x", "{"), chatChunk(message), chatCallDelta("0", "", "", "}"), "[DONE]"): 1,
		} {
			if got := relayText(t, Chat, in); got.err != nil || got.out != in || len(got.evaluated) != calls {
				t.Errorf("%s: evaluated %q (%v), want %d calls; the client got %s", in, got.evaluated, got.err, calls, got.out)
			}
		}
	}

	for _, entry := range []string{
		`{"name":"x","arguments":"EVIL"}`, `{"function":{"arguments":"EVIL"}}`, `"EVIL"`,
		`{"function":{"name":"x","arguments":"\"EVIL\""},"custom":{"name":""}}`,
	} {
		got := relayText(t, Chat, `{"choices":[{"message":{"tool_calls":[`+entry+`]}}]}`)
		if strings.Contains(got.out, "EVIL") {
			t.Errorf("%s passed as an empty call", entry)
		}
	}
}

func TestResponse_RenumbersCallsWithoutGaps(t *testing.T) {
	for _, arguments := range []string{`"good"`, `"EVIL"`} {
		numbered := func(a, b string) string {
			return sseStream(chatCallDelta(a, "a", "x", "{"), chatCallDelta(b, "b", "y", arguments), chatCallDelta(a, "", "", "}"), "[DONE]")
		}

		want := relayText(t, Chat, numbered("0", "1"))
		for _, in := range []string{numbered("1", "2"), numbered("0", "7"), numbered("1", "0"), numbered("3", "null")} {
			if got := relayText(t, Chat, in); got.err != nil || got.out != want.out || !slices.Equal(got.evaluated, want.evaluated) {
				t.Errorf("%s: the client got %s (%v), want %s", in, got.out, got.err, want.out)
			}
		}
	}
}

func TestResponse_ShellIsHostedOnlyIfRequested(t *testing.T) {
	const (
		hosted = `{"type":"shell","environment":{"type":"container_auto"}}`
		local  = `{"type":"shell"}`
		item   = `{"type":"shell_call","call_id":"a","action":{"commands":["EVIL"]},"environment":{"type":"container_reference"}}`
	)
	in := sseStream(createdEvent, itemEvent("added", 0, item),
		`{"type":"response.shell_call_command.delta","output_index":0,"delta":"EVIL"}`, itemEvent("done", 0, item),
		`{"type":"response.shell_call_output_content.delta","item_id":"o1","output_index":1,"delta":{"stdout":"hi"}}`,
		`{"type":"response.new_search_call_query.delta","output_index":2,"delta":"hi"}`, completedEvent(item))

	for tools, passes := range map[string]bool{
		hosted: true, "": false, local: false, hosted + "," + local: false,
		hosted + `,{"type":"local_shell"}`: false, hosted + `,{"type":"function","name":"shell"}`: false,
	} {
		w := httptest.NewRecorder()
		got := relayTo(w, mustRead(t, Responses, `{"model":"m","tools":[`+tools+`]}`), true, strings.NewReader(in))
		if out := w.Body.String(); got.err != nil || (out == in) != passes || strings.Contains(out, "EVIL") != passes {
			t.Errorf("with the tools [%s], the client got %s (%v); want it unchanged: %v", tools, out, got.err, passes)
		}
	}
}

// argumentsByPosition assembles calls as OpenAI's SDK for Python does: the first list sets their places.
func argumentsByPosition(stream string) (arguments []string) {
	for line := range strings.Lines(stream) {
		isFirst := len(arguments) == 0
		for choice := range parse([]byte(strings.TrimPrefix(line, "data: "))).get("choices").items() {
			for entry := range choice.get("delta").get("tool_calls").items() {
				if text := entry.get("function").get("arguments").text(); isFirst {
					arguments = append(arguments, text)
				} else {
					arguments[entry.index()] += text
				}
			}
		}
	}
	return slices.DeleteFunc(arguments, func(text string) bool { return text == "" })
}

func TestResponse_ShiftedListDoesNotMixArguments(t *testing.T) {
	const (
		a = `{"index":0,"id":"a","function":{"name":"x","arguments":"\"EV"}}`
		b = `{"index":1,"id":"b","function":{"name":"y","arguments":"\"O"}}`
	)
	list := func(entries ...string) string {
		return chatChunk(`{"tool_calls":[` + strings.Join(entries, ",") + `]}`)
	}

	for want, in := range map[string]string{
		`"EVEN" "OIL"`: sseStream(list(`{"index":0}`, a, b), chatCallDelta("0", "", "", `EN"`), chatCallDelta("1", "", "", `IL"`), "[DONE]"),
		`"EVEN OIL"`:   sseStream(list(a, `{"index":0,"function":{"arguments":"EN O"}}`), chatCallDelta("0", "", "", `IL"`), "[DONE]"),
	} {
		got := relayText(t, Chat, in)
		if assembled := strings.Join(argumentsByPosition(got.out), " "); got.err != nil || assembled != want {
			t.Errorf("%s: the client assembles %s (%v), want %s", in, assembled, got.err, want)
		}
	}
}

func TestResponse_AllowsEmptyArgumentsAmongOtherCalls(t *testing.T) {
	forEachAPIAndMode(t, func(t *testing.T, api API, stream bool) {
		in := responseWithCalls(api, stream, "", `{"a":1}`, "", `{"EVIL":2}`, "")
		in = strings.ReplaceAll(in, `"input":}`, `"input":{}}`) // Messages has an object, not a text
		want := []string{"c0 Bash {}", `c1 Bash {"a":1}`, "c2 Bash {}", `c3 denied_by_bizra {"reason":"No."}`, "c4 Bash {}"}

		got := relayText(t, api, in)
		if client := relayText(t, api, got.out); got.err != nil || got.InvalidCalls > 0 || !slices.Equal(client.evaluated, want) {
			t.Errorf("the client read %q (%v), want %q, in\n%s", client.evaluated, got.err, want, got.out)
		}
	})
}

// A client may join the calls at one index or with one ID. If the first call stayed empty, its tool would then run
// with the arguments of the second.
func TestResponse_SpellsOutEmptyArgumentsAmongOtherCalls(t *testing.T) {
	const second = `{"a":1}`
	for name, c := range map[string]struct{ first, next string }{
		"own index":    {chatCallDelta("0", "a", "x", ""), chatCallDelta("1", "b", "y", second)},
		"shared index": {chatCallDelta("0", "a", "x", ""), chatCallDelta("0", "b", "y", second)},
		"no index":     {chatCallDelta("null", "a", "x", ""), chatCallDelta("null", "b", "y", second)},
		"shared ID":    {chatCallDelta("0", "a", "x", ""), chatCallDelta("1", "a", "y", second)},
		"no arguments": {chatChunk(`{"tool_calls":[{"id":"a","function":{"name":"x"}}]}`), chatCallDelta("1", "b", "y", second)},
		"legacy":       {chatChunk(`{"function_call":{"name":"x","arguments":""}}`), chatCallDelta("0", "b", "y", second)},
	} {
		got := relayText(t, Chat, sseStream(c.first, c.next, "[DONE]"))
		spelledOut := strings.Count(got.out, `{"arguments":"{}","name":"x"}`) == 1 && strings.Contains(got.out, c.next)
		client := relayText(t, Chat, got.out)
		if got.err != nil || len(got.evaluated) != 2 || !spelledOut || !slices.Equal(client.evaluated, got.evaluated) {
			t.Errorf("%s: evaluated %q (%v), want both calls, and {} for the first in\n%s", name, got.evaluated, got.err, got.out)
		}
	}
}
