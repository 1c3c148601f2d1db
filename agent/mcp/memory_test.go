package mcp

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"

	sdk "github.com/modelcontextprotocol/go-sdk/mcp"

	"github.com/bizra/bizra/agent/memory"
)

// TestMemoryServer_ValidatesArguments checks that a call reaches the store only with the arguments in its tool's
// schema.
func TestMemoryServer_ValidatesArguments(t *testing.T) {
	server := newMemoryServer("1", func() (*memory.Store, error) { return nil, errors.New("opened") })
	serverEnd, clientEnd := sdk.NewInMemoryTransports()
	serving, err := server.Connect(t.Context(), serverEnd, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer serving.Close()

	session, err := sdk.NewClient(&sdk.Implementation{Name: "test"}, nil).Connect(t.Context(), clientEnd, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer session.Close()

	for _, c := range []struct{ tool, arguments, want string }{
		{"recall", `{"query":"a"}`, "opened"},
		{"remember", `{"text":"a","sources":["b"]}`, "opened"},
		{"forget", `{"id":"a"}`, "opened"},
		{"recall", `{"query":"a","project":"/b"}`, "additional properties"},
		{"recall", `{"Query":"a"}`, "additional properties"},
		{"recall", `{"limit":"a"}`, "integer"},
		{"forget", `{}`, "required"},
		{"history", `{}`, "unknown tool"},
	} {
		call := &sdk.CallToolParams{Name: c.tool, Arguments: json.RawMessage(c.arguments)}
		result, err := session.CallTool(t.Context(), call)
		encoded, _ := json.Marshal(result)
		if got := fmt.Sprintf("%s, %v", encoded, err); !strings.Contains(got, c.want) {
			t.Errorf("%s with %s: got %s, want %q in it", c.tool, c.arguments, got, c.want)
		}
	}
}
