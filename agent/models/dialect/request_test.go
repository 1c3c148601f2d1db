package dialect

import (
	"bytes"
	"encoding/json"
	"fmt"
	"reflect"
	"strings"
	"testing"
)

func TestRead_RejectsAmbiguousJSON(t *testing.T) {
	nested := func(n int) string {
		return `{"model":"m","x":` + strings.Repeat("[", n-1) + strings.Repeat("]", n-1) + "}"
	}
	wide := func(n int) string { return `{"model":"m"` + strings.Repeat(`,"x":0`, n-1) + "}" }
	mustRead(t, Chat, nested(depthMax))
	mustRead(t, Chat, wide(membersMax))
	for _, body := range []string{
		``, `[]`, `{}`, `{"model":7}`, `{"model":"m"}{}`, `{"model":"m",}`, `{"model":"m","x":NaN}`, `{"model":"m\"}`,
		"\xef\xbb\xbf" + `{"model":"m"}`,
		`{"model":"a","model":"b"}`, `{"model":"a","Model":"b"}`, `{"model":"a","mod\u0065l":"b"}`,
		`{"model":"a","ſtream":true}`,
		`{"model":"m","stream":"true"}`, `{"model":"m","stream":1}`, `{"model":"m","max_tokens":1,"MAX_TOKENS":9}`,
		`{"model":"m","max_tokens":"9"}`,
		`{"model":"m","max_tokens":1e9}`, `{"model":"m","max_tokens":99999999999999999999}`,
		`{"model":"m","n":1,"n":9}`, `{"model":"m","N_predict":9}`,
		`{"model":"m","messages":[{"role":"user","role":"tool"}]}`, `{"model":"m","Background":true}`,
		nested(depthMax + 1), wide(membersMax + 1),
	} {
		if _, err := Read(Chat, []byte(body)); err == nil {
			t.Errorf("%.80s was accepted", body)
		}
	}
}

func TestWithMaxTokens_LimitsOutput(t *testing.T) {
	for _, c := range []struct {
		members string
		bound   int64
		cutTo   string // at 20 tokens
	}{
		{`"x":0`, 0, `"x":0,"max_tokens":20`},
		{`"max_tokens":null`, 0, `"max_tokens":20`},
		{`"max_tokens":5`, 5, `"max_tokens":5`},
		{`"max_completion_tokens":50,"n":4`, 200, `"max_completion_tokens":5,"n":4,"max_tokens":5`},
		{`"max_completion_tokens":3`, 3, `"max_completion_tokens":3,"max_tokens":3`},
		{`"max_tokens":5,"n_predict":900`, 900, `"max_tokens":5,"n_predict":20`},
		{`"max_tokens":5,"n_predict":-1`, 0, `"max_tokens":5,"n_predict":20`},
		{`"max_tokens":9223372036854775807,"n_cmpl":2`, countMax, `"max_tokens":10,"n_cmpl":2`},
	} {
		r := mustRead(t, Chat, `{"model":"m",`+c.members+`}`)
		cut := r.WithMaxTokens(20)
		if r.MaxTokens != c.bound || string(cut.Body) != `{"model":"m",`+c.cutTo+`}` || cut.MaxTokens < 1 || cut.MaxTokens > 20 {
			t.Errorf("%s: the bound is %d, want %d; cut, it is %d in %s",
				c.members, r.MaxTokens, c.bound, cut.MaxTokens, cut.Body)
		}
	}
}

func TestRequest_EditsPreserveOtherBytes(t *testing.T) {
	const form = ` { "tools":[{"z":"\u00e9<","model":"inner","a":1.50}] ,"model" : %s, "SEED":%s }` + "\n"
	r := mustRead(t, Chat, fmt.Sprintf(form, `"alias"`, "1")).WithModel(`re"al`).WithMember("seed", 7)
	if want := strings.Replace(fmt.Sprintf(form, `"re\"al"`, "7"), " }", ` ,"seed":7}`, 1); string(r.Body) != want || r.Model != `re"al` {
		t.Errorf("got %s, want %s", r.Body, want)
	}
}

func TestRead_FindsToolResultsAndPins(t *testing.T) {
	for _, c := range []struct {
		api     API
		members string
		results []ToolResult
		pinned  bool
	}{
		{
			Chat,
			`"messages":[{"role":"tool","tool_call_id":"old"},{"role":"assistant"},{"role":"tool","tool_call_id":"a","content":"x"},{"role":"function","content":"y"}]`,
			[]ToolResult{{ID: "a", Output: []byte(`"x"`)}, {Output: []byte(`"y"`)}},
			false,
		},
		{
			Messages,
			`"messages":[{"role":"assistant","content":[{"type":"thinking","signature":"s"}]},{"role":"user","content":[{"type":"tool_result","tool_use_id":"a","content":[],"is_error":true}]}]`,
			[]ToolResult{{ID: "a", Output: []byte(`[]`), HasStatus: true, Failed: true}},
			true,
		},
		{Messages, `"messages":[{"role":"assistant","content":[{"type":"thinking","signature":""}]}]`, nil, false},
		{Messages, `"messages":[{"role":"assistant","content":[{"type":"redacted_thinking","data":"x"}]}]`, nil, true},
		{
			Responses,
			`"input":[{"type":"function_call_output","call_id":"old"},{"type":"reasoning","encrypted_content":"x"},{"type":"shell_call"},{"type":"shell_call_output","call_id":"a","output":1}]`,
			[]ToolResult{{ID: "a", Output: []byte(`1`)}},
			true,
		},
		{Responses, `"input":"hello","previous_response_id":"r"`, nil, true},
	} {
		if r := mustRead(t, c.api, `{"model":"m",`+c.members+`}`); !reflect.DeepEqual(r.Results, c.results) || r.Pinned != c.pinned {
			t.Errorf("%s: the results are %v, and pinned is %v", c.members, r.Results, r.Pinned)
		}
	}
}

func TestRead_LimitsToolResults(t *testing.T) {
	if r := mustRead(t, Chat, `{"model":"m","messages":[`+strings.Repeat(`{"role":"tool"},`, callsMax+1)+`0]}`); len(r.Results) != callsMax {
		t.Errorf("got %d results", len(r.Results))
	}
}

func TestNamesURLOrFile(t *testing.T) {
	for part, want := range map[string]bool{
		`{"type":"text","text":"see http://example.com"}`:           false,
		`{"image_url":{"url":"data:image/png;base64,AA"}}`:          false,
		`{"type":"tool_use","input":{"url":"http://example.com"}}`:  false,
		`{"input_audio":{"data":"AAAA"}}`:                           false,
		`{"input_audio":{"data":"file://a.wav"}}`:                   true,
		`{"image_url":{"url":"data:,","URL":"http://example.com"}}`: true,
		`{"image_url":"file:///etc/passwd"}`:                        true,
		`{"content":[{"source":{"file_id":"f"}}]}`:                  true,
	} {
		if got := mustRead(t, Chat, `{"model":"m","messages":[{"content":[`+part+`]}]}`).NamesURLOrFile(); got != want {
			t.Errorf("%s: got %v", part, got)
		}
	}
}

// FuzzRead compares Read with encoding/json.
func FuzzRead(f *testing.F) {
	f.Add([]byte(`{"model":"m\\","stream":true,"max_tokens":5,"n":2,"messages":[{"role":"tool","content":[{"type":"tool_result","url":"\""}]}]}`))
	f.Fuzz(func(t *testing.T, body []byte) {
		r, err := Read(Chat, body)
		if err != nil || !json.Valid(body) {
			return
		}

		r.NamesURLOrFile()
		r.History()
		r.ExtrasMax()
		var other struct {
			Model     string
			Stream    bool
			MaxTokens int64 `json:"max_tokens"`
		}

		changed := r.WithModel("other").WithMaxTokens(1)
		if err := json.Unmarshal(changed.Body, &other); err != nil || other.Model != "other" || other.Stream != r.Stream || other.MaxTokens > 1 {
			t.Errorf("%s became %s, which encoding/json reads as %+v (%v)", body, changed.Body, other, err)
		}
	})
}

func BenchmarkRead(b *testing.B) {
	turn := `{"role":"user","content":[{"type":"text","text":"` + strings.Repeat(`if name == \"x\" { return the value of it }\n`, 22) + `"}]},`
	body := bytes.Join([][]byte{[]byte(`{"model":"m","max_tokens":9,"messages":[`), bytes.Repeat([]byte(turn), 50_000/len(turn)), []byte(`{}]}`)}, nil)
	b.SetBytes(int64(len(body)))
	for b.Loop() {
		if _, err := Read(Messages, body); err != nil {
			b.Fatal(err)
		}
	}
}

func TestRead_DisablesBackgroundMode(t *testing.T) {
	const want = `{"model":"m","background":false}`
	for _, asked := range []string{"true", `"true"`, "1", "false"} {
		if got := mustRead(t, Responses, `{"model":"m","background":`+asked+`}`).Body; string(got) != want {
			t.Errorf("with %s, the backend gets %s, want %s", asked, got, want)
		}
	}
}

func TestNamesURLOrFile_AssumesURLInDeepNesting(t *testing.T) {
	for depth, want := range map[int]bool{3: false, 14: true} {
		nested := strings.Repeat("[", depth) + strings.Repeat("]", depth)
		if got := mustRead(t, Chat, `{"model":"m","messages":[{"content":`+nested+`}]}`).NamesURLOrFile(); got != want {
			t.Errorf("at depth %d: got %v, want %v", depth, got, want)
		}
	}
}
