package fakemodel

import (
	"encoding/json"
	"net/http"
)

// readAnthropic reads a request of the Messages API.
func readAnthropic(r *request) (a asked) {
	for _, m := range r.Messages {
		a.conversation = append(a.conversation, message{model: m.Role == "assistant", text: textIn(m.Content)})
		var parts []struct {
			Type    string
			Content json.RawMessage
		}
		if json.Unmarshal(m.Content, &parts) != nil {
			continue
		}

		var results []string
		for _, p := range parts {
			if p.Type == "tool_result" {
				results = append(results, textIn(p.Content))
			}
		}

		if results != nil {
			a.results = results
		}
	}
	return a
}

// writeAnthropic responds in the Messages API with the calls, or with the final text if there are none.
func writeAnthropic(s *Server, w http.ResponseWriter, a asked, calls []Call) {
	blocks := []object{{"type": "text", "text": done}}
	stop := "end_turn"
	if len(calls) > 0 {
		blocks = nil
		stop = "tool_use"
		for _, c := range calls {
			blocks = append(blocks,
				object{"type": "tool_use", "id": s.newID("toolu_"), "name": c.Tool, "input": c.Input})
		}
	}

	m := object{
		"id":            s.newID("msg_"),
		"type":          "message",
		"role":          "assistant",
		"model":         a.model,
		"content":       blocks,
		"stop_reason":   stop,
		"stop_sequence": nil,
		"usage":         object{"input_tokens": 10, "output_tokens": 1},
	}

	if !a.stream {
		writeJSON(w, m)
		return
	}

	// A stream begins with the empty message, and then sends each block in three events.
	m["content"] = []object{}
	m["stop_reason"] = nil
	events := []event{{"message_start", object{"type": "message_start", "message": m}}}
	for i, b := range blocks {
		start := object{"type": "text", "text": ""}
		delta := object{"type": "text_delta", "text": b["text"]}
		if b["type"] == "tool_use" {
			start = object{"type": "tool_use", "id": b["id"], "name": b["name"], "input": object{}}
			delta = object{"type": "input_json_delta", "partial_json": mustJSON(b["input"])}
		}
		events = append(events,
			event{"content_block_start", object{"type": "content_block_start", "index": i, "content_block": start}},
			event{"content_block_delta", object{"type": "content_block_delta", "index": i, "delta": delta}},
			event{"content_block_stop", object{"type": "content_block_stop", "index": i}})
	}

	ending := object{"stop_reason": stop, "stop_sequence": nil}
	writeEvents(w, append(events,
		event{"message_delta", object{"type": "message_delta", "delta": ending, "usage": object{"output_tokens": 5}}},
		event{"message_stop", object{"type": "message_stop"}}))
}
