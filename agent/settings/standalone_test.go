package settings_test

import (
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/bizra/bizra/agent/internal/governtest"
	"github.com/bizra/bizra/sdk/go/client"
)

func TestConnect_SendsTokenOnlyToItsNode(t *testing.T) {
	got := make(chan string, 1)
	node := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		got <- r.Header.Get("Authorization")
	}))
	defer node.Close()

	t.Setenv("BIZRA_TOKEN", "secret")
	for named, want := range map[string]string{node.URL: "Bearer secret", "https://node.example.org": "", "": ""} {
		t.Setenv("BIZRA_NODE", named)
		c := governtest.NewHome(t, node.URL).Connect(client.Config{RetriesMax: -1})
		_, _ = c.Policy(t.Context()) // only the request matters
		c.Close()
		if header := <-got; header != want {
			t.Errorf("with BIZRA_NODE=%s, the home's node got %q, want %q", named, header, want)
		}
	}
}
