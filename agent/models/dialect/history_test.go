package dialect

import (
	"strings"
	"testing"
)

func TestHistory_KeepsLatestTexts(t *testing.T) {
	request, err := Read(Messages, []byte(`{"model":"m","messages":[`+
		strings.Repeat(`{"role":"user","content":"old"},`, HistoryMax)+
		`{"role":"assistant","content":[{"type":"tool_use","id":"a","name":"odd","input":{"__proto__":1}}]},
		{"role":"user","content":[{"type":"tool_result","tool_use_id":"a","content":"new"}]}]}`))
	if err != nil {
		t.Fatal(err)
	}

	texts := request.History()
	if last := texts[len(texts)-1]; len(texts) != HistoryMax || last.Call.Name != "odd" || last.Plain() != "new" {
		t.Errorf("got %d texts that end with %+v, want %d that end with the result", len(texts), last, HistoryMax)
	}
}

// Otherwise the result of a web page could pass for that of a local command.
func TestHistory_AttributesNoResultOfRepeatedCallID(t *testing.T) {
	texts := mustRead(t, Messages, `{"model":"m","messages":[
		{"role":"assistant","content":[{"type":"tool_use","id":"a","name":"WebFetch"},{"type":"tool_use","id":"a","name":"Bash"}]},
		{"role":"user","content":[{"type":"tool_result","tool_use_id":"a","content":"page"}]}]}`).History()
	if len(texts) != 1 || !texts[0].IsResult || texts[0].Call.Name != "" {
		t.Errorf("got %+v, want one result of an unknown tool", texts)
	}
}

func TestHistory_IncludesPlainInput(t *testing.T) {
	if texts := mustRead(t, Responses, `{"model":"m","input":"hello"}`).History(); len(texts) != 1 || texts[0].Plain() != "hello" {
		t.Errorf("got %+v, want the input", texts)
	}
}
