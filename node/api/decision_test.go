package api_test

import (
	"context"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/bizra/bizra/node/api"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/go/client"
)

// step is payload.data of a step that passes. A rule denies it if the place is home.
const step = `{"effects":[{"does":"delete","what":"files","where":"project","whole":true}],"input":"x","intent":"advance session","meta":{"description":"takes a session of a test to its next state"},` +
	`"operation":"advance_session","operation_type":"control","session":"s","to":"computing"}`

const question = `{"agent_id":"alice","action":"session.transition","data":` + step + `,"ihsan_score":0.99,"snr_score":0.95}`

// TestDecision: a valid question is judged by the constitution, and an invalid one is refused.
func TestDecision(t *testing.T) {
	s, _ := newServer(t, &fake{}, api.Config{})
	for _, c := range []struct {
		name, body, media string
		status            int
		says              string
	}{
		{"passes", question, client.MediaJSON, 200, `"passed":true`},
		{"denied", strings.Replace(question, "project", "home", 1), "", 200, `"decided_by":"rule"`},
		{"several", question, client.MediaNDJSON, 415, "Send one question"},
		{"no JSON", "x", client.MediaJSON, 400, "REJECT_SCHEMA"},
		{
			"a member twice", strings.Replace(question, `{`, `{"agent_id":"bob",`, 1), client.MediaJSON, 400,
			"REJECT_SCHEMA",
		},
		{"an unknown member", strings.Replace(question, `{`, `{"color":"red",`, 1), client.MediaJSON, 400, "color"},
		{"no data", strings.Replace(question, step, `"x"`, 1), client.MediaJSON, 400, "data is required"},
		{"a claim above 1", strings.Replace(question, `0.99`, `1.5`, 1), client.MediaJSON, 400, "from 0 to 1"},
		{"an odd type", strings.Replace(question, `{`, `{"agent_type":"XXX",`, 1), client.MediaJSON, 400, "PAT or SAT"},
		{
			"data at its limit",
			strings.Replace(question, `"x"`, `"x`+strings.Repeat("x", pci.EnvelopeBytesMax-len(step))+`"`, 1),
			client.MediaJSON, 200, `"passed":true`,
		},
		{
			"data beyond it",
			strings.Replace(question, `"x"`, `"x`+strings.Repeat("x", pci.EnvelopeBytesMax-len(step)+1)+`"`, 1),
			client.MediaJSON, 400, "in canonical form",
		},
		{
			"a body beyond the limit", question + strings.Repeat(" ", client.QuestionBytesMax), client.MediaJSON, 413,
			"more than",
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			var header []string
			if c.media != "" {
				header = []string{"Content-Type", c.media}
			}
			if w := call(s, "POST", "/v1/judgments", c.body, header...); w.Code != c.status || !strings.Contains(w.Body.String(), c.says) {
				t.Errorf("%d: %s", w.Code, w.Body)
			}
		})
	}

	if w := call(s, "GET", "/v1/judgments", ""); w.Code != http.StatusMethodNotAllowed {
		t.Errorf("GET: %d", w.Code)
	}
}

// The client's question and answer are those of the interface.
func TestClientJudges(t *testing.T) {
	s, _ := newServer(t, &fake{}, api.Config{})
	node := httptest.NewServer(s.Handler())
	defer node.Close()

	c, err := client.New(client.Config{URLs: []string{node.URL}})
	if err != nil {
		t.Fatal(err)
	}

	q := client.Question{
		AgentID:    "alice",
		Action:     "session.transition",
		Data:       json.RawMessage(strings.Replace(step, "project", "home", 1)),
		IhsanScore: 1,
		SNRScore:   1,
	}
	if j, err := c.Judge(context.Background(), q); err != nil || j.Passed || j.DecidedBy != client.DecidedByRule {
		t.Errorf("%+v, %v", j, err)
	}

	q.Data = json.RawMessage(step)
	if j, err := c.Judge(context.Background(), q); err != nil || !j.Passed {
		t.Errorf("%+v, %v", j, err)
	}

	q.SNRScore = 2
	if _, err := c.Judge(context.Background(), q); pci.CodeOf(err) != pci.RejectSchema {
		t.Errorf("a claim above 1: %v", err)
	}
}

// A node that does not know an agent catches up with its region before it says so.
func TestDecisionAboutANewAgent(t *testing.T) {
	f := &fake{size: 1}
	s, _ := newServer(t, f, api.Config{})
	for _, c := range []struct {
		catchUp func() error
		says    string
	}{
		{func() error { return &api.Unavailable{Reason: "No leader"} }, `"decided_by":"agent"`},
		{func() error { f.size = 2; return nil }, `"passed":true`},
	} {
		f.refuse = func(asked api.Consistency) error {
			if asked == api.Linearizable {
				return c.catchUp()
			}
			return nil
		}
		if w := call(s, "POST", "/v1/judgments", question); w.Code != 200 || !strings.Contains(w.Body.String(), c.says) {
			t.Errorf("%d %s, want 200 and %s", w.Code, w.Body, c.says)
		}
	}
}

// FuzzQuestion checks that every question gets a response or a problem.
func FuzzQuestion(f *testing.F) {
	for _, seed := range []string{
		question, "", "{}", strings.Replace(question, "0.99", "1e999", 1),
		strings.Replace(question, `"s"`, `"\ud800"`, 1),
	} {
		f.Add([]byte(seed))
	}

	s, _ := newServer(f, &fake{}, api.Config{})
	f.Fuzz(func(t *testing.T, body []byte) {
		w := call(s, "POST", "/v1/judgments", string(body))
		if w.Code != 200 && w.Code != 400 && w.Code != 413 || !json.Valid(w.Body.Bytes()) {
			t.Fatalf("%d: %s", w.Code, w.Body)
		}
	})
}
