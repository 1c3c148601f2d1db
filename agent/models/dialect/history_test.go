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
