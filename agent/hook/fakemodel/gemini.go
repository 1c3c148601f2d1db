package fakemodel

import (
	"net/http"
	"strings"
)

func readGemini(r *request) asked {
	a := asked{wantsJSON: r.GenerationConfig.ResponseMIMEType == "application/json"}
	for _, c := range r.Contents {
		var text strings.Builder
		var results []string
		for _, p := range c.Parts {
			text.WriteString(p.Text + "\n")
			if p.FunctionResponse != nil {
				results = append(results, string(p.FunctionResponse.Response))
			}
		}

		if results != nil {
			a.results = results
		}
		a.conversation = append(a.conversation, message{model: c.Role == "model", text: text.String()})
	}

	return a
}

func writeGemini(s *Server, w http.ResponseWriter, req asked, calls []Call) {
	text := done
	if req.wantsJSON && !req.hasTools { // the CLI asks which model to use, or whether the agent continues
		text = `{"complexity_reasoning":"","complexity_score":10,"reasoning":"",` +
			`"model_choice":"flash","next_speaker":"user"}`
	}

	parts := []object{{"text": text}}
	if len(calls) > 0 {
		parts = nil
		for _, c := range calls {
			parts = append(parts, object{
				"functionCall":     object{"name": c.Tool, "args": c.Input, "id": s.newID("fc")},
				"thoughtSignature": "c2ln",
			})
		}
	}

	o := object{
		"candidates": []object{
			{"content": object{"role": "model", "parts": parts}, "finishReason": "STOP", "index": 0},
		},
		"usageMetadata": object{"promptTokenCount": 10, "candidatesTokenCount": 5, "totalTokenCount": 15},
		"modelVersion":  "stand-in",
		"responseId":    s.newID("r"),
	}
	if req.stream {
		writeEvents(w, []event{{"", o}})
		return
	}
	writeJSON(w, o)
}
