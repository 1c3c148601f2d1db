package gateway

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/bizra/bizra/agent/approval"
	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/internal/governtest"
	"github.com/bizra/bizra/agent/models/dialect"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/governance/budget"
	"github.com/bizra/bizra/governance/effect"
)

func TestToolCalls_AreEvaluatedAndRecorded(t *testing.T) {
	var blocks []string
	for i, call := range []string{
		`"Bash","input":{"command":"make"}`,
		`"Bash","input":{"command":"rm -rf ~/Documents"}`,
		`"Bash","input":{"command":"git reset --hard"}`,
		`"Bash","input":{"command":"ls","command":"rm -rf ~"}`,
		`"my_tool","input":{"job":7}`,
		`"computer","input":{"type":"click","x":1,"y":2}`,
		`"terminal","input":{"macro":7}`,
	} {
		blocks = append(blocks, fmt.Sprintf(`{"type":"tool_use","id":"c%d","name":%s}`, i, call))
	}
	var turns atomic.Int32
	b := newFakeBackend(t, func(w http.ResponseWriter, _ *http.Request) {
		content := map[bool]string{true: strings.Join(blocks, ",")}[turns.Add(1) == 1]
		_, _ = io.WriteString(w, `{"type":"message","content":[`+content+`]}`)
	})
	h := newHarness(t, "backends: {b: {tier: edge, url: %q}}", b.url)
	rules := settings.DefaultPolicy()
	rules.Region = "a"
	rules.Tools = effect.Declarations{"my_tool": {Does: "changes"}}
	noError(t, homefile.WriteJSON(h.home.Path(settings.FilePolicy), rules, false))

	response, _ := h.expectStatus(http.StatusOK, pathMessages, requestBody("m", ""))
	for i, block := range blocks {
		if denied := i != 0 && i != 4; strings.Contains(response, block) == denied {
			t.Errorf("%s: denied must be %v in %s", block, denied, response)
		}
	}
	if strings.Count(response, dialect.DeniedTool) != 5 || !strings.Contains(response, approval.NewManager(h.home).PendingCalls()[0].ID) {
		t.Errorf("the denials are %s", response)
	}

	const result = `{"type":"tool_result","tool_use_id":%q,"content":"x","is_error":%v}`
	for range 2 { // a client may retry
		h.expectStatus(http.StatusOK, pathMessages, fmt.Sprintf(`{"model":"m","messages":[{"role":"user","content":[`+result+","+result+","+result+","+result+`]}]}`,
			"c0", false, "c1", true, "c4", true, "never made", false))
	}
	var got []string
	for r, err := range h.home.Store.Records() {
		noError(t, err)
		if r.Tool != "model" {
			got = append(got, fmt.Sprintf("%s %s %s undeclared=%v",
				r.Tool, r.Decision, r.Result, effect.LabelsOf(r.Effects).Has(string(effect.Undeclared))))
		}
	}
	want := []string{
		"terminal ask  undeclared=true", "computer ask  undeclared=true", "my_tool allow failed undeclared=false",
		"Bash ask  undeclared=false", "Bash deny  undeclared=false", "Bash allow done undeclared=false",
	}
	if !slices.Equal(got, want) {
		t.Errorf("the log has %q, want %q", got, want)
	}
}

func TestToolCalls_EvaluatesResponsesAPITools(t *testing.T) {
	t.Parallel() // each held call waits for the unreachable region

	for _, item := range []string{
		`"local_shell_call","action":{"command":["rm","hosts"],"working_directory":"/etc"}`,
		`"shell_call","action":{"commands":["cat <<END","rm -rf ~","END"]}`,
		`"apply_patch_call","operation":{"type":"delete_file","path":"/etc/hosts"}`,
		`"custom_tool_call","name":"apply_patch","input":"*** Begin Patch\n*** Delete File: /etc/hosts\n*** End Patch"`,
	} {
		b := newFakeBackend(t, respondWith(http.StatusOK, `{"output":[{"call_id":"a","type":`+item+`}]}`))
		h := newHarness(t, "backends: {b: {tier: edge, url: %q}}", b.url)
		if response, _ := h.expectStatus(http.StatusOK, dialect.Responses.Path(), `{"model":"m"}`); !strings.Contains(response, "The rule ") {
			t.Errorf("%s became %s", item, response)
		}
	}
}

func TestToolCalls_ContextReachesConditionsButNotBackend(t *testing.T) {
	const call = `{"type":"tool_use","id":"c","name":"get_orders","input":{"customer":"1"}}`
	h, b := newSingleBackendHarness(t, respondWith(http.StatusOK, `{"type":"message","content":[`+call+`]}`))
	noError(t, os.WriteFile(h.home.Path(settings.FileRules), []byte(`rules:
  - {name: own, deny: {tool: get_orders}, when: args.customer != context.user}
  - {name: known, deny: {tool: model}, when: '!has(context.user)'}`), 0o600))

	for facts, passes := range map[string]bool{`{"user":"1"}`: true, `{"user":"2"}`: false} {
		response, _ := h.expectStatus(http.StatusOK, pathMessages, requestBody("m", ""), HeaderContext, facts)
		if strings.Contains(response, call) != passes {
			t.Errorf("with the context %s the answer is %s, want the call in it: %v", facts, response, passes)
		}
	}
	for _, facts := range []string{`user=1`, `{"user":"` + strings.Repeat("1", policy.ContextBytesMax) + `"}`} {
		h.expectStatus(http.StatusBadRequest, pathMessages, requestBody("m", ""), HeaderContext, facts)
	}
	if requests, _ := b.received(); requests[0].Header.Get(HeaderContext) != "" {
		t.Errorf("the backend got the headers %v, want no context", requests[0].Header)
	}
}

func TestToolCalls_OnlyNamedSessionHasOwnApprovals(t *testing.T) {
	t.Parallel() // each held call waits for the unreachable region

	const call = `{"type":"tool_use","id":"c","name":"Bash","input":{"command":"git reset --hard"}}`

	for header, want := range map[string]int{HeaderSession: 2, "X-Claude-Code-Session-Id": 1} {
		h, _ := newSingleBackendHarness(t, respondWith(http.StatusOK, `{"type":"message","content":[`+call+`]}`))
		for _, session := range []string{"alice", "bob", "alice"} {
			h.expectStatus(http.StatusOK, pathMessages, requestBody("m", ""), header, session)
		}

		if got := len(approval.NewManager(h.home).PendingCalls()); got != want {
			t.Errorf("with two values of %s, %d calls wait, want %d", header, got, want)
		}
	}
}

func TestToolCalls_LimitsTotalArgumentSize(t *testing.T) {
	h, _ := newSingleBackendHarness(t, nil)
	x := &exchange{
		learn:   func() error { return nil },
		r:       httptest.NewRequestWithContext(t.Context(), http.MethodPost, pathChat, nil),
		token:   ListTokens(h.home.Dir)[0],
		session: "s",
		request: &dialect.Request{},
	}

	half := []byte(`{"text":"` + strings.Repeat("a", argumentsBytesMax/2-len(`{"text":""}`)) + `"}`)
	got := h.newEvaluator(x)([]dialect.ToolCall{
		{ID: "a", Name: "search_notes", Arguments: half},
		{ID: "b", Name: "search_notes", Arguments: half},
		{ID: "c", Name: "search_notes", Arguments: []byte("1")},
	})
	if got[0]+got[1] != "" || !strings.Contains(got[2], "smaller calls") {
		t.Errorf("the denials are %q, want one for the byte above the limit", got)
	}
}

func TestToolCalls_NamedSessionHasBudget(t *testing.T) {
	const call = `{"type":"tool_use","id":"c","name":"Bash","input":{"command":"make"}}`
	const response = `{"type":"message","content":[` + call + `]}`
	h, _ := newSingleBackendHarness(t, respondWith(http.StatusOK, response))
	governtest.WriteTierMax(t, h.home.Settings, budget.Nano)

	for header, want := range map[string]int{HeaderSession: 7, "X-Claude-Code-Session-Id": 7, "Unrelated": 9} {
		allowed := 0
		for range 9 {
			got, _ := h.expectStatus(http.StatusOK, pathMessages, requestBody("m", ""), header, "name in "+header)
			if !strings.Contains(got, "budget of 7 calls") {
				allowed++
			}
			h.sessions.endIdleTurns(t.Context(), h.governor, 0)
		}
		if allowed != want {
			t.Errorf("with the header %s, %d of 9 calls reach the client, want %d", header, allowed, want)
		}
	}
}

func TestToolCalls_RequestApprovalForEachEndUser(t *testing.T) {
	t.Parallel() // each held call waits for the unreachable region
	const call = `{"type":"message","content":[{"type":"tool_use","id":"c","name":"delete_account","input":{}}]}`
	for name, c := range map[string]struct {
		field    string
		header   []string
		requests int
	}{
		"user":              {field: `"user":%q`, requests: 2},
		"safety identifier": {field: `"user":"app","safety_identifier":%q`, requests: 2},
		"metadata":          {field: `"metadata":{"user_id":%q}`, requests: 2},
		"one conversation":  {`"user":%q`, []string{HeaderSession, "room"}, 2},
		"agent CLI":         {`"metadata":{"user_id":%q}`, []string{"X-Claude-Code-Session-Id", "s"}, 1},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			h, _ := newSingleBackendHarness(t, respondWith(http.StatusOK, call))
			for _, user := range []string{"alice", "bob"} {
				body := `{"model":"m","messages":[],` + fmt.Sprintf(c.field, user) + `}`
				h.expectStatus(http.StatusOK, pathMessages, body, c.header...)
			}
			if got := len(approval.NewManager(h.home).PendingCalls()); got != c.requests {
				t.Errorf("two users have %d requests, want %d", got, c.requests)
			}
		})
	}
}
