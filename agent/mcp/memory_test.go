package mcp

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/bizra/bizra/agent/homedir"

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

func TestMemoryTools_ReportUnusableStore(t *testing.T) {
	t.Setenv("HOME", t.TempDir())
	home, err := homedir.Open(t.TempDir())
	noError(t, err)
	defer home.Close()
	store := memory.New(home, memory.Person, t.TempDir()) // no agent may have this name

	_, rememberErr := remember(t.Context(), store, rememberArgs{Text: "a"})
	_, recallErr := recall(t.Context(), store, recallArgs{})
	_, forgetErr := forget(t.Context(), store, forgetArgs{ID: "ab"})
	for tool, err := range map[string]error{"remember": rememberErr, "recall": recallErr, "forget": forgetErr} {
		if err == nil || !strings.Contains(err.Error(), "reserved for the user") {
			t.Errorf("%s: %v, want the error of the store", tool, err)
		}
	}
}
