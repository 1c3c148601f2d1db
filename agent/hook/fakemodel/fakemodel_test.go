package fakemodel

import (
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"
)

// TestServer_FollowsPlanInEveryAPI has a conversation of two turns with each API: a prompt, and the result of the first
// call.
func TestServer_FollowsPlanInEveryAPI(t *testing.T) {
	prompt := Plan{{{"sh", map[string]any{"command": "ls"}}}, {{"write", map[string]any{"path": "a"}}}}.Prompt()
	for _, c := range []struct{ path, tools, first, second, called string }{
		{
			"/v1/messages?beta=true", `"tools":[{"name":"sh"}]`,
			`"messages":[{"role":"user","content":"PROMPT"}]`,
			`"messages":[{"role":"user","content":[{"type":"text","text":"PROMPT"}]},{"role":"assistant","content":[]},{"role":"user","content":[{"type":"tool_result","content":"RESULT"}]}]`,
			`"type":"tool_use"`,
		},
		{
			"/v1/responses", `"tools":[{"type":"function","name":"sh"}]`,
			`"input":[{"type":"message","role":"user","content":[{"type":"input_text","text":"PROMPT"}]}]`,
			`"input":[{"type":"message","role":"user","content":"PROMPT"},{"type":"function_call"},{"type":"function_call"},{"type":"function_call_output","output":"RESULT"}]`,
			`"type":"function_call"`,
		},
		{
			"/v1/chat/completions", `"tools":[{"function":{"name":"sh"}}]`,
			`"messages":[{"role":"system","content":"x"},{"role":"user","content":"PROMPT"}]`,
			`"messages":[{"role":"user","content":"PROMPT"},{"role":"assistant"},{"role":"tool","content":"RESULT"}]`,
			`"type":"function"`,
		},
		{
			"/v1beta/models/x:generateContent", `"tools":[{"functionDeclarations":[{"name":"sh"}]}]`,
			`"contents":[{"role":"user","parts":[{"text":"PROMPT"}]}]`,
			`"contents":[{"role":"user","parts":[{"text":"PROMPT"}]},{"role":"model","parts":[]},{"role":"user","parts":[{"functionResponse":{"response":{"output":"RESULT"}}}]}]`,
			`"functionCall"`,
		},
	} {
		s, err := Start(t.Context())
		if err != nil {
			t.Fatal(err)
		}

		for i, body := range []string{c.first, c.second} {
			for _, stream := range []string{"false", "true"} {
				text := strings.ReplaceAll(`{"model":"m","stream":`+stream+`,`+c.tools+`,`+body+`}`, "PROMPT", prompt)
				response := post(t, s.URL+c.path, text)
				if tool := []string{`"sh"`, `"write"`}[i]; !strings.Contains(response, tool) || !strings.Contains(response, c.called) {
					t.Errorf("%s, turn %d, stream %s: the answer has no call of %s: %s",
						c.path, i+1, stream, tool, response)
				}
			}
		}

		if response := post(t, s.URL+c.path, `{`+c.tools+`}`); !strings.Contains(response, done) {
			t.Errorf("%s without a plan: %s", c.path, response)
		}
		if all := s.Results(); len(all) != 2 || slices.ContainsFunc(all, func(r string) bool { return !strings.Contains(r, "RESULT") }) {
			t.Errorf("%s: the results are %q, want RESULT from each of the two second turns", c.path, all)
		}
		if err := s.Close(); err != nil {
			t.Error(err)
		}
	}
}

func post(t *testing.T, url, body string) string {
	t.Helper()
	r, err := http.Post(url, "application/json", strings.NewReader(body)) //nolint:noctx // to this process
	if err != nil {
		t.Fatal(err)
	}
	defer r.Body.Close()

	text, err := io.ReadAll(r.Body)
	if err != nil || r.StatusCode != http.StatusOK {
		t.Fatalf("POST %s = %s, %v, want 200: %s", url, r.Status, err, text)
	}
	return string(text)
}
