package mcp

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/sdk/wire"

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

	_, rememberErr := handleRemember(t.Context(), store, rememberArgs{Text: "a"})
	_, recallErr := handleRecall(t.Context(), store, recallArgs{})
	_, forgetErr := handleForget(t.Context(), store, forgetArgs{ID: "ab"})
	for tool, err := range map[string]error{"remember": rememberErr, "recall": recallErr, "forget": forgetErr} {
		if err == nil || !strings.Contains(err.Error(), "reserved for the user") {
			t.Errorf("%s: %v, want the error of the store", tool, err)
		}
	}
}

func TestRecall_WarnsIfIndexIsBehind(t *testing.T) {
	t.Setenv("HOME", t.TempDir())
	for list, want := range map[string]string{
		`{"memories":[]}`:               "try again later",
		`{"memories":[{"text":"old"}]}`: "The latest memories may be missing",
	} {
		node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Content-Type", wire.MediaJSON)
			if r.URL.Path != "/v1/memories/search" {
				fmt.Fprint(w, `{"federation":"f","region":"r"}`)
				return
			}
			w.Header().Set(wire.HeaderIndexBehind, "7")
			fmt.Fprint(w, list)
		}))
		t.Cleanup(node.Close)

		home, err := homedir.Open(t.TempDir())
		noError(t, err)
		t.Cleanup(home.Close)
		noError(t, home.Configure(func(c *settings.Config) { c.Nodes = []string{node.URL} }))

		text, err := handleRecall(t.Context(), memory.New(home, "bot", t.TempDir()), recallArgs{})
		if got := fmt.Sprint(text, err); !strings.Contains(got, want) {
			t.Errorf("with %s from an index that is behind, recall returns %q, want %q in it", list, got, want)
		}
	}
}
