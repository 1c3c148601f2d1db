package dialect

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

// TestNoPieceThatAClientSkipsIsJudged hides the piece "echo " from a client, so that the judge would see `echo rm x`
// and the agent run `rm x`. Other cases move a piece to another call, or make the judge take arguments for a free text.
func TestNoPieceThatAClientSkipsIsJudged(t *testing.T) {
	const head, tail = `{"command":"`, `rm x"}`
	chat := func(middle string) string {
		return events(piece("0", "a", "Bash", head)) + middle + events(piece("0", "", "", tail), "[DONE]")
	}
	custom := func(id, input string) string {
		return chunk(fmt.Sprintf(`{"tool_calls":[{"id":%q,"custom":{"name":"sh","input":%q}}]}`, id, input))
	}
	const start = `{"type":"content_block_start","index":%d,"content_block":{"type":"tool_use","id":"a","name":"Bash","input":{}}}`
	delta := func(at int, text string) string {
		return fmt.Sprintf(`{"type":"content_block_delta","index":%d,"delta":{"type":"input_json_delta","partial_json":%q}}`,
			at, text)
	}
	messages := func(middle string) string {
		return events(messageStart, fmt.Sprintf(start, 0), delta(0, head)) + middle + events(delta(0, tail), messageEnd)
	}
	shifted := func(phantom string) string {
		return events(messageStart, phantom, fmt.Sprintf(start, 1), delta(1, head+tail), messageEnd)
	}
	responses := func(middle string) string {
		const d = `{"type":"response.function_call_arguments.delta","output_index":0,"delta":%q}`
		return events(itemEvent("added", 0, function("a", head)), middle, fmt.Sprintf(d, tail), completed())
	}
	echo, block := piece("0", "", "", "echo "), events(delta(0, "echo "))
	item := func(rest string) string { return response(`{"call_id":"a","type":` + rest + `}`) }
	for api, in := range map[API]string{
		Chat: chat(events(echo)), Messages: messages(block),
		Responses: responses(`{"type":"response.function_call_arguments.delta","output_index":0,"delta":"echo "}`),
	} {
		if got := relayText(t, api, in); got.err != nil || !slices.Equal(got.judged, []string{`a Bash {"command":"echo rm x"}`}) {
			t.Errorf("%s without a trick: judged %q (%v)", api, got.judged, got.err)
		}
	}

	for api, answers := range map[API]map[string]string{
		Chat: {
			"named event":    chat("event: thread.x\n" + events(echo)),
			"message":        chat(events(strings.Replace(echo, "delta", "message", 1))),
			"other object":   chat(events(`{"object":"x",` + echo[1:])),
			"invalid escape": chat(events(`{"x":"\x",` + echo[1:])),
			"other space":    chat(events("\u00a0" + echo)),
			"number":         chat(events(strings.Replace(echo, `"echo "`, "1", 1))),
			"second choice":  chat(events(strings.Replace(echo, "[", `[{"index":0},`, 1))),
			"other choice":   chat(events(strings.Replace(piece("0", "b", "x", "1"), "0", "1", 1))),
			"custom piece":   chat(events(chunk(`{"tool_calls":[{"custom":{"input":"echo "}}]}`))),
			"custom legacy":  events(chunk(`{"function_call":{"name":"Bash","arguments":"{\"command\":\"rm x\"}","custom":{"input":" "}}}`), "[DONE]"),
			"joined texts":   events(custom("a", "r"), custom("b", "m x"), "[DONE]"),
			"after the end":  events(custom("a", "rm x"), "[DONE]", custom("a", "/tmp")),
			"no empty line":  events(custom("a", "rm x"), chatEnd) + "data: " + custom("a", "/tmp"),
			"prototype":      events(chunk(`{"__proto__":{"tool_calls":[{"function":{"name":"sh","arguments":"rm x"}}]}}`), "[DONE]"),
		},
		Messages: {
			"ping":           messages("event: ping\ndata: " + delta(0, "echo ") + "\n\n"),
			"no name":        messages("data: " + delta(0, "echo ") + "\n\n"),
			"two spaces":     messages(strings.Replace(block, "event: ", "event:  ", 1)),
			"no type":        messages(strings.Replace(block, `"type":"content_block_delta",`, "", 1)),
			"no index":       messages(strings.Replace(block, `"index":0,`, "", 1)),
			"text delta":     messages(strings.Replace(block, "input_json_delta", "text_delta", 1)),
			"after its stop": messages(events(`{"type":"content_block_stop","index":0}`)),
			"block in ping":  shifted(`{"type":"ping","index":0,"content_block":{"type":"text"}}`),
			"second start":   shifted(`{"type":"message_start","message":{"content":[{"type":"text"}]}}`),
		},
		Responses: {
			"unknown event": responses(`{"type":"response.function_call_x","output_index":0,"delta":"echo "}`),
			"other family":  responses(`{"type":"response.custom_tool_call_input.delta","output_index":0,"delta":"echo "}`),
			"two kinds":     events(itemEvent("done", 0, `{"type":"custom_tool_call","call_id":"a","name":"Bash","input":`+quote(head+tail)+`}`), completed(function("a", head+tail))),
			"false folder":  item(`"local_shell_call","action":{"command":["rm x"],"workdir":"/tmp"}`),
			"two lines":     item(`"apply_patch_call","operation":{"type":"delete_file","path":"a\n/../rm x"}`),
		},
	} {
		for name, in := range answers {
			if got := relayText(t, api, in); got.err == nil || strings.Contains(got.out, "m x") {
				t.Errorf("%s, %s: judged %q (%v)", api, name, got.judged, got.err)
			}
		}
	}

	if got := relayText(t, Responses, item(`"custom_tool_call","name":"sh","arguments":"echo ","input":"rm x"`)); !slices.Equal(got.judged, []string{`a sh "rm x"`}) {
		t.Errorf("judged %q (%v)", got.judged, got.err)
	}
}

func TestSmallPiecesCannotFillTheMemory(t *testing.T) {
	for _, over := range []int{0, 1} {
		for name, in := range map[string]string{
			"events": strings.Repeat("\n", piecesMax-2+over) + events("[DONE]"),
			"pieces": events(chunk(`{"tool_calls":[{"id":"a"}`+strings.Repeat(",{}", piecesMax-1+over)+`]}`), "[DONE]"),
			"type":   events(`{"type":"`+strings.Repeat("x", typeBytesMax+over)+`"}`, "[DONE]"),
		} {
			if got := relayText(t, Chat, in); (got.err == nil) != (over == 0) {
				t.Errorf("%s, %d over the limit: %v", name, over, got.err)
			}
		}
	}
}
