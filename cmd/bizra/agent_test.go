package main

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

func TestAgentShow_ResolvesNameToActiveInstance(t *testing.T) {
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		switch r.URL.Path {
		case "/v1/agents":
			fmt.Fprint(w, `{"agents":[{"agent_id":"bot-1","name":"bot","inactive":true},{"agent_id":"bot-2","name":"bot"}]}`)
		case "/v1/agents/bot-2":
			fmt.Fprint(w, `{"agent_id":"bot-2"}`)
		default:
			w.Header().Set("Content-Type", "application/problem+json")
			w.WriteHeader(http.StatusNotFound)
			fmt.Fprint(w, `{"status":404,"title":"Not Found","detail":"No such agent."}`)
		}
	}))
	defer node.Close()
	out := mustRun(t, "", "agent", "show", "bot", "--json", "--node", node.URL)
	if !strings.Contains(out, `"agent_id":"bot-2"`) {
		t.Errorf("the name bot gives %s; want its instance that has access", out)
	}
}
