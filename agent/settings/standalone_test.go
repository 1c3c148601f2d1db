package settings_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/bizra/bizra/agent/internal/governtest"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/test/kit/check"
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

func TestOpen_RejectsInvalidNodeForContainerVolume(t *testing.T) {
	volume := governtest.NewHome(t, "http://127.0.0.1:1")
	check.NoError(t, volume.Configure(func(c *settings.Config) { c.Standalone = true }))

	t.Setenv("BIZRA_NODE", "not a URL")
	if _, err := settings.Open(volume.Dir); !strings.Contains(fmt.Sprint(err), "$BIZRA_NODE") {
		t.Errorf("Open = %v, want an error that names $BIZRA_NODE", err)
	}
}
