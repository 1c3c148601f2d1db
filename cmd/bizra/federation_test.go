package main

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/wire"
)

// serveJSON starts a fake node that has a fixed response for each path, and returns its URL.
func serveJSON(t *testing.T, responses map[string]any) string {
	t.Helper()
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		response, found := responses[r.URL.Path]
		if !found {
			http.NotFound(w, r)
			return
		}

		w.Header().Set("Content-Type", wire.MediaJSON)
		if err := json.NewEncoder(w).Encode(response); err != nil {
			t.Errorf("respond to %s: %v", r.URL.Path, err)
		}
	}))
	t.Cleanup(node.Close)
	return node.URL
}

func TestARotationNamesTheAgentOfALogin(t *testing.T) {
	newUser(t)
	doc := fsmtest.New(1, 1).Document
	operator := doc.Regions[0].Operators[0].String()
	successor := federation.Key(fsmtest.Key("successor").Public()).String()
	login := wire.Grant{
		Name: "ada", Kind: "key", Role: "operator", State: "active",
		Operator: operator, Agents: []string{"cli-1234"},
	}
	node := serveJSON(t, map[string]any{
		"/v1/status":     wire.Status{Region: "a"},
		"/v1/federation": wire.Federation{Region: "a", Document: doc.Canonical()},
		"/v1/access":     wire.Grants{Grants: []wire.Grant{login}, AsOf: 9},
	})

	// Without --yes, the command stops after the preview.
	var out strings.Builder
	args := []string{
		"federation", "propose", "--node", node,
		"--remove-operator", operator, "--add-operator", successor, "--keep-grants",
	}
	run(t.Context(), args, strings.NewReader(""), &out, &out)
	if want := "ada (with its agent cli-1234)"; !strings.Contains(out.String(), want) {
		t.Errorf("the preview lacks %q:\n%s", want, &out)
	}
}
