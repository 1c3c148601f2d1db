package main

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/bizra/bizra/sdk/go/client"
)

func TestAgentShowKnowsTheNameOfReplicas(t *testing.T) {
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
	region, err := client.New(client.Config{URLs: []string{node.URL}})
	if err != nil {
		t.Fatal(err)
	}
	defer region.Close()

	cmd := newAgentShowCommand()
	cmd.Flags().Bool("json", false, "")
	cmd.SetContext(t.Context())
	cmd.SetErr(io.Discard)
	if got, err := readAgent(cmd, region, []string{"bot"}); err != nil || got.AgentID != "bot-2" {
		t.Errorf("the name bot gives %+v, %v; want its replica that has access", got, err)
	}
}
