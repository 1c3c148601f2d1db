package client_test

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
)

func TestAddCommandsShowsWhatAMachineDisclosed(t *testing.T) {
	for want, entry := range map[string]wire.Entry{
		`{"amount":20}`: {Sent: &wire.Sent{Input: `{"amount":20}`}, Analysis: &outcome.Analysis{}},
		"":              {Sent: &wire.Sent{Input: `{"ref":"private"}`}},
	} {
		node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Type", "application/json")
			_ = json.NewEncoder(w).Encode(entry)
		}))
		t.Cleanup(node.Close)

		region, err := client.New(client.Config{URLs: []string{node.URL}})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(region.Close)

		calls := []wire.Call{{Host: "pod", Tool: "refund", Digest: "ab"}}
		region.AddCommands(t.Context(), calls, "")
		if calls[0].Arguments != want {
			t.Errorf("the arguments are %q, want %q", calls[0].Arguments, want)
		}
	}
}
