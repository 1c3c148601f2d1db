package dialect

import (
	"strings"
	"testing"
)

func TestNamesStoredObject(t *testing.T) {
	nested := func(depth int) string {
		return `"x":` + strings.Repeat("[", depth) + strings.Repeat("]", depth)
	}

	for fields, want := range map[string]bool{
		`"previous_response_id":"r"`:                                                  true,
		`"previous_response_id":null,"Previous_Response_I\u0044":"r"`:                 true,
		`"conversation":{"id":"c"}`:                                                   true,
		`"extra_body":{"input":[{"id":"msg_1"}]}`:                                     true,
		`"input":[{"type":"item_reference","id":"i","role":"user","content":"x"}]`:    true,
		`"input":[{"id":"msg_1"}]`:                                                    true,
		`"input":[{"ID":"msg_1"}]`:                                                    true,
		`"input":[{"type":"reasoning","id":"rs_1","summary":[],"content":[]}]`:        true,
		`"input":[{"type":"image_generation_call","id":"ig_1","call_id":"c"}]`:        true,
		`"input":[{"type":"mcp_approval_response","approval_request_id":"a"}]`:        true,
		`"input":[{"type":"function_call_output","output":[{"file_id":"f"}]}]`:        true,
		`"prompt":{"variables":{"metadata":{"type":"input_file","file_id":"f"}}}`:     true,
		`"tools":[{"type":"file_search","vector_store_ids":["v"]}]`:                   true,
		`"tools":[{"type":"code_interpreter","container":"cntr_1"}]`:                  true,
		`"tools":[{"container":{"type":"auto","file_ids":["f"]}}]`:                    true,
		`"tools":[{"type":"shell","environment":{"container_id":"c"}}]`:               true,
		`"container":{"id":"c"}`:                                                      true,
		`"messages":[{"content":[{"type":"file","file":{"fileId":"f"}}]}]`:            true,
		`"messages":[{"content":[{"content":[{"source":{"file_id":"f"}}]}]}]`:         true,
		`"messages":[{"role":"assistant","audio":{"id":"a"}}]`:                        true,
		`"messages":[{"role":"system","content":"\u0066ileid://f"}]`:                  true,
		`"thread":{"type":"continue","previous_message_id":"m"}`:                      true,
		`"input":[{"type":"web_search_call","id":"own"},{"id":"msg_1"}]`:              true,
		`"input":[{"type":"code_interpreter_call","id":"own","container_id":"c"}]`:    true,
		`"input":[{"type":"web_search_call","id":"own"}]`:                             false,
		`"input":[{"type":"mcp_approval_response","approval_request_id":"own"}]`:      false,
		`"tools":[{"output_schema":{"properties":{"file_id":{"type":"string"}}}}]`:    false,
		`"thread":{"type":"create"},"diagnostics":{"previous_message_id":"m"}`:        false,
		nested(storedDepthMax + 1):                                                    true,
		nested(storedDepthMax):                                                        false,
		`"previous_response_id":null,"input":"what is a file_id?","store":true`:       false,
		`"input":[{"id":"msg_1","role":"assistant","content":[{"text":"hi"}]}]`:       false,
		`"input":[{"type":"reasoning","id":"rs_1","encrypted_content":"e"}]`:          false,
		`"input":[{"type":"function_call","id":"fc_1","call_id":"c","arguments":""}]`: false,
		`"input":[{"type":"function_call_output","id":"o","output":""}]`:              false,
		`"tools":[{"parameters":{"properties":{"file_id":{"type":"string"}}}}]`:       false,
		`"tools":[{"type":"code_interpreter","container":{"type":"auto"}}]`:           false,
		`"messages":[{"content":[{"type":"tool_use","input":{"file_id":"f"}}]}]`:      false,
		`"stop_token_ids":[1,2],"metadata":{"conversation_id":"c"}`:                   false,
	} {
		request := &Request{Body: []byte("{" + fields + "}")}
		if got := request.NamesStoredObject(func(id string) bool { return id == "own" }); got != want {
			t.Errorf("%s: got %t, want %t", fields, got, want)
		}
	}
}
