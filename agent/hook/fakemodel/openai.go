package fakemodel

import (
	"encoding/json"
	"net/http"
	"strings"
	"time"
)

// readResponses reads a request of the Responses API, which Codex uses.
func readResponses(r *request) (a asked) {
	var items []struct {
		Type, Role      string
		Content, Output json.RawMessage
	}
	if json.Unmarshal(r.Input, &items) != nil {
		a.conversation = []message{{text: textIn(r.Input)}}
		return a // it is plain text
	}

	kind := ""
	for _, i := range items {
		switch {
		case strings.HasSuffix(i.Type, "_output"):
			if kind != "output" {
				a.results = nil
			}
			kind = "output"
			a.results = append(a.results, textIn(i.Output))
		case strings.HasSuffix(i.Type, "_call") || i.Role == "assistant":
			if kind != "model" { // each call of a turn is a separate item
				a.conversation = append(a.conversation, message{model: true})
			}
			kind = "model"
		case i.Role != "":
			kind = "message"
			a.conversation = append(a.conversation, message{text: textIn(i.Content)})
		}
	}

	return a
}

// writeResponses responds in the Responses API with the calls, or with the final text if there are none.
func writeResponses(server *Server, w http.ResponseWriter, req asked, calls []Call) {
	var out []object
	for _, c := range calls {
		if text, isText := c.Input.(string); isText {
			out = append(out, object{
				"type":    "custom_tool_call",
				"id":      server.newID("ctc_"),
				"call_id": server.newID("call_"),
				"name":    c.Tool,
				"input":   text,
				"status":  "completed",
			})
			continue
		}

		o := object{
			"type":      "function_call",
			"id":        server.newID("fc_"),
			"call_id":   server.newID("call_"),
			"name":      c.Tool,
			"arguments": mustJSON(c.Input),
			"status":    "completed",
		}
		if space, name, has := strings.Cut(c.Tool, "::"); has {
			o["namespace"] = space
			o["name"] = name
		}
		out = append(out, o)
	}

	if len(out) == 0 {
		out = []object{{
			"type": "message", "id": server.newID("msg_"), "role": "assistant", "status": "completed",
			"content": []object{{"type": "output_text", "text": done, "annotations": []any{}}},
		}}
	}

	response := func(status string, output []object) object {
		return object{
			"id":         "resp_1",
			"object":     "response",
			"created_at": time.Now().Unix(),
			"status":     status,
			"model":      req.model,
			"output":     output,
			"usage": object{
				"input_tokens": 10, "input_tokens_details": object{"cached_tokens": 0}, "output_tokens": 5,
				"output_tokens_details": object{"reasoning_tokens": 0}, "total_tokens": 15,
			},
		}
	}

	if !req.stream {
		writeJSON(w, response("completed", out))
		return
	}

	events := []event{
		{"response.created", object{"type": "response.created", "response": response("in_progress", []object{})}},
	}
	for i, o := range out {
		for _, kind := range []string{"response.output_item.added", "response.output_item.done"} {
			events = append(events, event{kind, object{"type": kind, "output_index": i, "item": o}})
		}
	}

	writeEvents(w, append(events, event{
		"response.completed", object{"type": "response.completed", "response": response("completed", out)},
	}))
}

// readChat reads a request of the Chat Completions API, which Copilot CLI, Qwen Code and OpenCode use.
func readChat(r *request) (a asked) {
	for _, m := range r.Messages {
		switch m.Role {
		case "assistant":
			a.results = nil
			a.conversation = append(a.conversation, message{model: true})
		case "tool":
			a.results = append(a.results, textIn(m.Content))
		case "user":
			a.conversation = append(a.conversation, message{text: textIn(m.Content)})
		}
	}
	return a
}

func writeChat(s *Server, w http.ResponseWriter, a asked, calls []Call) {
	msg := object{"role": "assistant", "content": done}
	finish := "stop"
	if len(calls) > 0 {
		var made []object
		for i, c := range calls {
			made = append(made, object{
				"index":    i,
				"id":       s.newID("call_"),
				"type":     "function",
				"function": object{"name": c.Tool, "arguments": mustJSON(c.Input)},
			})
		}

		msg = object{"role": "assistant", "content": nil, "tool_calls": made}
		finish = "tool_calls"
	}

	id := s.newID("chatcmpl-")
	usage := object{"prompt_tokens": 10, "completion_tokens": 5, "total_tokens": 15}
	reply := func(kind string, choices []object) object {
		return object{"id": id, "object": kind, "created": time.Now().Unix(), "model": a.model, "choices": choices}
	}
	if !a.stream {
		o := reply("chat.completion", []object{{"index": 0, "message": msg, "finish_reason": finish}})
		o["usage"] = usage
		writeJSON(w, o)
		return
	}

	chunk := func(delta object, finish any) event {
		return event{
			"", reply("chat.completion.chunk", []object{{"index": 0, "delta": delta, "finish_reason": finish}}),
		}
	}

	last := reply("chat.completion.chunk", []object{})
	last["usage"] = usage
	writeEvents(w, []event{chunk(msg, nil), chunk(object{}, finish), {"", last}, {"", "[DONE]"}})
}
